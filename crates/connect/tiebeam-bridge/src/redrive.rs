//! Sends the dead letters of a bridge again, each at least once.

use std::sync::Arc;

use tiebeam_topics::batch::Record;
use tiebeam_topics::group::{DeadLetters, Letter, LetterPage, REDRIVE_POLL_INTERVAL};
use tiebeam_wire::checksum;
use tiebeam_world::error_chain;
use tokio::sync::oneshot;

use crate::connector::{Bridge, Direction};
use crate::context::{BridgeContext, dead_letters};
use crate::error::BridgeError;
use crate::exports::Resend;
use crate::sink::{Origin, Outbound};

/// Serves the requests for a redrive, beside one run of a bridge. `topic` is the bridge's topic if it has only one; it
/// replaces that of a letter from an earlier bridge with the same name. Returns after the bridge was
/// stopped, when the letters in progress are marked as done.
pub async fn redrive(context: &BridgeContext, bridge: &dyn Bridge, direction: Direction, topic: Option<&str>) {
    let redrive = Redrive { context, bridge, direction, topic };
    while tiebeam_world::timeout(REDRIVE_POLL_INTERVAL, context.stopped()).await.is_err() {
        if let Err(error) = redrive.send_requested().await {
            tracing::warn!(bridge = context.name, %error, "dead letters can't be sent, trying again");
        }
    }
}

struct Redrive<'a> {
    context: &'a BridgeContext,
    bridge: &'a dyn Bridge,
    direction: Direction,
    topic: Option<&'a str>,
}

impl Redrive<'_> {
    async fn send_requested(&self) -> Result<(), BridgeError> {
        let letters = dead_letters(&self.context.topics, &self.context.name);
        while !*self.context.stop.borrow()
            && let Some(page) = self.next_page(&letters).await
        {
            let mut left: Vec<&Letter> = page.letters.iter().filter(|letter| !is_notice(letter)).collect();
            while let Some(&first) = left.first() {
                let same_topic: Vec<_> = left.extract_if(.., |letter| letter.topic == first.topic).collect();
                let topic = self.topic.unwrap_or(&first.topic);

                tracing::debug!(
                    bridge = self.context.name,
                    topic,
                    count = same_topic.len(),
                    "sending dead letters again"
                );
                match self.direction {
                    Direction::Inbound => self.publish(topic, &same_topic).await,
                    Direction::Outbound => self.export(topic, &same_topic).await?,
                }
            }

            letters.finish(&page).await.map_err(|error| BridgeError::new("position can't be stored", &error))?;
        }
        Ok(())
    }

    /// After an error it returns none, and the next poll asks again.
    async fn next_page(&self, letters: &DeadLetters) -> Option<LetterPage> {
        letters.requested().await.unwrap_or_else(|error| {
            tracing::debug!(bridge = self.context.name, %error, "requests for a redrive can't be read");
            None
        })
    }

    /// After any error a record is a letter again, so that the others aren't repeated.
    async fn publish(&self, topic: &str, letters: &[&Letter]) {
        let mut records = Vec::new();
        let mut sent = Vec::new();
        for letter in letters {
            let mut record = letter.record.clone();
            match self.bridge.prepare_redrive(letter.partition, &mut record) {
                Ok(partition) => {
                    records.push((partition, record));
                    sent.push(letter);
                }
                Err(error) => self.keep(topic, letter, &error.0).await,
            }
        }

        let outcomes = self.context.topics.publish_each(topic, records).await;
        for (index, letter) in sent.into_iter().enumerate() {
            match outcomes.as_ref().and_then(|outcomes| outcomes[index].as_ref()) {
                Ok(_) => self.context.progress.copied(1),
                Err(error) => self.keep(topic, letter, &error_chain(error)).await,
            }
        }
    }

    async fn export(&self, topic: &str, letters: &[&Letter]) -> Result<(), BridgeError> {
        let not_running = || BridgeError(format!("the export of topic {topic} doesn't run"));
        let exports = self.context.progress.exports.running();
        if exports.is_empty() {
            return Err(not_running());
        }

        let Some(export) = exports.get(topic) else {
            for letter in letters {
                self.keep(topic, letter, &format!("the bridge doesn't read the topic {topic}")).await;
            }
            return Ok(());
        };

        let topic: Arc<str> = topic.into();
        let records = letters.iter().map(|letter| {
            let origin = Origin {
                topic: Arc::clone(&topic),
                incarnation: own_incarnation(&letter.record),
                partition: letter.partition,
            };
            Outbound { origin: Some(origin), record: letter.record.clone() }
        });

        let (done, is_done) = oneshot::channel();
        let resend = Resend { records: records.collect(), done };
        export.send(resend).await.map_err(|_| not_running())?;
        is_done.await.map_err(|_| not_running())
    }

    async fn keep(&self, topic: &str, letter: &Letter, reason: &str) {
        self.context.dead_letter(topic, letter.partition, letter.record.clone(), reason).await;
    }
}

/// Returns the [`Origin::incarnation`] of a record that is sent again. Under that of its topic, a sink that stores its
/// position would take it for a repetition. Under this one, it recognises only repetitions of the same record.
fn own_incarnation(record: &Record) -> u64 {
    let content = checksum::crc32c(&record.timestamp_ms.to_be_bytes());
    let content = checksum::extend(content, record.value.as_deref().unwrap_or_default());
    // No Raft group has a number with the highest bit.
    (1 << 63) | ((u64::from(content) << 31) ^ record.offset.get())
}

/// Returns whether a letter only reports lost records.
fn is_notice(Letter { record, .. }: &Letter) -> bool {
    record.key.is_none() && record.value.is_none() && record.headers.is_empty() && record.timestamp_ms < 0
}
