//! The losses of readers, in the one form that statuses and events have.

use std::cmp::Reverse;

use tiebeam_api::LossView;
use tiebeam_api::operations::ListLosses;
use tiebeam_rights::ResourceType::Group;
use tiebeam_topics::Topics;
use tiebeam_topics::group::dead_letter_topic;
use tiebeam_topics::loss::{Loss, Reader, ReaderKind};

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

/// Returns the dead letters of `owner` that were deleted from `topic`, or that a redrive had to skip.
pub async fn of_dead_letters(topics: &Topics, topic: &str, owner: Reader) -> Vec<LossView> {
    let mut losses = topics.losses(topic).await.unwrap_or_default();
    losses.retain(|loss| loss.reader.redrives_for(&owner, topic));
    // A route with two sources has two offsets in the same letters, so the larger loss includes the other.
    losses.sort_by_key(|loss| (loss.partition, loss.reader.kind, Reverse(loss.records)));
    let is_group = |loss: &Loss| loss.reader.kind == ReaderKind::Group;
    losses.dedup_by(|next, kept| next.partition == kept.partition && is_group(next) && is_group(kept));
    losses.iter().map(|loss| view(topic, loss)).collect()
}

/// Returns the losses of a group or a queue in `topic`, and then those in its default dead-letter topic.
pub async fn with_dead_letters(topics: &Topics, topic: &str, reader: Reader) -> Vec<LossView> {
    let letter_topic = dead_letter_topic(topic, &reader.name);
    let letters = of_dead_letters(topics, &letter_topic, reader.clone());
    let (mut losses, letters) = futures::future::join(of_reader(topics, topic, reader), letters).await;
    losses.extend(letters);
    losses
}

pub(crate) async fn list(call: Call, ListLosses { topic, .. }: ListLosses) -> Result<Vec<LossView>, Problem> {
    let losses = call.source().topics().losses(&topic).await?;
    Ok(losses.iter().filter(|loss| call.sees(Group, &loss.reader.name)).map(|loss| view(&topic, loss)).collect())
}
