//! Runs the program as `make sim` does.

use std::process::{Command, Output};

pub(crate) fn sim(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_tiebeam-sim")).args(arguments).output().unwrap()
}

pub(crate) fn output_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// Two processes have different addresses and clocks. If any of that influenced a node, it would show in a packet.
#[test]
fn same_seed_gives_the_same_run_in_two_processes() {
    let run = |seed, nodes| output_text(&sim(&["--seed", seed, "--nodes", nodes, "--faults", "15"]));
    let [of_two_nodes, _] = ["2", "5"].map(|nodes| {
        let first = run("7", nodes);
        let again = run("7", nodes);
        assert!(first.starts_with("seed 7: "), "{first}");
        assert_eq!(first, again);
        first
    });
    assert_ne!(of_two_nodes.split(':').nth(1), run("8", "2").split(':').nth(1));
}

#[test]
fn fixed_seeds_hold() {
    let output = sim(&["--seeds", "3", "--from", "100", "--faults", "30", "--workloads", "cluster"]);
    assert!(output.status.success(), "{}", output_text(&output));
    assert_eq!(output_text(&output), "3 of 3 seeds hold, from 100\n");
}

/// Edges know their quorum status only from cores.
#[test]
fn seeds_with_edges_hold() {
    let nodes = ["--nodes", "5", "--cores", "3", "--faults", "30", "--workloads", "cluster"];
    let output = sim(&[&["--seeds", "2", "--from", "200"][..], &nodes].concat());
    assert!(output.status.success(), "{}", output_text(&output));
    assert_eq!(output_text(&output), "2 of 2 seeds hold, from 200\n");
}

/// Whole nodes run by default. Seed 9 has spare cores.
#[test]
fn whole_nodes_keep_their_records_and_end_their_workflows() {
    let output = sim(&["--seeds", "2", "--from", "9", "--faults", "12"]);
    assert_eq!(output_text(&output), "2 of 2 seeds hold, from 9\n");
    assert!(output.status.success());
}

/// The seed has two spares among five cores. Among three, they would leave one voter, whose disk the faults erase.
#[test]
fn fewer_cores_have_fewer_spares() {
    let output = sim(&["--seed", "9006", "--nodes", "4", "--cores", "3", "--faults", "12", "--workloads", "durable"]);
    assert!(output.status.success(), "{}", output_text(&output));
}

#[test]
fn transfers_among_durable_actors_happen_once() {
    let output = sim(&["--seeds", "1", "--from", "1", "--faults", "20", "--workloads", "durable"]);
    assert_eq!(output_text(&output), "1 of 1 seeds hold, from 1\n");
}

/// Fails if a thread, a real file or an address influences the key store, topics or workflows.
#[test]
fn same_seed_gives_the_same_run_of_whole_nodes() {
    let run = || output_text(&sim(&["--seed", "4", "--workloads", "nodes", "--faults", "8"]));
    let first = run();
    let again = run();
    assert!(first.starts_with("seed 4: "), "{first}");
    assert_eq!(first, again);
}

/// Without nodes the workloads can't succeed. The output must contain the command that repeats the run.
#[test]
fn failed_seed_prints_how_to_repeat_it() {
    let log = std::env::temp_dir().join(format!("sim-test-{}.log", std::process::id()));
    let output = sim(&["--seed", "3", "--nodes", "0", "--faults", "5", "--log", log.to_str().unwrap()]);
    let text = output_text(&output);
    let written = std::fs::read_to_string(&log).unwrap();
    std::fs::remove_file(&log).unwrap();
    assert!(
        text.starts_with(
            "make sim SEED=3 ARGS=\"--nodes 0 --faults 5\"   # no link or monitor has ever reported the end of a child"
        ),
        "{text}"
    );
    assert!(!output.status.success());
    assert!(written.contains("BROKEN: no link or monitor has ever reported the end of a child"), "{written}");
}

#[test]
fn reports_follow_the_three_rules() {
    let output = sim(&["--reports", "--seeds", "1"]);
    assert!(output.status.success(), "{}", output_text(&output));
    assert!(output_text(&output).contains(" 1 minutes after healing"), "{}", output_text(&output));
}

/// Runs one chain, which must hold. Returns what became of its items.
fn chain(arguments: &str) -> String {
    let arguments: Vec<_> = ["--chains"].into_iter().chain(arguments.split(' ')).collect();
    let output = sim(&arguments);
    assert!(output.status.success(), "{}", output_text(&output));
    output_text(&output)
}

/// The seed has a backup and a restore, which must use no thread and no real file.
#[test]
fn random_chain_accounts_for_its_items_and_runs_the_same_way_again() {
    assert_eq!(chain("--seed 1"), chain("--seed 1"));
}

#[test]
fn chain_keeps_what_an_edge_publishes_after_a_recovery() {
    chain("--seed 2 --cores 3 --links group --steps recover");
    chain("--seed 6 --cores 3 --links group --steps recover");
}

#[test]
fn chain_keeps_the_jobs_that_get_the_offsets_of_lost_ones() {
    chain("--seed 1 --cores 3 --links queue --steps recover");
}

#[test]
fn chain_reports_the_items_that_are_deleted_unread() {
    let summary = chain("--seed 1 --cores 1 --links route,queue --steps expire,trim:1");
    assert!(!summary.contains(" 0 reported as lost"), "{summary}");
}

#[test]
fn chain_keeps_the_signals_of_workflows_that_are_retried() {
    chain("--seed 1 --cores 1 --links workflow,definition --steps redrive:0,crash:0");
}

#[test]
fn chain_keeps_the_keys_of_items_that_a_restore_repeats() {
    chain("--seed 1 --cores 1 --links route,delay,task --steps restore");
}

#[test]
fn chain_repeats_nothing_that_was_confirmed_behind_a_waiting_record() {
    chain("--seed 1 --cores 1 --links group --steps pause:0,pause:0,restart:1");
}

#[test]
fn chain_ends_the_families_whose_children_have_failed() {
    chain("--seed 1 --cores 1 --links family,rust-family --steps alter:0,redrive:0,redrive:1");
}

#[test]
fn chain_keeps_the_keys_of_children_that_a_restore_repeats() {
    chain("--seed 1 --cores 1 --links delay,family --steps restore");
}

#[test]
fn chain_ends_the_tasks_that_workers_held_during_a_backup() {
    chain("--seed 1 --cores 1 --links activity --steps restore");
}

#[test]
fn chain_ends_the_tasks_that_workers_have_reported_to_lost_cores() {
    chain("--seed 2 --cores 3 --links activity --steps recover");
}

#[test]
fn chain_keeps_the_keys_and_tokens_of_callbacks() {
    // In this seed, callbacks are open during the backup.
    chain("--seed 3 --cores 1 --links callback --steps redrive:0,restore");
}

#[test]
fn chain_keeps_the_keys_of_the_iterations_of_maps() {
    chain("--seed 1 --cores 1 --links map,map --steps redrive:0,restore,recreate-reader:0");
}

#[test]
fn chain_keeps_the_keys_of_what_timers_and_messages_of_actors_publish() {
    chain("--seed 1 --cores 1 --links actor --steps restore");
}

#[test]
fn recreated_route_may_copy_a_record_again_that_was_a_dead_letter_before() {
    // In this seed, both dead letters are redriven long after the route was recreated.
    chain("--seed 72 --cores 3 --links route,group,transaction --steps alter:0,recreate-reader:0,isolate:1,expire");
}

#[test]
fn many_nodes_are_measured() {
    let output = output_text(&sim(&["members", "--nodes", "3", "--rounds", "1", "--bad", "10"]));
    let row = output.lines().nth(1).unwrap_or_default();
    assert!(row.starts_with("| 3 | ") && !row.contains("never"), "{output}");
}
