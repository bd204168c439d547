//! Copied data directories, and nodes that share a name.

use std::fs;
use std::process::Command;

use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Site, Wait, signal};

/// Waits until a command prints `expected`, whatever its exit status is.
fn until_printed(node: &NodeFile, arguments: &[&str], expected: &str) {
    let print = || node.tiebeam(arguments).1;
    Wait::secs(60).every_ms(200).block_until_value(expected, print, |printed| printed.contains(expected));
}

/// Gives a stopped node a copy of its directory.
fn move_directory(node: &mut NodeFile) {
    let copy = node.dir.with_extension("copy");
    assert!(Command::new("cp").arg("-a").arg(&node.dir).arg(&copy).status().unwrap().success());
    node.dir = copy;
}

/// Prepares an edge called `web` whose files no other such edge overwrites.
fn web_edge(site: &Site, id: u64, core: &NodeFile) -> NodeFile {
    let mut edge = site.named_node(id, "web", Role::Edge);
    edge.cores.clone_from(&core.cores);
    edge.dir = site.path(&format!("web-{id}"));
    for (file, extension) in [(&mut edge.cert, "pem"), (&mut edge.key, "key")] {
        let own = site.path(&format!("web-{id}.{extension}"));
        fs::rename(&*file, &own).unwrap();
        *file = own;
    }
    edge
}

#[test]
fn moved_cores_wait_for_the_last_one_and_say_why() {
    let site = Site::new();
    let mut cores = site.cores::<3>(3);
    let originals = cores.each_ref().map(|core| site.start(&core.text()));
    cores[0].run_ok(&["kv", "put", "a", "kept"]);
    for core in &cores {
        Wait::secs(60).every_ms(200).block_until_value(
            "readiness",
            || core.tiebeam(&["node", "health"]),
            |of| of.0 == 0,
        );
    }
    drop(originals);
    cores.iter_mut().for_each(move_directory);

    let first = site.start(&cores[0].text());
    let _second = site.start(&cores[1].text());
    first.until("data directory was copied or moved");
    until_printed(&cores[0], &["node", "health"], "waits for admission by core 3");
    until_printed(&cores[0], &["qa"], "the data directory of core-1 was copied or moved");

    let _third = site.start(&cores[2].text());
    first.until("copied data directory is admitted");
    assert_eq!(cores[0].run_ok(&["kv", "get", "a"]), "kept");
}

/// Fails if the original stays out of the cluster under a supervisor that asks no probe.
#[test]
fn original_that_a_clone_has_displaced_exits_and_returns_with_its_next_start() {
    let site = Site::new();
    let core = site.node(1, Role::Core);
    let _core = site.start(&core.text());
    let edge = web_edge(&site, 4, &core);
    let mut original = site.start(&edge.text());
    edge.run_ok(&["kv", "put", "a", "kept"]);

    // Incarnations count seconds, and a new directory may begin one ahead.
    let began_ms = tiebeam_world::wall_clock_ms();
    Wait::secs(60).block_until("a later incarnation", || tiebeam_world::wall_clock_ms() > began_ms + 2_000);

    // The clone gets in, because the original doesn't answer.
    signal("-STOP", original.id());
    let mut clone = web_edge(&site, 4, &core);
    clone.dir = site.path("clone");
    let running_clone = site.start(&clone.text());
    assert_eq!(clone.run_ok(&["kv", "get", "a"]), "kept");
    running_clone.stop();
    signal("-CONT", original.id());

    original.until("a clone has taken this node's place");
    assert_eq!(original.wait().code(), Some(1));
    let _restarted = site.start(&edge.text());
    assert_eq!(edge.run_ok(&["kv", "get", "a"]), "kept");
}

#[test]
fn name_means_the_node_that_is_up_and_an_ambiguous_one_is_refused() {
    let site = Site::new();
    let core = site.node(1, Role::Core);
    let _core = site.start(&core.text());
    let start_edge = |id: u64| {
        let edge = site.start(&web_edge(&site, id, &core).text());
        until_printed(&core, &["actor", "tree", "--of", &id.to_string()], "tiebeam.node");
        edge
    };

    // The edge is killed, so it stays among the members.
    drop(start_edge(4));
    let _replacement = start_edge(5);
    until_printed(&core, &["actor", "tree", "--of", "web"], "n5.i");

    let _namesake = start_edge(6);
    let commands: [&[&str]; 4] =
        [&["node", "drain"], &["cluster", "can-stop"], &["actor", "tree", "--of"], &["logs", "--of"]];
    for command in commands {
        let (status, printed) = core.tiebeam(&[command, &["web"]].concat());
        assert!(status == 1 && printed.contains("ambiguous: the nodes 5, 6 have it"), "{command:?}: {printed}");
    }
}
