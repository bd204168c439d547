use std::time::Duration;

use tiebeam_resilience::Backoff;
use tiebeam_wire::Instant;

use crate::error::StoreError;
use crate::kind::Kind;

/// How long a change is repeated while others interfere, and how long it waits for a lock.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);

const PAUSES: Backoff = Backoff { first: Duration::from_millis(5), max: Duration::from_millis(100) };

/// Paces and limits the attempts at one change.
#[derive(Debug)]
pub struct Attempts<'a> {
    kind: &'static Kind,
    name: &'a str,
    failed: u32,
    deadline: Instant,
}

impl<'a> Attempts<'a> {
    /// Begins a change of the resource `name`.
    #[must_use]
    pub fn new(kind: &'static Kind, name: &'a str) -> Self {
        Self { kind, name, failed: 0, deadline: tiebeam_world::now() + CHANGE_TIMEOUT }
    }

    /// Waits after a conflict, for a random time, so that the competitors don't meet again.
    ///
    /// # Errors
    /// [`StoreError::Contended`] from 20 seconds after the beginning on.
    pub async fn back_off(&mut self) -> Result<(), StoreError> {
        let Self { kind, name, failed, .. } = *self;
        if tiebeam_world::now() >= self.deadline {
            tracing::debug!(kind = kind.singular, name, failed, "other changes keep interfering, giving up");
            return Err(StoreError::contended(kind, name));
        }

        let pause = PAUSES.delay(failed, tiebeam_world::random());
        tracing::debug!(kind = kind.singular, name, failed, ?pause, "another change has interfered, retrying");
        tiebeam_world::sleep(pause).await;
        self.failed += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::ClusterVersion;

    use super::*;
    use crate::kind::Content;

    static NOTES: Kind = Kind::new("note", "notes", ClusterVersion::V3, |_, _| Content::Absent);

    #[tokio::test(start_paused = true)]
    async fn endless_conflicts_end_with_an_error() {
        let began = tiebeam_world::now();
        let mut attempts = Attempts::new(&NOTES, "a");
        while attempts.back_off().await.is_ok() {}
        assert_eq!(tiebeam_world::now().since(began).as_secs(), 20);
        let error = attempts.back_off().await.unwrap_err();
        assert_eq!(error.to_string(), "note a isn't changed, since other changes kept interfering; hint: try again");
    }
}
