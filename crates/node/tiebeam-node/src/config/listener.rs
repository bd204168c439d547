//! Reads the keys of `[services]` that configure the listener for services.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use tiebeam_admin::Network;
use tiebeam_agent::ServicesSection;
use tiebeam_gateway::listener::ListenerConfig;
use tiebeam_subsystem::InvalidValue;

/// The most certificates, and the most trusted proxies. Each handshake or connection is compared with all of them.
const ENTRIES_MAX: usize = 256;

/// The longest timeout: 30 days.
const TIMEOUT_MS_MAX: u64 = 30 * 24 * 3_600_000;

/// Service managers kill processes that take long to stop.
const STOP_TIMEOUT_MS_MAX: u64 = 600_000;

/// The default limit of connections where open files are plenty. Each connection also takes memory.
const DEFAULT_CONNECTIONS_MAX: u64 = 20_000;

/// A connection takes a file descriptor for its client and one for its instance. The last third is for the node.
const FILES_PER_CONNECTION: u64 = 3;

/// The checked settings of a node that has a listener.
#[derive(Debug)]
pub(crate) struct ListenerSettings {
    pub(crate) http: Option<SocketAddr>,
    pub(crate) https: Option<SocketAddr>,
    pub(crate) config: ListenerConfig,
}

impl ListenerSettings {
    /// Returns none if the section has no address to listen at.
    pub(crate) fn read(
        section: &ServicesSection,
        dir: &Path,
        open_files_max: u64,
    ) -> Result<Option<Self>, InvalidValue> {
        let http = optional("services.listen", &section.listen, "expected ADDRESS:PORT")?;
        let https = optional("services.listen_https", &section.listen_https, "expected ADDRESS:PORT")?;
        check_certificates(section)?;
        let config = ListenerConfig {
            tcp_host: optional("services.listen_tcp", &section.listen_tcp, "expected an IP address without a port")?,
            trusted_proxies: proxies(&section.trusted_proxies)?,
            connections_max: connections_max(section.connections_max.into(), open_files_max)?,
            answer_timeout: duration("services.answer_timeout_ms", section.answer_timeout_ms, 100..=TIMEOUT_MS_MAX)?,
            idle_timeout: duration("services.idle_timeout_ms", section.idle_timeout_ms, 100..=TIMEOUT_MS_MAX)?,
            stop_timeout: duration("services.stop_timeout_ms", section.stop_timeout_ms, 100..=STOP_TIMEOUT_MS_MAX)?,
            dir: dir.to_owned(),
        };
        let listens = http.is_some() || https.is_some() || config.tcp_host.is_some();
        Ok(listens.then_some(Self { http, https, config }))
    }
}

fn optional<T: FromStr>(key: &'static str, text: &str, expected: &str) -> Result<Option<T>, InvalidValue> {
    if text.is_empty() {
        return Ok(None);
    }
    text.parse().map(Some).map_err(|_| InvalidValue::new(key, text, expected))
}

fn check_certificates(section: &ServicesSection) -> Result<(), InvalidValue> {
    let certs = section.https_certs.len();
    let keys = section.https_keys.len();

    if section.listen_https.is_empty() && certs > 0 {
        return Err(InvalidValue::new(
            "services.listen_https",
            "",
            "expected an address, since there are certificates",
        ));
    }
    if !section.listen_https.is_empty() && !(1..=ENTRIES_MAX).contains(&certs) {
        let expected = format!("expected 1 to {ENTRIES_MAX} for services.listen_https");
        return Err(InvalidValue::new("services.https_certs", format!("{certs} entries"), expected));
    }

    if keys != certs {
        let expected = format!("expected {certs}, one for each of services.https_certs");
        return Err(InvalidValue::new("services.https_keys", format!("{keys} entries"), expected));
    }
    Ok(())
}

fn proxies(networks: &[String]) -> Result<Vec<Network>, InvalidValue> {
    const KEY: &str = "services.trusted_proxies";
    if networks.len() > ENTRIES_MAX {
        return Err(InvalidValue::new(
            KEY,
            format!("{} entries", networks.len()),
            format!("expected at most {ENTRIES_MAX}"),
        ));
    }
    let expected = "expected an address, or a network such as 10.0.0.0/8";
    networks.iter().map(|text| text.parse::<Network>().map_err(|_| InvalidValue::new(KEY, text, expected))).collect()
}

fn connections_max(configured: u64, open_files_max: u64) -> Result<usize, InvalidValue> {
    let possible = open_files_max / FILES_PER_CONNECTION;
    if configured > possible {
        let needed = configured * FILES_PER_CONNECTION;
        let reason = format!("it needs {needed} open files, and the limit is {open_files_max}; raise LimitNOFILE");
        return Err(InvalidValue::new("services.connections_max", configured.to_string(), reason));
    }
    let max = if configured == 0 { possible.min(DEFAULT_CONNECTIONS_MAX) } else { configured };
    Ok(usize::try_from(max).unwrap_or(usize::MAX))
}

fn duration(key: &'static str, ms: u64, range: RangeInclusive<u64>) -> Result<Duration, InvalidValue> {
    if !range.contains(&ms) {
        return Err(InvalidValue::new(key, ms.to_string(), format!("expected {} to {}", range.start(), range.end())));
    }
    Ok(Duration::from_millis(ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Option<ListenerSettings>, InvalidValue> {
        ListenerSettings::read(&toml::from_str::<ServicesSection>(text).unwrap(), Path::new("data"), 1024)
    }

    #[test]
    fn listener_is_off_by_default_and_leaves_open_files_to_the_node() {
        assert!(read("").unwrap().is_none());
        assert_eq!(read("listen_tcp = '::'").unwrap().unwrap().config.connections_max, 341);
    }

    #[test]
    fn values_that_cannot_take_effect_are_refused_with_their_key() {
        for (text, key) in [
            ("listen_tcp = '127.0.0.1:80'", "listen_tcp"),
            ("listen_https = '127.0.0.1:443'", "https_certs"),
            ("listen_https = '127.0.0.1:443'\nhttps_certs = ['a']", "https_keys"),
            ("https_certs = ['a']\nhttps_keys = ['a']", "listen_https"),
            ("trusted_proxies = ['10.0.0.0/33']", "trusted_proxies"),
            ("connections_max = 342", "connections_max"),
            ("idle_timeout_ms = 0", "idle_timeout_ms"),
        ] {
            assert_eq!(read(text).unwrap_err().key, format!("services.{key}"));
        }
    }
}
