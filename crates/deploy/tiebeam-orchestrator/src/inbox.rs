//! Receives the requests of other nodes for the next round, and keeps what the last round has seen.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::FutureExt as _;
use tiebeam_api::deployment::DeploymentView;
use tiebeam_cluster::{Cluster, Service};
use tiebeam_deployments::{Lag, LagSource, Question, Request, TokenReport};
use tiebeam_subsystem::OrchestratorClient;
use tiebeam_wire::NodeId;
use tiebeam_world::lock;
use tokio::sync::{mpsc, oneshot};

use crate::tokens::PendingCheck;

/// How many reports and questions wait for the next round. Further ones are refused.
pub(crate) const EVENTS_MAX: usize = 4_096;

/// An input of the next round.
pub(crate) enum Event {
    Request(Request),
    Lag(String, Lag),
    Question(Question, oneshot::Sender<Bytes>),
    TokenCheck(PendingCheck),
}

/// The state that the orchestrator shares with the rest of its node.
#[derive(Clone, Default)]
pub(crate) struct Summary {
    /// Each deployment with the number of its instances that have no node. Empty until the nodes have reported.
    pub(crate) deployments: Vec<(DeploymentView, u32)>,
    pub(crate) lag_sources: Vec<LagSource>,
}

/// The connection to the orchestrator of this node, while it has one. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Inbox {
    open: Arc<Mutex<Option<Open>>>,
}

struct Open {
    events: mpsc::Sender<Event>,
    summary: Summary,
}

impl Inbox {
    /// Accepts events until the returned receiver is dropped.
    pub(crate) fn open(&self) -> mpsc::Receiver<Event> {
        let (events, receiver) = mpsc::channel(EVENTS_MAX);
        *lock(&self.open) = Some(Open { events, summary: Summary::default() });
        receiver
    }

    pub(crate) fn publish(&self, summary: Summary) {
        if let Some(open) = &mut *lock(&self.open) {
            open.summary = summary;
        }
    }

    /// Returns the newest summary; none unless this node runs the orchestrator.
    pub(crate) fn summary(&self) -> Option<Summary> {
        lock(&self.open).as_ref().filter(|open| !open.events.is_closed()).map(|open| open.summary.clone())
    }

    pub(crate) fn send(&self, event: Event) -> Result<(), &'static str> {
        match lock(&self.open).as_ref().map(|open| open.events.try_send(event)) {
            Some(Ok(())) => Ok(()),
            Some(Err(mpsc::error::TrySendError::Full(_))) => Err("too many requests wait for the orchestrator"),
            _ => Err(OrchestratorClient::NOT_HERE),
        }
    }

    /// Answers the requests of other nodes.
    pub(crate) fn serve_on(&self, cluster: &Cluster) {
        let inbox = self.clone();
        cluster.serve(Service::ORCHESTRATOR, Arc::new(move |from, body| inbox.clone().answer(from.node, body).boxed()));
    }

    async fn answer(self, from: NodeId, body: Bytes) -> Result<Bytes, String> {
        if let Ok(question) = serde_json::from_slice(&body) {
            let (reply, answer) = oneshot::channel();
            self.send(Event::Question(question, reply))?;
            return answer.await.map_err(|_| "the orchestrator was interrupted; its core's log says why".to_owned());
        }
        if let Ok(token) = serde_json::from_slice(&body) {
            self.check_token(from, token).await?;
            return Ok(Bytes::new());
        }
        let request = serde_json::from_slice(&body).map_err(|error| format!("request can't be decoded: {error}"))?;
        if matches!(&request, Request::Report(report) if report.node != from) {
            return Err(format!("node {} may report only about itself", from.0));
        }
        self.send(Event::Request(request))?;
        Ok(Bytes::new())
    }

    async fn check_token(&self, from: NodeId, token: TokenReport) -> Result<(), &'static str> {
        let (reply, is_valid) = oneshot::channel();
        self.send(Event::TokenCheck(PendingCheck { from, token, reply }))?;
        if is_valid.await == Ok(true) { Ok(()) } else { Err("the token isn't valid yet") }
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_deployments::Report;

    use super::*;

    #[test]
    fn reports_are_accepted_only_from_their_node_and_while_the_orchestrator_has_room() {
        let inbox = Inbox::default();
        let report = Request::Report(Box::new(Report { node: NodeId(7), ..Report::default() }));
        let body = Bytes::from(serde_json::to_vec(&report).unwrap());
        let send = |from| inbox.clone().answer(NodeId(from), body.clone()).now_or_never().unwrap();
        assert_eq!(send(7).unwrap_err(), OrchestratorClient::NOT_HERE);

        let events = inbox.open();
        assert_eq!(send(8).unwrap_err(), "node 8 may report only about itself");
        assert_eq!((0..=EVENTS_MAX).filter(|_| send(7).is_ok()).count(), EVENTS_MAX);

        drop(events);
        assert_eq!(send(7).unwrap_err(), OrchestratorClient::NOT_HERE);
        assert!(inbox.summary().is_none());
    }
}
