//! Sends one call to one replica, and fetches the parts of its answer.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_cluster::Cluster;
use tiebeam_wire::NodeId;
use tiebeam_world::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::{ModelError, ModelErrorKind};
use crate::locations::InFlight;
use crate::protocol::{self, CallHead, Message, POLL_INTERVAL, PartHead, Priority};

/// How long a node may take to reply, after which it counts as lost.
const REPLY_TIMEOUT: Duration = POLL_INTERVAL.saturating_add(Duration::from_secs(4));

/// The calls from this node to another; further ones wait. A connection carries 960 requests, and must keep room for
/// those of keys and topics.
const NODE_CALLS_MAX: usize = 768;

/// How many of those may be for one path of one model. Further ones wait.
const MODEL_CALLS_MAX: usize = 256;

/// Limits the calls to each node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Permits(Arc<Mutex<BTreeMap<Share, Weak<Semaphore>>>>);

/// A node, or one path of one model there.
type Share = (NodeId, Option<(String, Priority)>);

type Permit = [Option<OwnedSemaphorePermit>; 2];

/// A call that a replica has. Dropping it ends the call there.
#[derive(Debug)]
pub(crate) struct Exchange {
    cluster: Cluster,
    in_flight: InFlight,
    /// The id of the call, from its sending until its end.
    open: Option<u64>,
    _permit: Permit,
}

/// Why a part didn't come.
#[derive(Debug)]
pub(crate) enum Interruption {
    /// The replica has ended, and has done nothing for the call that another one couldn't repeat.
    Absent,
    /// The node gives no reply.
    Lost(ModelError),
    /// The replica has replied with an error.
    Refused(ModelError),
}

impl Permits {
    pub(crate) async fn acquire(&self, node: NodeId, model: &str, priority: Priority) -> Permit {
        let of_model =
            self.semaphore((node, Some((model.to_owned(), priority))), MODEL_CALLS_MAX).acquire_owned().await;
        [of_model.ok(), self.semaphore((node, None), NODE_CALLS_MAX).acquire_owned().await.ok()]
    }

    fn semaphore(&self, share: Share, permits: usize) -> Arc<Semaphore> {
        let mut all = lock(&self.0);
        all.get(&share).and_then(Weak::upgrade).unwrap_or_else(|| {
            let semaphore = Arc::new(Semaphore::new(permits));
            all.retain(|_, semaphore| semaphore.strong_count() > 0);
            all.insert(share, Arc::downgrade(&semaphore));
            semaphore
        })
    }
}

impl Exchange {
    pub(crate) const fn new(cluster: Cluster, in_flight: InFlight, permit: Permit) -> Self {
        Self { cluster, in_flight, open: None, _permit: permit }
    }

    /// Sends the call, and returns the first part of its answer.
    pub(crate) async fn begin(&mut self, head: CallHead, body: &[u8]) -> Result<Bytes, Interruption> {
        self.open = Some(head.id);
        let first = self.ask(protocol::encode(&Message::Call(head), body)).await?;
        if first.is_empty() { Ok(self.next().await?.unwrap_or_default()) } else { Ok(first) }
    }

    /// Returns the next part that isn't empty, or none at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Interruption> {
        while let Some(id) = self.open {
            let part = self.ask(protocol::encode(&Message::Next(id), b"")).await?;
            if !part.is_empty() {
                return Ok(Some(part));
            }
        }
        Ok(None)
    }

    async fn ask(&mut self, request: Bytes) -> Result<Bytes, Interruption> {
        let reply = protocol::ask(&self.cluster, self.in_flight.node, request, REPLY_TIMEOUT).await;
        let reply = reply.inspect_err(|_| self.in_flight.report_lost()).map_err(Interruption::Lost)?;
        if !matches!(reply, Ok((PartHead::More, _))) {
            self.open = None;
        }
        match reply.map_err(Interruption::Refused)? {
            (PartHead::More, part) => Ok(part),
            (PartHead::Last(requests), part) => {
                self.in_flight.report(requests);
                Ok(part)
            }
            (PartHead::Absent, _) => Err(Interruption::Absent),
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        // Without a runtime, or if this request is lost, the replica ends the call when nobody asks for its next part.
        let Some(id) = self.open.filter(|_| tokio::runtime::Handle::try_current().is_ok()) else { return };
        let cluster = self.cluster.clone();
        let node = self.in_flight.node;
        let close = Message::Close(id);
        drop(tiebeam_world::spawn("models.close", async move {
            drop(protocol::ask::<()>(&cluster, node, protocol::encode(&close, b""), REPLY_TIMEOUT).await);
        }));
    }
}

impl From<Interruption> for ModelError {
    fn from(interruption: Interruption) -> Self {
        match interruption {
            Interruption::Absent => ModelErrorKind::Unavailable.because("its replica has ended"),
            Interruption::Lost(error) | Interruption::Refused(error) => error,
        }
    }
}
