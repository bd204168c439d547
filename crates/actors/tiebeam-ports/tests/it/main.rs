//! Runs real programs as ports. Needs `sh` and `python3`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod calls;
mod guide;
mod lifecycle;
mod messages;
#[cfg(target_os = "linux")]
mod orphans;
#[cfg(feature = "protobuf")]
mod protobuf;
#[cfg(target_os = "linux")]
mod setup;

use std::time::Duration;

use tiebeam_actor::{Addr, System};
use tiebeam_ports::{Port, PortConfig, PortObserver, Protocol};
use tiebeam_wait::Wait;

/// Expires only if a test fails.
const LONG: Duration = Duration::from_secs(120);

const WAIT: Wait = Wait::secs(LONG.as_secs()).every_ms(5);

/// For timeouts that are meant to expire.
const SHORT: Duration = Duration::from_millis(50);

fn shell(script: &str) -> PortConfig {
    PortConfig::new("sh").args(["-c", script])
}

/// A worker that runs each request as a command. The command answers with `reply TEXT`.
fn shell_worker() -> PortConfig {
    shell(r#"reply() { echo "reply $id $*"; }; while read -r _ id command; do eval "$command"; done"#)
        .protocol(Protocol::Lines)
}

fn python(script: &str) -> PortConfig {
    PortConfig::new("python3").args(["-c", script])
}

async fn start(config: PortConfig) -> (System, Addr<Port>, PortObserver) {
    let system = System::local();
    let observer = PortObserver::new();
    let port = system.spawn::<Port>(config.observer(observer.clone())).await.unwrap();
    (system, port, observer)
}

fn lines(observer: &PortObserver) -> Vec<String> {
    observer.lines_after(0).into_iter().map(|line| line.text).collect()
}
