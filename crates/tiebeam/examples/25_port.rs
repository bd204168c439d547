//! Ports: a Python program as a supervised actor. `worker.py` is the program.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam::pool::Pool;
use tiebeam::pool::PoolConfig;
use tiebeam::port::{Port, PortClient, PortConfig, PortError, PortObserver, Protocol};
use tiebeam::{ExitReason, Supervisor, System};

#[derive(Serialize)]
struct Count<'a> {
    text: &'a str,
}

#[derive(Deserialize)]
struct Counted {
    words: usize,
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let timeout = Duration::from_secs(30);
    let system = System::local();

    // The program gets one request at a time, as a line of JSON. The observer shows its status and its output.
    let observer = PortObserver::new();
    let worker = PortConfig::new("python3")
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/examples/worker.py"))
        .protocol(Protocol::JsonLines)
        .calls_max(1)
        .observer(observer.clone());

    // The pool's supervisor runs one Python process, and up to four while callers wait.
    let sizes = PoolConfig { min: 1, max: 4, ..PoolConfig::default() };
    let pool = Pool::<Port>::new(&system, "counters", sizes, move || worker.clone());
    let supervisor = system.spawn::<Supervisor>(pool.spec()).await?;

    let port = pool.check_out(timeout).await?;
    let counted: Counted = port.request_json(&Count { text: "one two three" }, timeout).await?;
    println!("{} words", counted.words);
    assert_eq!(counted.words, 3);

    // An error that the program reports fails only that call.
    let refused = port.request("{}", timeout).await;
    println!("{refused:?}");
    assert!(matches!(refused, Err(PortError::Program(_))));
    drop(port);

    // Stopping the supervisor closes the input of each program, which ends its loop.
    supervisor.stop(ExitReason::Shutdown).await?;
    println!("{:?}", observer.status());
    assert_eq!(observer.status().os_pid, None);
    Ok(())
}
