//! The typed client of the admin API, for tools that operate a cluster from outside. A service needs nothing from here.
//!
//! [`Client::send`] takes any of the [`operations`], and returns the type that its declaration names. The command
//! `tiebeam` uses the same client.
//!
//! ```no_run
//! use tiebeam::admin::Client;
//! use tiebeam::admin::operations::PutKey;
//!
//! #[tokio::main]
//! async fn main() -> tiebeam::Result<()> {
//!     let token = std::env::var("TIEBEAM_TOKEN")?;
//!     let address = "https://core-1:4000".parse()?;
//!     let client = Client::builder(address).ca_file("web.pem").token(token).build()?;
//!     let change = client.send(PutKey::new("shop/open", "yes")).await?;
//!     println!("opened at revision {}", change.revision);
//!     Ok(())
//! }
//! ```
//!
//! The [guide] shows errors and streams, and clients in other languages.
//!
#![doc = concat!("[guide]: ", env!("TIEBEAM_MANUAL"), "guides/admin-clients.md")]

#[doc(inline)]
pub use tiebeam_admin_client::api::Operation;
#[doc(inline)]
pub use tiebeam_admin_client::api::operation::{Argument, format::AnswerFormat};
#[doc(inline)]
pub use tiebeam_admin_client::{
    Answer, AnswerReader, Body, BuildError, Client, ClientBuilder, Error, ErrorKind, EventStream, NodeAddress,
    ParseAddressError, Transport,
};

/// The operations that a node serves.
pub mod operations {
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::GetEpoch;
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{AbortTopicTransaction, ListTopicTransactions};
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{
        AcknowledgeJobs, CreateQueue, DeleteQueue, ExtendJobs, GetQueue, ListQueues, PostponeJobs, RedriveQueue,
        RejectJobs, ReleaseJobs, TakeJobs,
    };
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{
        AddAcl, AddCallAcl, DeleteQuota, DeleteUser, IssueToken, ListAcls, ListCallAcls, ListQuotas, ListUsers,
        RemoveAcl, RemoveCallAcl, RevokeTokens, SetQuota, SetUser,
    };
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{
        AddCore, ApplyDeployment, CallerView, CanStopNode, CancelDrain, CancelHostDrain, CancelTask, CancelWorkflow,
        ChangeDeadLetters, ChangeWorkflows, ComputeChecksums, ControlActor, CopyKeys, CreateBackup, CreateTopic,
        DeleteAlertRule, DeleteDeployment, DeleteGroup, DeleteKey, DeleteTopic, DeployDefinition, DeregisterInstance,
        DisableAlertRule, DismissNode, DrainCore, DrainHost, DryRunWorkflow, EnableAlertRule, EndDrill,
        ExportWorkflows, FinalizeUpgrade, FollowLogs, ForkWorkflow, GetActor, GetApplication, GetCaller, GetChaos,
        GetCluster, GetClusterHealth, GetDefinition, GetDeployment, GetDeploymentLogs, GetDeploymentSpec, GetGroup,
        GetHealth, GetKey, GetLiveSetting, GetLiveness, GetMetrics, GetOpenapi, GetRebalance, GetTopic,
        GetTopicSettings, GetUpgrade, GetWorkflow, GetWorkflowAnswer, GetWorkflowHistory, GetWorkflowSummary,
        GetWorkflowTrends, GrantLease, InspectActor, InvalidateCache, ListActors, ListAlertRules, ListAlerts,
        ListAuditEntries, ListBackupJobs, ListBackups, ListCaches, ListCrashes, ListDeadLetters, ListDefinitions,
        ListDeploymentAddresses, ListDeployments, ListGroups, ListHosts, ListInstances, ListKeys, ListLinks,
        ListLogFilters, ListLogs, ListLosses, ListMapItems, ListMapRuns, ListMetrics, ListPipelines, ListProblems,
        ListServices, ListSettingVersions, ListSupervised, ListTasks, ListTopicGroups, ListTopics, ListWorkflowWaits,
        ListWorkflows, OpenCluster, PrepareFiles, PublishDelayedRecords, PublishRecords, PutKey, QueryMetric,
        ReadRecords, Rebalance, RecoverCluster, RedriveGroup, RegisterInstance, RemoveDefinition, RemoveNode,
        RemoveSchema, RemoveSetting, RenewInstance, RenewLease, ReplaceDeadLetters, ReplaceWorkflow, ResetGroup,
        ResolveWorkflow, RestoreBackup, RetryWorkflow, RevokeLease, RollBackDeployment, RollBackSetting,
        RunTransaction, ScaleDeployment, SetAlertRule, SetSchema, SetSetting, SignalWorkflow, StartChaos,
        StartWorkflow, StepDown, StopChaos, StoreFilesPart, StoreModule, TraceActor, UpdateTopic, UploadView,
        VerifyBackup, WatchKeys,
    };
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{
        AddModel, CallModel, GetModelJob, GetModelSpec, ListModels, LoadModel, RemoveModel, SubmitModelJob, UnloadModel,
    };
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{
        AddToSharedCounter, ClearSharedMap, ClearSharedSet, DeleteSharedCounter, GetSharedCounter, GetSharedEntry,
        InsertSharedElement, ListSharedData, ListSharedElements, ListSharedEntries, PutSharedEntry,
        RemoveSharedElement, RemoveSharedEntry,
    };
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{
        ApplyBridge, DeleteBridge, GetBridge, GetBridgeSpec, ListBridges, PauseBridge, RedriveBridge, ResumeBridge,
    };
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{
        ApplyResource, GetFileSchema, GetUploadPart, ListKinds, ListReferences, ListResources, ListSpecs,
        PlanResources, PruneResource,
    };
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{
        ApplyRoute, DeleteRoute, GetRoute, GetRouteSpec, ListRoutes, PauseRoute, RedriveRoute, ResumeRoute, TestRoute,
    };
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{
        ApplySchedule, BackfillSchedule, DeleteSchedule, GetSchedule, ListSchedules, PauseSchedule, ResumeSchedule,
        TriggerSchedule,
    };
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{
        ApplyServiceSpec, GetServiceSpec, ReleaseInstances, RestartDeployment,
    };
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{CancelCommandRun, GetCommandRun, StartCommandRun};
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{CreateJoinToken, ListJoinTokens, RevokeJoinToken};
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{
        DiscardBridgeDeadLetters, DiscardGroupDeadLetters, DiscardQueueDeadLetters, DiscardRouteDeadLetters,
        SkipGroupRecord, SkipRouteRecord,
    };
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{
        FollowDurableActor, FollowWorkflow, IssueActorToken, RevokeActorTokens,
    };
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{FollowEvents, ListEvents, RecordEvent};
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{ForbidFounding, FoundCluster};
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{ListCertificates, RenewCertificate};
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{ListWorkflowSignals, SignalWithStartWorkflow, SkipCompensation};

    /// A former way to [`UpdateTopic`].
    #[doc(hidden)]
    #[deprecated(since = "0.1.5", note = "use `UpdateTopic`")]
    pub type AlterTopic = tiebeam_admin_client::api::operations::AlterTopic;

    /// A former way to [`UpdateTopic`].
    #[doc(hidden)]
    #[deprecated(since = "0.1.5", note = "use `UpdateTopic`")]
    pub type AlterTopicSettings = tiebeam_admin_client::api::operations::AlterTopicSettings;

    /// A former way to [`UpdateTopic`].
    #[doc(hidden)]
    #[deprecated(since = "0.1.5", note = "use `UpdateTopic`")]
    pub type SetTopicReplicas = tiebeam_admin_client::api::operations::SetTopicReplicas;
}

/// The types of requests and answers.
pub mod api {
    #[doc(inline)]
    pub use tiebeam_admin_client::api::EpochView;
    #[doc(inline)]
    pub use tiebeam_admin_client::api::bridge;
    #[doc(inline)]
    pub use tiebeam_admin_client::api::certificate::{CertificateState, CertificateView};
    #[doc(inline)]
    pub use tiebeam_admin_client::api::declared::{
        AppliedResource, ChangeAction, DeclaredResource, Plan, PlanError, PlannedChange, ReferenceView, Relation,
        ResourceId, ResourceView,
    };
    #[doc(inline)]
    pub use tiebeam_admin_client::api::deployment;
    #[doc(inline)]
    pub use tiebeam_admin_client::api::durable;
    #[doc(inline)]
    pub use tiebeam_admin_client::api::model;
    #[doc(inline)]
    pub use tiebeam_admin_client::api::operations::{
        CallDurableActor, DeleteDurableActor, DiscardDurableDeadLetter, GetDurableActor, GetDurableOverview,
        ListDurableActors, ListDurableDeadLetters, RetryDurableDeadLetter,
    };
    #[doc(inline)]
    pub use tiebeam_admin_client::api::rights;
    #[doc(inline)]
    pub use tiebeam_admin_client::api::route;
    #[doc(inline)]
    pub use tiebeam_admin_client::api::schedule;
    #[doc(inline)]
    pub use tiebeam_admin_client::api::shared_data;
    #[doc(inline)]
    pub use tiebeam_admin_client::api::{
        ActorControl, ActorDetail, ActorEvent, ActorRank, ActorState, ActorTies, ActorView, Aggregation, AlertList,
        AlertRule, AlertRuleOrigin, AlertRuleView, AlertView, AnswerView, AttributeFilter, AuditEntry, BackupJobKind,
        BackupJobStatus, BackupJobView, BackupView, BulkAction, BulkView, CacheList, CacheUsage, CacheView,
        ChaosCounts, ChaosLevel, ChaosNodeView, ChaosRun, ChaosView, ChildView, ClusterHealth, ClusterView,
        ConsumerStatus, CoreLoadView, CrashView, Data, DefinitionView, DelayedRecords, Deleted, DeployedView,
        DryRunView, DurationPercentiles, ExpectedGroup, ExportFormat, ExportedWorkflow, GroupHealth,
        GroupPartitionView, GroupReset, GroupStatus, GroupView, HeaderView, Health, HealthProblem, InstanceView,
        InvalidMetricQuery, KeyPage, KeyView, LabelMatcher, LeaseView, LogFilters, LogLevel, LogLine, LogPage,
        MapItemView, MapRunView, MatchOperator, MemberView, MetricFunction, MetricKind, MetricList, MetricQuery,
        MetricResult, MetricSeries, MetricView, MoveView, NewInstance, NewRecord, NewRecords, NewTopic, NodeStatus,
        NodeVersionView, ParseChaosLevelError, ParseLogLevelError, PartitionStatus, PipelineView, PlaceView,
        ProblemDetails, ProblemKind, RebalanceView, RecordCount, RecordPosition, RecordView, RecordsPage,
        RecoveredGroup, RecoveryRequest, RecoveryView, RefusedInstanceView, ReplicaHealth, ReplicaState, ResourceAlarm,
        RetentionView, RevisionView, ServiceView, SettingVersion, SettingView, StageView, StartedView, StateChecksum,
        StopCheck, StoredSetting, SupervisedView, TaskList, TaskView, TopicChange, TopicDetails, TopicHealth,
        TopicOptions, TopicPartitionView, TopicPreset, TopicSettingView, TopicUpdate, TopicView, Transaction,
        TransactionCondition, TransactionOperation, TransactionResult, TrendBucket, UnansweredNode, UnreadPartitions,
        UpgradeView, WorkflowCounts, WorkflowEvent, WorkflowPartition, WorkflowSummary, WorkflowTrends, WorkflowView,
    };
    #[doc(inline)]
    pub use tiebeam_admin_client::api::{EventOrder, EventPage, EventView, NewEvent};
    #[doc(inline)]
    pub use tiebeam_admin_client::api::{InputAndPayload, SignalView, WaitView};
    #[doc(inline)]
    pub use tiebeam_admin_client::api::{JobCountsView, JobView, QueueChange, QueuePartitionView, QueueView, Receipts};
    #[doc(inline)]
    pub use tiebeam_admin_client::api::{JoinRole, JoinTokenView, NewJoinToken};
    #[doc(inline)]
    pub use tiebeam_admin_client::api::{LossView, OffsetRange};
    #[doc(inline)]
    pub use tiebeam_admin_client::api::{TopicTransactionState, TopicTransactionView};
    #[doc(inline)]
    pub use tiebeam_admin_client::api::{links, problems};
}
