use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;

use tiebeam_actor::{CallError, ExitReason, Supervisor, SupervisorSpec};
use tiebeam_ports::PortClient;

use super::*;

async fn start_error(config: PortConfig) -> String {
    System::local().spawn::<Port>(config).await.unwrap_err().to_string()
}

#[tokio::test]
async fn a_failed_start_says_what_is_wrong() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("plain"), "#!/bin/sh\n").unwrap();
    // Another process writes the script: a fork of this one could still hold it open, which would make it busy.
    let write = r"printf '#!/bin/sh\r\n' > crlf";
    assert!(std::process::Command::new("sh").args(["-c", write]).current_dir(&directory).status().unwrap().success());
    fs::set_permissions(directory.path().join("crlf"), fs::Permissions::from_mode(0o755)).unwrap();
    let there = |program| PortConfig::new(program).name("it").current_dir(directory.path());
    for (config, why) in [
        (there("no-such-program"), r#""no-such-program" was not found in PATH"#),
        (there("plain"), r#""plain" was not found in PATH; hint: write "./plain""#),
        (there("./missing"), r#""./missing" does not exist"#),
        (there("./plain"), r#""./plain" is not an executable file for this user"#),
        (
            there("./crlf"),
            r#"the interpreter of "./crlf" was not found; check its first line, which must not end with CRLF"#,
        ),
        (there("sh").current_dir("/no/such"), r#"the working directory "/no/such" does not exist"#),
        (there("sh").calls_max(0), "calls_max must be at least 1"),
        (there("sh").message_bytes_max(0), "message_bytes_max is 0, but must be from 1 to 134217728"),
        (there("sh").on_message(async |_| {}), "it has a receiver for messages, but no protocol"),
    ] {
        assert_eq!(start_error(config).await, format!("could not start it: {why}"));
    }
}

#[tokio::test]
async fn the_status_or_signal_is_the_exit_reason() {
    for (command, reason) in [
        ("exit 0", ExitReason::Normal),
        ("exit 7", ExitReason::other("sh exited with status 7")),
        ("kill -9 $$", ExitReason::other("sh was ended by signal 9 (SIGKILL)")),
    ] {
        let (_, port, _) = start(shell_worker()).await;
        assert_eq!(port.request(command, LONG).await, Err(CallError::Exit(reason).into()));
    }
}

#[tokio::test]
async fn the_program_gets_only_its_own_variables_if_asked() {
    let config = PortConfig::new("/usr/bin/env").env("KEY", "secret").without_inherited_env();
    assert!(!format!("{config:?}").contains("secret"));
    let (_, _, observer) = start(config).await;
    WAIT.until_true("the program has exited", || observer.status().last_exit.is_some()).await;
    assert_eq!(lines(&observer), ["KEY=secret", "PYTHONUNBUFFERED=1"]);
}

#[tokio::test]
async fn a_stop_closes_the_input_first_and_lets_calls_finish() {
    let script = r#"read -r _ id _; cat; echo "reply $id finished""#;
    let (_, port, observer) = start(shell(script).protocol(Protocol::Lines).stop_timeout(LONG)).await;
    let stop = async {
        WAIT.until_true("the call is in flight", || observer.status().calls_in_flight == 1).await;
        port.stop(ExitReason::Shutdown).await
    };
    assert_eq!(tokio::join!(port.request("hi", LONG), stop), (Ok("finished".into()), Ok(ExitReason::Shutdown)));
    assert!(observer.status().last_exit.unwrap().success());
}

#[tokio::test]
async fn a_stop_waits_for_a_grandchild_that_handles_sigterm() {
    let script =
        r#"(trap 'sleep 0.2; echo cleaned; exit' TERM; echo ready; while :; do sleep 0.1; done) 2>/dev/null & wait"#;
    let (_, port, observer) = start(shell(script).stop_timeout(Duration::from_secs(20))).await;
    observer.wait_for_lines_after(0).await;
    port.stop(ExitReason::Shutdown).await.unwrap();
    assert_eq!(lines(&observer), ["ready", "cleaned"]);
    assert_eq!(observer.status().last_exit.unwrap().signal(), Some(libc::SIGTERM));
}

#[tokio::test]
async fn children_get_sigterm_only_after_the_main_process_has_ended_if_asked() {
    let script = r"
import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM, signal.SIGUSR1])
child = os.fork()
if child:
    print('ready')
    signal.sigwait([signal.SIGTERM])
    os.kill(child, signal.SIGUSR1)
    signal.sigwait([signal.SIGUSR1])
else:
    signal.sigwait([signal.SIGUSR1])
    print('interrupted' if signal.sigpending() else 'finished')
    os.kill(os.getppid(), signal.SIGUSR1)
    signal.sigwait([signal.SIGTERM])
    print('stopped')
";
    let (_, port, observer) = start(python(script).signal_main_first().stop_timeout(Duration::from_secs(20))).await;
    observer.wait_for_lines_after(0).await;
    port.stop(ExitReason::Shutdown).await.unwrap();
    assert_eq!(lines(&observer), ["ready", "finished", "stopped"]);
}

#[tokio::test]
async fn a_child_gets_sigterm_even_if_its_shell_defers_the_signal() {
    let script = "trap : TERM; sh -c 'echo ready; exec sleep 600'; exit $?";
    let (_, port, observer) = start(shell(script).signal_main_first().stop_timeout(SHORT)).await;
    observer.wait_for_lines_after(0).await;
    port.stop(ExitReason::Shutdown).await.unwrap();
    assert_eq!(observer.status().last_exit.unwrap().code(), Some(128 + libc::SIGTERM));
}

#[tokio::test]
async fn a_program_that_ignores_sigterm_is_killed() {
    let script = "trap '' TERM; echo ready; sleep 600";
    let (_, port, observer) = start(shell(script).protocol(Protocol::Lines).stop_timeout(SHORT)).await;
    observer.wait_for_lines_after(0).await;
    port.stop(ExitReason::Shutdown).await.unwrap();
    assert_eq!(observer.status().last_exit.unwrap().signal(), Some(libc::SIGKILL));
}

#[tokio::test]
async fn a_supervisor_restarts_the_program_and_stops_it_gracefully() {
    let system = System::local();
    let observer = PortObserver::new();
    let config = shell("echo started; cat; echo stopped").protocol(Protocol::Lines).stop_timeout(LONG);
    let spec = SupervisorSpec::one_for_one().child(Port::child_spec("worker", config.observer(observer.clone())));
    let supervisor = system.spawn::<Supervisor>(spec).await.unwrap();
    observer.wait_for_lines_after(0).await;
    let first = rustix::process::Pid::from_raw(observer.status().os_pid.unwrap().cast_signed()).unwrap();
    rustix::process::kill_process(first, rustix::process::Signal::KILL).unwrap();
    observer.wait_for_lines_after(1).await;
    supervisor.stop(ExitReason::Shutdown).await.unwrap();
    assert_eq!(lines(&observer), ["started", "started", "stopped"]);
}

#[tokio::test]
async fn output_is_redacted_before_an_exit_reason_quotes_it() {
    let config = shell_worker().redact(|line| line.replace("se\"same", "(secret)"));
    let (_, port, observer) = start(config).await;
    let error = port.request(r#"echo 'key se"same' >&2; exit 1"#, LONG).await.unwrap_err().to_string();
    assert!(error.ends_with(r#"its last line on standard error is "key (secret)""#), "{error}");
    assert_eq!(lines(&observer), ["key (secret)"]);
}
