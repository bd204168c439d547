//! The resource that does the work of a task.

use std::fmt;
use std::sync::Arc;

/// The resource of a task.
///
/// The variants distinguish Amazon resource names, because histories differ between them. Callers define the meaning of
/// all other names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resource {
    /// `arn:aws:lambda:..:function:name`
    Lambda(Arc<str>),
    /// `arn:aws:states:..:activity:name`
    Activity(Arc<str>),
    /// `arn:aws:states:::service:action.pattern`
    Service {
        /// The resource's name with its prefix, service, action and pattern.
        arn: Arc<str>,
        /// The service, such as `lambda` or `aws-sdk:s3`.
        service: Arc<str>,
        /// The action with its pattern, such as `invoke.waitForTaskToken`.
        action: Arc<str>,
    },
    /// Anything else.
    Other(Arc<str>),
}

impl Resource {
    /// Reads the name of a resource. Service integrations of all partitions of AWS get the name that they have in
    /// `aws`.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let parts: Vec<&str> = name.splitn(6, ':').collect();
        match *parts {
            ["arn", _, "lambda", _, _, rest] if rest.starts_with("function:") => Self::Lambda(name.into()),
            ["arn", _, "states", _, _, rest] if rest.starts_with("activity:") => Self::Activity(name.into()),
            ["arn", partition, "states", "", "", rest] if partition.starts_with("aws-") => {
                Self::new(&format!("arn:aws:states:::{rest}"))
            }
            ["arn", _, "states", _, _, rest] => match rest[..rest.len() - pattern_version(rest)].rsplit_once(':') {
                Some((service, _)) => Self::Service {
                    arn: name.into(),
                    service: service.into(),
                    action: rest[service.len() + 1..].into(),
                },
                None => Self::Other(name.into()),
            },
            _ => Self::Other(name.into()),
        }
    }

    /// The name as it was written.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Lambda(arn) | Self::Activity(arn) | Self::Service { arn, .. } | Self::Other(arn) => arn,
        }
    }

    /// The name for messages, lists and logs: a URL without its user, password, query and fragment.
    #[must_use]
    pub fn redacted_name(&self) -> String {
        tiebeam_secrets::redacted_url(self.name())
    }

    /// Whether the task ends only when its outcome is reported with its token.
    #[must_use]
    pub fn waits_for_token(&self) -> bool {
        matches!(self, Self::Service { action, .. } if action.ends_with(".waitForTaskToken"))
    }

    /// Whether the task ends with the job that it starts, not with the call that starts it.
    #[must_use]
    pub fn waits_for_job(&self) -> bool {
        matches!(self, Self::Service { action, .. } if action.ends_with(".sync") || action.ends_with(".sync:2"))
    }

    /// Returns the problem with the name, if there is one.
    pub(super) fn name_problem(&self) -> Option<String> {
        let Self::Lambda(arn) = self else { return None };
        // arn:aws:lambda:region:account:function:name:alias
        let alias = arn.splitn(8, ':').nth(7)?;
        let valid = |next: char| next.is_ascii_alphanumeric() || next == '-' || next == '_';
        (alias != "$LATEST" && (alias.is_empty() || !alias.chars().all(valid))).then(|| {
            format!(
                "'{alias}' is not a valid alias or version of a function: use letters, digits, '-' and '_', or $LATEST"
            )
        })
    }
}

/// Length of the version that the pattern `.sync:2` ends with.
fn pattern_version(rest: &str) -> usize {
    if rest.ends_with(".sync:2") { ":2".len() } else { 0 }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
