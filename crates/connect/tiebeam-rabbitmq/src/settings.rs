//! The settings of a declared bridge.

use std::ops::RangeInclusive;

use serde::Deserialize;
use tiebeam_api::deployment::TimeSpan;
use tiebeam_bridge::{BridgeError, Declaration, Direction, InvalidBridge, Secrets};

use crate::broker::Broker;
use crate::destination::Destination;
use crate::import::Import;
use crate::message::{ROUTING_KEY, short_string};

/// The messages that a consumer holds at most, unless another limit is set. RabbitMQ's shovel has the same default.
/// Further ones stay at the broker.
const PREFETCH: u16 = 1_000;

/// The messages among which duplicates are recognised, unless another number is set. A duplicate of an older message is
/// stored again.
const WINDOW: usize = 100_000;
/// The highest `duplicate_window` of a bridge. A higher number is refused.
const WINDOW_MAX: usize = 2_000_000;

const TIMEOUTS: RangeInclusive<TimeSpan> = TimeSpan::from_secs(3)..=TimeSpan::from_secs(600);

/// The settings of both directions. Those with credentials are the paths of the cluster's settings that hold them.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Settings {
    url: String,
    user: Option<String>,
    password: Option<String>,
    tls: Option<TlsSettings>,
    #[serde(default, deserialize_with = "TimeSpan::deserialize_verbatim")]
    timeout: Option<TimeSpan>,
    queue: Option<String>,
    key: Option<String>,
    prefetch: Option<u16>,
    duplicate_window: Option<usize>,
    exchange: Option<String>,
    routing_key: Option<String>,
    impersonate: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TlsSettings {
    ca: Option<String>,
    certificate: Option<String>,
    key: Option<String>,
}

impl Settings {
    /// Returns the broker without its credentials.
    pub(crate) fn broker(&self, declaration: &Declaration) -> Result<Broker, InvalidBridge> {
        let broker = Broker::new(&self.url).map_err(|error| declaration.invalid("url", error))?;
        if self.user.is_some() != self.password.is_some() {
            return Err(declaration.invalid("", "`user` and `password` must be set together"));
        }
        if self.tls.is_some() && !broker.has_tls() {
            return Err(declaration.invalid("tls", "has no effect unless the URL begins with amqps://"));
        }
        if self.tls.as_ref().is_some_and(|tls| tls.certificate.is_some() != tls.key.is_some()) {
            return Err(declaration.invalid("tls", "`certificate` and `key` must be set together"));
        }

        match self.timeout {
            None => Ok(broker),
            Some(timeout) if TIMEOUTS.contains(&timeout) => Ok(broker.with_timeout(timeout.duration())),
            Some(_) => {
                Err(declaration.invalid("timeout", format!("must be {} to {}", TIMEOUTS.start(), TIMEOUTS.end())))
            }
        }
    }

    pub(crate) fn secrets(&self) -> Vec<String> {
        let tls = self.tls.iter().flat_map(|tls| [&tls.ca, &tls.certificate, &tls.key]);
        tls.chain([&self.password]).flatten().cloned().collect()
    }

    pub(crate) fn add_credentials(&self, mut broker: Broker, secrets: &Secrets) -> Result<Broker, BridgeError> {
        if let (Some(user), Some(password)) = (&self.user, &self.password) {
            broker = broker.with_login(user, secrets.get(password)?);
        }
        if let Some(TlsSettings { ca: Some(ca), .. }) = &self.tls {
            broker = broker.with_ca(secrets.get(ca)?);
        }
        if let Some(TlsSettings { certificate: Some(certificate), key: Some(key), .. }) = &self.tls {
            broker = broker.with_certificate(secrets.get(certificate)?, secrets.get(key)?);
        }
        Ok(broker)
    }

    /// Refuses the settings of the other direction, and names that AMQP can't carry.
    pub(crate) fn check(&self, declaration: &Declaration) -> Result<(), InvalidBridge> {
        let (unused, side) = match declaration.direction {
            Direction::Inbound => (["exchange", "routing_key", "impersonate"], "to"),
            Direction::Outbound => (["key", "prefetch", "duplicate_window"], "from"),
        };
        if let Some(setting) = unused.iter().find(|setting| declaration.settings.get(setting).is_some()) {
            return Err(declaration.invalid(setting, format!("has an effect only under `{side}`")));
        }

        let names = [("queue", &self.queue), ("exchange", &self.exchange), ("routing_key", &self.routing_key)];
        for (setting, name) in names.into_iter().filter_map(|(setting, name)| Some((setting, name.as_ref()?))) {
            short_string("it", name.as_bytes()).map_err(|reason| declaration.invalid(setting, reason))?;
        }
        if self.queue.as_deref() == Some("") {
            return Err(declaration.invalid("queue", "must not be empty"));
        }
        Ok(())
    }

    pub(crate) fn import(&self, declaration: &Declaration) -> Result<Import, InvalidBridge> {
        let queue = self.queue.clone().ok_or_else(|| declaration.invalid("queue", "is required"))?;
        let prefetch = self.prefetch.unwrap_or(PREFETCH);
        let window = self.duplicate_window.unwrap_or(WINDOW);

        // To the broker, 0 means no limit.
        if prefetch == 0 {
            return Err(declaration.invalid("prefetch", format!("must be 1 to {}", u16::MAX)));
        }
        if window != 0 && !(prefetch.into()..=WINDOW_MAX).contains(&window) {
            let reason = format!("must be 0, or from the prefetch of {prefetch} to {WINDOW_MAX}");
            return Err(declaration.invalid("duplicate_window", reason));
        }

        let key = self.key.as_deref().unwrap_or(ROUTING_KEY).to_owned();
        Ok(Import { queue, topic: declaration.topic()?.to_owned(), key, prefetch, window })
    }

    /// Returns the destination and its description.
    pub(crate) fn destination(
        &self,
        declaration: &Declaration,
        broker: Broker,
    ) -> Result<(Destination, String), InvalidBridge> {
        let (mut destination, description) = match (&self.exchange, &self.queue, &self.routing_key) {
            (Some(exchange), None, _) => {
                let name = if exchange.is_empty() { "(default)" } else { exchange };
                (Destination::exchange(broker, exchange), format!("exchange {name}"))
            }
            (None, Some(queue), None) => (Destination::queue(broker, queue), format!("queue {queue}")),
            (None, Some(_), Some(_)) => return Err(declaration.invalid("routing_key", "has no effect with `queue`")),
            _ => return Err(declaration.invalid("", "needs either `exchange` or `queue`")),
        };

        if let Some(routing_key) = &self.routing_key {
            destination = destination.with_routing_key(routing_key);
        }
        if self.impersonate == Some(true) {
            destination = destination.impersonating();
        }
        Ok((destination, description))
    }
}
