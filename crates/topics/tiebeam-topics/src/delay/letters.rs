//! Keeps the delayed records that their topic refuses as dead letters, and sends them again.
//!
//! A letter is the record as it waited, with its schedule. So a redrive only has to put it into the first queue.

use std::convert::Infallible;

use tiebeam_wire::checksum::crc32c;
use tiebeam_world::error_chain;

use super::schedule::{INTAKE, Schedule};
use crate::batch::Record;
use crate::catalog::TOPIC_NAME_BYTES_MAX;
use crate::consumer::ProcessError;
use crate::group::{DeadLetters, Delivery, REDRIVE_POLL_INTERVAL, dead_letter_topic};
use crate::{GroupError, PublishError, Topics};

/// Stands for a group in the letters, and in the command that redrives them.
const READER: &str = "tiebeam.delayed";

/// How many bytes of a long name the dead-letter topic keeps.
const SHORTENED_NAME_BYTES: usize = 200;

/// Returns the dead-letter topic of the delayed records that `topic` refuses.
#[doc(hidden)]
#[must_use]
pub fn letter_topic(topic: &str) -> String {
    let name = dead_letter_topic(topic, READER);
    if name.len() <= TOPIC_NAME_BYTES_MAX {
        return name;
    }

    let beginning = &topic[..topic.floor_char_boundary(SHORTENED_NAME_BYTES)];
    dead_letter_topic(&format!("{beginning}-{:08x}", crc32c(topic.as_bytes())), READER)
}

/// The dead letters among the delayed records of one topic.
pub(super) struct Letters {
    topics: Topics,
    /// The topic in which the records wait.
    queues: String,
    stored: DeadLetters,
}

impl Letters {
    pub(super) fn new(topics: &Topics, target: &str, queues: &str) -> Self {
        let stored = topics.dead_letters(&letter_topic(target), READER);
        Self { topics: topics.clone(), queues: queues.to_owned(), stored }
    }

    /// Stores the records of `queue` that their topic has refused, each with its chosen partition and the reason.
    pub(super) async fn store(
        &self,
        queue: u32,
        refused: Vec<((Option<u32>, Record), PublishError)>,
    ) -> Result<(), GroupError> {
        if refused.is_empty() {
            return Ok(());
        }

        // The reader comes first, so that each letter can be redriven, and no failure here repeats one.
        self.stored.create_topic(&self.queues).await?;
        match self.stored.register_reader().await {
            // Another queue has just registered it.
            Ok(()) | Err(GroupError::Conflict { .. }) => {}
            Err(error) => return Err(error),
        }

        for ((partition, record), error) in refused {
            let schedule = Schedule { time_ms: 0, timestamp_ms: record.timestamp_ms, partition };
            let failed = Delivery { record: schedule.attach(record), partition: queue, attempt: 1 };
            self.stored.publish(&self.queues, &failed, &error_chain(&error)).await;
        }
        Ok(())
    }

    /// Makes the letters due again whenever a redrive asks for that. A failure here holds up no waiting record.
    pub(super) async fn redrive(&self) -> Infallible {
        loop {
            tiebeam_world::tick(REDRIVE_POLL_INTERVAL).await;
            if let Err(error) = self.requeue_requested().await {
                let error = error_chain(&*error);
                tracing::warn!(topic = self.queues, error, "dead letters can't be redriven, trying again");
            }
        }
    }

    async fn requeue_requested(&self) -> Result<(), ProcessError> {
        while let Some(page) = self.stored.requested().await? {
            tracing::debug!(topic = self.queues, letters = page.letters.len(), "dead letters are due again");
            let records = page.letters.iter().map(|letter| (Some(INTAKE), letter.record.clone()));
            self.topics.publish_all(&self.queues, records.collect()).await?;
            self.stored.finish(&page).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_topics_have_dead_letter_topics_of_their_own() {
        assert_eq!(letter_topic("orders"), "orders.tiebeam.delayed.dead-letter");

        let names = ["a", "b"].map(|end| letter_topic(&format!("{}{end}", "x".repeat(TOPIC_NAME_BYTES_MAX - 1))));
        assert!(names.iter().all(|name| name.len() <= TOPIC_NAME_BYTES_MAX), "{names:?}");
        assert_ne!(names[0], names[1]);
    }
}
