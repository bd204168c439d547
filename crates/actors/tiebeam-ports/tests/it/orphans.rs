use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, set_child_subreaper, waitpid};
use tiebeam_actor::{Deadline, ExitReason};
use tiebeam_ports::PortClient;
use tiebeam_world::now;

use super::*;

/// Makes the test program act as the node that gets killed.
const IS_NODE: &str = "TIEBEAM_PORTS_TEST_IS_NODE";

/// Starts a program with a child. Neither ends at SIGTERM or SIGIO, and the child reads no input.
async fn start_family() -> (System, Addr<Port>, Vec<Pid>) {
    start_family_of(shell_worker()).await
}

async fn start_family_of(worker: PortConfig) -> (System, Addr<Port>, Vec<Pid>) {
    // This process inherits orphans, as the first process of a container does.
    set_child_subreaper(Some(getpid())).unwrap();
    let (system, port, _) = start(worker.stop_timeout(SHORT)).await;
    let pids = port.request("trap '' TERM IO; sleep 600 & reply $$ $!", LONG).await.unwrap();
    let pids = parse_pids(str::from_utf8(&pids).unwrap());
    assert!(pids.len() == 2 && pids.iter().all(exists));
    (system, port, pids)
}

fn parse_pids(text: &str) -> Vec<Pid> {
    text.split_whitespace().map(|pid| Pid::from_raw(pid.parse().unwrap()).unwrap()).collect()
}

/// A zombie exists, too.
fn exists(pid: &Pid) -> bool {
    Path::new(&format!("/proc/{}", pid.as_raw_nonzero())).exists()
}

fn has_ended(pid: &Pid) -> bool {
    std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).map_or(true, |stat| stat.contains(") Z "))
}

#[tokio::test]
async fn a_deadline_spares_a_program_while_it_is_extended_and_kills_it_while_the_runtime_is_blocked() {
    const LEASE: Duration = Duration::from_secs(4);
    let began = now();
    let deadline = Deadline::new(now() + LEASE);
    let (_, port, pids) = start_family_of(shell_worker().kill_at(deadline.clone())).await;
    while now().since(began) < LEASE * 3 / 2 {
        deadline.extend(now() + LEASE);
        port.request("sleep 0.1; reply", LONG).await.unwrap();
    }
    // This is the runtime's only thread, so no task runs any more, as in a stopped process.
    while !pids.iter().all(has_ended) {
        assert!(now().since(began) < LONG, "the program has outlived its deadline");
        #[expect(clippy::disallowed_methods, reason = "the test blocks the runtime")]
        std::thread::sleep(SHORT);
    }
    let late = System::local().spawn::<Port>(shell_worker().kill_at(Deadline::new(began))).await;
    assert_eq!(late.unwrap_err().to_string(), "could not start sh: its deadline has passed");
}

#[tokio::test]
async fn a_stopped_port_leaves_no_process_or_zombie() {
    let (_, port, pids) = start_family().await;
    port.stop(ExitReason::Shutdown).await.unwrap();
    assert!(!pids.iter().any(exists));
}

#[tokio::test]
async fn a_crashed_program_leaves_no_process_or_zombie() {
    let (_, port, pids) = start_family().await;
    port.request("exit 1", LONG).await.unwrap_err();
    assert!(!pids.iter().any(exists));
}

#[tokio::test]
async fn a_killed_port_leaves_no_process_or_zombie() {
    let (system, port, pids) = start_family().await;
    system.exit(port.pid(), ExitReason::Kill);
    WAIT.until_true("the processes are gone", || !pids.iter().any(exists)).await;
}

#[tokio::test]
async fn a_daemon_that_keeps_the_pipes_open_does_not_keep_the_port() {
    set_child_subreaper(Some(getpid())).unwrap();
    let (_, port, _) = start(shell_worker()).await;
    let daemon = port.request(r#"setsid sh -c "echo reply $id \$\$; exec sleep 600" &"#, LONG).await.unwrap();
    let error = port.request("exit 1", LONG).await.unwrap_err();
    kill_process(parse_pids(str::from_utf8(&daemon).unwrap())[0], Signal::KILL).unwrap();
    assert_eq!(error.to_string(), "actor ended before it replied: sh exited with status 1");
}

#[test]
fn the_program_outlives_the_thread_that_started_it() {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let has_stopped = std::sync::Arc::new(tokio::sync::Notify::new());
    let stopped = std::sync::Arc::clone(&has_stopped);
    runtime.enable_all().thread_keep_alive(Duration::ZERO).on_thread_stop(move || stopped.notify_one());
    runtime.build().unwrap().block_on(async {
        let (_, port, _) = start(shell_worker()).await;
        has_stopped.notified().await;
        assert_eq!(port.request("reply alive", LONG).await.unwrap(), "alive");
    });
}

#[tokio::test]
async fn sigkill_of_the_node_kills_the_program_and_its_child() {
    if std::env::var_os(IS_NODE).is_some() {
        let (_, port, pids) = start_family().await;
        // Without the tether the program would end with its input.
        port.request("reply; exec sleep 600", LONG).await.unwrap();
        println!("\npids {} {}", pids[0].as_raw_nonzero(), pids[1].as_raw_nonzero());
        return tiebeam_world::sleep(LONG).await;
    }
    set_child_subreaper(Some(getpid())).unwrap();
    let mut node = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "orphans::sigkill_of_the_node_kills_the_program_and_its_child", "--nocapture"])
        .env(IS_NODE, "1")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut output = BufReader::new(node.stdout.take().unwrap()).lines();
    let pids = output.find_map(|line| line.unwrap().strip_prefix("pids ").map(parse_pids)).unwrap();
    node.kill().unwrap();
    node.wait().unwrap();
    for pid in pids {
        let mut signal = None;
        WAIT.until_true("the process has ended", || {
            signal = waitpid(Some(pid), WaitOptions::NOHANG).unwrap().map(|(_, status)| status.terminating_signal());
            signal.is_some()
        })
        .await;
        assert_eq!(signal, Some(Some(libc::SIGKILL)));
    }
}
