use std::sync::{Arc, Mutex};

use openraft::entry::RaftEntry as _;
use openraft::errors::RaftError;
use openraft::network::RaftNetworkFactory as _;
use openraft::vote::RaftLeaderId as _;
use openraft::{EntryPayload, LogIdOptionExt as _};
use tiebeam_wire::{GroupId, NodeId, codec};
use tiebeam_world::{lock, now, sleep};

use super::*;
use crate::heartbeats::{HeartbeatBatcher, PendingReads};
use crate::message::{WIRE_VERSION, open_envelope};
use crate::network::NetworkFactory;
use crate::transport::{Channel, Handler, LossHandler, Transport};
use crate::type_config::{Command, Entry, LogId, Member, Vote};

const ROUND_TRIP: Duration = Duration::from_millis(20);

/// A follower behind a link. It refuses appends that don't continue its log, and holds none.
#[derive(Clone)]
struct Link {
    time_per_byte: Duration,
    version: ClusterVersion,
    is_available: bool,
    /// The index of each append that was sent.
    sent: Arc<Mutex<Vec<u64>>>,
    entries: Arc<Mutex<u64>>,
}

impl Link {
    fn new(time_per_byte: Duration) -> Self {
        Self {
            time_per_byte,
            version: ClusterVersion::NEWEST,
            is_available: true,
            sent: Arc::default(),
            entries: Arc::default(),
        }
    }

    async fn answer(self, request: Bytes) -> Vec<u8> {
        let (_, kind, body) = open_envelope(request).unwrap();
        if kind == Kind::IsAvailable {
            return codec::encode(WIRE_VERSION, &self.is_available);
        }

        let append: Append = codec::decode(WIRE_VERSION, &body).unwrap();
        let index = append.prev_log_id.next_index();
        lock(&self.sent).push(index);
        sleep(ROUND_TRIP + self.time_per_byte * u32::try_from(body.len()).unwrap()).await;

        let mut entries = lock(&self.entries);
        let answer = if index > *entries { AppendAnswer::Conflict } else { AppendAnswer::Success };
        *entries += u64::from(index == *entries);
        codec::encode(WIRE_VERSION, &Ok::<_, RaftError<RaftTypes>>(answer))
    }

    async fn client(&self) -> ReplicaClient {
        let transport = Arc::new(self.clone()) as Arc<dyn Transport>;
        let mut network = NetworkFactory {
            group: GroupId(7),
            reads: Arc::new(PendingReads::new(HeartbeatBatcher::new(Arc::clone(&transport)))),
            transport,
            followers: Arc::default(),
            early_appends: Arc::default(),
            batch_wait: Duration::ZERO,
            is_peeked: |_| true,
        };
        network.new_client(2, &Member).await
    }

    /// Sends an append of one entry for each size. Returns the index of each entry that was reported as stored.
    async fn send(&self, sizes: &[usize]) -> Vec<Option<u64>> {
        let mut client = self.client().await;
        let input = futures::stream::iter((0..).zip(sizes).map(|(index, bytes)| append(index, *bytes)));
        let stored = |outcome: Outcome| Some(outcome.ok()?.ok()??.index());
        send_appends(&mut client, input).map(stored).collect().await
    }
}

impl Transport for Link {
    fn request(
        &self,
        to: NodeId,
        _: Channel,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let answer = tiebeam_world::timeout(timeout, self.clone().answer(body));
        answer.map(move |answer| answer.map(Bytes::from).map_err(|_| TransportError::Timeout(to))).boxed()
    }

    fn serve(&self, _: Channel, _: Handler) {}

    fn on_loss(&self, _: LossHandler) {}

    fn cluster_version(&self) -> ClusterVersion {
        self.version
    }
}

fn append(index: u64, bytes: usize) -> Append {
    let vote = Vote::new_committed(1, 1);
    let id = |index| LogId::new(vote.leader_id().to_committed(), index);
    let entry = Entry::new(id(index), EntryPayload::Normal(Command(vec![0; bytes].into())));
    Append { vote, prev_log_id: index.checked_sub(1).map(id), entries: vec![entry], leader_commit: None }
}

fn all_of(count: u64) -> Vec<Option<u64>> {
    (0..count).map(Some).collect()
}

/// Each append takes a millisecond more than the one before, so that they arrive in order.
fn growing(count: usize) -> Vec<usize> {
    (0..count).map(|index| index * 1_000).collect()
}

#[tokio::test(start_paused = true)]
async fn appends_share_a_round_trip_once_the_first_was_measured() {
    let link = Link::new(Duration::from_micros(1));
    let began = now();

    assert_eq!(link.send(&growing(9)).await, all_of(9));

    assert_eq!(now().since(began).as_millis() / ROUND_TRIP.as_millis(), 2);
    assert_eq!(lock(&link.sent).len(), 9);
}

#[tokio::test(start_paused = true)]
async fn appends_go_one_at_a_time_while_older_programs_may_run() {
    let link = Link { version: ClusterVersion::V4, ..Link::new(Duration::from_micros(1)) };
    let began = now();

    assert_eq!(link.send(&growing(9)).await, all_of(9));

    assert!(now().since(began) >= 9 * ROUND_TRIP);
}

/// openraft would take the refusal for a follower that has lost entries.
#[tokio::test(start_paused = true)]
async fn appends_that_were_refused_for_overtaking_are_repeated_in_order() {
    let link = Link::new(Duration::from_micros(1));

    assert_eq!(link.send(&[0, 100_000, 0, 0]).await, all_of(4));

    assert_eq!(*lock(&link.sent), [0, 1, 2, 3, 2, 3]);
    assert_eq!(*lock(&link.entries), 4);
}

/// Fails if an append has the same timeout as a heartbeat: it would never arrive completely, and the leader would
/// repeat it for ever.
#[tokio::test(start_paused = true)]
async fn large_append_gets_through_a_slow_link() {
    let link = Link { is_available: false, ..Link::new(Duration::from_micros(1)) };

    assert_eq!(link.send(&[8 * 1024 * 1024]).await, all_of(1));
}

#[tokio::test(start_paused = true)]
async fn append_at_20_kb_a_second_is_awaited_only_while_the_follower_is_available() {
    let time_per_byte = Duration::from_micros(50);
    assert_eq!(Link::new(time_per_byte).send(&[1_000_000, 0]).await, all_of(2));

    let gone = Link { is_available: false, ..Link::new(time_per_byte) };
    assert_eq!(gone.send(&[1_000_000, 0]).await, [None]);
}

#[tokio::test(start_paused = true)]
async fn group_that_has_nothing_to_send_early_leaves_the_permits_to_the_others() {
    let link = Link::new(Duration::ZERO);
    let mut client = link.client().await;
    let permits = Arc::clone(&client.early_appends);
    let all = permits.available_permits();

    let input = futures::stream::iter([append(0, 10), append(1, 10)]).chain(futures::stream::pending());
    let mut outcomes = std::pin::pin!(send_appends(&mut client, input));
    outcomes.next().await.unwrap().unwrap().unwrap();

    assert!(futures::poll!(outcomes.next()).is_pending());
    assert_eq!(permits.available_permits(), all);
}
