//! Stores one event for each version of a setting, whichever node or program has written it.
//!
//! One node at a time reads the versions from the key store, and appends their events in atomic batches. Before each
//! batch it notes in a key how many records its producer has. A successor fences that producer, and learns from the
//! count whether the batch was stored.

use std::convert::Infallible;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tiebeam_api::SECRETS_PREFIX;
use tiebeam_events::{Event, InvalidEvent};
use tiebeam_kv_client::settings::{Setting, SettingHistory};
use tiebeam_kv_client::{KEY_BYTES_MAX, Kv, KvError, Revision, Txn, TxnReply};
use tiebeam_topics::partition::{AppendReply, OpenReply};
use tiebeam_world::error_chain;

use crate::appender::{AppendError, RETRY_PAUSE, batches};
use crate::events::Events;
use crate::topics::Source;

/// A setting was set, removed or rolled back.
///
/// Data: `path`, `version`, `revision`, `by`, `removed`; `of` if the setting applies to one node.
const SETTING_CHANGED_EVENT: &str = "setting.changed";

const PROGRESS_KEY: &str = "tiebeam/settings/events";
const PRODUCER: &str = "tiebeam.settings";

/// The number of events from which a batch takes no further revision.
const BATCH_EVENTS: usize = 100;

/// How long one attempt looks for the partition's leader and waits for its answer.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// The last batch that was begun.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Progress {
    /// The versions up to this revision had their events before the batch.
    after: Revision,
    /// The batch has the versions up to this revision.
    upto: Revision,
    /// The number of the producer's records before the batch.
    appended: u64,
}

/// Why this node has stopped storing events about settings, until its next attempt.
#[derive(Debug, thiserror::Error)]
enum FollowError {
    #[error("{}", error_chain(.0))]
    Keys(#[from] KvError),
    #[error(transparent)]
    Event(#[from] InvalidEvent),
    #[error(transparent)]
    Progress(#[from] serde_json::Error),
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error("another node has stored events about settings")]
    Superseded,
}

impl Events {
    /// Stores the events `setting.changed`, from cluster version 3 on. Never returns. Run it on one node at a time; two
    /// only slow each other down.
    #[doc(hidden)]
    pub fn store_setting_changes<'a>(&'a self, kv: &'a Kv) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.topics.wait_until_enabled().await;
            let mut failures = 0_u32;
            loop {
                let Err(error) = self.follow_settings(kv, &mut failures).await;
                tracing::debug!(%error, "events about settings can't be stored yet; trying again");
                tiebeam_world::sleep(RETRY_PAUSE.delay(failures, tiebeam_world::random())).await;
                failures = failures.saturating_add(1);
            }
        })
    }

    async fn follow_settings(&self, kv: &Kv, failures: &mut u32) -> Result<Infallible, FollowError> {
        // The key is read before the producer is opened, so that its comparison fails if another node came between.
        let pair = kv.get(PROGRESS_KEY).await?;
        let mut noted_at = pair.as_ref().map_or(Revision(0), |pair| pair.revision);
        let last: Progress = pair.and_then(|pair| serde_json::from_slice(&pair.value).ok()).unwrap_or_default();
        let mut history = SettingHistory::new(kv.clone(), last.after);
        let mut versions = history.next(BATCH_EVENTS).await?;

        let client = self.topics.client();
        let partition = self.topics.look_up(Source::Cluster).await.map_err(AppendError::from)?;
        let opened = client.open_producer(&partition, PRODUCER.to_owned(), tiebeam_world::random(), ATTEMPT_TIMEOUT);
        let producer = match opened.await.map_err(|reason| AppendError::NoAnswer { reason })? {
            OpenReply::Opened(producer) => producer,
            OpenReply::Refused { reason } => return Err(AppendError::Refused { reason }.into()),
        };

        let mut appended = producer.appended;
        let mut after = if appended == last.appended { last.after } else { last.upto };
        loop {
            versions.retain(|(revision, _)| *revision > after);
            if let Some(&(upto, _)) = versions.last() {
                noted_at = note(kv, noted_at, &Progress { after, upto, appended }).await?;
                let encode = |(revision, setting): &(_, _)| self.recorder.encode_system(event(*revision, setting));
                let events = versions.iter().map(encode).collect::<Result<Vec<_>, _>>();
                let batches = batches(&producer, appended, &events?).map_err(AppendError::from)?;
                let reply = client.append_all(&partition, &batches, ATTEMPT_TIMEOUT).await;
                match reply.map_err(|reason| AppendError::NoAnswer { reason })? {
                    AppendReply::Appended { .. } | AppendReply::Duplicate { .. } => {}
                    refusal => return Err(AppendError::Unexpected(refusal).into()),
                }

                after = upto;
                appended += versions.len() as u64;
                *failures = 0;
            }
            versions = history.next(BATCH_EVENTS).await?;
        }
    }
}

/// Replaces the progress that was stored at `before`, and returns the new revision.
async fn note(kv: &Kv, before: Revision, progress: &Progress) -> Result<Revision, FollowError> {
    let json = serde_json::to_vec(progress)?;
    match kv.txn(&Txn::put_if(PROGRESS_KEY, before, json)).await? {
        TxnReply::Done(revision) => Ok(revision),
        _ => Err(FollowError::Superseded),
    }
}

/// Describes a version without its value. Viewers can read events, but not even the names of secrets.
fn event(revision: Revision, setting: &Setting) -> Event {
    // A batch must fit into one proposal, whatever was written into a row.
    let cut = |text: &str| text[..text.floor_char_boundary(KEY_BYTES_MAX)].to_owned();
    let path = cut(if setting.path.starts_with(SECRETS_PREFIX) { SECRETS_PREFIX } else { &setting.path });
    let by = cut(&setting.by);
    let mut data = json!({ "path": path, "version": setting.version, "revision": revision, "by": by });
    if let Some(node) = &setting.node {
        data["of"] = json!(cut(node));
    }
    if setting.value.is_none() {
        data["removed"] = json!(true);
    }
    Event::new(SETTING_CHANGED_EVENT).correlation(path).at_ms(setting.at_ms).data(&data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_matches_golden_bytes() {
        let golden = r#"{"after":3,"upto":9,"appended":2}"#;
        let progress = Progress { after: Revision(3), upto: Revision(9), appended: 2 };
        assert_eq!(serde_json::to_string(&progress).unwrap(), golden);
        assert_eq!(serde_json::from_str::<Progress>(golden).unwrap(), progress);
        assert!(tiebeam_api::RESERVED_PREFIXES.iter().any(|prefix| PROGRESS_KEY.starts_with(prefix)));
    }
}
