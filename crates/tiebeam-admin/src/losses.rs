//! The losses of readers, in the one form that statuses and events have.

use tiebeam_api::LossView;
use tiebeam_api::operations::ListLosses;
use tiebeam_rights::ResourceType::Group;
use tiebeam_topics::Topics;
use tiebeam_topics::loss::{Loss, Reader};

use crate::call::Call;
use crate::problem::Problem;

/// Describes a loss in `topic`.
#[must_use]
pub fn view(topic: &str, loss: &Loss) -> LossView {
    let mut view = LossView::default();
    topic.clone_into(&mut view.topic);
    view.partition = loss.partition;
    loss.reader.kind.as_str().clone_into(&mut view.kind);
    view.reader.clone_from(&loss.reader.name);
    view.records = loss.records;
    view.offsets = loss.offsets.iter().map(|range| (range.start.get()..range.end.get()).into()).collect();
    view
}

/// Returns the losses of `reader` in the partitions of `topic` that answer. The rest of its status shows if one doesn't.
pub async fn of_reader(topics: &Topics, topic: &str, reader: Reader) -> Vec<LossView> {
    let losses = topics.losses(topic).await.unwrap_or_default();
    losses.iter().filter(|loss| loss.reader == reader).map(|loss| view(topic, loss)).collect()
}

pub(crate) async fn list(call: Call, ListLosses { topic, .. }: ListLosses) -> Result<Vec<LossView>, Problem> {
    let losses = call.source().topics().losses(&topic).await?;
    Ok(losses.iter().filter(|loss| call.sees(Group, &loss.reader.name)).map(|loss| view(&topic, loss)).collect())
}
