//! Sends and receives the states of actors whose shards move.

use std::sync::Arc;

use bytes::Bytes;
use tiebeam_actor::{ExitReason, ExportedState, Pid, Starter};
use tiebeam_registry::context::spawn;
use tiebeam_world::now;
use tokio::sync::oneshot;

use super::{ACTIVATE_TAG, IncomingMessage, KindHost, VirtualActorsContext, deliver};
use crate::virtual_actors::Activation;
use crate::virtual_actors::gateway::{Gateway, Mode, MovedState};
use crate::virtual_actors::handover::{HANDOVER_TIME_MAX, HandoverError, retry};
use crate::virtual_actors::ring::shard_of;

type Node = Arc<dyn VirtualActorsContext>;

/// Keeps a state for its actor, and activates that. Returns whether this node has taken the state.
pub(in crate::virtual_actors) fn receive_state(
    node: &Node,
    MovedState { kind, key, version, state }: MovedState,
) -> bool {
    let Some(host) = node.virtual_actors().host(&kind) else { return false };
    // The sender keeps its lease until both agree on the next owner. Otherwise a third node could start the actor anew.
    if node.virtual_actors().ring(&**node, host.kind).owner(host.kind, shard_of(&key)) != Some(node.me().node) {
        tracing::debug!(
            kind = host.kind,
            shard = shard_of(&key),
            "state refused: the shard is assigned to another node"
        );

        return false;
    }
    let Some(handover) = &host.handover else { return false };
    if !handover.received.insert(key.clone(), ExportedState { version, state: state.into() }) {
        return false;
    }

    let node = Arc::clone(node);
    drop(spawn(node.clone().runtime(), "cluster.virtual", async move { host.activate(&node, &key).await }));
    true
}

impl KindHost {
    pub(super) async fn import_or_start(
        &self,
        node: &Node,
        activation: Activation,
        starter: Starter,
    ) -> Result<Pid, ExitReason> {
        if let Some((handover, state)) = self.handover.as_ref().zip(self.take_received(&activation.key)) {
            let kind = self.kind;
            let key = &activation.key;
            let version = state.version;
            match (handover.import)(activation.clone(), starter.clone(), state).await {
                Ok(pid) => return Ok(pid),
                Err(reason) => {
                    tracing::error!(
                        kind,
                        key,
                        version,
                        %reason,
                        "virtual actor can't import its state: it starts anew"
                    );
                    // The text of the reason may contain secrets.
                    self.report_lost(node, key, "its import has failed");
                }
            }
        }
        (self.start)(activation, starter).await
    }

    /// Sends the state of an actor that has ended to its next host, if it has exported one.
    pub(super) async fn send_exported(self: &Arc<Self>, node: &Node, key: &str, pid: Pid) {
        let Some(handover) = &self.handover else { return };
        match handover.exported(pid).await {
            Some(Ok(state)) => Box::pin(self.send_state(node, key, state)).await,
            Some(Err(_)) => self.report_lost(node, key, "it has ended before its export"),
            None => {}
        }
    }

    /// Waits until the actors of the received states have started, and takes no further states.
    pub(super) async fn stop_receiving(&self) {
        if let Some(handover) = &self.handover {
            handover.received.close(HANDOVER_TIME_MAX).await;
        }
    }

    /// Passes on the states that this node has received, and won't use because it leaves.
    pub(super) async fn send_received(self: &Arc<Self>, node: &Node) {
        let received = self.handover.as_ref().map(|handover| handover.received.take_all());
        let send = |(key, state): (String, _)| async move { self.send_state(node, &key, state).await };
        futures::future::join_all(received.into_iter().flatten().map(send)).await;
    }

    async fn send_state(&self, node: &Node, key: &str, ExportedState { version, state }: ExportedState) {
        let moved = MovedState { kind: self.kind.to_owned(), key: key.to_owned(), version, state: state.into() };
        let attempt = || async {
            let ring = node.virtual_actors().ring(&**node, self.kind);
            let gateway = ring.owner(self.kind, shard_of(key)).and_then(|owner| ring.gateway(owner));
            let gateway = gateway.ok_or(HandoverError::NoOtherHost)?;

            match node.system().addr::<Gateway>(gateway).call(moved.clone()).await {
                Ok(true) => Ok(()),
                Ok(false) => Err(HandoverError::NotExpected { node: gateway.node }),
                Err(error) => Err(HandoverError::Call { error }),
            }
        };

        if let Err(error) = retry(attempt).await {
            self.report_lost(node, key, &error.to_string());
        }
    }

    /// Starts the actor of a received state once its shard is here. If the shard goes elsewhere, the state follows.
    async fn activate(self: &Arc<Self>, node: &Node, key: &str) {
        let began = now();
        let me = node.me().node;
        let is_waiting = || self.handover.as_ref().is_some_and(|handover| handover.received.contains(key));

        let attempt = || async {
            if !is_waiting() {
                return Ok(());
            }

            let owner = node.virtual_actors().ring(&**node, self.kind).owner(self.kind, shard_of(key));
            if owner != Some(me) {
                if let Some(state) = self.take_received(key) {
                    self.send_state(node, key, state).await;
                }
                return Ok(());
            }

            let (answer, answered) = oneshot::channel();
            let answer = Box::new(move |result| drop(answer.send(result)));
            let mode = Mode::Cast;
            let deadline = began + HANDOVER_TIME_MAX;
            deliver(
                node,
                self.kind,
                key,
                IncomingMessage { from: node.me().node, mode, tag: ACTIVATE_TAG, body: Bytes::new(), deadline, answer },
            );

            match answered.await {
                Ok(Ok(_)) => Ok(()),
                _ => Err(HandoverError::NotActivated),
            }
        };

        let reason = match retry(attempt).await {
            Ok(()) => "it runs already".to_owned(),
            Err(error) => error.to_string(),
        };
        // A state that stayed would be outdated when it is used.
        if self.take_received(key).is_some() {
            self.report_lost(node, key, &reason);
        }
    }

    pub(super) fn report_lost(&self, node: &Node, key: &str, reason: &str) {
        tracing::warn!(kind = self.kind, key, reason, "state of a virtual actor is lost");
        if let Some(observer) = node.virtual_actors().lost_state_observer.get() {
            observer(&format!("{}/{key}", self.kind), reason);
        }
    }

    fn take_received(&self, key: &str) -> Option<ExportedState> {
        self.handover.as_ref()?.received.take(key)
    }
}
