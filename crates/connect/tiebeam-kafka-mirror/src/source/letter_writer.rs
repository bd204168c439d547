//! Stores the records that the stages behind a source give up.

use tiebeam_pipeline::{Ack, AckOutcome};
use tiebeam_topics::group::{DeadLetters, Delivery, REDRIVE_POLL_INTERVAL};
use tokio::sync::{mpsc, watch};

use crate::message::Message;

/// Publishes dead letters in the order of their failures. Its task ends after the last acknowledgement.
pub(super) struct LetterWriter {
    /// The demand of the later stages limits it, since the source reads nothing while a letter waits.
    queue: mpsc::UnboundedSender<Letter>,
    waiting: watch::Sender<usize>,
}

struct Letter {
    message: Message,
    error: String,
    commit: Box<dyn FnOnce() + Send + Sync>,
}

impl LetterWriter {
    pub(super) fn start(letters: DeadLetters) -> Self {
        let (queue, mut queued) = mpsc::unbounded_channel::<Letter>();
        let waiting = watch::Sender::new(0_usize);
        let writer = Self { queue, waiting: waiting.clone() };

        tiebeam_world::spawn("kafka.dead_letters", async move {
            while let Some(Letter { message, error, commit }) = queued.recv().await {
                let Message { topic, partition, record } = message;
                letters.publish(&topic, &Delivery { record, partition, attempt: 1 }, &error).await;
                while let Err(error) = letters.register_reader().await {
                    tracing::warn!(%error, "Kafka source can't be registered for redrives, trying again");
                    tiebeam_world::sleep(REDRIVE_POLL_INTERVAL).await;
                }
                commit();
                waiting.send_modify(|count| *count -= 1);
            }
        });
        writer
    }

    pub(super) async fn wait_until_stored(&self) {
        // It can't fail, since `self` has a sender.
        let _ = self.waiting.subscribe().wait_for(|count| *count == 0).await;
    }

    /// Returns the acknowledgement of `message`, which calls `commit` once it is handled or its letter is stored.
    pub(super) fn ack(&self, message: Message, commit: impl FnOnce() + Send + Sync + 'static) -> Ack {
        let queue = self.queue.clone();
        let waiting = self.waiting.clone();
        Ack::with_outcome(move |outcome| match outcome {
            AckOutcome::Handled => commit(),
            AckOutcome::Failed(error) => {
                waiting.send_modify(|count| *count += 1);
                // An error means that the runtime ends. The group's next member then reads the record again.
                let _ = queue.send(Letter { message, error, commit: Box::new(commit) });
            }
            _ => {}
        })
    }
}
