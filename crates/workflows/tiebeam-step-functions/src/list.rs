//! Lists the executions of a state machine, a version, an alias or a map run.

use std::cmp::Reverse;

use futures::future::try_join_all;
use serde::Deserialize;
use serde_json::json;
use tiebeam_states::execution::{IterationReport, RunStatus};
use tiebeam_workflow::{Found, Search, Status};
use tiebeam_workflow_host::catalog::{ALIAS, Qualifier, Selected, VERSION};

use crate::api::Api;
use crate::arn::{self, MapRunArn};
use crate::execution::{merged, status, summary};
use crate::fault::{Answer, Fault};
use crate::map_run;
use crate::parameters::{Page, bad_token};

/// Values of `statusFilter`.
const STATUSES: [&str; 6] = ["RUNNING", "SUCCEEDED", "FAILED", "TIMED_OUT", "ABORTED", "PENDING_REDRIVE"];

/// The maximum number of executions that are scanned for one page with a status filter. At the limit, the page is
/// shorter than requested and has a token.
const SCANNED_MAX: usize = 10_000;

/// The number of executions in each search of a page after its first.
const SCANNED_AT_ONCE: usize = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum RedriveFilter {
    Redriven,
    NotRedriven,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct List {
    state_machine_arn: Option<String>,
    map_run_arn: Option<String>,
    status_filter: Option<String>,
    redrive_filter: Option<RedriveFilter>,
    max_results: Option<usize>,
    next_token: Option<String>,
}

pub(crate) async fn executions(api: &Api, request: List) -> Answer {
    let List { state_machine_arn, map_run_arn, status_filter, redrive_filter, max_results, next_token } = request;
    let wanted = status_filter.as_deref();
    let page = Page { max_results, next_token };
    if let Some(unknown) = wanted.filter(|wanted| !STATUSES.contains(wanted)) {
        return Err(Fault::invalid(format!("statusFilter is {unknown:?}, but must be one of {}", STATUSES.join(", "))));
    }

    match (state_machine_arn, map_run_arn) {
        (Some(_), None) if redrive_filter.is_some() || wanted == Some("PENDING_REDRIVE") => {
            Err(Fault::invalid("redriveFilter and the status PENDING_REDRIVE need a mapRunArn"))
        }
        (Some(machine), None) => of_machine(api, &machine, wanted, &page).await,
        (None, Some(run)) => {
            let name = MapRunArn::parse(&run)?;
            let run = map_run::find(api, name).await?;
            let is_listed = |(_, IterationReport { state, .. }): &(usize, &IterationReport)| {
                state.status != RunStatus::Pending
                    && wanted.is_none_or(|wanted| wanted == map_run::status(state.status))
                    && redrive_filter
                        .is_none_or(|filter| (filter == RedriveFilter::Redriven) == (state.redrive_count > 0))
            };

            let listed = run.iterations.iter().map(|iteration| (iteration.index, iteration)).rev().filter(is_listed);
            let listed = listed.map(|(index, iteration)| (Reverse(index), (index, iteration)));
            page.of("executions", listed, |(index, iteration)| {
                merged(map_run::iteration_summary(name, index, iteration), json!({ "itemCount": iteration.item_count }))
            })
        }
        _ => Err(Fault::invalid("either stateMachineArn or mapRunArn must be specified, but not both")),
    }
}

async fn of_machine(api: &Api, machine: &str, wanted: Option<&str>, page: &Page) -> Answer {
    let (name, qualifier) = arn::parse_machine(machine)?;
    api.definition(name).await?;

    let mut search = Search::default().definition(name);
    // Without a published version, a number is that of a deployment, which is no attribute.
    let mut deployed = None;
    if qualifier != Qualifier::None {
        match (qualifier, api.machine(name).await?.select(name, qualifier, 0)?) {
            (Qualifier::Alias(alias), _) => search = search.attribute(ALIAS, alias),
            (_, Selected { published: Some(number), .. }) => search = search.attribute(VERSION, number.to_string()),
            (_, selected) => deployed = selected.deployed,
        }
    }

    // The token has the start time and the id of the last execution on the page before.
    if let Some(token) = &page.next_token {
        let position = token.split_once(' ').and_then(|(at_ms, id)| Some((at_ms.parse().ok()?, id.to_owned())));
        search.filter.before = Some(position.ok_or_else(bad_token)?);
    }
    let is_wanted = |Found { details, .. }: &&Found| {
        wanted.is_none_or(|wanted| wanted == status(&details.view))
            && deployed.is_none_or(|version| version == details.version)
    };

    let limit = page.limit()?;
    let mut shown = Vec::new();
    let mut scanned = 0;
    loop {
        // After a search that didn't fill the page, many of the next executions may be unwanted, too.
        let size = if scanned == 0 { limit } else { SCANNED_AT_ONCE };
        search.limit = u32::try_from(size).unwrap_or(u32::MAX);

        let mut last = None;
        let found = search_statuses(api, &search, wanted).await?;
        for (index, execution) in found.iter().enumerate() {
            if is_wanted(&execution) {
                shown.push(summary(api, &execution.details, &execution.attributes).await?);
            }
            if shown.len() == limit || index + 1 == size {
                last = Some(execution);
                break;
            }
        }

        scanned += size;
        let Some(last) = last else { return Ok(json!({ "executions": shown })) };
        if shown.len() == limit || scanned >= SCANNED_MAX {
            let token = format!("{} {}", last.details.started_ms, last.details.view.id);
            return Ok(json!({ "executions": shown, "nextToken": token }));
        }
        search = search.after(last);
    }
}

/// Searches once for each of Tiebeam's statuses that may be shown as `wanted`, and returns the newest instance first.
/// Beyond the limit of `search` the result has gaps.
async fn search_statuses(api: &Api, search: &Search, wanted: Option<&str>) -> Result<Vec<Found>, Fault> {
    let statuses: &[Status] = match wanted {
        None => return Ok(api.workflows.search(search).await?),
        Some("RUNNING") => &[Status::Running, Status::Compensating],
        Some("SUCCEEDED") => &[Status::Completed],
        Some("ABORTED") => &[Status::Cancelled, Status::Compensated],
        Some(_) => &[Status::Failed, Status::Compensated, Status::Stuck],
    };
    let searches: Vec<Search> = statuses.iter().map(|status| search.clone().status(*status)).collect();
    let each = try_join_all(searches.iter().map(|search| api.workflows.search(search))).await?;
    let mut found: Vec<Found> = each.into_iter().flatten().collect();
    found.sort_by_cached_key(|instance| Reverse((instance.details.started_ms, instance.details.view.id.clone())));
    // An instance whose status changes may be found twice.
    found.dedup_by(|a, b| a.details.view.id == b.details.view.id);
    Ok(found)
}
