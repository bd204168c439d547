//! Reads the keys of `[services]` that configure the listener for services.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use tiebeam_acme::AcmeSettings;
use tiebeam_admin::Network;
use tiebeam_agent::ServicesSection;
use tiebeam_gateway::listener::{ListenerConfig, ListenerOptions};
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
    /// They lack the access log, which is opened only at a start.
    pub(crate) options: ListenerOptions,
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

        let mut options = ListenerOptions::default();
        options.keep_alive = duration("services.keep_alive_ms", section.keep_alive_ms, 1000..=TIMEOUT_MS_MAX)?;
        options.redirects_to_https = section.redirect_to_https;
        check_addresses_of_options(section)?;

        let listens = http.is_some() || https.is_some() || config.tcp_host.is_some();
        Ok(listens.then_some(Self { http, https, config, options }))
    }
}

/// Returns none if the node orders no certificates.
pub(crate) fn acme_settings(section: &ServicesSection) -> Result<Option<AcmeSettings>, InvalidValue> {
    AcmeSettings::new(&section.acme_directory, &section.acme_email, &section.acme_ca, &section.acme_domains)
}

fn check_addresses_of_options(section: &ServicesSection) -> Result<(), InvalidValue> {
    let has_http = !section.listen.is_empty();
    let has_https = !section.listen_https.is_empty();

    // Behind a load balancer that ends TLS, only its header tells the two schemes apart.
    let can_redirect = has_http && (has_https || !section.trusted_proxies.is_empty());
    if section.redirect_to_https && !can_redirect {
        let reason = "it needs services.listen, and either services.listen_https or services.trusted_proxies";
        return Err(InvalidValue::new("services.redirect_to_https", "true", reason));
    }
    if !section.access_log.as_os_str().is_empty() && !has_http && !has_https {
        let reason = "it needs services.listen or services.listen_https";
        return Err(InvalidValue::new("services.access_log", section.access_log.display().to_string(), reason));
    }
    Ok(())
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
    if certs > ENTRIES_MAX {
        let expected = format!("expected at most {ENTRIES_MAX}");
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
        let too_many = format!("listen_https = '127.0.0.1:443'\nhttps_certs = {:?}", ["a"; ENTRIES_MAX + 1]);
        for (text, key) in [
            ("listen_tcp = '127.0.0.1:80'", "listen_tcp"),
            (&too_many, "https_certs"),
            ("listen = '127.0.0.1:80'\nredirect_to_https = true", "redirect_to_https"),
            ("listen_tcp = '::'\naccess_log = '-'", "access_log"),
            ("keep_alive_ms = 999", "keep_alive_ms"),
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
