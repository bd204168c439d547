//! Selects one instance by its id, or many by their definition and status.

use std::io::Write as _;

use anyhow::{Result, bail};
use clap::Args;
use tiebeam_api::operations::{
    CancelWorkflow, ChangeDeadLetters, ChangeWorkflows, ListDeadLetters, ListWorkflows, ReplaceDeadLetters,
    ReplaceWorkflow, ResolveWorkflow, RetryWorkflow,
};
use tiebeam_api::{BulkAction, BulkView, PlaceView, WorkflowView};

use super::instance::{print_instances, show_started};
use crate::http::Node;
use crate::output::Output;

/// The most instances of one request.
const PAGE: u32 = 500;

#[derive(Debug, Args)]
pub(super) struct Selection {
    /// The id of one instance, as `tiebeam workflow list` prints it. The options select several instead.
    #[arg(required_unless_present_any = ["all", "definition", "status"])]
    id: Option<String>,
    /// All instances to which the action applies.
    #[arg(long, conflicts_with = "id")]
    all: bool,
    /// Only instances of this definition.
    #[arg(long, conflicts_with = "id")]
    definition: Option<String>,
    /// Only instances with this status, as `tiebeam workflow list` prints it.
    #[arg(long, conflicts_with = "id")]
    status: Option<String>,
    /// Only print which instances these are.
    #[arg(long, conflicts_with = "id")]
    dry_run: bool,
}

/// What is done to the selected instances. Cancelling selects among running ones by default, the others among dead
/// letters.
pub(super) enum Action {
    Cancel { reason: String },
    Retry,
    Replace { new_id: Option<String>, input: Option<String>, new_keys: bool },
    Resolve { note: String },
}

/// Sets the parameters that select a page, which several operations have in common.
macro_rules! page {
    ($request:expr, $selection:expr, $action:expr, $after:expr) => {
        $request
            .definition($selection.definition.as_deref())
            .status($selection.status($action))
            .before_ms($after.map(|after| after.before_ms))
            .before($after.map(|after| after.before.clone()))
            .limit(PAGE)
    };
}

impl Selection {
    /// Applies `action` to the instance, or to all selected instances.
    pub(super) fn act(self, node: &Node, output: Output, action: &Action) -> Result<()> {
        if let Some(id) = &self.id {
            return match action {
                Action::Cancel { reason } => node.send(CancelWorkflow::new(id).reason(reason)),
                Action::Retry => node.send(RetryWorkflow::new(id)),
                Action::Replace { new_id, input, new_keys } => {
                    let request = ReplaceWorkflow::new(id, input.clone().unwrap_or_default());
                    show_started(output, node.send(request.to(new_id.clone()).new_keys(*new_keys))?)
                }
                Action::Resolve { note } => node.send(ResolveWorkflow::new(id).note(note)),
            };
        }

        let mut done = 0;
        let mut refused = Vec::new();
        let mut after = None;
        loop {
            after = if self.dry_run {
                let instances = self.list_page(node, action, after.as_ref())?;
                print_instances(output, &instances)?;
                instances.last().map(|last| PlaceView { before_ms: last.started_ms, before: last.id.clone() })
            } else {
                let outcome = self.change_page(node, action, after.as_ref())?;
                done += outcome.done;
                refused.extend(outcome.refused);
                outcome.next
            };
            if after.is_none() {
                break;
            }
        }

        if !self.dry_run {
            writeln!(std::io::stdout(), "{done}")?;
        }
        if refused.is_empty() {
            return Ok(());
        }

        let lines: Vec<String> = refused.iter().map(|refusal| format!("  {}: {}", refusal.id, refusal.error)).collect();
        bail!("{} workflows were left as they are:\n{}", refused.len(), lines.join("\n"))
    }

    fn list_page(&self, node: &Node, action: &Action, after: Option<&PlaceView>) -> Result<Vec<WorkflowView>> {
        match action {
            Action::Cancel { .. } => node.send(page!(ListWorkflows::new(), self, action, after)),
            Action::Retry | Action::Replace { .. } | Action::Resolve { .. } => {
                node.send(page!(ListDeadLetters::new(), self, action, after))
            }
        }
    }

    fn change_page(&self, node: &Node, action: &Action, after: Option<&PlaceView>) -> Result<BulkView> {
        match action {
            Action::Cancel { reason } => {
                node.send(page!(ChangeWorkflows::new(BulkAction::Cancel), self, action, after).reason(reason))
            }
            Action::Retry => node.send(page!(ChangeDeadLetters::new(BulkAction::Retry), self, action, after)),
            Action::Replace { new_keys, .. } => {
                node.send(page!(ReplaceDeadLetters::new(), self, action, after).new_keys(*new_keys))
            }
            Action::Resolve { note } => {
                node.send(page!(ChangeDeadLetters::new(BulkAction::Resolve), self, action, after).note(note))
            }
        }
    }

    fn status(&self, action: &Action) -> Option<&str> {
        self.status.as_deref().or_else(|| matches!(action, Action::Cancel { .. }).then_some("running"))
    }
}
