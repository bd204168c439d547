//! Every public name of the crate `tiebeam` at this release, by module.
#![allow(unused_imports, unreachable_pub, reason = "that the names exist is all that is asked")]

pub use tiebeam::{
    Actor, Addr, AddrOf, Agent, Alias, AutoShutdown, BoxCall, BoxCast, CALL_TIMEOUT, Call, CallError, CallFuture,
    Calling, Cast, ChildCounts, ChildError, ChildInfo, ChildSpec, ChildState, CodeChange, Config, Crash, Ctx,
    DEADLINE_EXCEEDED, DEADLINE_OVER, Deadline, Deferred, DeferredReply, Dest, Dispatch, DynamicSpec,
    DynamicSupervisor, EventManager, ExitKind, ExitReason, Exported, ExportedState, Handler, Immediate, ImmediateReply,
    Incarnation, Info, Intensity, Later, Machine, MessageTable, MultiCall, Named, NamedAddr, NoConnection, NodeId,
    Offer, Overflow, ParsePidError, PartitionSupervisor, Pid, Polled, Pool, ProcessInfo, ProcessStatus, ProcessTree,
    Rank, Ref, RegisterError, Registry, RemoteSignal, ReplyTo, Restart, Room, RoomFuture, Router, Shutdown, SpawnError,
    Starter, StateMachine, Status, Strategy, Supervisor, SupervisorSpec, System, SystemConfig, TASKS_MAX, TIMERS_MAX,
    Table, Task, TaskSupervisor, TestCtx, TimerId, Trace, TraceEvent, TraceKind, TraceLimits, TracedMessage, actor,
    metrics, multi_call, protocol,
};
pub mod agent {
    pub use tiebeam::agent::{Agent, AgentCall, Apply};
}
pub mod event_manager {
    pub use tiebeam::event_manager::{
        EventHandler, EventManager, HANDLERS_MAX, HandlerCall, HandlerError, HandlerExit, Next, Removal,
    };
}
pub mod guard {
    pub use tiebeam::guard::{
        Backoff, Breaker, BreakerConfig, BreakerOpen, BreakerState, Bulkhead, BulkheadConfig, BulkheadFull,
        BulkheadPermit, Crowded, Guard, GuardError, InsufficientTokens, Outcome, Place, Rate, RateLimiter, Refused,
        Retry, RetryBudgetConfig, Short, TokenBucketConfig,
    };
}
pub mod node {
    pub use tiebeam::node::{
        AccessRole, AccessSection, AdminClient, AdminConnector, AdminConnectorError, AnswerBody, AppError, Application,
        BoxProcessor, Bytes, Catalog, ChaosSection, Client, ClusterSection, Config, ConfigError, ConsumerSpec, Cookie,
        CreateTopicError, Credentials, DataDirError, EmbeddedError, Handle, Identity, JoinSection, KafkaSection,
        ListenSection, NAME_BYTES_MAX, Node, NodeSection, Proxy, ProxyError, ReloadError, StartError, TlsSection,
        TracesSection, WorkflowApp, api_counts, disable_huge_pages, metrics, token_entry, toml,
    };
    pub mod actor {
        pub use tiebeam::node::actor::{
            Actor, Addr, Agent, Alias, AutoShutdown, CALL_TIMEOUT, Call, CallError, CallFuture, Calling, Cast,
            ChildCounts, ChildError, ChildInfo, ChildSpec, ChildState, CodeChange, Config, Crash, Ctx,
            DEADLINE_EXCEEDED, DEADLINE_OVER, Deadline, Deferred, DeferredReply, Dest, Dispatch, DynamicSpec,
            DynamicSupervisor, EventManager, ExitKind, ExitReason, Exported, ExportedState, Handler, Immediate,
            ImmediateReply, Info, Intensity, Later, Machine, MessageTable, MultiCall, Named, NamedAddr, NoConnection,
            Offer, Overflow, ParsePidError, PartitionSupervisor, Pid, Polled, Pool, ProcessInfo, ProcessStatus,
            ProcessTree, Rank, Ref, RegisterError, Registry, RemoteSignal, ReplyTo, Restart, Room, RoomFuture, Router,
            Shutdown, SpawnError, Starter, StateMachine, Status, Strategy, Supervisor, SupervisorSpec, System,
            SystemConfig, TASKS_MAX, TIMERS_MAX, Table, Task, TaskSupervisor, TestCtx, TimerId, Trace, TraceEvent,
            TraceKind, TraceLimits, TracedMessage, multi_call,
        };
        pub mod agent {
            pub use tiebeam::node::actor::agent::{Agent, AgentCall, Apply};
        }
        pub mod event_manager {
            pub use tiebeam::node::actor::event_manager::{
                EventHandler, EventManager, HANDLERS_MAX, HandlerCall, HandlerError, HandlerExit, Next, Removal,
            };
        }
        pub mod pool {
            pub use tiebeam::node::actor::pool::{
                CodelConfig, Keeper, Pool, PoolConfig, PoolError, PoolManager, WORKERS_MAX, Worker,
            };
        }
        pub mod registry {
            pub use tiebeam::node::actor::registry::{
                Key, Keys, Registrar, Registry, RegistryConfig, RegistryError, Value, Via,
            };
        }
        pub mod state_machine {
            pub use tiebeam::node::actor::state_machine::{
                Entry, Event, Machine, MachineStatus, StateMachine, Timeout, Transition,
            };
        }
        pub mod task {
            pub use tiebeam::node::actor::task::{
                Awaiting, OnTimeout, StreamConfig, Task, TaskError, TaskProcess, TaskStream, TaskSupervisor, TimedTask,
                Work,
            };
        }
    }
    pub mod ca {
        pub use tiebeam::node::ca::{
            AUTHORITY_DAYS, Authority, AuthorityError, CERTIFICATE_DAYS, Issued, request_for, valid_for,
            write_certificate,
        };
    }
    pub mod cluster {
        pub use tiebeam::node::cluster::{
            Cluster, ClusterRegistryError, Config, EdgeTopology, Fence, Group, Groups, Inspect, LOAD_PERCENT_MAX,
            Lease, Leases, Member, MemberEvent, MemberEvents, MonitorHandle, NODE_MONITORS_MAX, NODE_PORT,
            NOT_READY_REASON_BYTES_MAX, Names, NodeEvent, NodeInfo, ParseSeedError, PeerIdentity, Presence, PubSub,
            QuorumConfig, QuorumEvents, QuorumStatus, Reach, Readiness, RemoteTasks, RequestError, RequestHandler, Rpc,
            SEED_ADDRESSES_MAX, SEED_FILE_BYTES_MAX, Seed, Service, Services, Singletons, StartError,
            VERSION_BYTES_MAX, VirtualActors, Voters, VotersReached, WatchError, ZONE_BYTES_MAX,
        };
        pub mod groups {
            pub use tiebeam::node::cluster::groups::{
                Broadcast, DEFAULT_SCOPE, Group, GroupEvent, GroupEvents, Groups, LeaveError, Scope,
            };
        }
        pub mod inspect {
            pub use tiebeam::node::cluster::inspect::{ACTORS_MAX, Inspect, InspectError, RemoteTrace, WATCHED_MAX};
        }
        pub mod leases {
            pub use tiebeam::node::cluster::leases::{Fence, Lease, LeaseError, Leases};
        }
        pub mod names {
            pub use tiebeam::node::cluster::names::{
                ConflictNotifier, NAME_CONFLICT, NameConflict, NameEvent, NameEvents, Names, OnConflict,
                RegisterNameError,
            };
        }
        pub mod presence {
            pub use tiebeam::node::cluster::presence::{
                METADATA_BYTES_MAX, Presence, PresenceEntry, PresenceEvent, PresenceEvents, Topic, TrackError,
            };
        }
        pub mod pubsub {
            pub use tiebeam::node::cluster::pubsub::{
                Message, PubSub, Published, SCOPE, SUBSCRIPTIONS_MAX, SubscribeError, Subscriber, Subscription, Topic,
            };
        }
        pub mod quorum {
            pub use tiebeam::node::cluster::quorum::{
                QuorumConfig, QuorumEvents, QuorumStatus, SplitStrategy, VotersReached,
            };
        }
        pub mod rpc {
            pub use tiebeam::node::cluster::rpc::{Function, RUNNING_MAX, Rpc, RpcError};
        }
        pub mod services {
            pub use tiebeam::node::cluster::services::{
                Balance, BreakerConfig, BreakerSnapshot, BreakerState, CHECKS_MAX, Check, CheckResult, Condition,
                Details, Health, INSTANCES_MAX, Instance, InstanceSnapshot, InstanceSpec, METADATA_BYTES_MAX,
                NoTtlRegistration, Outcome, Ping, Policy, REASON_BYTES_MAX, RegisterError, Registration,
                RetryBudgetConfig, RetryBudgetSnapshot, RetryOn, SelectedInstance, ServiceClient,
                ServiceClientSnapshot, ServiceError, ServiceEvent, ServiceEvents, Services, WhenCutOff,
            };
        }
        pub mod singletons {
            pub use tiebeam::node::cluster::singletons::{Singleton, Singletons};
        }
        pub mod tasks {
            pub use tiebeam::node::cluster::tasks::{
                OfferError, Placement, RemoteTaskError, RemoteTaskStream, RemoteTasks, SCOPE, StreamConfig, TASKS_MAX,
            };
        }
        pub mod virtual_actors {
            pub use tiebeam::node::cluster::virtual_actors::{
                Activation, HostError, HostingConfig, Kind, SCOPE, SHARDS, VirtualActors, VirtualCall, VirtualCast,
                VirtualError, VirtualRef,
            };
        }
    }
    pub mod data_dir {
        pub use tiebeam::node::data_dir::{DataDirError, set_aside, verify};
    }
    pub mod guard {
        pub use tiebeam::node::guard::{
            Backoff, Breaker, BreakerConfig, BreakerOpen, BreakerState, Bulkhead, BulkheadConfig, BulkheadFull,
            BulkheadPermit, Crowded, Guard, GuardError, InsufficientTokens, Outcome, Place, Rate, RateLimiter, Refused,
            Retry, RetryBudgetConfig, Short, TokenBucketConfig,
        };
    }
    pub mod input {
        pub use tiebeam::node::input::{
            FILE_BYTES_MAX, HostPort, HostPortError, ReadError, TextError, items, lines, position, read_bytes,
            read_file, text, value,
        };
    }
    pub mod join {
        pub use tiebeam::node::join::{
            JoinError, JoinServer, JoinServerConfig, Joined, ParseTokenError, TOKEN_TTL_MAX, TOKENS_MAX, Token,
            TokenError, Tokens, join,
        };
    }
    pub mod kv {
        pub use tiebeam::node::kv::{
            BYTES_MAX, COMMAND_BYTES_MAX, Change, Changes, Compare, HeldLock, InvalidTxn, KEY_BYTES_MAX, Keys, Kv,
            KvError, KvState, LEASE_MAX, LEASE_MIN, LEASES_MAX, Lease, LeaseId, OPS_MAX, Op, Page, Pair, Revision,
            STORE_BYTES_MAX, Seat, Test, Txn, TxnReply, VALUE_BYTES_MAX, Watch, expire, expire_leases,
        };
        pub mod message {
            pub use tiebeam::node::kv::message::{
                Command, CommandReply, Query, QueryReply, RequestId, SEQUENCE_WINDOW, VERSION, decode, encode,
            };
        }
        pub mod settings {
            pub use tiebeam::node::kv::settings::{
                DEPTH_MAX, Local, Setting, Settings, SettingsError, SettingsMirror, VERSIONS_KEPT,
            };
        }
        pub mod table {
            pub use tiebeam::node::kv::table::{
                Changed, Mirror, Row, RowChange, Table, TableError, TableWatch, Transaction,
            };
        }
    }
    pub mod layout {
        pub use tiebeam::node::layout::{
            CORE_NODES_MAX, CORES_MAX, Change, ChangeError, Duty, FIRST_TOPIC, FIRST_TOPIC_GROUP, InvalidChange,
            Keeper, Layout, LayoutManager, Refusal, VoterStatus, workflow_group,
        };
    }
    pub mod local {
        pub use tiebeam::node::local::{
            EndedNode, KAFKA, LocalCluster, LocalError, LocalNode, Ports, laid_out, lay_out,
        };
    }
    pub mod log {
        pub use tiebeam::node::log::{
            Answer, Asker, BatchedReply, BatchingGuard, COMMAND_BYTES_MAX, Channel, Client, ClientError, Commands,
            CommandsError, ExternalTransport, Founding, GROUPS_MAX, Group, GroupConfig, GroupStatus, Groups, Handler,
            Holders, Loss, LossHandler, Misplaced, NeededLog, OpenError, Outside, ProposeError, RestoreError, Route,
            STARTS_FILE, Snapshots, Starts, StateMachine, Term, Transport, TransportError, forward_requests, pass_on,
        };
    }
    pub mod pipeline {
        pub use tiebeam::node::pipeline::{
            Ack, BatchConsumer, Batching, BoxError, Consumer, Dispatcher, DispatcherKind, Flow, Input, InputClosed,
            Output, Overflow, Pipeline, PipelineEnded, PipelineError, PipelineInfo, Processor, Producer,
            RunningPipeline, Spill, Stage, StageInfo, StageKind, StageRef, Subscription, input, input_with_spill,
            measure, running,
        };
        pub mod flow {
            pub use tiebeam::node::pipeline::flow::{
                Filter, FilterMap, FlatMap, Flow, Identity, Join, Map, OpenWindows, Pair, Side, Transform, Window,
                WindowResult, Windows,
            };
        }
        pub mod remote {
            pub use tiebeam::node::pipeline::remote::{Event, receive, send_to};
        }
        pub mod source {
            pub use tiebeam::node::pipeline::source::{iter, stream};
        }
    }
    pub mod pipelines {
        pub use tiebeam::node::pipelines::{TopicFlow, TopicSpill, from_topic, to_topic};
    }
    pub mod shared_data {
        pub use tiebeam::node::shared_data::{
            SHARED_ENTRIES_MAX, SHARED_ENTRY_BYTES_MAX, SharedCounter, SharedData, SharedDataChanges, SharedDataError,
            SharedMap, SharedSet,
        };
    }
    pub mod storage {
        pub use tiebeam::node::storage::{
            ASIDE, Blocked, Config, Corruption, DAMAGED_DIR_PREFIX, Driver, Entry, GroupLog, LOCK, LOCK_FILE,
            OpenError, QUEUE_BATCHES_MAX, ReadError, Recovered, SEGMENT_BYTES_LIMIT, Snapshot, SnapshotDraft,
            SnapshotError, SnapshotReader, SnapshotStore, StateSlot, Torn, TornTail, WRITE_BYTES_MAX, Wal, WriteError,
            set_aside,
        };
        pub mod disk {
            pub use tiebeam::node::storage::disk::{Disk, DiskFile, DiskLock, DryRunDisk, RealDisk, is_shortage};
        }
        pub mod fault {
            pub use tiebeam::node::storage::fault::{MemDisk, Moment, Operation};
        }
    }
    pub mod telemetry {
        pub use tiebeam::node::telemetry::install;
    }
    pub mod topics {
        pub use tiebeam::node::topics::{
            CommitError, Cursor, GroupError, GroupOffset, GroupStatus, InvalidStart, Offset, Page, PartitionStatus,
            Position, PublishError, ReadError, ReadOptions, Start, TopicStatus, Topics, partition_of,
        };
        pub mod batch {
            pub use tiebeam::node::topics::batch::{
                BATCH_BYTES_MAX, BATCH_HEADER_BYTES, BATCH_RECORDS_MAX, BatchBuilder, BatchError, HEADERS_MAX, Header,
                ProducerStamp, PushError, Record, RecordBatch, RecordError, SEQUENCE_MODULUS, read_records,
            };
        }
        pub mod catalog {
            pub use tiebeam::node::topics::catalog::{
                Catalog, CatalogError, NewTopic, PARTITIONS_MAX, PartitionMeta, Retention, TOPIC_NAME_BYTES_MAX,
                TopicAdmin, TopicError, TopicMeta,
            };
        }
        pub mod compaction {
            pub use tiebeam::node::topics::compaction::{Compacted, Compaction, KEYS_PER_RUN_MAX};
        }
        pub mod consumer {
            pub use tiebeam::node::topics::consumer::{
                AddPartition, BoxProcessor, ConsumerConfig, ConsumerHost, ConsumerHostArgs, ConsumerSessionError,
                ConsumerSpec, ProcessError, Processor, TopicPartition,
            };
        }
        pub mod fetch {
            pub use tiebeam::node::topics::fetch::{
                FETCH_BATCHES_MAX, FETCH_BYTES_MAX, FETCH_WAIT_MAX, FetchClient, FetchError, FetchFailed, FetchReply,
                FetchRequest, FetchServer, FetchTransport, read_batches, wait_past,
            };
        }
        pub mod group {
            pub use tiebeam::node::topics::group::{
                ATTEMPTS_HEADER, AnnouncedMember, Assignment, ConsumeError, ConsumeOptions, Consumption, Coordinator,
                Delivery, ERROR_HEADER, GROUP_HEADER, GROUP_NAME_BYTES_MAX, GroupStart, JoinError, Member,
                ORIGIN_OFFSET_HEADER, ORIGIN_PARTITION_HEADER, ORIGIN_TOPIC_HEADER, VALUE_OMITTED_HEADER,
                dead_letter_topic,
            };
        }
        pub mod partition {
            pub use tiebeam::node::topics::partition::{
                AppendReply, BatchLocation, CONSUMERS_MAX, Command, CommitReply, ConsumerState, Counters, Extent,
                NAME_BYTES_MAX, OpenReply, Opened, PRODUCERS_MAX, Partition, Place, Query, QueryReply, RECENT_BATCHES,
                Retention, STATE_BYTES_MAX, STATEFUL_CONSUMERS_MAX, Status, TEMPORARY_PREFIX, TrimReply, append,
            };
        }
        pub mod producer {
            pub use tiebeam::node::topics::producer::{
                OpenError, Producer, ProducerConfig, ProducerCounters, ProducerError, Receipt, SendError,
            };
        }
    }
    pub mod wire {
        pub use tiebeam::node::wire::{GroupId, Incarnation, Instant, NodeId, ParseRoleError, Role, TraceContext};
        pub mod checksum {
            pub use tiebeam::node::wire::checksum::{crc32c, extend};
        }
        pub mod codec {
            pub use tiebeam::node::wire::codec::{
                DecodeError, VALUE_BYTES_MAX, decode, decode_any_size, encode, encode_into, encode_sized,
            };
        }
        pub mod varint {
            pub use tiebeam::node::wire::varint::Head;
        }
    }
    pub mod workflow {
        pub use tiebeam::node::workflow::{
            AWS_ARN_PREFIX, Answer, Append, Backoff, BulkAction, BulkOutcome, ChildWorkflow, Command, Config, Counts,
            Definition, DefinitionProblem, DefinitionSummary, DeployError, Deployed, DryRun, DryRunError, Engine,
            EngineArgs, Event, Fork, ForkError, HTTP_INVOKE, HTTP_INVOKE_WITH_TOKEN, HistoryEntry, HistoryError,
            InstanceDetails, InstanceFilter, InstanceView, Message, NewInstance, OpenTask, OperateError, Partition,
            Query, RecordedEvent, Refusal, Registry, Reply, Retention, RetentionRules, RetentionSource, Retry, Sleep,
            StartDeployedError, StartError, StartInstance, Started, Status, Step, StepCall, StepError, StepId,
            TakenTask, TaskCall, TaskError, TaskOutcome, TaskReport, TaskRunner, Wf, WorkflowError, Workflows,
            WorkflowsError, parse_definition, partition_of,
        };
        pub mod limits {
            pub use tiebeam::node::workflow::limits::{
                ACTIVITY_NAME_BYTES_MAX, BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, CAUSE_BYTES_MAX, DEFINITION_BYTES_MAX,
                DEFINITION_NAME_BYTES_MAX, DEFINITIONS_BYTES_MAX, ERROR_BYTES_MAX, FINISHED_MAX, HISTORIES_BYTES_MAX,
                ID_BYTES_MAX, INBOX_BYTES_MAX, INBOX_MESSAGES_MAX, INPUT_BYTES_MAX, JOURNAL_BYTES_MAX, NAME_BYTES_MAX,
                PAGE_BYTES_MAX, PAGE_MAX, PARTITIONS, RESULT_BYTES_MAX, RESULT_KEPT_BYTES_MAX, STEP_BYTES_MAX,
                TASK_TOKEN_BYTES_MAX, UNFINISHED_MAX, VERSIONS_MAX, WAITING_PARENTS_MAX,
            };
        }
    }
    pub mod world {
        pub use tiebeam::node::world::{
            Elapsed, Task, TaskError, TaskGuard, block_here, clock, count_transferred, error_chain, give_way,
            give_way_if_busy, give_way_if_due, lock, moved, mutation, now, panic_message, read_lock, sleep,
            sleep_until, sleep_until_deadline, spawn, std_now, timeout, timeout_at, wall_clock_ms, write_lock,
            yield_thread, yield_thread_if_busy, yield_thread_if_due,
        };
        pub mod spans {
            pub use tiebeam::node::world::spans::{FinishedSpan, Sink, TraceContext};
        }
    }
}
pub mod pipeline {
    pub use tiebeam::pipeline::{
        Ack, BatchConsumer, Batching, BoxError, Consumer, Dispatcher, DispatcherKind, Flow, Input, InputClosed, Output,
        Overflow, Pipeline, PipelineEnded, PipelineError, PipelineInfo, Processor, Producer, RunningPipeline, Spill,
        Stage, StageInfo, StageKind, StageRef, Subscription, input, input_with_spill, measure, running,
    };
    pub mod flow {
        pub use tiebeam::pipeline::flow::{
            Filter, FilterMap, FlatMap, Flow, Identity, Join, Map, OpenWindows, Pair, Side, Transform, Window,
            WindowResult, Windows,
        };
    }
    pub mod remote {
        pub use tiebeam::pipeline::remote::{Event, receive, send_to};
    }
    pub mod source {
        pub use tiebeam::pipeline::source::{iter, stream};
    }
}
pub mod pool {
    pub use tiebeam::pool::{CodelConfig, Keeper, Pool, PoolConfig, PoolError, PoolManager, WORKERS_MAX, Worker};
}
pub mod registry {
    pub use tiebeam::registry::{Key, Keys, Registrar, Registry, RegistryConfig, RegistryError, Value, Via};
}
pub mod spans {
    pub use tiebeam::spans::{FinishedSpan, Sink, TraceContext};
}
pub mod state_machine {
    pub use tiebeam::state_machine::{Entry, Event, Machine, MachineStatus, StateMachine, Timeout, Transition};
}
pub mod task {
    pub use tiebeam::task::{
        Awaiting, OnTimeout, StreamConfig, Task, TaskError, TaskProcess, TaskStream, TaskSupervisor, TimedTask, Work,
    };
}
pub mod topics {
    pub use tiebeam::topics::{
        ConsumeError, ConsumeOptions, Consumption, Cursor, Delivery, GroupError, GroupStart, GroupStatus, Header,
        NewTopic, Offset, Page, Position, PublishError, ReadError, ReadOptions, Record, Retention, Start, TopicError,
        Topics, dead_letter_topic,
    };
}
