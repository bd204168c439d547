//! Follows the settings that limit definitions and endpoints, and reports their backlogs.
//!
//! `workflows/limits/NAME` is for one definition and `workflows/endpoint-limits/HOST[/PORT]` for one endpoint. The two
//! paths without a name are for each of the others: `{"concurrency": 10, "rate_per_second": 2.5, "burst": 5}`, each
//! field optional.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;
use tiebeam_kv::settings::LiveSettings;
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Branch, Tree, task};
use tiebeam_workflow::{Dispatcher, Limit, LimitRules, Limits};

const DEFINITIONS: &str = "workflows/limits";

const ENDPOINTS: &str = "workflows/endpoint-limits";

/// Makes this node refuse to store a limit that isn't valid.
pub(crate) fn add_checks(settings: &LiveSettings) {
    for path in [DEFINITIONS, ENDPOINTS] {
        settings.add_check(path, |value: Value| parse(&value).map(drop));
    }
}

/// Adds the children that enforce the limits on a core.
pub(crate) fn supervise(tree: &Tree, settings: &LiveSettings, dispatcher: &Dispatcher) {
    // The limits of the last run apply before the first engine starts.
    dispatcher.set_limits(read(settings));
    if let Some(agent) = dispatcher.limit_agent("permits") {
        tree.branch(Branch::Workflows).child(agent);
    }
    let settings = settings.clone();
    let dispatcher = dispatcher.clone();
    tree.branch(Branch::Workflows).child(task("limits", move || follow(settings.clone(), dispatcher.clone())));
}

pub(crate) fn measure(dispatcher: &Dispatcher, scrape: &mut Scrape) {
    let backlogs = dispatcher.backlogs();
    scrape.gauges(
        "tiebeam_workflow_backlog_instances",
        "Instances that are due and don't run, for lack of `capacity` or `code`, or at a `limit`.",
        ["definition", "reason"],
        backlogs.iter().map(|((definition, reason), count)| ([definition.as_str(), reason.as_str()], *count)),
    );
    let endpoints = dispatcher.endpoints();
    let requests = endpoints.iter().flat_map(|(endpoint, load)| {
        [([endpoint.as_str(), "running"], load.running), ([endpoint.as_str(), "waiting"], load.waiting)]
    });
    let help = "This node's requests of tasks that are `running`, or `waiting` for a limit.";
    scrape.gauges("tiebeam_workflow_endpoint_requests", help, ["endpoint", "state"], requests);
    let help = "Requests that were given up while they waited for a limit.";
    scrape.counter("tiebeam_workflow_unsent_requests_total", help, dispatcher.unsent_requests());
}

async fn follow(settings: LiveSettings, dispatcher: Dispatcher) {
    let mut changes = settings.changes();
    loop {
        dispatcher.set_limits(read(&settings));
        if changes.changed().await.is_err() {
            return;
        }
    }
}

fn read(settings: &LiveSettings) -> Limits {
    // The ports of HTTP and HTTPS are no part of an endpoint's name.
    let endpoint = |name: &str| name.trim_end_matches("/80").trim_end_matches("/443").to_ascii_lowercase();
    Limits {
        definitions: rules(DEFINITIONS, settings.list(DEFINITIONS), |name| name.replace('/', "_")),
        endpoints: rules(ENDPOINTS, settings.list(ENDPOINTS), endpoint),
    }
}

fn rules(root: &str, settings: BTreeMap<String, Arc<Value>>, subject: impl Fn(&str) -> String) -> LimitRules {
    let mut rules = LimitRules::default();
    for (path, value) in settings {
        match (parse(&value), path.strip_prefix(root).and_then(|rest| rest.strip_prefix('/'))) {
            (Ok(limit), Some(name)) => drop(rules.named.insert(subject(name), limit)),
            (Ok(limit), None) => rules.others = limit,
            // A node with an older program, or a client outside of the cluster, has stored it.
            (Err(error), _) => tracing::warn!(path, error, "limit of workflows is not valid, and has no effect"),
        }
    }
    rules
}

fn parse(value: &Value) -> Result<Limit, String> {
    if !value.is_object() {
        return Err(r#"expected an object such as {"concurrency": 10, "rate_per_second": 2.5}"#.to_owned());
    }
    let limit = Limit::deserialize(value).map_err(|error| error.to_string())?;
    limit.check().map(|()| limit)
}
