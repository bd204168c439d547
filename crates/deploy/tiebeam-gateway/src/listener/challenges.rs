//! Answers the HTTP-01 challenges of the cluster's orders for certificates (RFC 8555, section 8.3).
//!
//! The answers are read when they are asked for. A watch could lag behind the authority, which asks only once.

use std::time::Duration;

use bytes::Bytes;
use tiebeam_api::certificate::CHALLENGES_PREFIX;
use tiebeam_kv_client::Kv;
use tiebeam_wire::Instant;
use tokio::sync::Mutex;

/// The beginning of the paths of challenges, for any host.
pub(super) const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// The shortest time between two reads. Anyone can ask, so requests share them.
const READ_INTERVAL: Duration = Duration::from_millis(100);

/// How long a request waits for the cores. It then goes to its deployment, which may have an ACME client of its own.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Challenges {
    last: Mutex<LastRead>,
}

#[derive(Default)]
struct LastRead {
    began: Option<Instant>,
    /// When the next read may begin.
    next: Option<Instant>,
    /// Each is a token, a dot, and the thumbprint of the account's key.
    authorizations: Vec<Bytes>,
}

impl Challenges {
    /// Returns the answer for `token`, if a running order has it.
    pub(super) async fn answer(&self, kv: &Kv, token: &str) -> Option<Bytes> {
        let read = async || match kv.list(CHALLENGES_PREFIX).await {
            Ok(pairs) => pairs.into_iter().map(|pair| pair.value).collect(),
            Err(error) => {
                tracing::debug!(%error, "challenges can't be read");
                Vec::new()
            }
        };
        let answer = tiebeam_world::timeout(READ_TIMEOUT, self.find(token, read())).await.ok().flatten();
        tracing::debug!(is_known = answer.is_some(), "a client asks for the answer to a challenge");
        answer
    }

    async fn find(&self, token: &str, read: impl Future<Output = Vec<Bytes>>) -> Option<Bytes> {
        let asked = tiebeam_world::now();
        let mut last = self.last.lock().await;
        // Only a read that began after the request surely has its challenge.
        if last.began.is_none_or(|began| began <= asked) {
            if let Some(next) = last.next {
                tiebeam_world::sleep_until(next).await;
            }
            // A client that leaves drops this future. Its read then counts for the interval, but not as an answer.
            let began = tiebeam_world::now();
            last.next = Some(began + READ_INTERVAL);
            last.authorizations = read.await;
            last.began = Some(began);
        }

        let has_token = |answer: &&Bytes| answer.split(|byte| *byte == b'.').next() == Some(token.as_bytes());
        last.authorizations.iter().find(has_token).cloned()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn flood_shares_one_read_and_a_later_request_sees_a_new_challenge() {
        let challenges = Challenges::default();
        let reads = AtomicU32::new(0);
        let read = async |stored: &'static str| {
            reads.fetch_add(1, Ordering::Relaxed);
            vec![Bytes::from(stored)]
        };
        assert_eq!(challenges.find("a", read("ab.key")).await, None);

        let answers = join_all((0..100).map(|_| challenges.find("a", read("a.key")))).await;
        assert_eq!(answers, vec![Some(Bytes::from("a.key")); 100]);
        assert_eq!(reads.load(Ordering::Relaxed), 2);
    }
}
