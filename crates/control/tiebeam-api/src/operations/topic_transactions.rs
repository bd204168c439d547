use crate::operation::format::Json;
use crate::{Deleted, TopicTransactionView};

crate::operations! {
    tag = "topics";

    /// Lists the transactions in topics that haven't ended, the oldest first.
    ListTopicTransactions: GET "/api/topic-transactions" -> Json<Vec<TopicTransactionView>> {
        role: Viewer,
    }

    /// Aborts an open transaction in all its partitions, and fences its producer.
    AbortTopicTransaction: DELETE "/api/topic-transactions/{id}" -> Json<Deleted> {
        role: Operator,
        path {
            /// The transactional id of the producer, as the list of transactions shows it.
            id: String,
        }
    }
}
