use futures::future::join_all;
use tiebeam_actor::pool::PoolConfig;
use tiebeam_actor::{CallError, ExitReason, MessageTable, Pool, Supervisor};
use tiebeam_ports::{CloseInput, Message, PortClient, PortError, Request};

use super::*;

#[tokio::test]
async fn answers_in_any_order_reach_their_callers() {
    let reversing =
        r#"read -r _ a x; read -r _ b y; read -r _ c z; echo "reply $c $z"; echo "error $b $y"; echo "reply $a $x""#;
    let (_, port, _) = start(shell(reversing).protocol(Protocol::Lines)).await;
    let answers = join_all(["one", "two", "three"].map(|body| port.request(body, LONG))).await;
    assert_eq!(answers, [Ok("one".into()), Err(PortError::Program("two".to_owned())), Ok("three".into())]);
}

#[tokio::test]
async fn a_late_answer_does_not_reach_the_next_caller() {
    let (_, port, observer) = start(shell_worker()).await;
    // A call that times out in the mailbox never reaches the program.
    while observer.status().calls_in_flight == 0 {
        assert_eq!(port.request(r#"late="$late $id""#, SHORT).await, Err(PortError::Call(CallError::Timeout)));
    }
    let busy = observer.status().busy;
    WAIT.until_true("the port is busy", || observer.status().busy > busy).await;
    let answer_late = "for call in $late; do echo reply $call first; done; reply second";
    assert_eq!(port.request(answer_late, LONG).await.unwrap(), "second");
    let status = observer.status();
    assert_eq!(status.calls_in_flight, 0);
    assert_eq!(observer.status().busy, status.busy, "an idle program gets no busier");
}

#[tokio::test]
async fn a_program_that_dies_in_a_call_fails_it_with_its_status() {
    let (_, port, observer) = start(shell_worker()).await;
    let reason = ExitReason::other(r#"sh exited with status 3; its last line on standard error is "no disk""#);
    assert_eq!(port.request("echo no disk >&2; exit 3", LONG).await, Err(CallError::Exit(reason).into()));
    let status = observer.status();
    assert_eq!((status.calls_in_flight, status.os_pid, status.last_exit.unwrap().code()), (0, None, Some(3)));
}

#[tokio::test]
async fn python_needs_no_flush_and_may_print_anything() {
    let script = r#"
import json, sys
for line in sys.stdin:
    print(line, end="")
    sys.stdout.buffer.write(b"\xff\n")
    print(json.dumps({"id": json.loads(line)["id"], "reply": 42}), end="\r\n")
"#;
    let (_, port, observer) = start(python(script).protocol(Protocol::JsonLines).without_inherited_env()).await;
    assert_eq!(port.request_json::<u32>("hi", LONG).await, Ok(42));
    assert_eq!(lines(&observer), [r#"{"id":1,"request":"hi"}"#, "\u{fffd}"]);
    assert!(matches!(port.request_json::<String>("hi", LONG).await, Err(PortError::InvalidReply(_))));
}

#[tokio::test]
async fn a_program_that_does_not_flush_is_killed_with_a_hint() {
    let script = "import sys\nfor line in sys.stdin: print('reply', line.split()[1])";
    let config = python(script).protocol(Protocol::Lines).env("PYTHONUNBUFFERED", "").hang_timeout(SHORT);
    let (system, port, _) = start(config).await;
    let (reason, ()) = tokio::join!(system.wait(port.pid()), port.cast(Request("hi".into())));
    let hint = "python3 answered nothing for 50ms after a caller gave up: it hangs, or doesn't flush its output";
    assert_eq!(reason, ExitReason::other(hint));
}

#[tokio::test]
async fn text_among_frames_ends_the_port_and_is_quoted() {
    let (_, port, _) = start(shell("head -c 1 >/dev/null; echo debug; sleep 600").protocol(Protocol::Frames)).await;
    let error = port.request("hi", LONG).await.unwrap_err().to_string();
    assert!(error.ends_with(r#"it begins with "debug\n". Text must go to standard error"#), "{error}");
}

#[tokio::test]
async fn a_refused_request_leaves_the_port_usable() {
    let (_, port, _) = start(shell_worker().message_bytes_max(8)).await;
    assert_eq!(port.request("reply 123", LONG).await, Err(PortError::TooLarge { bytes: 9, bytes_max: 8 }));
    assert!(matches!(port.request("a\nb", LONG).await, Err(PortError::InvalidRequest(_))));
    assert_eq!(port.request("reply 12", LONG).await.unwrap(), "12");

    let (_, port, _) = start(shell("sleep 600")).await;
    assert_eq!(port.request("hi", LONG).await, Err(PortError::InvalidRequest("the port has no protocol".to_owned())));
}

#[tokio::test]
async fn a_program_that_closes_its_input_ends_the_port() {
    let (_, port, observer) = start(shell("exec <&-; echo closed; sleep 600").protocol(Protocol::Lines)).await;
    observer.wait_for_lines_after(0).await;
    // Another test may hold the pipe between fork and exec, so the request must exceed the pipe's capacity.
    let failed = port.request(vec![b'x'; 1 << 21], LONG).await;
    assert_eq!(failed, Err(CallError::Exit(ExitReason::other("sh has closed its standard input")).into()));
}

#[tokio::test]
async fn calls_beyond_the_limit_wait_in_the_mailbox() {
    let (system, port, observer) = start(shell("cat >/dev/null").protocol(Protocol::Lines).calls_max(2)).await;
    for _ in 0..5 {
        port.cast(Request("hi".into())).await;
    }
    WAIT.until_true("two calls are in flight", || observer.status().calls_in_flight >= 2).await;
    assert_eq!(port.call(Message("behind".into())).timeout(SHORT).await, Err(CallError::Timeout));
    assert_eq!(observer.status().calls_in_flight, 2);
    system.exit(port.pid(), ExitReason::Kill);
    WAIT.until_true("no call is in flight", || observer.status().calls_in_flight == 0).await;
}

#[tokio::test]
async fn a_pool_avoids_a_busy_port_and_replaces_a_dead_one() {
    let system = System::local();
    let observer = PortObserver::new();
    let config = shell_worker().calls_max(1).hang_timeout(LONG).observer(observer.clone());
    let sizes = PoolConfig { min: 2, max: 2, ..PoolConfig::default() };
    let pool = Pool::<Port>::new(&system, "shells", sizes, move || config.clone());
    system.spawn::<Supervisor>(pool.spec()).await.unwrap();
    let ask = async |command: &'static str| pool.check_out(LONG).await.unwrap().request(command, LONG).await;

    pool.check_out(LONG).await.unwrap().cast(Request("sleep 600".into())).await;
    let free = ask("reply $$").await.unwrap();
    for _ in 0..3 {
        assert_eq!(ask("reply $$").await.unwrap(), free);
    }
    assert!(matches!(ask("exit 1").await, Err(PortError::Call(CallError::Exit(_)))));
    assert_ne!(ask("reply $$").await.unwrap(), free);
    assert_eq!(observer.status().starts, 3);
}

#[test]
fn messages_for_other_nodes_have_their_golden_bytes() {
    assert_eq!(MessageTable::<Port>::encode(&Request("ab".into())), Some((1, b"\x01\x02ab".to_vec())));
    assert_eq!(MessageTable::<Port>::encode(&Message("ab".into())), Some((2, b"\x01\x02ab".to_vec())));
    assert_eq!(MessageTable::<Port>::encode(&CloseInput), Some((3, vec![1])));
}
