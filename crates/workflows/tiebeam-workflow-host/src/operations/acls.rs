//! The rights on definitions that admit a user to an operation which the user's role doesn't include.

use tiebeam_admin::{Need, Operations, Problem, Verdict};
use tiebeam_api::Operation as _;
use tiebeam_api::operations::{
    CancelWorkflow, ChangeDeadLetters, ChangeWorkflows, DeployDefinition, DryRunWorkflow, ForkWorkflow, GetDefinition,
    GetWorkflow, GetWorkflowAnswer, GetWorkflowHistory, ListDeadLetters, ListDefinitions, ListMapItems, ListMapRuns,
    ListWorkflowSignals, ListWorkflowWaits, ListWorkflows, RemoveDefinition, ReplaceDeadLetters, ReplaceWorkflow,
    ResolveWorkflow, RetryWorkflow, SignalWithStartWorkflow, SignalWorkflow, SkipCompensation, StartWorkflow,
};
use tiebeam_rights::Action::{self, Alter, Delete, Describe, Read, Write};
use tiebeam_rights::Permissions;
use tiebeam_rights::ResourceType::Definition;
use tiebeam_workflow::Workflows;

pub(super) fn allow(operations: Operations, workflows: &Workflows) -> Operations {
    let lists = [ListWorkflows::DECLARATION, ListDeadLetters::DECLARATION];
    let bulk_changes = [ChangeWorkflows::DECLARATION, ChangeDeadLetters::DECLARATION, ReplaceDeadLetters::DECLARATION];
    let restarts = [ForkWorkflow::DECLARATION, ReplaceWorkflow::DECLARATION];
    let reads = [
        GetWorkflow::DECLARATION,
        GetWorkflowHistory::DECLARATION,
        GetWorkflowAnswer::DECLARATION,
        DryRunWorkflow::DECLARATION,
        ListMapRuns::DECLARATION,
        ListMapItems::DECLARATION,
        ListWorkflowSignals::DECLARATION,
        ListWorkflowWaits::DECLARATION,
    ];
    let changes = [
        SignalWorkflow::DECLARATION,
        CancelWorkflow::DECLARATION,
        RetryWorkflow::DECLARATION,
        ResolveWorkflow::DECLARATION,
        SkipCompensation::DECLARATION,
    ];

    operations
        .allow_by_acls(&[ListDefinitions::DECLARATION], &[Need::any(Describe, Definition)])
        .allow_by_acls(&[GetDefinition::DECLARATION], &[Need::named(Read, Definition, "name")])
        .allow_by_acls(&[DeployDefinition::DECLARATION], &[Need::named(Alter, Definition, "name")])
        .allow_by_acls(&[RemoveDefinition::DECLARATION], &[Need::named(Delete, Definition, "name")])
        .allow_by_acls(&lists, &[Need::named(Read, Definition, "definition")])
        .allow_by_acls(&bulk_changes, &[Need::named(Write, Definition, "definition")])
        .allow_by_acls(&[StartWorkflow::DECLARATION], &[start(), new_id(workflows, "id")])
        .allow_by_acls(&[SignalWithStartWorkflow::DECLARATION], &[start(), new_id(workflows, "id")])
        .allow_by_acls(&restarts, &[instance(workflows, Write), new_id(workflows, "to")])
        .allow_by_acls(&reads, &[instance(workflows, Read)])
        .allow_by_acls(&changes, &[instance(workflows, Write)])
}

/// Needs the right to write the definition or the code that is started.
fn start() -> Need {
    Need::custom(["definition", "code"], |permissions: Permissions, [definition, code]: [Option<String>; 2]| {
        let name = definition.or(code);
        std::future::ready(Ok(Verdict::named(&permissions, Write, Definition, name.as_deref())))
    })
}

/// Needs the right to write the definition of the instance that already has the id in `parameter`, if there is one.
fn new_id(workflows: &Workflows, parameter: &'static str) -> Need {
    let workflows = workflows.clone();
    Need::custom([parameter], move |permissions: Permissions, [id]: [Option<String>; 1]| {
        check_new_id(workflows.clone(), permissions, id.unwrap_or_default())
    })
}

async fn check_new_id(workflows: Workflows, permissions: Permissions, id: String) -> Result<Verdict, Problem> {
    let definition = definition_of(&workflows, &id).await?;
    let is_met = definition.is_none_or(|name| permissions.allows(Write, Definition, &name));
    Ok(Verdict::new(is_met, format!("write on the definition of workflow {id:?}")))
}

/// Needs a right for the definition of the instance in the parameter `id`.
fn instance(workflows: &Workflows, action: Action) -> Need {
    let workflows = workflows.clone();
    Need::custom(["id"], move |permissions: Permissions, [id]: [Option<String>; 1]| {
        check_instance(workflows.clone(), permissions, action, id.unwrap_or_default())
    })
}

async fn check_instance(
    workflows: Workflows,
    permissions: Permissions,
    action: Action,
    id: String,
) -> Result<Verdict, Problem> {
    // The refusal is the same whether or not the instance exists.
    let right = format!("{action} on the definition of workflow {id:?}");
    if !permissions.allows_any(action, Definition) {
        return Ok(Verdict::new(false, right));
    }
    let definition = definition_of(&workflows, &id).await?;
    let is_met = Verdict::named(&permissions, action, Definition, definition.as_deref()).is_met();
    Ok(Verdict::new(is_met, right))
}

async fn definition_of(workflows: &Workflows, id: &str) -> Result<Option<String>, Problem> {
    let instance = workflows.details(id).await.map_err(Problem::unavailable)?;
    Ok(instance.map(|instance| instance.view.definition))
}
