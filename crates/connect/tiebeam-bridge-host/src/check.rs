//! Finds the bridges that fail, fall behind or have dead letters.

use tiebeam_api::bridge::{BridgeState, BridgeView};
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_bridge::dead_letters;
use tiebeam_subsystem::{Check, Checked, ClusterState};
use tiebeam_topic_host::{LAG_MAX, ReportedOffsets};
use tiebeam_topics::catalog::TopicError;

use crate::runner::Runner;
use crate::stored::{self, Runs};
use crate::{peers, placement, status};

/// A bridge has failed five times in a row.
const FAILING: ProblemType = ProblemType::critical("bridge_failing", "bridge", Area::Topics);
/// The node of a bridge doesn't answer, or no ready node has its connector.
const UNPLACED: ProblemType = ProblemType::critical("bridge_unplaced", "bridge", Area::Topics);
/// A bridge has failed, and has copied nothing since.
const RETRYING: ProblemType = ProblemType::warning("bridge_retrying", "bridge", Area::Topics);
/// The topic that a bridge reads is missing or offline.
const LAG_UNKNOWN: ProblemType = ProblemType::warning("bridge_lag_unknown", "bridge", Area::Topics);
/// 10,000 records wait for a bridge.
const BEHIND: ProblemType = ProblemType::warning("bridge_behind", "bridge", Area::Topics);
/// A bridge has dead letters that no redrive has handled.
const DEAD_LETTERS: ProblemType = ProblemType::warning("bridge_dead_letters", "bridge", Area::Topics);

pub(crate) fn bridges(runner: Runner) -> Check {
    let types = &[FAILING, UNPLACED, RETRYING, LAG_UNKNOWN, BEHIND, DEAD_LETTERS];
    Check::of_cluster("bridges", types, move |state| check(runner.clone(), state))
}

async fn check(runner: Runner, state: ClusterState) -> Checked {
    let Runner { context, topics, .. } = &runner;
    let bridges = stored::list(context).await?;
    if bridges.is_empty() {
        return Ok(Vec::new());
    }

    let runs = Runs::read(&context.kv).await?;
    let reports =
        peers::reports(&context.cluster, |member| runs.owners.values().any(|owner| *owner == member.name)).await;
    let are_all_owned = runs.marks.keys().all(|name| runs.owners.contains_key(name));
    let candidates = if are_all_owned { Vec::new() } else { placement::candidates(&context.cluster, false).await };
    let about_to_start = placement::assign(&runs, &candidates);

    let reported = ReportedOffsets::new(&state);
    let mut found = Vec::new();
    for bridge in &bridges {
        let mut view = status::describe(bridge, &runs, &reports);
        if about_to_start.contains_key(view.name.as_str()) {
            view.state = BridgeState::Starting;
        }
        if let Some(topic) = stored::topic(&bridge.spec.from) {
            let exists = reported.contains(topic) || !matches!(topics.find(topic).await, Err(TopicError::NotFound(_)));
            view.lag = reported.lag(topic, &view.group).ok().filter(|_| exists);
        }
        let redrive = dead_letters(topics, &view.name).done_consumer();
        view.dead_letters = reported.lag(&view.dead_letter_topic, &redrive).ok();

        found.extend(state_problem(&view));
        found.extend(dead_letter_problem(&view));
    }
    Ok(found)
}

fn state_problem(bridge: &BridgeView) -> Option<ClusterProblem> {
    let name = &bridge.name;
    let error = bridge.last_error.as_ref().map_or("", |failure| &failure.error);
    let status = format!("tiebeam bridge status {name}");
    // Another broker need not tell its lag.
    let reads_local_topic = bridge.from.starts_with("topic ") && !bridge.from.contains(" at ");

    Some(match (bridge.state, bridge.lag) {
        (BridgeState::Failing, _) => FAILING.of(name, format!("bridge {name} is failing"), status).because(error),
        (BridgeState::Retrying, _) => RETRYING.of(name, format!("bridge {name} is retrying"), status).because(error),
        (BridgeState::Unplaced, _) => {
            UNPLACED.of(name, format!("no node runs bridge {name}"), "start a node that has its connector")
        }
        (_, None) if reads_local_topic => {
            LAG_UNKNOWN.of(name, format!("the lag or the losses of bridge {name} are unknown"), status)
        }
        (state, Some(lag @ LAG_MAX..)) => {
            BEHIND.of(name, format!("bridge {name} is {} and {lag} records behind", state.as_str()), status)
        }
        _ => return None,
    })
}

fn dead_letter_problem(bridge: &BridgeView) -> Option<ClusterProblem> {
    let BridgeView { name, dead_letter_topic, .. } = bridge;
    let letters = bridge.dead_letters.filter(|letters| *letters > 0)?;
    let remedy = format!(
        "tiebeam topic consume {dead_letter_topic} shows why; then tiebeam bridge redrive {name}; \
         or give them up with tiebeam bridge discard {name}"
    );
    Some(DEAD_LETTERS.of(name, format!("bridge {name} has dead letters: {letters}"), remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_lag_is_reported_only_for_a_topic_of_this_cluster() {
        let mut view = BridgeView::default();
        view.state = BridgeState::Paused;
        view.from = "topic orders at kafka:9092".to_owned();
        assert_eq!(state_problem(&view), None);
        view.from = "topic orders".to_owned();
        assert_eq!(state_problem(&view).unwrap().kind, "bridge_lag_unknown");
        view.lag = Some(LAG_MAX);
        assert_eq!(state_problem(&view).unwrap().kind, "bridge_behind");
    }
}
