//! Runs workflows that continue on another node after a failure, by recording and replaying their results.
//!
//! A workflow is a Rust async function with an explicit context, [`Wf`], or a deployed definition in Amazon States
//! Language ([`Workflows::deploy`]). Each instance has a journal, which records the results of its steps. The journal
//! is part of a replicated log: that of a [`Partition`], one of 16 or more. The node that leads this log
//! runs the instances of the partition. If the node dies, the next leader runs them again from the beginning: steps
//! with a recorded result return it without running, and the code continues after them.
//!
//! - [`Registry`] holds the code, [`Engine`] runs it, [`Workflows`] deploys definitions, starts instances and queries
//!   them from any node.
//! - Recorded exactly once: every start, outcome, compensation and end. **Done at least once**: every effect; steps and
//!   tasks are given a stable idempotency key ([`StepCall::key`], [`TaskCall::key`]).
//! - Compensations belong to steps of code; if a workflow fails, those of all steps that had or may have had an effect
//!   run in reverse order.
//!
//! - An instance that only waits for a time or a signal is kept only in the state of its partition, not by an engine.
#![doc = include_str!("journal.md")]

#[doc(hidden)]
pub mod binding;
mod child;
mod client;
mod code_hosts;
mod command;
mod compaction;
mod compensation;
mod continuation;
mod definition;
mod deprecated;
mod dispatcher;
mod dry_run;
mod earlier_work;
mod engine;
mod event;
mod execution;
mod failure;
mod failure_notice;
mod history;
mod inheritance;
pub mod limits;
mod log_client;
mod operation;
mod pacer;
mod partition;
mod permits;
mod proposer;
mod published;
mod query;
mod registry;
mod replay;
mod replica;
mod retention;
mod retry;
mod search;
mod seed_secret;
mod signal;
mod single_task;
mod start_request;
mod statistics;
mod stream_sink;
mod task;
mod testkit;
mod timer;
pub mod typed;
mod waiting;
mod waiting_parents;
mod wf;
mod window;
mod worker_load;

pub use child::ChildWorkflow;
#[doc(hidden)]
pub use client::awaited::Awaited;
pub use client::{
    BulkAction, BulkOutcome, DeployError, Deployed, ForkError, NewInstance, OperateError, Replaced, Replacement,
    ReplacementKeys, RequestError, StartDeployedError, StartError, Started, TakenTask, Workflows, WorkflowsError,
    partition_of,
};
#[doc(hidden)]
pub use client::{ClaimedTask, StartSignal, WorkflowKind};
pub use client::{PartitionExport, PartitionRestore, TransferError};
#[doc(hidden)]
pub use code_hosts::CodeHosts;
pub use command::{Append, Command, Definition, Fork, Message, Refusal, Reply, Sleep, StartInstance, TaskReport};
#[doc(hidden)]
pub use definition::name_problem as definition_name_problem;
pub use definition::{DefinitionProblem, check_definition, parse_definition, placeholder_warnings, uses_bindings};
#[doc(hidden)]
pub use dispatcher::{Backlogs, Dispatcher, WaitReason};
pub use dry_run::{DryRun, DryRunError, TaskOutcome};
pub use engine::{Config, Engine, EngineArgs};
#[doc(hidden)]
pub use engine::{code_host, spawn_code_host};
pub use event::{Event, RecordedEvent, StepId};
pub use failure::Failure;
#[doc(hidden)]
pub use failure_notice::{FailureNotice, FailureSink};
#[doc(hidden)]
pub use history::ExecutionReport;
pub use history::{HistoryEntry, HistoryError};
pub use partition::{ActorBatch, Contents, Partition};
#[doc(hidden)]
pub use partition::{DeadLetters, FailingCompensation, TaskBacklog};
#[doc(hidden)]
pub use permits::RequestContext;
#[doc(hidden)]
pub use permits::{EndpointLoad, Limit, LimitRules, Limits};
#[doc(hidden)]
pub use published::{PublishedVersions, Selection};
pub use query::{
    Answer, Counts, DefinitionSummary, InstanceDetails, InstanceFilter, InstanceView, OpenTask, Query, Status,
};
pub use registry::Registry;
#[doc(hidden)]
pub use registry::set_stream_sink;
pub use replay::{ReplayMismatch, ReplayReport};
pub use retention::{Retention, RetentionRules, RetentionSource};
pub use retry::{AttemptError, Permanent, Retry, StepError, WorkflowError};
pub use search::{Attributes, Found, JOURNAL_ATTRIBUTE, Search};
#[doc(hidden)]
pub use signal::UnreadCounts;
pub use signal::UnreadSignal;
pub use statistics::{DefinitionStatistics, Durations, HourStatistics, Statistics};
#[doc(hidden)]
pub use stream_sink::{StreamId, StreamSink};
#[doc(hidden)]
pub use task::CODE_QUALIFIER;
pub use task::{
    AWS_ARN_PREFIX, HTTP_INVOKE, HTTP_INVOKE_WITH_TOKEN, TaskCall, TaskError, TaskRunner, durable_method,
    graph_database, model_name,
};
pub use testkit::TestKit;
pub use tiebeam_resilience::Backoff;
#[doc(hidden)]
pub use waiting::{WaitCause, Waiting};
#[doc(hidden)]
pub use wf::{ForeignWf, OpenTurn};
pub use wf::{Step, StepCall, TypedStep, Undo, Wf};
#[doc(hidden)]
pub use window::{ProposalSize, ProposalWindow};
#[doc(hidden)]
pub use worker_load::WorkerLoad;

#[doc(hidden)]
pub use deprecated::root::*;
