//! The state that all connections share. Each kind of request is a method of [`Broker`], in the module for its subject.

use tiebeam_cluster::Cluster;
use tiebeam_kv_client::Kv;
use tiebeam_topics::Topics;
use tokio::sync::Semaphore;

use crate::brokers::{Advertised, Brokers};
use crate::config::KafkaConfig;
use crate::coordinator::Coordinator;
use crate::frames::MemoryLimit;
use crate::metrics::Counters;
use crate::producers::Producers;
use crate::sasl::Users;
use crate::transactions::TransactionLocks;

/// Memory for the requests of all connections together, in bytes. A client with a further request waits until there is
/// room.
const REQUEST_MEMORY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Memory for the records of all answers together, in bytes, while they are read.
const FETCH_MEMORY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The most fetches that wait for a record at another node. Each takes one of the few requests that a node may have in
/// flight to another. Further fetches poll instead.
const REMOTE_WAITS_MAX: usize = 256;

/// This node as Kafka's clients see it.
pub(crate) struct Broker {
    pub(crate) topics: Topics,
    pub(crate) kv: Kv,
    pub(crate) brokers: Brokers,
    pub(crate) config: KafkaConfig,
    pub(crate) users: Users,
    pub(crate) coordinator: Coordinator,
    pub(crate) producers: Producers,
    pub(crate) counters: Counters,
    pub(crate) request_memory: MemoryLimit,
    pub(crate) fetch_memory: MemoryLimit,
    /// Each fetch that waits at another node takes a permit.
    pub(crate) remote_waits: Semaphore,
    pub(crate) transaction_locks: TransactionLocks,
}

impl Broker {
    /// Creates the broker, and registers it in `cluster`.
    pub(crate) fn new(topics: Topics, kv: Kv, cluster: Cluster, advertised: Advertised, config: KafkaConfig) -> Self {
        Self {
            topics,
            kv,
            brokers: Brokers::new(cluster, advertised),
            users: Users::new(&config.users),
            config,
            coordinator: Coordinator::default(),
            producers: Producers::default(),
            counters: Counters::default(),
            request_memory: MemoryLimit::new(REQUEST_MEMORY_BYTES_MAX),
            fetch_memory: MemoryLimit::new(FETCH_MEMORY_BYTES_MAX),
            remote_waits: Semaphore::new(REMOTE_WAITS_MAX),
            transaction_locks: TransactionLocks::default(),
        }
    }
}
