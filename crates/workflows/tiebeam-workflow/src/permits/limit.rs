//! The limits that users set, and what they apply to.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_resilience::TokenBucketConfig;

/// A rate is counted in tokens per this many seconds, so that it can be far below one a second.
const PERIOD_SECONDS: u32 = 1_000_000;

/// The lowest and the highest rate, per second.
const RATES: std::ops::RangeInclusive<f64> = 0.000_01..=1_000_000.0;

/// Limits the instances of a definition, or the requests to an endpoint, in the whole cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Limit {
    /// How many may run at once. With 0, none begins.
    concurrency: Option<u32>,
    /// How many may begin in a second, on average.
    rate_per_second: Option<f64>,
    /// How many may begin at once after a pause. Default: those of a tenth of a second, at least 1.
    burst: Option<u32>,
}

/// The limits of one kind of subject.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LimitRules {
    /// The limits by the name of their subject, as the path of a setting has it.
    pub named: BTreeMap<String, Limit>,
    /// The limit of each other subject.
    pub others: Limit,
}

/// All limits of a cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Limits {
    /// By the name of the definition.
    pub definitions: LimitRules,
    /// By `HOST` or `HOST/PORT`.
    pub endpoints: LimitRules,
}

/// The thing whose permits are counted. The order of variants is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Subject {
    Definition(String),
    Endpoint(String),
    /// The requests of one definition to one endpoint. Each node limits them by itself.
    Requests {
        endpoint: String,
        definition: String,
    },
}

/// Says whether a permit counts towards the rate. It is also an index into [`Turn::ALL`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Turn {
    /// An instance that has run before continues.
    Resume,
    /// An instance or a request begins.
    Begin,
}

impl Turn {
    /// In the order of their priority.
    pub(crate) const ALL: [Self; 2] = [Self::Resume, Self::Begin];
}

impl Limit {
    /// Checks the values.
    ///
    /// # Errors
    /// Says which field is wrong.
    pub fn check(&self) -> Result<(), String> {
        match (self.rate_per_second, self.burst) {
            (Some(rate), _) if !RATES.contains(&rate) => {
                Err(format!("rate_per_second must be from {} to {}", RATES.start(), RATES.end()))
            }
            (None, Some(_)) => Err("burst needs rate_per_second".to_owned()),
            (_, Some(0)) => Err("burst must be at least 1".to_owned()),
            _ => Ok(()),
        }
    }

    pub(super) const fn concurrency(&self) -> Option<u32> {
        self.concurrency
    }

    /// Returns whether only the limiter can grant this turn.
    pub(super) fn applies_to(&self, turn: Turn) -> bool {
        self.concurrency.is_some() || (turn == Turn::Begin && self.rate_per_second.is_some())
    }

    pub(super) fn bucket(&self) -> Option<TokenBucketConfig> {
        let rate = self.rate_per_second?;
        Some(TokenBucketConfig {
            capacity: self.burst.map_or((rate / 10.0) as u64, u64::from).max(1),
            tokens: (rate * f64::from(PERIOD_SECONDS)).round() as u64,
            period: Duration::from_secs(PERIOD_SECONDS.into()),
        })
    }

    #[cfg(test)]
    pub(crate) const fn new(concurrency: Option<u32>, rate_per_second: Option<f64>) -> Self {
        Self { concurrency, rate_per_second, burst: None }
    }
}

impl Limits {
    pub(super) fn of(&self, subject: &Subject) -> Limit {
        let (rules, name) = match subject {
            Subject::Definition(name) => (&self.definitions, name),
            Subject::Endpoint(name) => (&self.endpoints, name),
            Subject::Requests { .. } => return Limit::default(),
        };
        rules.named.get(name).copied().unwrap_or(rules.others)
    }

    pub(super) fn is_empty(&self) -> bool {
        let is_empty =
            |rules: &LimitRules| rules.named.values().chain([&rules.others]).all(|limit| *limit == Limit::default());
        is_empty(&self.definitions) && is_empty(&self.endpoints)
    }
}

impl Subject {
    pub(crate) fn definition(name: &str) -> Self {
        Self::Definition(path_segment(name))
    }
}

/// Replaces the characters that the path of a setting can't have by `_`.
pub(super) fn path_segment(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '.' | '-'), "_")
}
