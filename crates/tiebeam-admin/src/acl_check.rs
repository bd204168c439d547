//! Lets ACLs admit a user to an operation that the user's role doesn't include. Operations that aren't listed here need
//! their role.

use tiebeam_api::operation::{RequestReader, Role};
use tiebeam_api::{Declaration, Operation as _, operations};
use tiebeam_rights::Action::{self, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};
use tiebeam_rights::Permissions;
use tiebeam_rights::ResourceType::{self, Definition, Group, Key, Topic, TransactionalId};

use self::Need::{Any, Instance, Keys, Named, NewId, Start, TopicChange};
use crate::call::Call;
use crate::problem::Problem;

/// A right that an operation needs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Need {
    /// For the resource that this parameter names. Without the parameter, for all resources of the type.
    Named(Action, ResourceType, &'static str),
    /// For at least one resource. The handler leaves out the others, or refuses them.
    Any(Action, ResourceType),
    /// To change partitions or settings of the topic. The handler requires the right for each part of the change.
    TopicChange,
    /// To read the keys with the parameter `prefix`. The handler leaves out those that are denied.
    Keys,
    /// For the definition of the instance with the parameter `id`.
    Instance(Action),
    /// To write the definition or the code that is started.
    Start,
    /// To write the definition of the instance that already has the id in this parameter, if there is one.
    NewId(&'static str),
}

const fn topic(action: Action) -> Need {
    Named(action, Topic, "topic")
}

/// Returns what a user without the role of `operation` needs; none if ACLs can't replace the role.
pub(crate) fn needs(operation: &Declaration) -> Option<&'static [Need]> {
    macro_rules! table {
        ($($($name:ident)|+ => $needs:expr,)+) => {
            $(if [$(operations::$name::DECLARATION),+].iter().any(|listed| listed.name == operation.name) {
                return Some(const { &$needs });
            })+
        };
    }
    table! {
        GetCaller => [],

        GetKey => [Named(Read, Key, "key")],
        PutKey | DeleteKey => [Named(Write, Key, "key")],
        ListKeys | WatchKeys | CopyKeys => [Keys],
        RunTransaction => [Any(Write, Key)],

        ListTopics => [Any(Describe, Topic)],
        GetTopic | ListTopicGroups | ListLosses => [topic(Describe)],
        CreateTopic => [topic(Create)],
        AlterTopic | UpdateTopic => [TopicChange],
        GetTopicSettings => [topic(DescribeConfigs)],
        AlterTopicSettings => [topic(AlterConfigs)],
        DeleteTopic => [topic(Delete)],
        ReadRecords => [topic(Read)],
        PublishRecords | PublishDelayedRecords => [topic(Write)],

        ListTopicTransactions => [Any(Describe, TransactionalId)],
        AbortTopicTransaction => [Named(Write, TransactionalId, "id")],

        ListGroups => [Any(Describe, Group)],
        GetGroup => [topic(Describe), Named(Describe, Group, "group")],
        ResetGroup => [topic(Read), Named(Read, Group, "group")],
        DeleteGroup => [topic(Read), Named(Delete, Group, "group")],
        GetQueue => [topic(Describe), Named(Describe, Group, "queue")],
        TakeJobs | AcknowledgeJobs | ExtendJobs => [topic(Read), Named(Read, Group, "queue")],
        ReleaseJobs | PostponeJobs | RejectJobs => [topic(Read), Named(Read, Group, "queue")],
        DeleteQueue => [topic(Read), Named(Delete, Group, "queue")],

        ListDefinitions => [Any(Describe, Definition)],
        GetDefinition => [Named(Read, Definition, "name")],
        DeployDefinition => [Named(Alter, Definition, "name")],
        RemoveDefinition => [Named(Delete, Definition, "name")],
        ListWorkflows | ListDeadLetters => [Named(Read, Definition, "definition")],
        ChangeWorkflows | ChangeDeadLetters => [Named(Write, Definition, "definition")],
        StartWorkflow => [Start, NewId("id")],
        ForkWorkflow => [Instance(Write), NewId("to")],
        GetWorkflow | GetWorkflowHistory | GetWorkflowAnswer | DryRunWorkflow => [Instance(Read)],
        ListMapRuns | ListMapItems | ListWorkflowSignals => [Instance(Read)],
        SignalWorkflow | CancelWorkflow | RetryWorkflow | ResolveWorkflow => [Instance(Write)],
    }
    None
}

/// Refuses a request unless `permissions` meet all its `needs`.
pub(crate) async fn check(
    call: &Call,
    permissions: &Permissions,
    (operation, needs): (&Declaration, &[Need]),
    request: &RequestReader<'_>,
) -> Result<(), Problem> {
    let parameter = |name| request.optional::<String>(name).map_err(Problem::invalid);
    let named = |action, resource, name: Option<String>| match name {
        Some(name) => (permissions.allows(action, resource, &name), format!("{action} on {resource} {name:?}")),
        None => (permissions.allows_whole_prefix(action, resource, ""), format!("{action} on every {resource}")),
    };
    for need in needs {
        let (is_met, right) = match *need {
            Named(action, resource, name) => named(action, resource, parameter(name)?),
            Start => named(Write, Definition, parameter("definition")?.or(parameter("code")?)),
            Any(action, resource) => (permissions.allows_any(action, resource), format!("{action} on a {resource}")),
            TopicChange => match named(AlterConfigs, Topic, parameter("topic")?) {
                (false, _) => named(Alter, Topic, parameter("topic")?),
                met => met,
            },
            Keys => {
                let prefix = parameter("prefix")?.unwrap_or_default();
                (permissions.allows_prefix(Read, Key, &prefix), format!("read on key prefix {prefix:?}"))
            }
            NewId(name) => {
                let id = parameter(name)?.unwrap_or_default();
                let is_met =
                    definition_of(call, &id).await?.is_none_or(|of| permissions.allows(Write, Definition, &of));
                (is_met, format!("write on the definition of workflow {id:?}"))
            }
            // The refusal is the same whether or not the instance exists.
            Instance(action) => {
                let id = parameter("id")?.unwrap_or_default();
                let is_met = permissions.allows_any(action, Definition)
                    && named(action, Definition, definition_of(call, &id).await?).0;
                (is_met, format!("{action} on the definition of workflow {id:?}"))
            }
        };
        if !is_met {
            return Err(refusal(call, operation.role, &right));
        }
    }
    Ok(())
}

/// Returns the answer to a caller who has neither `role` nor `right`.
pub(crate) fn refusal(call: &Call, role: Role, right: &str) -> Problem {
    let lacks_role = call.caller().lacks_role(role);
    Problem::forbidden(format!("{lacks_role} or an ACL that allows {right}, and none that denies it"))
}

async fn definition_of(call: &Call, id: &str) -> Result<Option<String>, Problem> {
    let instance = call.source().workflows().details(id).await.map_err(Problem::unavailable)?;
    Ok(instance.map(|instance| instance.view.definition))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a parameter is renamed, after which its operation would need a right for all resources.
    #[test]
    fn needs_name_parameters_of_their_operations() {
        for operation in crate::operations::own().merge(crate::operations::data()).declarations() {
            for need in needs(operation).unwrap_or_default() {
                let names: &[&str] = match need {
                    Named(_, _, name) | NewId(name) => &[*name],
                    Any(..) => &[],
                    TopicChange => &["topic"],
                    Keys => &["prefix"],
                    Instance(_) => &["id"],
                    Start => &["definition", "code"],
                };
                let exists = |name: &&str| operation.parameters.iter().any(|parameter| parameter.name == *name);
                assert!(names.iter().all(exists), "{} has no {names:?}", operation.name);
            }
        }
    }
}
