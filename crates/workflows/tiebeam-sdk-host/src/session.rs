//! Offers the code of one program to the engines, for as long as its connection lasts.

use std::sync::Arc;
use std::time::Duration;

use futures::future::select_all;
use serde_json::json;
use tiebeam_actor::{ExitReason, Pid, Supervisor, System};
use tiebeam_cluster::Cluster;
use tiebeam_durable::DurableActors;
use tiebeam_workflow::{Dispatcher, ReplayMismatch, Workflows};
use tiebeam_world::error_chain;

use crate::connection::{Connection, Stream};
use crate::error::SessionEnd;
use crate::jobs;
use crate::protocol::NodeMessage;
use crate::protocol::manifest::{Kind, Manifest, Purpose};
use crate::proxy;
use crate::suspects::{Admission, Suspects};

/// How long the instances of a program that has ended get to record their last outcomes.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

/// The parts of a node through which programs reach the engines. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Engines {
    system: System,
    pub(crate) cluster: Cluster,
    workflows: Workflows,
    actors: DurableActors,
    suspects: Suspects,
}

/// A program whose code is offered. Dropping it withdraws the code, and closes the connection.
#[derive(Debug)]
pub struct Session {
    engines: Engines,
    connection: Connection,
    hang_timeout: Duration,
    /// Not the node's, so that this program can hand back its work while others go on.
    dispatcher: Dispatcher,
    hosts: Vec<Pid>,
    /// The workflows of a program that has connected only to replay them.
    to_replay: Option<Vec<String>>,
}

impl Engines {
    /// Collects the parts of a node.
    #[must_use]
    pub fn new(system: System, cluster: Cluster, workflows: Workflows, actors: DurableActors) -> Self {
        Self { system, cluster, workflows, actors, suspects: Suspects::default() }
    }
}

impl Session {
    /// Greets the program at the other end of `stream`, and offers its code.
    ///
    /// # Errors
    /// If the program doesn't answer, or declares code that can't be used.
    pub async fn start(engines: Engines, stream: impl Stream) -> Result<Self, SessionEnd> {
        let dispatcher = Dispatcher::new(engines.cluster.clone());
        let connection = Connection::open(Box::new(stream), None);
        let mut session =
            Self { engines, connection, hang_timeout: Duration::ZERO, dispatcher, hosts: Vec::new(), to_replay: None };

        let manifest = session.connection.greet().await?;
        session.hang_timeout = manifest.hang_timeout();
        let Manifest { sdk, purpose, kinds, workflows, .. } = manifest;
        tracing::info!(sdk, ?purpose, kinds = kinds.len(), workflows = workflows.len(), "a program has connected");
        if purpose == Purpose::Replay {
            session.to_replay = Some(workflows);
            return Ok(session);
        }

        if let Err(reason) = session.offer(kinds, &workflows).await {
            session.connection.end(SessionEnd::Host(reason.to_string()));
            return Err(session.connection.ended().await);
        }
        session.connection.tell(&NodeMessage::Ready {});
        Ok(session)
    }

    /// Serves the program until its connection ends, and withdraws its code. If the program asks to stop, its steps
    /// get `stop_timeout` to finish.
    pub async fn serve(&self, stop_timeout: Duration) -> SessionEnd {
        let stop_on_request = async {
            self.connection.stop_requested().await;
            self.hand_back(stop_timeout).await;
        };
        tokio::select! {
            biased;
            _ = self.connection.ended() => {}
            _ = self.connection.watch_for_hang(self.hang_timeout) => {}
            () = stop_on_request => {}
            reason = self.work() => self.end(reason),
        }

        self.record_last_outcomes().await;
        self.end_hosts();
        self.connection.ended().await
    }

    /// Takes no further instance, waits up to `timeout` until the steps in progress are recorded, and ends the session.
    pub async fn hand_back(&self, timeout: Duration) {
        tracing::debug!(?timeout, "handing back the workflows of a program");
        // Durable actors are served to the last, since those steps may call them.
        tokio::select! {
            biased;
            _ = self.connection.ended() => self.record_last_outcomes().await,
            () = self.dispatcher.hand_back_within(timeout) => {}
        }
        self.end(SessionEnd::Stopped);
    }

    /// Ends the connection, and leaves it to [`Session::serve`] to record the last outcomes and to withdraw the code.
    pub fn disconnect(&self) {
        self.connection.end(SessionEnd::Closed);
    }

    pub(crate) fn end(&self, reason: SessionEnd) {
        self.connection.end(reason);
        self.end_hosts();
    }

    /// The outcomes that a program has got before its end aren't all recorded yet, and their steps shouldn't be repeated.
    async fn record_last_outcomes(&self) {
        self.dispatcher.hand_back_within(RECORD_TIMEOUT).await;
    }

    async fn offer(&mut self, kinds: Vec<Kind>, workflows: &[String]) -> Result<(), ExitReason> {
        let Engines { system, cluster, workflows: client, actors, suspects } = &self.engines;
        let admission = Admission::new(suspects.clone());
        if !kinds.is_empty() {
            let exposed = kinds.iter().filter(|kind| kind.is_exposed).map(|kind| kind.name.clone()).collect();
            let code = jobs::hosted_code(self.connection.clone(), kinds, admission.clone());
            self.hosts.push(code.spawn(system, cluster.clone(), exposed).await?);
        }

        if !workflows.is_empty() {
            let mut registry = proxy::registry(&self.connection, &admission, workflows, actors);
            registry.set_dispatcher(self.dispatcher.clone());
            registry.set_workflows(client.clone());
            tiebeam_workflow::set_stream_sink(&mut registry, tiebeam_durable::stream_sink(actors));
            self.hosts.push(tiebeam_workflow::spawn_code_host(system, Arc::new(registry)).await?);
        }
        Ok(())
    }

    /// Returns when the program has nothing left to do.
    async fn work(&self) -> SessionEnd {
        if let Some(workflows) = &self.to_replay {
            return self.replay(workflows).await;
        }
        let (reason, ..) = select_all(self.hosts.iter().map(|host| Box::pin(self.engines.system.wait(*host)))).await;
        SessionEnd::Host(reason.to_string())
    }

    async fn replay(&self, workflows: &[String]) -> SessionEnd {
        let admission = Admission::new(Suspects::default());
        let registry = proxy::registry(&self.connection, &admission, workflows, &self.engines.actors);
        let report = match registry.replay(&self.engines.workflows).await {
            Ok(report) => report,
            Err(error) => return SessionEnd::Host(error_chain(&error)),
        };

        let describe =
            |found: &ReplayMismatch| json!({"id": found.id, "workflow": found.workflow, "reason": found.reason});
        self.connection.tell(&NodeMessage::Replayed(json!({
            "replayed": report.replayed,
            "would_get_stuck": Vec::from_iter(report.would_get_stuck.iter().map(describe)),
            "stuck_already": Vec::from_iter(report.stuck_already.iter().map(describe)),
            "without_code": report.without_code,
        })));
        SessionEnd::Stopped
    }

    /// The instances of a host end with it, and their leaders hand them out again.
    fn end_hosts(&self) {
        // Without a runtime, the hosts have ended already.
        if tokio::runtime::Handle::try_current().is_err() {
            return;
        }

        for host in &self.hosts {
            // A stop goes to any actor, whatever the type of the address. It fails if the host has ended.
            let host = self.engines.system.addr::<Supervisor>(*host);
            drop(tiebeam_world::spawn("sdk.stop", async move { drop(host.stop(ExitReason::Shutdown).await) }));
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.end(SessionEnd::Stopped);
    }
}
