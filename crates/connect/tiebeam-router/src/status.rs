//! Describes routes from their offsets and from the reports of the cores.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use tiebeam_api::UnansweredNode;
use tiebeam_api::route::{RouteFailure, RouteSource, RouteState, RouteView};
use tiebeam_subsystem::{Context, drill};
use tiebeam_topic_host::{OfflinePartition, loss_views};
use tiebeam_topics::Topics;
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::loss::Reader;

use crate::activity::{self, Activity, Report};
use crate::offsets;
use crate::stored::{StoredRoute, dead_letter_topic, group, source_topics};

/// The number of routes whose offsets are read at a time.
const CONCURRENT_ROUTES: usize = 32;

/// The time that an open circuit breaker or a new owner of a partition adds between two attempts.
const RETRY_MARGIN_MS: u64 = 20_000;

/// Why the lag of a route is unknown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LagError {
    #[error(transparent)]
    MissingSource(TopicError),
    #[error(transparent)]
    Offline(OfflinePartition),
    #[error("{reason}")]
    Unanswered { reason: String },
}

/// Returns the views of `routes`, in the same order.
pub(crate) async fn views(context: &Context, topics: &Topics, mut routes: Vec<StoredRoute>) -> Vec<RouteView> {
    if routes.is_empty() {
        return Vec::new();
    }
    if drill::is_active(&context.kv).await.unwrap_or(false) {
        for route in &mut routes {
            route.spec.paused = true;
        }
    }
    let (reports, unanswered) = activity::gather(&context.cluster).await;
    let views: Vec<_> = routes.iter().map(|route| view(context, topics, route, &reports, &unanswered)).collect();
    stream::iter(views).buffered(CONCURRENT_ROUTES).collect().await
}

async fn view(
    context: &Context,
    topics: &Topics,
    route: &StoredRoute,
    reports: &BTreeMap<String, Report>,
    unanswered: &[UnansweredNode],
) -> RouteView {
    let letter_topic = dead_letter_topic(&route.spec.name);
    let letters = loss_views::of_dead_letters(topics, &letter_topic, Reader::group(&group(&route.spec.name)));
    let (lag, lost, letters) = futures::future::join3(lag(topics, route), losses(topics, route), letters).await;

    let mut view = describe(context, route, reports, lag);
    view.unanswered = unanswered.to_vec();
    view.lag = view.lag.filter(|_| lost.iter().all(|losses| losses.is_complete));
    view.lost = lost.into_iter().flat_map(|losses| losses.found).collect();
    view.lost.extend(letters.found);
    view.dead_letters = offsets::count_dead_letters(topics, &route.spec).await.ok().filter(|_| letters.is_complete);
    view
}

/// Describes a route without its losses and dead letters. It is failing if its `lag` can't be read.
pub(crate) fn describe(
    context: &Context,
    route: &StoredRoute,
    reports: &BTreeMap<String, Report>,
    lag: Result<u64, LagError>,
) -> RouteView {
    let StoredRoute { id, version, by, at_ms, spec } = route;
    let mut view = RouteView::default();
    view.name = spec.name.clone();
    view.from = spec.from.to_string();
    view.to = spec.to.to_string();
    view.version = *version;
    view.by = by.clone();
    view.at_ms = *at_ms;
    view.group = group(&spec.name);
    view.dead_letter_topic = dead_letter_topic(&spec.name);

    let activity_in = |report: &Report| report.activity(&spec.name, *id).cloned().unwrap_or_default();
    let mut activities: Vec<_> = reports.values().map(activity_in).collect();
    if let Err(error) = &lag {
        let mut own = Activity::default();
        own.set_error(&context.name, context.cluster.clock().now_ms(), &error.to_string());
        activities = vec![own];
    }
    view.lag = lag.ok();
    view.last_error = last_error(&activities).cloned();

    let cycle_ms = spec.retries.iter().map(|pause| pause.ms).max().unwrap_or(0) + spec.timeout.ms + RETRY_MARGIN_MS;
    let since_ms = context.cluster.clock().now_ms().saturating_sub_unsigned(cycle_ms);
    view.state = if spec.paused { RouteState::Paused } else { state(*version, view.lag, &activities, since_ms) };
    view
}

fn last_error(activities: &[Activity]) -> Option<&RouteFailure> {
    activities.iter().filter_map(|activity| activity.last_error.as_ref()).max_by_key(|failure| failure.at_ms)
}

/// Failures before `since_ms` don't count: a core that still had the record would have tried it again. A
/// failure lasts through the pause that its target has asked for.
fn state(version: u64, lag: Option<u64>, activities: &[Activity], since_ms: i64) -> RouteState {
    // Each core has its own partitions, list of hosts and secrets, so the success of one says nothing about another.
    let has_failed = |activity: &Activity| {
        let ends_at_ms = activity.last_error.as_ref().map(|failure| failure.at_ms.max(activity.resumes_at_ms));
        ends_at_ms.is_some_and(|ends_at_ms| ends_at_ms > activity.sent_at_ms.max(since_ms))
    };

    if lag != Some(0) && activities.iter().any(has_failed) {
        RouteState::Failing
    } else if activities.is_empty() || activities.iter().any(|activity| activity.version < version) {
        RouteState::Starting
    } else {
        RouteState::Running
    }
}

async fn lag(topics: &Topics, route: &StoredRoute) -> Result<u64, LagError> {
    let group = group(&route.spec.name);
    let is_of_events = matches!(route.spec.from, RouteSource::Events(_));
    let mut lag = 0;
    for topic in source_topics(&route.spec) {
        match topics.backlog(topic, &group).await.map_err(|reason| LagError::Unanswered { reason })? {
            None if !is_of_events => return Err(LagError::MissingSource(TopicError::NotFound(topic.to_owned()))),
            records => lag += records.unwrap_or(0),
        }
    }
    Ok(lag)
}

async fn losses(topics: &Topics, route: &StoredRoute) -> Vec<loss_views::Losses> {
    let reader = Reader::group(&group(&route.spec.name));
    let mut losses = Vec::new();
    for topic in source_topics(&route.spec) {
        losses.push(loss_views::of_reader(topics, topic, reader.clone()).await);
    }
    losses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_is_failing_while_records_wait_behind_a_failure() {
        let core = |version, sent_at_ms, failed_at_ms| {
            let mut activity = Activity { version, sent_at_ms, ..Activity::default() };
            activity.set_error("core", failed_at_ms, "refused");
            activity
        };
        assert_eq!(state(2, Some(5), &[core(2, 30, 10), core(2, 10, 20)], 0), RouteState::Failing);
        assert_eq!(state(2, Some(5), &[core(2, 10, 20)], 25), RouteState::Running);
        assert_eq!(state(2, Some(5), &[Activity { resumes_at_ms: 90, ..core(2, 10, 20) }], 25), RouteState::Failing);
        assert_eq!(state(2, Some(0), &[core(2, 10, 20)], 0), RouteState::Running);
        assert_eq!(state(2, Some(5), &[core(2, 30, 20)], 0), RouteState::Running);
        assert_eq!(state(2, Some(0), &[core(2, 0, 0), core(1, 0, 0)], 0), RouteState::Starting);
        assert_eq!(state(2, Some(0), &[], 0), RouteState::Starting);
    }
}
