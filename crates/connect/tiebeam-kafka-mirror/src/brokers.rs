//! How to reach the brokers of another cluster.

use std::fmt;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::config::RDKafkaLogLevel;
use serde::Deserialize;

/// How long the brokers may take to answer, unless another time is set.
pub(crate) const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// The brokers of another cluster, and the credentials for them.
#[derive(Clone)]
pub struct Brokers {
    pub(crate) addresses: String,
    pub(crate) timeout: Duration,
    tls: Option<Tls>,
    sasl: Option<(Mechanism, String, String)>,
}

/// The certificates of encrypted connections, as PEM. The brokers' certificates and names are always verified.
#[derive(Clone, Default)]
pub struct Tls {
    /// The authorities of the brokers' certificates; `None` for those of the system.
    pub ca: Option<String>,
    /// The client's certificate and its private key.
    pub identity: Option<(String, String)>,
}

/// The SASL mechanism with which a user signs in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub enum Mechanism {
    /// `PLAIN`, which sends the password itself.
    #[serde(rename = "plain", alias = "PLAIN")]
    Plain,
    /// `SCRAM-SHA-256`.
    #[serde(rename = "scram-sha-256", alias = "SCRAM-SHA-256")]
    ScramSha256,
    /// `SCRAM-SHA-512`.
    #[default]
    #[serde(rename = "scram-sha-512", alias = "SCRAM-SHA-512")]
    ScramSha512,
}

impl Brokers {
    /// Names some brokers of a cluster, as `HOST:PORT,HOST:PORT`. They tell the addresses of the others.
    #[must_use]
    pub fn new(addresses: impl Into<String>) -> Self {
        Self { addresses: addresses.into(), timeout: TIMEOUT_DEFAULT, tls: None, sasl: None }
    }

    /// Sets how long the brokers may take to answer or to store a record, from 2 s to 5 minutes. Default 30 s.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Encrypts the connections.
    #[must_use]
    pub fn tls(self, tls: Tls) -> Self {
        Self { tls: Some(tls), ..self }
    }

    /// Signs in as `user`.
    #[must_use]
    pub fn sasl(self, mechanism: Mechanism, user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { sasl: Some((mechanism, user.into(), password.into())), ..self }
    }

    /// Returns the settings that all clients share.
    pub(crate) fn config(&self) -> ClientConfig {
        let protocol = match (&self.sasl, &self.tls) {
            (None, None) => "plaintext",
            (None, Some(_)) => "ssl",
            (Some(_), None) => "sasl_plaintext",
            (Some(_), Some(_)) => "sasl_ssl",
        };

        let mut config = ClientConfig::new();
        config
            .set_log_level(RDKafkaLogLevel::Debug)
            .set("bootstrap.servers", &self.addresses)
            .set("security.protocol", protocol)
            .set("client.id", "tiebeam")
            .set("socket.timeout.ms", self.timeout.as_millis().to_string())
            .set("socket.keepalive.enable", "true")
            .set("reconnect.backoff.max.ms", "2000")
            .set("allow.auto.create.topics", "false")
            .set("enable.metrics.push", "false");

        if let Some((mechanism, user, password)) = &self.sasl {
            let mechanism = match mechanism {
                Mechanism::Plain => "PLAIN",
                Mechanism::ScramSha256 => "SCRAM-SHA-256",
                Mechanism::ScramSha512 => "SCRAM-SHA-512",
            };
            config.set("sasl.mechanism", mechanism).set("sasl.username", user).set("sasl.password", password);
        }

        if let Some(ca) = self.tls.as_ref().and_then(|tls| tls.ca.as_ref()) {
            config.set("ssl.ca.pem", ca);
        }
        if let Some((certificate, key)) = self.tls.as_ref().and_then(|tls| tls.identity.as_ref()) {
            config.set("ssl.certificate.pem", certificate).set("ssl.key.pem", key);
        }
        config
    }

    /// Returns the settings of a consumer in `group` that reads committed records, and commits nothing by itself.
    pub(crate) fn consumer_config(&self, group: &str) -> ClientConfig {
        let mut config = self.config();
        config
            .set("group.id", group)
            .set("isolation.level", "read_committed")
            .set("enable.auto.commit", "false")
            .set("enable.auto.offset.store", "false")
            .set("check.crcs", "true")
            .set("queued.max.messages.kbytes", "16384")
            .set("fetch.max.bytes", "16777216")
            // The other requests to a broker wait behind its fetch.
            .set("fetch.wait.max.ms", "250")
            // With the default of a second, the consumer idles whenever its queue was full.
            .set("fetch.queue.backoff.ms", "10");
        config
    }
}

impl fmt::Debug for Brokers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.sasl.as_ref().map(|(_, user, _)| user);
        let mut shown = f.debug_struct("Brokers");
        shown.field("addresses", &self.addresses).field("tls", &self.tls).field("user", &user).finish_non_exhaustive()
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("has_identity", &self.identity.is_some()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_has_no_credentials() {
        let tls = Tls { ca: None, identity: Some(("certificate".to_owned(), "private".to_owned())) };
        assert_eq!(
            format!("{:?}", Brokers::new("a:1").tls(tls).sasl(Mechanism::Plain, "shop", "secret")),
            r#"Brokers { addresses: "a:1", tls: Some(Tls { has_identity: true, .. }), user: Some("shop"), .. }"#
        );
    }
}
