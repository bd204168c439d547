//! Finds the routes that fail, fall behind or have dead letters.

use tiebeam_api::RecordPosition;
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_api::route::{RouteSource, RouteSpec, RouteState, RouteView};
use tiebeam_subsystem::{Check, Checked, ClusterState, Context};
use tiebeam_topic_host::{LAG_MAX, ReportedOffsets, redrive_or_discard};
use tiebeam_topics::Topics;
use tiebeam_topics::catalog::TopicError;

use crate::status::LagError;
use crate::stored::{self, dead_letter_topic, group, source_topics};
use crate::{activity, offsets, status};

/// Records of a route wait behind a failure, or the route's source is missing or offline.
const FAILING: ProblemType = ProblemType::critical("route_failing", "route", Area::Topics);
/// The source of a paused route is missing or offline.
const LAG_UNKNOWN: ProblemType = ProblemType::warning("route_lag_unknown", "route", Area::Topics);
/// 10,000 records wait for a route.
const BEHIND: ProblemType = ProblemType::warning("route_behind", "route", Area::Topics);
/// A route has dead letters that no redrive has handled.
const DEAD_LETTERS: ProblemType = ProblemType::warning("route_dead_letters", "route", Area::Topics);

pub(crate) fn routes(context: Context, topics: Topics) -> Check {
    let types = &[FAILING, LAG_UNKNOWN, BEHIND, DEAD_LETTERS];
    Check::of_cluster("routes", types, move |state| check(context.clone(), topics.clone(), state))
}

async fn check(context: Context, topics: Topics, state: ClusterState) -> Checked {
    let routes = stored::list(&context).await?;
    if routes.is_empty() {
        return Ok(Vec::new());
    }

    // A core that has just failed to give its status is a problem of its own, and would hold up this check.
    let mut members = context.cluster.members();
    members.retain(|member| state.view.members.iter().any(|seen| seen.id == member.node.0 && seen.status.is_some()));
    let (reports, _) = activity::gather_from(&context.cluster, members).await;

    let reported = ReportedOffsets::new(&state);
    let mut found = Vec::new();
    for route in &routes {
        let lag = lag(&topics, &reported, &route.spec).await;
        let mut view = status::describe(&context, route, &reports, lag);
        view.dead_letters = dead_letters(&topics, &reported, &route.spec);
        found.extend(problems(&view));
    }
    Ok(found)
}

async fn lag(topics: &Topics, reported: &ReportedOffsets<'_>, spec: &RouteSpec) -> Result<u64, LagError> {
    if let RouteSource::Topic(topic) = &spec.from
        && !reported.contains(topic)
        && let Err(missing @ TopicError::NotFound(_)) = topics.find(topic).await
    {
        return Err(LagError::MissingSource(missing));
    }
    let group = group(&spec.name);
    let mut lag = 0;
    for topic in source_topics(spec) {
        let mut records = reported.lag(topic, &group).map_err(LagError::Offline)?;
        // The reports count the records that are done behind a waiting one. Only the partitions know better.
        if records >= LAG_MAX
            && let Ok(Some(open)) = topics.backlog(topic, &group).await
        {
            records = open;
        }
        lag += records;
    }
    Ok(lag)
}

/// Counts as [`offsets::count_dead_letters`] does.
fn dead_letters(topics: &Topics, reported: &ReportedOffsets<'_>, spec: &RouteSpec) -> Option<u64> {
    let letters = dead_letter_topic(&spec.name);
    let sources = source_topics(spec).into_iter().filter(|source| reported.contains(source));
    let consumers = sources.map(|source| offsets::dead_letters(topics, spec, source).done_consumer());
    consumers.filter_map(|consumer| reported.lag(&letters, &consumer).ok()).max()
}

fn problems(route: &RouteView) -> Vec<ClusterProblem> {
    let name = &route.name;
    let show = format!("tiebeam route show {name}");
    let mut problems = Vec::new();
    match (route.state, route.lag) {
        (RouteState::Failing, _) => {
            let error = route.last_error.as_ref().map_or("", |failure| &failure.error);
            let remedy = match route.last_error.as_ref().and_then(|failure| failure.record.as_ref()) {
                Some(RecordPosition { partition, offset }) => format!(
                    "{show}; if only this record is bad, make it a dead letter with \
                     tiebeam route skip {name} --partition {partition} --offset {offset}"
                ),
                None => show,
            };
            problems.push(FAILING.of(name, format!("route {name} is failing"), remedy).because(error));
        }
        (_, None) => {
            problems.push(LAG_UNKNOWN.of(name, format!("the lag or the losses of route {name} are unknown"), show));
        }
        (state, Some(lag @ LAG_MAX..)) => {
            problems.push(BEHIND.of(
                name,
                format!("route {name} is {} and {lag} records behind", state.as_str()),
                show,
            ));
        }
        _ => {}
    }

    if let Some(letters @ 1..) = route.dead_letters {
        let remedy = redrive_or_discard("route", name);
        problems.push(DEAD_LETTERS.of(name, format!("route {name} has dead letters: {letters}"), remedy));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_is_reported_if_it_fails_or_its_lag_is_large_or_unknown() {
        let kinds = |state, lag, dead_letters| {
            let mut view = RouteView::default();
            view.state = state;
            view.lag = lag;
            view.dead_letters = Some(dead_letters);
            problems(&view).into_iter().map(|problem| problem.kind).collect::<Vec<_>>()
        };
        assert_eq!(kinds(RouteState::Running, Some(LAG_MAX - 1), 0), [""; 0]);
        assert_eq!(kinds(RouteState::Running, None, 0), ["route_lag_unknown"]);
        assert_eq!(kinds(RouteState::Paused, Some(LAG_MAX), 0), ["route_behind"]);
        assert_eq!(kinds(RouteState::Failing, None, 1), ["route_failing", "route_dead_letters"]);
    }
}
