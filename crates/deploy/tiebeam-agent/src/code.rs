//! Offers the durable actors and workflows of a program to the cluster.

use std::sync::Arc;
use std::time::Duration;

use tiebeam_actor::{Addr, ExitReason};
use tiebeam_ports::{Port, PortConfig};
use tiebeam_sdk_host::{ADDRESS_VARIABLE, Listener, Session, SessionEnd};
use tiebeam_world::timeout;

use crate::instance::Instance;

/// How long a program that has lost its connection gets to exit. Its status says more than that loss.
const EXIT_WAIT: Duration = Duration::from_secs(2);

/// The session of a program that runs. Dropping this disconnects the program.
pub(crate) struct OfferedCode {
    pub(crate) session: Arc<Session>,
}

impl Drop for OfferedCode {
    fn drop(&mut self) {
        self.session.disconnect();
    }
}

/// Tells the program where to connect.
pub(crate) fn configure(config: PortConfig, listener: &Listener) -> PortConfig {
    // With equal hashes, all instances iterate over a set of Python in the same order, and so replay alike.
    config.env(ADDRESS_VARIABLE, listener.address()).env("PYTHONHASHSEED", "0")
}

/// Waits until the program behind `port` has connected, and offers its code.
pub(crate) async fn offer(
    instance: &Instance,
    listener: Listener,
    port: Addr<Port>,
) -> Result<OfferedCode, ExitReason> {
    let system = instance.host.context.system.clone();
    let mut exit = Box::pin(system.wait(port.pid()));
    let start = async { Session::start(instance.host.clients.engines.clone(), listener.accept().await?).await };

    let started = tokio::select! {
        started = start => started,
        reason = &mut exit => return Err(early_exit(reason)),
    };
    let session = match started {
        Ok(session) => Arc::new(session),
        Err(end) if end.is_lost_connection() => {
            return Err(timeout(EXIT_WAIT, exit).await.unwrap_or_else(|_| failure(&end)));
        }
        Err(end) => return Err(failure(&end)),
    };

    let served = Arc::clone(&session);
    let stop_timeout = instance.stop_timeout();
    let serve = async move {
        let end = served.serve(stop_timeout).await;
        tracing::debug!(%end, "the session of a program has ended");

        // A program that has got its work handed back ends by itself.
        let may_exit = end.is_lost_connection() || end == SessionEnd::Stopped;
        if !may_exit || timeout(EXIT_WAIT, exit).await.is_err() {
            // Fails if the program has ended meanwhile.
            drop(port.stop(failure(&end)).await);
        }
    };
    // The task outlives the program for a moment, in which the steps that the program has finished are recorded.
    drop(tiebeam_world::spawn("agent.code", serve));
    Ok(OfferedCode { session })
}

fn early_exit(reason: ExitReason) -> ExitReason {
    match reason {
        ExitReason::Normal => ExitReason::other("it has ended without connecting; hint: does it call app.run()?"),
        failure => failure,
    }
}

fn failure(end: &SessionEnd) -> ExitReason {
    ExitReason::Other(end.to_string())
}
