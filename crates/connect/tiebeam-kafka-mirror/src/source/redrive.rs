//! Gives a source the dead letters that `tiebeam group redrive` has requested.

use futures::future::try_join_all;
use tiebeam_topics::GroupError;
use tiebeam_topics::group::{DeadLetters, Letter, REDRIVE_POLL_INTERVAL};
use tokio::sync::{mpsc, oneshot};

use crate::message::Message;

/// A record that is sent again.
pub(super) struct Redriven {
    pub(super) message: Message,
    /// Says that the record is handled, or has a new letter. If it is dropped, the record comes again.
    pub(super) done: oneshot::Sender<()>,
}

/// Serves requests while `is_responsible` holds, until the receiver is dropped. It holds one page of letters at most.
pub(super) fn start(
    letters: DeadLetters,
    is_responsible: impl Fn() -> bool + Send + 'static,
) -> mpsc::UnboundedReceiver<Redriven> {
    let (source, redriven) = mpsc::unbounded_channel();
    tiebeam_world::spawn("kafka.redrive", async move {
        while tiebeam_world::timeout(REDRIVE_POLL_INTERVAL, source.closed()).await.is_err() {
            if is_responsible()
                && let Err(error) = send_requested(&letters, &source).await
            {
                tracing::warn!(%error, "dead letters of a Kafka source can't be sent, trying again");
            }
        }
    });
    redriven
}

async fn send_requested(letters: &DeadLetters, source: &mpsc::UnboundedSender<Redriven>) -> Result<(), GroupError> {
    while let Some(mut page) = letters.requested().await? {
        let mut outcomes = Vec::new();
        for Letter { topic, partition, record, .. } in std::mem::take(&mut page.letters) {
            let (done, outcome) = oneshot::channel();
            // If the source has ended, `outcome` says so.
            let _ = source.send(Redriven { message: Message { topic: topic.into(), partition, record }, done });
            outcomes.push(outcome);
        }
        if try_join_all(outcomes).await.is_err() {
            tracing::debug!("a redriven record was dropped, so its page is sent again");
            break;
        }
        letters.finish(&page).await?;
    }
    Ok(())
}
