//! The authority that a core asks, and the hosts for which it does.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use http::Uri;
use tiebeam_http::{HttpClient, Trust};
use tiebeam_subsystem::InvalidValue;
use tiebeam_world::error_chain;

/// The longest URL of a directory, and the longest e-mail address. Both are part of the account's key in the store.
const TEXT_BYTES_MAX: usize = 400;

/// The checked keys `services.acme_*` of a core.
#[derive(Clone, Debug)]
pub struct AcmeSettings {
    pub(crate) directory: String,
    pub(crate) email: Option<String>,
    ca: Option<PathBuf>,
    domains: Vec<String>,
}

impl AcmeSettings {
    /// Checks the keys. Returns `None` if all are empty.
    ///
    /// # Errors
    /// Returns the first value that can't take effect.
    pub fn new(directory: &str, email: &str, ca: &Path, domains: &[String]) -> Result<Option<Self>, InvalidValue> {
        let email = Some(email.to_owned()).filter(|email| !email.is_empty());
        let ca = Some(ca.to_owned()).filter(|ca| !ca.as_os_str().is_empty());
        if directory.is_empty() && email.is_none() && ca.is_none() && domains.is_empty() {
            return Ok(None);
        }

        if !is_https_url(directory) {
            let expected = "expected a URL such as https://acme-v02.api.letsencrypt.org/directory";
            return Err(InvalidValue::new("services.acme_directory", directory, expected));
        }
        if let Some(email) = email.as_ref().filter(|email| !is_email(email)) {
            return Err(InvalidValue::new(
                "services.acme_email",
                email,
                "expected one address such as ops@example.org",
            ));
        }
        if let Some(domain) = domains.iter().find(|domain| !is_domain(domain)) {
            let expected = "expected a domain in lower case such as example.org, which includes all hosts below it";
            return Err(InvalidValue::new("services.acme_domains", domain, expected));
        }
        Ok(Some(Self { directory: directory.to_owned(), email, ca, domains: domains.to_vec() }))
    }

    /// Returns whether this core orders a certificate for `host`. HTTP-01 can't prove a wildcard, and clients name no
    /// address in their handshake.
    pub(crate) fn covers(&self, host: &str) -> bool {
        let is_within =
            |domain: &String| host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
        is_domain(host) && (self.domains.is_empty() || self.domains.iter().any(is_within))
    }

    /// Makes the client for the authority. Blocks while it reads the trusted certificates.
    pub(crate) fn client(&self) -> Result<HttpClient, InvalidValue> {
        let Some(path) = &self.ca else { return Ok(HttpClient::from_environment()) };
        let mut trust = Trust::nobody();
        trust
            .add_file(path)
            .map_err(|error| InvalidValue::new("services.acme_ca", path.display().to_string(), error_chain(&error)))?;
        Ok(HttpClient::builder().trust(trust).build())
    }
}

fn is_https_url(text: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX && text.parse::<Uri>().is_ok_and(|url| url.scheme_str() == Some("https"))
}

fn is_email(text: &str) -> bool {
    let Some((user, domain)) = text.split_once('@') else { return false };
    let is_user = !user.is_empty() && !user.contains([' ', ',', ':']);
    text.len() <= TEXT_BYTES_MAX && is_user && is_domain(&domain.to_ascii_lowercase())
}

fn is_domain(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_allowed);
    text.split('.').all(is_label) && text.parse::<IpAddr>().is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIRECTORY: &str = "https://ca.invalid/directory";

    fn settings(directory: &str, email: &str, domains: &[&str]) -> Result<Option<AcmeSettings>, InvalidValue> {
        let domains: Vec<String> = domains.iter().map(|domain| (*domain).to_owned()).collect();
        AcmeSettings::new(directory, email, Path::new(""), &domains)
    }

    #[test]
    fn values_that_cannot_take_effect_are_refused_with_their_key() {
        assert!(settings("", "", &[]).unwrap().is_none());
        for (refused, key) in [
            (settings("", "ops@example.org", &[]), "services.acme_directory"),
            (settings("http://ca.invalid/directory", "", &[]), "services.acme_directory"),
            (settings(DIRECTORY, "mailto:ops@example.org", &[]), "services.acme_email"),
            (settings(DIRECTORY, "a@example.org, b@example.org", &[]), "services.acme_email"),
            (settings(DIRECTORY, "", &["*.example.org"]), "services.acme_domains"),
        ] {
            assert_eq!(refused.unwrap_err().key, key);
        }

        let without_file = AcmeSettings::new(DIRECTORY, "", Path::new("missing.pem"), &[]).unwrap().unwrap();
        assert_eq!(without_file.client().unwrap_err().key, "services.acme_ca");
    }

    #[test]
    fn only_plain_names_within_the_domains_are_ordered() {
        let hosts = ["example.org", "shop.example.org", "bad-example.org", "*.example.org", "192.0.2.1"];
        let covered = |domains: &[&str]| {
            let settings = settings(DIRECTORY, "", domains).unwrap().unwrap();
            hosts.map(|host| settings.covers(host))
        };
        assert_eq!(covered(&[]), [true, true, true, false, false]);
        assert_eq!(covered(&["example.org"]), [true, true, false, false, false]);
    }
}
