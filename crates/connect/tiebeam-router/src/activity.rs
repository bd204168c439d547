//! The counts and the last error of each route on this core, which other nodes ask for.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::{Arc, Mutex};

use futures::StreamExt as _;
use futures::future::ready;
use serde::{Deserialize, Serialize};
use tiebeam_api::route::RouteFailure;
use tiebeam_api::{RecordPosition, UnansweredNode};
use tiebeam_cluster::{Cluster, Member, Service};
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::gather::{ask_each, serve};
use tiebeam_wire::Role;
use tiebeam_world::lock;

/// The length at which an error is cut, in bytes.
const ERROR_BYTES_MAX: usize = 1_024;

/// The work of one core for one route. Cores send it as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Activity {
    /// The id of the stored route.
    pub(crate) id: u64,
    /// The version that runs on this core, or is paused; 0 before the first. All former versions have stopped.
    pub(crate) version: u64,
    pub(crate) sent: u64,
    pub(crate) filtered: u64,
    pub(crate) failed: u64,
    /// The time of the last record that the target has confirmed.
    pub(crate) sent_at_ms: i64,
    /// The end of the last pause that the target has asked for.
    pub(crate) resumes_at_ms: i64,
    pub(crate) last_error: Option<RouteFailure>,
}

/// The answer of a core about its routes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// The activity of each route, by name.
    pub(crate) routes: BTreeMap<String, Activity>,
    /// The workflows that the applications of the core have registered.
    pub(crate) workflow_code: BTreeSet<String>,
}

/// Holds the [`Report`] of this core. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Activities(Arc<Mutex<Report>>);

impl Activity {
    pub(crate) fn set_error(&mut self, node: &str, at_ms: i64, error: &str) {
        let failure = self.last_error.insert(RouteFailure::default());
        failure.at_ms = at_ms;
        failure.node = node.to_owned();
        error[..error.floor_char_boundary(ERROR_BYTES_MAX)].clone_into(&mut failure.error);
    }

    pub(crate) fn set_record_error(&mut self, node: &str, at_ms: i64, record: RecordPosition, error: &dyn Display) {
        self.set_error(node, at_ms, &format!("partition {}, offset {}: {error}", record.partition, record.offset));
        if let Some(failure) = &mut self.last_error {
            failure.record = Some(record);
        }
    }
}

impl Report {
    /// Returns the activity of a route, unless it belongs to another route with this name.
    pub(crate) fn activity(&self, name: &str, id: u64) -> Option<&Activity> {
        self.routes.get(name).filter(|activity| activity.id == id)
    }
}

impl Activities {
    pub(crate) fn new(workflow_code: BTreeSet<String>) -> Self {
        Self(Arc::new(Mutex::new(Report { workflow_code, ..Report::default() })))
    }

    /// Answers the requests of [`gather`] from now on.
    pub(crate) fn serve_on(&self, cluster: &Cluster) {
        let activities = self.clone();
        serve(cluster, Service::ROUTER, move |_, ()| ready(Ok(lock(&activities.0).clone())));
    }

    /// Keeps the activities of these routes, each given with its id, and forgets all others.
    pub(crate) fn set_routes<'a>(&self, routes: impl Iterator<Item = (&'a str, u64)>) {
        let report = &mut lock(&self.0).routes;
        let mut former = std::mem::take(report);
        for (name, id) in routes {
            let kept = former.remove(name).filter(|activity| activity.id == id);
            report.insert(name.to_owned(), kept.unwrap_or_else(|| Activity { id, ..Activity::default() }));
        }
    }

    /// Changes the activity of a route, unless the route was deleted.
    pub(crate) fn update(&self, name: &str, id: u64, change: impl FnOnce(&mut Activity)) {
        if let Some(activity) = lock(&self.0).routes.get_mut(name).filter(|activity| activity.id == id) {
            change(activity);
        }
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let report = &lock(&self.0).routes;
        let mut counters = |name, help, count: fn(&Activity) -> u64| {
            scrape.counters(name, help, ["route"], report.iter().map(|(route, activity)| ([route], count(activity))));
        };
        counters("tiebeam_router_sent_records_total", "Records that the target has confirmed.", |route| route.sent);
        counters("tiebeam_router_filtered_records_total", "Records that the route has left out.", |route| {
            route.filtered
        });
        counters("tiebeam_router_failed_attempts_total", "Failed attempts of the route.", |route| route.failed);
    }
}

/// Returns the reports of the cores by their names, and the cores that gave none.
pub(crate) async fn gather(cluster: &Cluster) -> (BTreeMap<String, Report>, Vec<UnansweredNode>) {
    gather_from(cluster, cluster.members()).await
}

/// As [`gather`], for the cores among `members`.
pub(crate) async fn gather_from(
    cluster: &Cluster,
    members: Vec<Member>,
) -> (BTreeMap<String, Report>, Vec<UnansweredNode>) {
    let cores = members.into_iter().filter(|member| member.role == Role::Core);
    let mut answers = ask_each(cluster, Service::ROUTER, cores.map(|core| (core, ())).collect());
    let mut reports = BTreeMap::new();
    let mut unanswered = Vec::new();
    while let Some(answer) = answers.next().await {
        match answer {
            Ok((core, report)) => _ = reports.insert(core.name, report),
            Err(core) => unanswered.push(core),
        }
    }
    (reports, unanswered)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_matches_golden_bytes_and_a_new_route_starts_without_counts() {
        let activities = Activities::new(["ship".to_owned()].into());
        activities.set_routes([("a", 7), ("b", 8)].into_iter());
        activities.update("a", 7, |activity| activity.set_error("core-1", 5, "refused"));
        activities.update("b", 8, |activity| activity.sent = 3);
        activities.set_routes([("a", 7), ("b", 9)].into_iter());
        activities.update("b", 8, |activity| activity.sent = 4);
        let golden = concat!(
            r#"{"routes":{"a":{"id":7,"version":0,"sent":0,"filtered":0,"failed":0,"sent_at_ms":0,"resumes_at_ms":0,"#,
            r#""last_error":{"at_ms":5,"node":"core-1","error":"refused"}},"#,
            r#""b":{"id":9,"version":0,"sent":0,"filtered":0,"failed":0,"sent_at_ms":0,"resumes_at_ms":0,"#,
            r#""last_error":null}},"workflow_code":["ship"]}"#,
        );
        assert_eq!(serde_json::to_string(&*lock(&activities.0)).unwrap(), golden);
    }
}
