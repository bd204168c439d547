//! Health checks: what they test, how often, and how many results change the condition.

use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_actor::{Addr, Handler};
use tokio::net::TcpStream;

use crate::health::CheckResult;
use crate::http;

/// Checks an instance periodically, from the instance's own node.
///
/// Created by [`Check::actor`], [`Check::tcp`], [`Check::http`] or [`Check::by`].
#[derive(Clone)]
pub struct Check {
    interval: Duration,
    timeout: Duration,
    pub(crate) rise: u32,
    pub(crate) fall: u32,
    probe: Probe,
}

/// Asks an actor for its health.
///
/// It waits in the mailbox like any call, so that the check also detects an actor that is stuck or overloaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ping;

#[derive(Clone)]
enum Probe {
    Tcp(SocketAddr),
    Http { address: SocketAddr, host: String, path: String, status: u16 },
    Function(Arc<dyn Fn() -> BoxFuture<'static, CheckResult> + Send + Sync>),
}

impl Check {
    /// Calls an actor of this node with [`Ping`]; no response in time is critical. There is only one unanswered ping
    /// at a time: later checks wait for its response, so that pings don't accumulate in the mailbox of an actor that
    /// is stuck.
    #[must_use]
    pub fn actor<A: Handler<Ping, Reply = CheckResult>>(actor: &Addr<A>) -> Self {
        let actor = actor.clone();
        let pending_ping = Arc::new(tokio::sync::Mutex::new(None::<BoxFuture<'static, CheckResult>>));
        Self::by(move || {
            let actor = actor.clone();
            let pending_ping = Arc::clone(&pending_ping);
            async move {
                let mut pending_ping = pending_ping.lock().await;
                let reply = pending_ping.get_or_insert_with(|| ping(actor).boxed());
                let result = reply.await;
                *pending_ping = None;
                result
            }
        })
    }

    /// Connects over TCP and closes the connection.
    #[must_use]
    pub fn tcp(address: SocketAddr) -> Self {
        Self::new(Probe::Tcp(address))
    }

    /// Sends an HTTP/1.1 GET request for `path` and expects `status`. Status 429, too many requests, is a warning; any
    /// other status is critical. The `Host` header is the address unless [`Check::host`] sets another one.
    #[must_use]
    pub fn http(address: SocketAddr, path: impl Into<String>, status: u16) -> Self {
        Self::new(Probe::Http { address, host: address.to_string(), path: path.into(), status })
    }

    /// Runs a function. A panic counts as critical.
    #[must_use]
    pub fn by<F>(function: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = CheckResult> + Send + 'static,
    {
        Self::new(Probe::Function(Arc::new(move || function().boxed())))
    }

    /// Sets the `Host` header of HTTP requests.
    #[must_use]
    pub fn host(mut self, name: impl Into<String>) -> Self {
        if let Probe::Http { host, .. } = &mut self.probe {
            *host = name.into();
        }
        self
    }

    /// Sets the time between checks. It varies randomly by up to a tenth, so that the checks of many instances don't
    /// coincide. At least 10 ms; default 5 s. The first check runs at once.
    #[must_use]
    pub fn every(self, interval: Duration) -> Self {
        Self { interval, ..self }
    }

    /// Sets the timeout of a check; beyond it the result is critical. Default 1 s.
    #[must_use]
    pub fn within(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets how many successes in a row make an unhealthy instance pass, and how many failures in a row make a passing
    /// one unhealthy. At least 1 each; default 1 and 2.
    #[must_use]
    pub fn thresholds(self, rise: u32, fall: u32) -> Self {
        Self { rise, fall, ..self }
    }

    const fn new(probe: Probe) -> Self {
        Self { interval: Duration::from_secs(5), timeout: Duration::from_secs(1), rise: 1, fall: 2, probe }
    }

    /// Returns what is invalid about this check, if anything.
    pub(crate) fn invalid_reason(&self) -> Option<&'static str> {
        match &self.probe {
            Probe::Http { host, path, .. }
                if !(http::is_plain(host) && path.starts_with('/') && http::is_plain(path)) =>
            {
                Some(
                    "host and path of an HTTP check must be printable ASCII without spaces; the path must start with /",
                )
            }
            _ if self.interval < INTERVAL_MIN => Some("the interval of a check must be at least 10 ms"),
            _ => None,
        }
    }

    /// Runs the check once.
    pub(crate) async fn run(&self) -> CheckResult {
        let probing = async {
            match &self.probe {
                Probe::Tcp(address) => match TcpStream::connect(address).await {
                    Ok(_) => CheckResult::Passing,
                    Err(error) => CheckResult::Critical(format!("{address}: {error}")),
                },
                Probe::Http { address, host, path, status } => match http::status(*address, host, path).await {
                    Ok(found) if found == *status => CheckResult::Passing,
                    Ok(429) => CheckResult::Warning("status 429, too many requests".to_owned()),
                    Ok(found) => CheckResult::Critical(format!("status {found}, expected {status}")),
                    Err(error) => CheckResult::Critical(format!("{address}: {error}")),
                },
                Probe::Function(function) => function().await,
            }
        };

        let outcome = tiebeam_world::timeout(self.timeout, AssertUnwindSafe(probing).catch_unwind()).await;
        match outcome {
            Ok(Ok(result)) => result,
            Ok(Err(panic)) => {
                CheckResult::Critical(format!("check panicked: {}", tiebeam_world::panic_message(&*panic)))
            }
            Err(_) => CheckResult::Critical(format!("no answer within {} ms", self.timeout.as_millis())),
        }
    }

    /// Returns the time until the next check.
    pub(crate) fn next_delay(&self, random: u64) -> Duration {
        // Nine to eleven tenths of the interval.
        let tenth = self.interval / 10;
        let jitter = tenth.mul_f64(2.0 * (random >> 11) as f64 / (1_u64 << 53) as f64);
        self.interval - tenth + jitter
    }
}

impl fmt::Debug for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match &self.probe {
            Probe::Tcp(address) => format!("tcp {address}"),
            Probe::Http { address, path, status, .. } => format!("http {address}{path} {status}"),
            Probe::Function(_) => "function".to_owned(),
        };
        f.debug_struct("Check").field("what", &what).field("interval", &self.interval).finish_non_exhaustive()
    }
}

async fn ping<A: Handler<Ping, Reply = CheckResult>>(actor: Addr<A>) -> CheckResult {
    let answer = actor.call(Ping).timeout(PING_TIMEOUT).await;
    answer.unwrap_or_else(|error| CheckResult::Critical(error.to_string()))
}

/// How long one ping waits, across all checks.
const PING_TIMEOUT: Duration = Duration::from_hours(1);
/// More frequent checks would load the instance.
const INTERVAL_MIN: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_are_jittered_around_the_interval() {
        let check = Check::tcp("127.0.0.1:1".parse().unwrap()).every(Duration::from_secs(10));
        let pauses = [0, 1 << 63, u64::MAX].map(|random| check.next_delay(random).as_millis());
        assert_eq!(pauses, [9_000, 10_000, 11_000]);
    }

    #[test]
    fn invalid_checks_are_refused() {
        let at = "127.0.0.1:80".parse().unwrap();
        assert_eq!(Check::http(at, "/health", 200).invalid_reason(), None);
        assert!(Check::http(at, "health", 200).invalid_reason().is_some());
        assert!(Check::http(at, "/", 200).host("a\r\nb").invalid_reason().is_some());
        assert!(Check::tcp(at).every(Duration::ZERO).invalid_reason().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn timeouts_and_panics_are_critical() {
        let silent = Check::by(std::future::pending).run().await;
        assert_eq!(silent, CheckResult::Critical("no answer within 1000 ms".to_owned()));
        let panics = Check::by(|| async { panic!("broken") }).run().await;
        assert_eq!(panics, CheckResult::Critical("check panicked: broken".to_owned()));
        let early = Check::by(|| -> std::future::Ready<CheckResult> { panic!("early") }).run().await;
        assert_eq!(early, CheckResult::Critical("check panicked: early".to_owned()));
    }
}
