use tiebeam_admin::Problem;
use tiebeam_api::deployment::InvalidSpec;
use tiebeam_declared::StoreError;
use tiebeam_kv::KvError;
use tiebeam_wire::UpgradeNeeded;
use tiebeam_workflow::WorkflowsError;
use tiebeam_world::error_chain;

use crate::store::{SCHEDULES, SCHEDULES_MAX};

/// Describes why an operation on schedules has failed, or why its outcome is unknown.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ScheduleError {
    /// A key of the spec, or an argument, is wrong.
    #[error("{key}: {reason}")]
    Invalid {
        /// The key or the argument.
        key: String,
        /// What is wrong with the value, in words for the author of the spec.
        reason: String,
    },
    /// There is no schedule with this name.
    #[error("there is no schedule {0:?}; hint: tiebeam schedule list")]
    NotFound(String),
    /// The definition that the schedule names, or that version of it, isn't deployed.
    #[error(
        "no definition {definition:?}{} is deployed; hint: tiebeam workflow deploy FILE, or workflow_code for a \
         workflow in Python or Rust",
        version.map(|version| format!(" of version {version}")).unwrap_or_default()
    )]
    NotDeployed {
        /// The name of the definition that the schedule would start.
        definition: String,
        /// The version, if the schedule names one.
        version: Option<u32>,
    },
    /// The schedule's overlap policy would skip the run.
    #[error("schedule {name} isn't triggered: {reason}; hint: wait, or change its overlap policy")]
    Overlap {
        /// The name of the schedule whose overlap policy refuses the run.
        name: String,
        /// The runs that are in the way.
        reason: String,
    },
    /// An earlier backfill of this schedule has runs left.
    #[error("schedule {0} has a backfill with runs left; hint: wait, or pause the schedule, which ends the backfill")]
    Backfilling(String),
    /// The cluster has as many schedules as its limit, which this contains.
    #[error("the cluster has {0} schedules, the limit; hint: delete one")]
    TooMany(usize),
    /// The cluster's version is too low.
    #[error(transparent)]
    Upgrade(#[from] UpgradeNeeded),
    /// This node has reached no core that tells the cluster's version.
    #[error("no core has told this node the cluster's version; hint: tiebeam cluster status, and try again")]
    NoVersion,
    /// This node doesn't know the time on which a majority of the cores agree.
    #[error("no majority of the cores has agreed on the time; hint: see their clocks with tiebeam qa, and try again")]
    NoTime,
    /// Other changes kept interfering. Contains the schedule.
    #[error("{}", StoreError::contended(&SCHEDULES, .0))]
    Contended(String),
    /// The key of this schedule can't be decoded.
    #[error("{}", StoreError::unreadable(&SCHEDULES, .0))]
    Damaged(String),
    /// The deployment that the schedule names doesn't exist or can't run commands. Contains the reason.
    #[error("deployment: {0}")]
    Deployment(String),
    /// The deployment that the schedule names can't be read or changed at the moment. Contains the reason.
    #[error("{0}")]
    DeploymentUnavailable(String),
    /// The key store has failed.
    #[error(transparent)]
    Keys(#[from] KvError),
    /// A partition of the workflows gave no answer.
    #[error(transparent)]
    Workflows(#[from] WorkflowsError),
}

impl ScheduleError {
    pub(crate) fn invalid(key: &str, reason: impl Into<String>) -> Self {
        Self::Invalid { key: key.to_owned(), reason: reason.into() }
    }

    pub(crate) fn of_deployment(problem: Problem) -> Self {
        if problem.status().is_server_error() {
            Self::DeploymentUnavailable(problem.to_string())
        } else {
            Self::Deployment(problem.to_string())
        }
    }

    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::NoVersion | Self::NoTime | Self::Contended(_) | Self::Overlap { .. } | Self::Backfilling(_) => true,
            Self::DeploymentUnavailable(_) => true,
            Self::Keys(error) => error.is_retryable(),
            Self::Workflows(error) => error.is_retryable(),
            _ => false,
        }
    }

    /// Returns whether the operation may have taken effect.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        matches!(self, Self::Keys(error) if error.may_have_been_done())
    }
}

#[doc(hidden)]
impl From<StoreError> for ScheduleError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::NotFound { name, .. } => Self::NotFound(name),
            StoreError::Unreadable { name, .. } => Self::Damaged(name),
            StoreError::TooMany { .. } => Self::TooMany(SCHEDULES_MAX),
            StoreError::Contended { name, .. } => Self::Contended(name),
            StoreError::Upgrade(error) => Self::Upgrade(error),
            StoreError::Keys(error) => Self::Keys(error),
            other => Self::Keys(KvError::Refused(other.to_string())),
        }
    }
}

impl From<InvalidSpec> for ScheduleError {
    fn from(error: InvalidSpec) -> Self {
        Self::Invalid { key: error.key, reason: error.reason }
    }
}

impl From<ScheduleError> for Problem {
    fn from(error: ScheduleError) -> Self {
        match error {
            ScheduleError::Keys(error) => error.into(),
            ScheduleError::Invalid { .. } => Self::invalid(error),
            ScheduleError::NotFound(_) | ScheduleError::NotDeployed { .. } => Self::not_found(error),
            ScheduleError::Overlap { .. }
            | ScheduleError::Backfilling(_)
            | ScheduleError::Deployment(_)
            | ScheduleError::TooMany(_)
            | ScheduleError::Upgrade(_)
            | ScheduleError::Damaged(_) => Self::conflict(error),
            _ => Self::unavailable(error_chain(&error)),
        }
    }
}
