//! The mark, the user and the control group of a program.

use std::fs;

use tiebeam_actor::ExitReason;
use tiebeam_ports::PortClient;

use super::*;

/// Starts a marked worker and a daemon that has neither its group, its streams nor its variables.
async fn worker_with_daemon() -> (System, Addr<Port>, String) {
    let (system, port, _) = start(shell_worker().mark((tiebeam_world::random() >> 2) | (1 << 62))).await;
    let daemon = "reply $(setsid env -i /bin/sh -c 'echo $$; exec sleep 600 >&- 2>&-' &)";
    let pid = port.request(daemon, LONG).await.unwrap();
    (system, port, String::from_utf8(pid.to_vec()).unwrap())
}

fn is_running(pid: &str) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[tokio::test]
async fn a_daemon_ends_with_its_own_program_and_the_reason_says_so() {
    let (_first_system, first, first_daemon) = worker_with_daemon().await;
    let (_second_system, second, second_daemon) = worker_with_daemon().await;
    let error = first.request("exit 0", LONG).await.unwrap_err().to_string();
    assert!(error.ends_with("it must stay in the foreground"), "{error}");
    WAIT.until_true("the first daemon has ended", || !is_running(&first_daemon)).await;
    assert!(is_running(&second_daemon));
    second.stop(ExitReason::Shutdown).await.unwrap();
    WAIT.until_true("the second daemon has ended", || !is_running(&second_daemon)).await;
}

#[tokio::test]
async fn a_program_runs_as_its_user_or_not_at_all() {
    let system = System::local();
    let started = system.spawn::<Port>(shell_worker().current_dir("/").user(4711, 4712, vec![4713])).await;
    if rustix::process::geteuid().is_root() {
        let ids = started.unwrap().request("reply $(id -u) $(id -G)", LONG).await.unwrap();
        assert_eq!(ids, "4711 4712 4713");
    } else {
        assert!(started.unwrap_err().to_string().contains("changing its user needs root"));
    }
}

#[tokio::test]
async fn a_program_joins_its_control_group_before_it_runs() {
    let group = tempfile::tempdir().unwrap();
    let config = shell("cat cgroup.procs").current_dir(group.path()).cgroup(group.path());
    let error = System::local().spawn::<Port>(config.clone()).await.unwrap_err().to_string();
    assert!(error.contains("it can't join the control group"), "{error}");
    fs::write(group.path().join("cgroup.procs"), "").unwrap();
    let (_system, _, observer) = start(config).await;
    assert_eq!(observer.wait_for_lines_after(0).await[0].text, "0");
}
