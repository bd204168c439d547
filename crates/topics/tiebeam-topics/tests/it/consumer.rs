use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_actor::Addr;
use tiebeam_storage::fault::MemDisk;
use tiebeam_topics::Offset;
use tiebeam_topics::batch::Record;
use tiebeam_topics::consumer::{
    AddPartition, ConsumerConfig, ConsumerHost, ConsumerHostArgs, ProcessError, Processor, TopicPartition,
};
use tiebeam_wire::NodeId;
use tokio::sync::mpsc;

use crate::cluster::{HOST, Node, NodeStorage, TopicReplicas, number, record, small_batches, wait_until, with_timeout};

const SINGLE_NODE: NodeId = NodeId(1);

/// Adds up what it sees. Its state is (records, sum): a record lost or counted twice changes it.
struct Sum {
    seen: (u64, u64),
    faults: Arc<Faults>,
}

/// The numbers of errors and panics that the processor still has to produce.
#[derive(Default)]
struct Faults {
    errors: AtomicU64,
    panics: AtomicU64,
}

fn take_one(left: &AtomicU64) -> bool {
    left.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok()
}

fn state(seen: (u64, u64)) -> Bytes {
    [seen.0.to_le_bytes(), seen.1.to_le_bytes()].concat().into()
}

impl Processor for Sum {
    async fn process(&mut self, _: &TopicPartition, records: &[Record]) -> Result<(), ProcessError> {
        for record in records {
            assert_eq!(record.offset.get(), self.seen.0, "records come in order and without gaps");
            self.seen = (self.seen.0 + 1, self.seen.1 + number(record));
            // The batch is half processed. The consumer must discard this state.
            if number(record) % 10 == 9 && take_one(&self.faults.errors) {
                return Err("injected error".into());
            }
            if number(record) % 10 == 5 && take_one(&self.faults.panics) {
                panic!("injected panic");
            }
        }
        Ok(())
    }

    fn state(&self) -> Bytes {
        state(self.seen)
    }

    fn restore(&mut self, state: &Bytes) -> Result<(), ProcessError> {
        let word = |at: usize| Ok::<_, ProcessError>(u64::from_le_bytes(state[at..at + 8].try_into()?));
        self.seen = (word(0)?, word(8)?);
        Ok(())
    }
}

async fn host(cluster: &TopicReplicas, node: &Node, faults: &Arc<Faults>) -> Addr<ConsumerHost<Sum>> {
    let names = (0..).map(|n| cluster.name(n));
    let faults = Arc::clone(faults);
    let args = ConsumerHostArgs {
        consumer: "sum".to_owned(),
        partitions: names.zip(node.partitions.iter().cloned()).collect(),
        processor: Arc::new(move |_: &TopicPartition| Sum { seen: (0, 0), faults: Arc::clone(&faults) }),
        config: ConsumerConfig { records_max: 13, ..ConsumerConfig::default() },
    };
    // Several hosts in one test can't have the same name.
    let starter = node.system.starter();
    let starter = if node.system.whereis(HOST).is_none() { starter.named(HOST) } else { starter };
    starter.spawn::<ConsumerHost<Sum>>(args).await.unwrap()
}

async fn send(cluster: &TopicReplicas, numbers: std::ops::Range<u64>) {
    let producer = cluster.producer("p", small_batches()).await;
    for n in numbers {
        producer.send_to(0, record(n)).await.unwrap();
    }
    with_timeout(producer.flush()).await.unwrap();
}

/// Waits until the consumer of a partition has committed `records`, and checks its state.
async fn wait_for_sum(node: &Node, partition: usize, records: u64) {
    let group = &node.partitions[partition];
    let offset_of = |p: &tiebeam_topics::partition::Partition| p.consumer("sum").map_or(0, |c| c.offset.get());
    wait_until(group, |p| offset_of(p) >= records).await;
    let committed = group.read(|p| p.consumer("sum").cloned()).unwrap();
    assert_eq!(committed.offset, Offset::new(records).unwrap());
    assert_eq!(committed.state, state((records, records * (records - 1) / 2)));
}

#[tokio::test]
async fn each_record_counts_once() {
    let cluster = TopicReplicas::start(1, 1).await;
    let node = &cluster.nodes[&SINGLE_NODE];
    let _host = host(&cluster, node, &Arc::default()).await;
    send(&cluster, 0..200).await;
    wait_for_sum(node, 0, 200).await;
}

/// Would fail if a half processed batch changed the committed state, or the supervisor did not restart a crashed
/// consumer.
#[tokio::test]
async fn each_record_counts_once_though_the_processor_fails_and_panics() {
    let cluster = TopicReplicas::start(1, 1).await;
    let node = &cluster.nodes[&SINGLE_NODE];
    let faults = Arc::new(Faults { errors: AtomicU64::new(1), panics: AtomicU64::new(1) });
    let _host = host(&cluster, node, &faults).await;
    send(&cluster, 0..100).await;
    wait_for_sum(node, 0, 100).await;
    assert!(!take_one(&faults.errors) && !take_one(&faults.panics), "not all faults were injected");
}

/// The processor crashes so often that the supervisor gives up. The host starts a new one, after a pause of up to a
/// second.
#[tokio::test]
async fn consumer_restarts_after_its_supervisor_gave_up() {
    let cluster = TopicReplicas::start(1, 1).await;
    let node = &cluster.nodes[&SINGLE_NODE];
    let faults = Arc::new(Faults { errors: AtomicU64::new(5), panics: AtomicU64::new(0) });
    send(&cluster, 0..30).await;
    let _host = host(&cluster, node, &faults).await;
    wait_for_sum(node, 0, 30).await;
    assert!(!take_one(&faults.errors), "not all faults were injected");
}

/// Two hosts under one name, like those of a new leader and of an old one that doesn't know about it yet.
#[tokio::test]
async fn each_record_counts_once_though_two_consumers_run() {
    let cluster = TopicReplicas::start(1, 1).await;
    let node = &cluster.nodes[&SINGLE_NODE];
    let one = host(&cluster, node, &Arc::default()).await;
    let other = host(&cluster, node, &Arc::default()).await;
    for n in 0..20 {
        send(&cluster, n * 20..(n + 1) * 20).await;
    }
    wait_for_sum(node, 0, 400).await;
    assert!(node.system.is_alive(one.pid()) && node.system.is_alive(other.pid()));
}

/// Would fail if a refused commit ended the consumer although its node still leads: the next one would process the same
/// records.
#[tokio::test]
async fn records_are_processed_once_though_their_commit_is_refused_for_a_while() {
    let disk = MemDisk::new();
    let storage = NodeStorage { dir: "/node".into(), disk: Arc::new(disk.clone()) };
    let cluster = TopicReplicas::start_at(vec![storage], 1).await.unwrap();
    let node = &cluster.nodes[&SINGLE_NODE];
    send(&cluster, 0..10).await;
    // The commit fails because the disk is full. A waiting record shows that the node has noticed it.
    disk.limit_bytes(0);
    let producer = cluster.producer("q", small_batches()).await;
    // Larger than the space that the log has reserved.
    let large = Record { value: Some(vec![0; 100_000].into()), ..record(10) };
    producer.send_to(0, large).await.unwrap();
    while node.groups.blocked().is_none() {
        tiebeam_world::sleep(Duration::from_millis(1)).await;
    }
    let processed = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&processed);
    let args = ConsumerHostArgs {
        consumer: "sum".to_owned(),
        partitions: vec![(cluster.name(0), node.partitions[0].clone())],
        processor: Arc::new(move |_: &TopicPartition| Counter { seen: Arc::clone(&counter) }),
        config: ConsumerConfig::default(),
    };
    let _host = node.system.spawn::<ConsumerHost<Counter>>(args).await.unwrap();
    while processed.load(Ordering::SeqCst) == 0 {
        tiebeam_world::sleep(Duration::from_millis(1)).await;
    }
    // Enough time to restart a consumer that ends.
    tiebeam_world::sleep(Duration::from_millis(500)).await;
    disk.limit_bytes(u64::MAX);
    wait_until(&node.partitions[0], |p| p.consumer("sum").is_some_and(|c| c.offset.get() == 11)).await;
    assert_eq!(processed.load(Ordering::SeqCst), 11);
}

/// Counts the records of all instances of the processor.
struct Counter {
    seen: Arc<AtomicU64>,
}

impl Processor for Counter {
    async fn process(&mut self, _: &TopicPartition, records: &[Record]) -> Result<(), ProcessError> {
        self.seen.fetch_add(records.len() as u64, Ordering::SeqCst);
        Ok(())
    }

    fn state(&self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: &Bytes) -> Result<(), ProcessError> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_moves_with_the_leader() {
    let mut cluster = TopicReplicas::start(3, 1).await;
    for node in cluster.nodes.values() {
        host(&cluster, node, &Arc::default()).await;
    }
    for n in 0..3 {
        send(&cluster, n * 100..(n + 1) * 100).await;
        let leader = cluster.leader(0).await;
        cluster.stop_node(leader).await;
        let next = cluster.leader(0).await;
        wait_for_sum(&cluster.nodes[&next], 0, (n + 1) * 100).await;
        cluster.start_node(leader).await;
        host(&cluster, &cluster.nodes[&leader], &Arc::default()).await;
    }
}

#[tokio::test]
async fn host_takes_partitions_later_and_stops_all_when_it_ends() {
    let cluster = TopicReplicas::start(1, 2).await;
    let node = &cluster.nodes[&SINGLE_NODE];
    let args = ConsumerHostArgs {
        consumer: "sum".to_owned(),
        partitions: Vec::new(),
        processor: Arc::new(|_: &TopicPartition| Sum { seen: (0, 0), faults: Arc::default() }),
        config: ConsumerConfig::default(),
    };
    let host = node.system.spawn::<ConsumerHost<Sum>>(args).await.unwrap();
    send(&cluster, 0..50).await;
    let add = || AddPartition { partition: cluster.name(0), group: node.partitions[0].clone() };
    host.call(add()).await.unwrap();
    host.call(add()).await.unwrap();
    wait_for_sum(node, 0, 50).await;
    node.system.exit(host.pid(), tiebeam_actor::ExitReason::Kill);
    node.system.wait(host.pid()).await;
    send(&cluster, 50..60).await;
    let _host = self::host(&cluster, node, &Arc::default()).await;
    wait_for_sum(node, 0, 60).await;
}

/// Has a state with a `.` for each record and a `|` for each pause. Reports it after each call, as a side effect.
struct Pauses {
    seen: String,
    idle_time: Option<Duration>,
    /// Whether `idle` never returns, like that of a node that is about to die.
    hangs: bool,
    reports: mpsc::UnboundedSender<String>,
}

impl Processor for Pauses {
    async fn process(&mut self, _: &TopicPartition, records: &[Record]) -> Result<(), ProcessError> {
        self.seen.push_str(&".".repeat(records.len()));
        Ok(self.reports.send(self.seen.clone())?)
    }

    fn idle_time(&self) -> Option<Duration> {
        self.idle_time
    }

    async fn idle(&mut self, _: &TopicPartition) -> Result<(), ProcessError> {
        if !self.seen.ends_with('|') {
            self.seen.push('|');
            self.reports.send(self.seen.clone())?;
        }
        if self.hangs {
            std::future::pending::<()>().await;
        }
        Ok(())
    }

    fn state(&self) -> Bytes {
        self.seen.clone().into()
    }

    fn restore(&mut self, state: &Bytes) -> Result<(), ProcessError> {
        self.seen = String::from_utf8(state.to_vec())?;
        Ok(())
    }
}

impl Pauses {
    fn new(idle_time: Option<Duration>) -> (Self, mpsc::UnboundedReceiver<String>) {
        let (reports, reported) = mpsc::unbounded_channel();
        (Self { seen: String::new(), idle_time, hangs: false, reports }, reported)
    }

    async fn host(self, cluster: &TopicReplicas, node: &Node) -> Addr<ConsumerHost<Self>> {
        let args = ConsumerHostArgs {
            consumer: "pauses".to_owned(),
            partitions: vec![(cluster.name(0), node.partitions[0].clone())],
            processor: Arc::new(move |_: &TopicPartition| Self {
                seen: String::new(),
                reports: self.reports.clone(),
                ..self
            }),
            config: ConsumerConfig::default(),
        };
        let starter = node.system.starter();
        let starter = if node.system.whereis(HOST).is_none() { starter.named(HOST) } else { starter };
        starter.spawn::<ConsumerHost<Self>>(args).await.unwrap()
    }

    async fn committed(node: &Node, state: &str) {
        wait_until(&node.partitions[0], |p| p.consumer("pauses").is_some_and(|c| c.state == state)).await;
    }
}

const IDLE_TIME: Option<Duration> = Some(Duration::from_millis(20));

#[tokio::test]
async fn state_after_each_pause_is_committed() {
    let cluster = TopicReplicas::start(1, 1).await;
    let node = &cluster.nodes[&SINGLE_NODE];
    let (pauses, _reported) = Pauses::new(IDLE_TIME);
    let _host = pauses.host(&cluster, node).await;
    for (number, state) in [(0, ".|"), (1, ".|.|")] {
        send(&cluster, number..number + 1).await;
        Pauses::committed(node, state).await;
    }
}

/// The leader dies after the side effect of a pause. The next one has a record to read, so it sees no pause itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_leader_repeats_a_pause_before_the_same_record() {
    let mut cluster = TopicReplicas::start(3, 1).await;
    send(&cluster, 0..1).await;
    let (pauses, mut reported) = Pauses::new(IDLE_TIME);
    for node in cluster.nodes.values() {
        Pauses { seen: String::new(), hangs: true, reports: pauses.reports.clone(), ..pauses }
            .host(&cluster, node)
            .await;
    }
    while with_timeout(reported.recv()).await.unwrap() != ".|" {}
    send(&cluster, 1..2).await;
    let leader = cluster.leader(0).await;
    cluster.stop_node(leader).await;
    let (pauses, _reported) = Pauses::new(None);
    for node in cluster.nodes.values() {
        let hanging = node.system.whereis(HOST).unwrap();
        node.system.exit(hanging, tiebeam_actor::ExitReason::Kill);
        node.system.wait(hanging).await;
        Pauses { seen: String::new(), reports: pauses.reports.clone(), ..pauses }.host(&cluster, node).await;
    }
    Pauses::committed(&cluster.nodes[&cluster.leader(0).await], ".|.").await;
}

/// A former leader's consumer still runs. Fails if it processes a record without the pause that another has committed.
#[tokio::test]
async fn consumer_follows_a_pause_that_another_one_has_committed() {
    let cluster = TopicReplicas::start(1, 1).await;
    let node = &cluster.nodes[&SINGLE_NODE];
    let (former, mut reported) = Pauses::new(None);
    let _former = former.host(&cluster, node).await;
    send(&cluster, 0..1).await;
    Pauses::committed(node, ".").await;
    let (pauses, mut paused) = Pauses::new(IDLE_TIME);
    let _hanging = Pauses { hangs: true, ..pauses }.host(&cluster, node).await;
    assert_eq!(with_timeout(paused.recv()).await.unwrap(), ".|");
    send(&cluster, 1..2).await;
    for expected in [".", ".|", ".|."] {
        assert_eq!(with_timeout(reported.recv()).await.unwrap(), expected);
    }
}
