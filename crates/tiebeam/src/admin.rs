//! The typed client of the admin API. It needs the feature `admin`, which `node` includes.
//!
//! [`Client::send`] takes any of the [`operations`], and returns the type that its declaration names. The command
//! `tiebeam` uses the same client. `docs/guides/admin-clients.md` has an example.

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
    pub use tiebeam_admin_client::api::operations::{
        AddCore, AlterTopic, AlterTopicSettings, ApplyDeployment, CallerView, CanStopNode, CancelDrain,
        CancelHostDrain, CancelWorkflow, ChangeDeadLetters, ChangeWorkflows, ComputeChecksums, ControlActor, CopyKeys,
        CreateBackup, CreateTopic, DeleteDeployment, DeleteGroup, DeleteKey, DeleteTopic, DeployDefinition,
        DeregisterInstance, DrainCore, DrainHost, DryRunWorkflow, ExportWorkflows, FinalizeUpgrade, ForkWorkflow,
        GetActor, GetApplication, GetCaller, GetChaos, GetCluster, GetClusterHealth, GetDefinition, GetDeployment,
        GetDeploymentLogs, GetDeploymentSpec, GetGroup, GetHealth, GetKey, GetLiveness, GetMetrics, GetOpenapi,
        GetRebalance, GetTopic, GetTopicSettings, GetUpgrade, GetWorkflow, GetWorkflowAnswer, GetWorkflowHistory,
        GetWorkflowSummary, GetWorkflowTrends, GrantLease, InspectActor, ListActors, ListAuditEntries, ListBackupJobs,
        ListBackups, ListCrashes, ListDeadLetters, ListDefinitions, ListDeployments, ListGroups, ListHosts,
        ListInstances, ListKeys, ListPipelines, ListServices, ListSettingVersions, ListSupervised, ListTopicGroups,
        ListTopics, ListWorkflows, PublishDelayedRecords, PublishRecords, PutKey, ReadRecords, Rebalance,
        RecoverCluster, RedriveGroup, RegisterInstance, RemoveDefinition, RemoveNode, RemoveSchema, RemoveSetting,
        RenewInstance, RenewLease, ResetGroup, ResolveWorkflow, RestoreBackup, RetryWorkflow, RevokeLease,
        RollBackDeployment, RollBackSetting, RunTransaction, ScaleDeployment, SetSchema, SetSetting, SetTopicReplicas,
        SignalWorkflow, StartChaos, StartWorkflow, StepDown, StopChaos, TraceActor, UpdateTopic, VerifyBackup,
        WatchKeys,
    };
}

/// The types of requests and answers.
pub mod api {
    #[doc(inline)]
    pub use tiebeam_admin_client::api::deployment;
    #[doc(inline)]
    pub use tiebeam_admin_client::api::{
        ActorControl, ActorDetail, ActorEvent, ActorRank, ActorState, ActorTies, ActorView, AnswerView, AuditEntry,
        BackupJobKind, BackupJobStatus, BackupJobView, BackupView, BulkAction, BulkView, ChaosCounts, ChaosLevel,
        ChaosNodeView, ChaosRun, ChaosView, ChildView, ClusterHealth, ClusterView, ConsumerStatus, CoreLoadView,
        CrashView, Data, DefinitionView, DelayedRecords, Deleted, DeployedView, DryRunView, DurationPercentiles,
        ExpectedGroup, ExportFormat, ExportedWorkflow, GroupHealth, GroupPartitionView, GroupReset, GroupStatus,
        GroupView, HeaderView, Health, HealthProblem, InstanceView, KeyPage, KeyView, LeaseView, MemberView, MoveView,
        NewInstance, NewRecord, NewRecords, NewTopic, NodeStatus, NodeVersionView, ParseChaosLevelError,
        PartitionStatus, PipelineView, PlaceView, ProblemDetails, ProblemKind, RebalanceView, RecordCount,
        RecordPosition, RecordView, RecordsPage, RecoveredGroup, RecoveryRequest, RecoveryView, RefusedInstanceView,
        ReplicaHealth, ReplicaState, ResourceAlarm, RetentionView, RevisionView, ServiceView, SettingVersion,
        SettingView, StageView, StartedView, StateChecksum, StopCheck, StoredSetting, SupervisedView, TopicChange,
        TopicDetails, TopicHealth, TopicOptions, TopicPartitionView, TopicPreset, TopicSettingView, TopicUpdate,
        TopicView, Transaction, TransactionCondition, TransactionOperation, TransactionResult, TrendBucket,
        UnreadPartitions, UpgradeView, WorkflowCounts, WorkflowEvent, WorkflowPartition, WorkflowSummary,
        WorkflowTrends, WorkflowView,
    };
}
