//! Finds the quota of a client, and computes how long the client must pause.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_api::rights::{Quota, QuotaSubject, WILDCARD};
use tiebeam_wire::Instant;
use tiebeam_world::lock;

use crate::error::{RightsError, check_name};

/// For how long a client that was idle may exceed its rate without a pause.
const BURST: Duration = Duration::from_secs(1);

/// The longest pause after one request. What remains prolongs the next pauses.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The most clients whose use a node measures separately. Further ones share the measure of their quota.
const BALANCES_MAX: usize = 10_000;

/// Which way records go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Direction {
    /// To the cluster.
    Produce,
    /// To the client.
    Fetch,
}

/// The quota usage of a node's clients. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Balances(Arc<Mutex<HashMap<(Direction, QuotaSubject), Balance>>>);

/// A token bucket that can be overdrawn, since the size of a request is only known once it is there.
#[derive(Debug)]
struct Balance {
    bytes: f64,
    bytes_per_second: f64,
    at: Instant,
}

impl Balance {
    fn full(bytes_per_second: f64) -> f64 {
        bytes_per_second * BURST.as_secs_f64()
    }

    fn bytes_at(&self, now: Instant) -> f64 {
        (self.bytes + now.since(self.at).as_secs_f64() * self.bytes_per_second).min(Self::full(self.bytes_per_second))
    }
}

/// Measures one client against the quota that applies to it.
#[derive(Debug)]
pub struct Meter {
    balances: Balances,
    direction: Direction,
    /// The subject of the quota, which may have wildcards.
    quota: QuotaSubject,
    /// The clients that share the rate.
    sharers: QuotaSubject,
    bytes_per_second: u64,
}

impl Meter {
    /// Returns the meter for the most specific quota, in Kafka's order of precedence.
    pub(crate) fn find(
        quotas: &BTreeMap<QuotaSubject, Quota>,
        balances: &Balances,
        direction: Direction,
        (user, client): (&str, Option<&str>),
    ) -> Option<Self> {
        if quotas.is_empty() {
            return None;
        }

        let subject = |user: Option<&str>, client: Option<&str>| QuotaSubject {
            user: user.map(str::to_owned),
            client: client.map(str::to_owned),
        };
        let clients = [client, client.and(Some(WILDCARD)), None];
        let users = [Some(user), Some(WILDCARD), None];
        users.into_iter().flat_map(|user| clients.map(|client| (user, client))).find_map(
            |(quota_user, quota_client)| {
                let quota = quotas.get(&subject(quota_user, quota_client))?;
                let bytes_per_second = match direction {
                    Direction::Produce => quota.produce_bytes_per_second?,
                    Direction::Fetch => quota.fetch_bytes_per_second?,
                };

                let sharers = subject(quota_user.and(Some(user)), quota_client.and(client));
                Some(Self {
                    balances: balances.clone(),
                    direction,
                    quota: quota.subject.clone(),
                    sharers,
                    bytes_per_second,
                })
            },
        )
    }

    /// Returns the limit.
    #[must_use]
    pub const fn bytes_per_second(&self) -> u64 {
        self.bytes_per_second
    }

    /// Counts `bytes`, and returns how long the client must pause to keep to its rate.
    #[must_use]
    pub fn charge(&self, now: Instant, bytes: usize) -> Duration {
        let mut balances = lock(&self.balances.0);
        let bytes_per_second = self.bytes_per_second.max(1) as f64;

        let mut key = (self.direction, self.sharers.clone());
        if balances.len() >= BALANCES_MAX && !balances.contains_key(&key) {
            balances.retain(|_, balance| balance.bytes_at(now) < Balance::full(balance.bytes_per_second));
            if balances.len() >= BALANCES_MAX {
                // The limit is reached, so further clients of this quota share one balance.
                key = (self.direction, self.quota.clone());
            }
        }

        let full = Balance::full(bytes_per_second);
        let left = balances.get(&key).map_or(full, |balance| balance.bytes_at(now).min(full)) - bytes as f64;
        balances.insert(key, Balance { bytes: left, bytes_per_second, at: now });
        if left < 0.0 {
            Duration::from_secs_f64((-left / bytes_per_second).min(PAUSE_MAX.as_secs_f64()))
        } else {
            Duration::ZERO
        }
    }
}

/// Returns the name that a quota has in the files of an application.
#[must_use]
pub fn name(subject: &QuotaSubject) -> String {
    let user = subject.user.iter().map(|user| format!("user/{user}"));
    let client = subject.client.iter().map(|client| format!("client/{client}"));
    user.chain(client).collect::<Vec<_>>().join("/")
}

/// Checks a quota before it is stored.
///
/// # Errors
/// [`RightsError::Invalid`].
pub fn check(quota: &Quota) -> Result<(), RightsError> {
    let QuotaSubject { user, client } = &quota.subject;
    if let Some(user) = user {
        check_name("user", user)?;
    }
    if let Some(client) = client {
        check_name("client", client)?;
    }
    let reason = if user.is_none() && client.is_none() {
        "quota names neither a user nor a client"
    } else if [quota.produce_bytes_per_second, quota.fetch_bytes_per_second].contains(&Some(0)) {
        "quota is 0 bytes a second, expected at least 1; hint: an ACL denies access"
    } else {
        return Ok(());
    };
    Err(RightsError::Invalid(reason.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Node(BTreeMap<QuotaSubject, Quota>, Balances);

    impl Node {
        /// Takes the user, the client and the limit of writing of each quota. An empty name is none.
        fn new(quotas: &[(&str, &str, u64)]) -> Self {
            let name = |name: &str| (!name.is_empty()).then(|| name.to_owned());
            let quotas = quotas.iter().map(|(user, client, rate)| {
                let subject = QuotaSubject { user: name(user), client: name(client) };
                (subject.clone(), Quota { subject, produce_bytes_per_second: Some(*rate), ..Quota::default() })
            });
            Self(quotas.collect(), Balances::default())
        }

        fn meter(&self, user: &str, client: &str) -> Option<Meter> {
            Meter::find(&self.0, &self.1, Direction::Produce, (user, Some(client)))
        }

        fn pause_ms(&self, user: &str, client: &str, at_ms: u64, bytes: usize) -> u128 {
            let now = Instant::default() + Duration::from_millis(at_ms);
            self.meter(user, client).unwrap().charge(now, bytes).as_millis()
        }
    }

    #[test]
    fn most_specific_quota_applies() {
        let users = ["ada", "*", ""].into_iter();
        let subjects = users.flat_map(|user| ["app", "*", ""].map(|client| (user, client)));
        let quotas: Vec<_> = subjects.zip(1..=8).map(|((user, client), rate)| (user, client, rate)).collect();
        for first in 0..quotas.len() {
            let meter = Node::new(&quotas[first..]).meter("ada", "app").unwrap();
            assert_eq!(meter.bytes_per_second(), quotas[first].2);
        }
        let node = Node::new(&[("ada", "", 1), ("", "*", 1)]);
        assert!(Meter::find(&node.0, &node.1, Direction::Fetch, ("ada", Some("app"))).is_none());
        assert!(Meter::find(&node.0, &node.1, Direction::Produce, ("bob", None)).is_none());
    }

    #[test]
    fn pause_brings_the_rate_down_to_the_quota() {
        let node = Node::new(&[("ada", "", 1_000)]);
        assert_eq!(node.pause_ms("ada", "a", 0, 1_000), 0);
        assert_eq!(node.pause_ms("ada", "a", 0, 500), 500);
        assert_eq!(node.pause_ms("ada", "b", 500, 2_000), 2_000, "the clients of a user share its quota");
        assert_eq!(node.pause_ms("ada", "a", 60_000, 1_250), 250, "an idle client saves one burst");
        assert_eq!(node.pause_ms("ada", "a", 60_250, 40_000), PAUSE_MAX.as_millis());
        assert_eq!(node.pause_ms("ada", "a", 90_250, 0), 10_000);
    }

    #[test]
    fn wildcard_gives_each_client_its_own_quota_up_to_a_limit() {
        let node = Node::new(&[("", "*", 1_000)]);
        assert!((0..=BALANCES_MAX).all(|client| node.pause_ms("ada", &client.to_string(), 0, 1_000) == 0));
        assert_eq!(node.pause_ms("ada", "one more", 0, 1_000), 1_000);
        assert_eq!(node.pause_ms("ada", "later", 5_000, 1_000), 0);
        assert_eq!(lock(&node.1.0).len(), 1);
    }
}
