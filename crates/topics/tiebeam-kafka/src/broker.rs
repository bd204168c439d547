//! The state that all connections share. Each kind of request is a method of [`Broker`], in the module for its subject.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use kafka_protocol::ResponseError;
use tiebeam_cluster::Cluster;
use tiebeam_kv_client::Kv;
use tiebeam_rights::{AuditSink, Rights};
use tiebeam_topics::kafka::ReplicaAdmin;
use tiebeam_topics::{Topics, transaction};
use tiebeam_world::ClusterClock;
use tokio::sync::{Semaphore, watch};

use crate::broker_settings::BrokerSettings;
use crate::brokers::{Advertised, Brokers};
use crate::config::{Access, KafkaConfig};
use crate::coordinator::Coordinator;
use crate::frames::MemoryLimit;
use crate::groups::{KnownOffsets, TopicLists};
use crate::metrics::Counters;
use crate::produce::{AppendLocks, FailedBatches};
use crate::producers::Producers;
use crate::sasl::Users;
use crate::staging::{Sequences, TransactionLocks};
use crate::topic_ids::TopicNames;

/// Memory for the requests of all connections together, in bytes. A client with a further request waits until there is
/// room.
const REQUEST_MEMORY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Memory for the records of all answers together, in bytes, while they are read. Further requests wait.
const FETCH_MEMORY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Memory for handling the entries of large requests, of all connections together, in bytes. Further such requests
/// wait.
const ENTRY_MEMORY_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Memory for the decompressed records of all requests together, in bytes, until they are stored. Further requests
/// wait.
const UNPACK_MEMORY_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The most fetches that wait for a record at another node. Each takes one of the few requests that a node may have in
/// flight to another. Further fetches poll instead.
const REMOTE_WAITS_MAX: usize = 256;

/// This node as Kafka's clients see it.
pub(crate) struct Broker {
    pub(crate) topics: Topics,
    pub(crate) kv: Kv,
    pub(crate) clock: ClusterClock,
    pub(crate) brokers: Brokers,
    pub(crate) topic_names: TopicNames,
    pub(crate) settings: BrokerSettings,
    pub(crate) replica_admin: OnceLock<Arc<dyn ReplicaAdmin>>,
    pub(crate) config: KafkaConfig,
    pub(crate) users: Users,
    pub(crate) requires_sign_in: bool,
    pub(crate) rights: Rights,
    pub(crate) audit: Arc<dyn AuditSink>,
    pub(crate) coordinator: Coordinator,
    pub(crate) known_offsets: KnownOffsets,
    pub(crate) topic_lists: TopicLists,
    pub(crate) producers: Producers,
    pub(crate) counters: Counters,
    pub(crate) request_memory: MemoryLimit,
    pub(crate) fetch_memory: MemoryLimit,
    pub(crate) entry_memory: MemoryLimit,
    pub(crate) unpack_memory: MemoryLimit,
    /// Each fetch that waits at another node takes a permit.
    pub(crate) remote_waits: Semaphore,
    pub(crate) transaction_locks: TransactionLocks,
    pub(crate) sequences: Sequences,
    pub(crate) append_locks: AppendLocks,
    pub(crate) failed_batches: FailedBatches,
    pub(crate) transactions: transaction::Coordinator,
    /// Whether an id may have transactions of the kind before cluster version 3.
    pub(crate) has_staged: AtomicBool,
    /// Whether the listener stops. Each connection has a receiver.
    pub(crate) is_stopping: watch::Sender<bool>,
    /// Each change closes the connections that are open.
    pub(crate) disconnects: watch::Sender<()>,
}

impl Broker {
    /// Returns the node's [`ReplicaAdmin`], or the error code and the message for a listener that has none.
    pub(crate) fn replica_admin(&self) -> Result<&dyn ReplicaAdmin, (ResponseError, String)> {
        let missing = || (ResponseError::UnsupportedVersion, "this broker can't place replicas".to_owned());
        self.replica_admin.get().map(|admin| &**admin).ok_or_else(missing)
    }

    /// Creates the broker, and registers it in `cluster`.
    pub(crate) fn new(
        topics: Topics,
        kv: Kv,
        cluster: Cluster,
        advertised: Advertised,
        config: KafkaConfig,
        access: Access,
    ) -> Self {
        Self {
            settings: BrokerSettings::new(kv.clone(), &cluster),
            replica_admin: OnceLock::new(),
            transactions: topics.transaction_coordinator(Some(cluster.node())),
            has_staged: AtomicBool::new(true),
            is_stopping: watch::Sender::new(false),
            disconnects: watch::Sender::new(()),
            failed_batches: FailedBatches::default(),
            topics,
            kv,
            clock: cluster.clock(),
            brokers: Brokers::new(cluster, advertised),
            topic_names: TopicNames::default(),
            users: Users::new(&config.users),
            rights: access.rights,
            audit: access.audit,
            requires_sign_in: access.requires_sign_in || !config.users.is_empty(),
            config,
            coordinator: Coordinator::default(),
            known_offsets: KnownOffsets::default(),
            topic_lists: TopicLists::default(),
            producers: Producers::default(),
            counters: Counters::default(),
            request_memory: MemoryLimit::new(REQUEST_MEMORY_BYTES_MAX),
            fetch_memory: MemoryLimit::new(FETCH_MEMORY_BYTES_MAX),
            entry_memory: MemoryLimit::new(ENTRY_MEMORY_BYTES_MAX),
            unpack_memory: MemoryLimit::new(UNPACK_MEMORY_BYTES_MAX),
            remote_waits: Semaphore::new(REMOTE_WAITS_MAX),
            transaction_locks: TransactionLocks::default(),
            sequences: Sequences::default(),
            append_locks: AppendLocks::default(),
        }
    }
}
