//! Finds the transactions for which readers wait too long.

use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_api::{TopicTransactionState, TopicTransactionView};
use tiebeam_subsystem::Checked;
use tiebeam_topics::Topics;
use tiebeam_topics::transaction::TransactionError;

use crate::operations::transactions::view;

/// Readers have waited for a transaction for a minute.
const LONG: ProblemType = ProblemType::warning("transaction_long", "transaction", Area::Topics);
pub(super) const TYPES: &[ProblemType] = &[LONG];

/// The age from which a transaction is reported, in milliseconds; the default timeout of Kafka's producers.
const TRANSACTION_MS_MAX: u64 = 60_000;

pub(super) async fn check(topics: Topics) -> Checked {
    let coordinator = topics.transaction_coordinator(None);
    let all = match coordinator.list().await {
        // The cluster's version has no transactions of this kind yet.
        Err(TransactionError::Upgrade(_) | TransactionError::Staged) => return Ok(Vec::new()),
        listed => listed?,
    };
    let now_ms = coordinator.now_ms();
    Ok(all.into_iter().filter_map(|(id, entry)| problem(&view(id, entry, now_ms)?)).collect())
}

fn problem(view: &TopicTransactionView) -> Option<ClusterProblem> {
    let TopicTransactionView { id, state, age_ms, partitions, .. } = view;
    if *age_ms < TRANSACTION_MS_MAX || partitions.is_empty() {
        return None;
    }
    let remedy = match state {
        TopicTransactionState::Open => "if its producer is gone, end it with tiebeam transaction abort",
        _ => "it ends when all its partitions are available",
    };
    let state = state.as_str();
    let topics = partitions.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
    let what = format!("transaction {id:?} is {state} after {} s, and readers of {topics} wait for it", age_ms / 1_000);
    Some(LONG.of(id, what, remedy))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn transaction_is_reported_after_a_minute() {
        let what = |age_ms: u64| {
            let view =
                json!({ "id": "t", "state": "open", "age_ms": age_ms, "timeout_ms": 1, "partitions": { "a": [0] } });
            problem(&serde_json::from_value(view).unwrap()).map(|problem| problem.what)
        };
        assert_eq!(what(59_999), None);
        assert_eq!(what(61_000).unwrap(), r#"transaction "t" is open after 61 s, and readers of a wait for it"#);
    }
}
