//! Dispatches the requests and frames of a connection to the components of the node.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_actor::RemoteSignal;
use tiebeam_net::{Declined, Lane, Peer, Reason, Service, Trust};
use tiebeam_registry::request::PeerIdentity;
use tiebeam_world::shards::TaskGroup;
use tiebeam_world::spans::{self, Span};
use tokio::sync::mpsc::error::TrySendError;

use super::relay;
use crate::node::Node;
use crate::{lanes, links, traced};

/// The services whose handlers get the requests of a core with the data of another cluster. The first two report it.
/// The other two refuse it themselves, because they detect a second founding by its requests.
const SERVICES_FOR_FOREIGN_CORES: [Service; 4] = [Service::ADMIN, Service::RECOVERY, Service::RAFT, Service::GROUP];

/// The services through which clients use the cluster's data.
const DATA_SERVICES: [Service; 4] = [Service::GROUP, Service::TOPICS, Service::WORKFLOW, Service::PASS];

/// Creates the handler for the requests and frames of `peer`.
pub(super) fn inbound_handler(node: &Arc<Node>, peer: &Peer) -> Arc<InboundHandler> {
    let identity = PeerIdentity {
        node: peer.node(),
        incarnation: peer.incarnation(),
        role: peer.identity().role,
        name: peer.identity().name.clone(),
    };
    Arc::new(InboundHandler {
        node: Arc::clone(node),
        peer: peer.clone(),
        identity,
        future_sender_logged: AtomicBool::new(false),
    })
}

pub(crate) struct InboundHandler {
    node: Arc<Node>,
    peer: Peer,
    identity: PeerIdentity,
    /// Whether signals of a future incarnation were logged, which must happen only once, so that the peer can't fill
    /// the log.
    future_sender_logged: AtomicBool,
}

impl tiebeam_net::Handler for InboundHandler {
    fn request(&self, service: Service, body: Bytes) -> BoxFuture<'static, Result<Bytes, Declined>> {
        if service == Service::TRACED {
            return self.traced_request(body);
        }

        if !SERVICES_FOR_FOREIGN_CORES.contains(&service) && self.node.is_foreign(self.identity.node) {
            tracing::debug!(
                peer = %self.identity.node,
                %service,
                "request refused: the peer has another cluster's data"
            );
            let reason = "the two cores have the data of different clusters".to_owned();
            return std::future::ready(Err(Declined::Failed(reason))).boxed();
        }

        if self.identity.role != tiebeam_wire::Role::Core
            && DATA_SERVICES.contains(&service)
            && let Some(reason) = *self.node.client_refusal.read()
        {
            tracing::debug!(peer = %self.identity.node, %service, reason, "request refused: clients aren't served");
            return std::future::ready(Err(Declined::Failed(reason.to_owned()))).boxed();
        }

        let handler = match self.peer.trust() {
            Trust::Full => self.node.handler(service),
            _ => self.node.confinement.handler(service),
        };
        let Some(handler) = handler else {
            tracing::debug!(peer = %self.identity.node, %service, "request refused: the service has no handler");
            return std::future::ready(Err(Declined::NoService)).boxed();
        };

        let identity = self.identity.clone();
        async move {
            // Catch the panic, so that the requesting node gets an error and not a lost connection.
            let answer = AssertUnwindSafe(async { handler(identity, body).await }).catch_unwind().await;
            match answer {
                Ok(answer) => answer.map_err(Declined::Failed),
                Err(panic) => {
                    let panic = tiebeam_world::panic_message(&*panic);
                    tracing::error!(%service, panic, "request handler panicked");
                    Err(Declined::Failed("handler panicked".to_owned()))
                }
            }
        }
        .boxed()
    }

    fn task_group(&self, service: Service, body: &[u8]) -> Option<TaskGroup> {
        // The requests of a confined edge go to another handler first.
        if self.peer.trust() == Trust::Full { self.node.request_placers.place(service, body) } else { None }
    }

    fn frame(&self, lane: Lane, frame: Bytes) {
        if self.peer.trust() != Trust::Full {
            return self.confined_frame(lane, frame);
        }

        match lane.service {
            Service::GOSSIP if lane == lanes::LINKS => links::gossip::receive(&self.node, &self.identity, &frame),
            // Gossip repeats itself, so that a full queue may drop it.
            Service::GOSSIP => {
                if let Err(TrySendError::Full(_)) = self.node.gossip_inbox.try_send((self.peer.address(), frame)) {
                    tracing::debug!(peer = %self.identity.node, "gossip message dropped: too many are waiting");
                }
            }
            Service::ACTOR => self.deliver_signal(frame),
            Service::RELAY => relay::receive(&self.node, &self.peer, lane, frame),
            Service::SHARE => {
                if let Err(error) = self.node.registries.receive(&self.node, &self.identity, lane.index, frame) {
                    tracing::warn!(
                        peer = %self.identity.node,
                        error = error.to_string(),
                        "multicast message is invalid"
                    );
                    self.peer.close(Reason::Protocol, "multicast message is invalid");
                }
            }
            service => self.pass_to_frame_handler(service, frame),
        }
    }
}

impl InboundHandler {
    /// Handles a frame of a confined edge. Gossip about members is dropped, because it is about other nodes.
    fn confined_frame(&self, lane: Lane, frame: Bytes) {
        match lane.service {
            Service::GOSSIP if lane == lanes::LINKS => links::gossip::receive(&self.node, &self.identity, &frame),
            Service::RELAY => relay::receive(&self.node, &self.peer, lane, frame),
            Service::SHARE => self.node.registries.receive_confined(&self.node, &self.identity, lane.index, &frame),
            // The gateway checks each tunnel that the edge opens.
            Service::GATEWAY => self.pass_to_frame_handler(lane.service, frame),
            service => tracing::debug!(peer = %self.identity.node, %service, "frame of a confined edge dropped"),
        }
    }

    fn pass_to_frame_handler(&self, service: Service, frame: Bytes) {
        let handler = self.node.frame_handlers.read().get(&service).cloned();

        match handler.filter(|_| !self.node.is_foreign(self.identity.node)) {
            Some(handler) => handler(&self.peer, frame),
            None => tracing::debug!(peer = %self.identity.node, %service, "frame without a handler dropped"),
        }
    }

    /// Handles a request within a span of its own.
    fn traced_request(&self, body: Bytes) -> BoxFuture<'static, Result<Bytes, Declined>> {
        let refuse = |why: &str| std::future::ready(Err(Declined::Failed(why.to_owned()))).boxed();
        let Some((parent, service, body)) = traced::decode(body) else { return refuse("traced request is too short") };
        if service == Service::TRACED || !self.peer.may_use(service) {
            return refuse("traced request is for a service that its sender may not use");
        }

        let mut span = Span::of(parent, service.to_string());
        span.set("tiebeam.node", self.node.me.node);
        let handled = spans::within(span.context(), tiebeam_net::Handler::request(self, service, body));

        async move {
            let result = handled.await;
            if let Err(declined) = &result {
                span.fail(format_args!("{declined:?}"));
            }
            result
        }
        .boxed()
    }

    /// Delivers a signal of a remote actor to the actor system.
    fn deliver_signal(&self, frame: Bytes) {
        let signal = match RemoteSignal::read(frame) {
            Ok(signal) => signal,
            // A gap in the order would be worse than a lost connection.
            Err(error) => {
                tracing::warn!(peer = %self.identity.node, %error, "signal can't be decoded");
                self.peer.close(Reason::Protocol, "signal can't be decoded");
                return;
            }
        };

        // A later incarnation may report that the processes of an earlier one are gone. No incarnation can speak for a
        // later one.
        let (sender, _) = signal.pair();
        if sender.incarnation <= self.identity.incarnation {
            self.node.system.deliver(self.identity.node, signal);
        } else if !self.future_sender_logged.swap(true, Ordering::Relaxed) {
            tracing::warn!(peer = %self.identity.node, %sender, "signals of a future incarnation are dropped");
        }
    }
}
