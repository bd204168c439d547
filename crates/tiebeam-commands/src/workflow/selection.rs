//! Selects one instance by its id, or many by their definition and status.

use std::io::Write as _;

use anyhow::{Result, bail};
use clap::Args;
use tiebeam_api::{BulkView, PlaceView, WorkflowView};

use super::instance::print_instances;
use crate::http::{Node, encode_segment, read};
use crate::output::Output;

/// The most instances of one request.
const PAGE: u32 = 500;

#[derive(Debug, Args)]
pub(super) struct Selection {
    /// The instance.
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

impl Selection {
    /// Applies `action` to the instance, or to all selected instances in `list`, a path such as `/api/dead-letters`.
    /// `status` is the default filter.
    pub(super) fn act(
        self,
        node: &Node,
        output: Output,
        list: &str,
        (action, parameters): (&str, &str),
        status: Option<&str>,
    ) -> Result<()> {
        if let Some(id) = &self.id {
            let url = node.url(&format!("/api/workflows/{}/{action}?{parameters}", encode_segment(id)));
            return node.check_response(node.agent.post(url).send_empty()).map(drop);
        }
        let filter = |name: &str, value: Option<&str>| {
            value.map(|value| format!("&{name}={}", encode_segment(value))).unwrap_or_default()
        };
        let selected =
            filter("definition", self.definition.as_deref()) + &filter("status", self.status.as_deref().or(status));
        let (mut done, mut refused, mut cursor) = (0, Vec::new(), String::new());
        loop {
            let page = format!("{list}?limit={PAGE}{selected}{cursor}");
            let next = if self.dry_run {
                let instances: Vec<WorkflowView> = node.get_json(&page)?;
                print_instances(output, &instances)?;
                instances.last().map(|last| PlaceView { before_ms: last.started_ms, before: last.id.clone() })
            } else {
                let url = node.url(&format!("{page}&action={action}&{parameters}"));
                let outcome: BulkView = read(&mut node.check_response(node.agent.post(url).send_empty())?)?;
                done += outcome.done;
                refused.extend(outcome.refused);
                outcome.next
            };
            let Some(PlaceView { before_ms, before }) = next else { break };
            cursor = format!("&before_ms={before_ms}&before={}", encode_segment(&before));
        }
        if !self.dry_run {
            writeln!(std::io::stdout(), "{done}")?;
        }
        if refused.is_empty() {
            return Ok(());
        }
        let lines: Vec<String> = refused.iter().map(|of| format!("  {}: {}", of.id, of.error)).collect();
        bail!("{} workflows were left as they are:\n{}", refused.len(), lines.join("\n"))
    }
}
