//! Chooses the certificate of the HTTP address, and replaces it when its files change.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_admin::Tls;
use tiebeam_net::{ServerCertificate, ServerCertificateError};
use tiebeam_world::error_chain;
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::certificates::{self, Chain, ExpiryLog};
use crate::config::Config;
use crate::error::{ReloadError, StartError};

/// How often the files are read.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Why the certificate for HTTPS can't be used.
#[derive(Debug, thiserror::Error)]
#[error("{key} {} can't be used for HTTPS", path.display())]
pub struct HttpsError {
    /// The key of the configuration that names the file.
    key: &'static str,
    path: PathBuf,
    #[source]
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(transparent)]
    Files(ServerCertificateError),
    #[error("certificate has expired")]
    Expired,
    #[error("certificate isn't valid yet")]
    NotYetValid,
}

/// The certificate of a node with HTTPS. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Https {
    tls: Tls,
    /// Names the files. It is locked from reading them until they are in use, so that older ones never replace newer.
    config: Arc<Mutex<Config>>,
}

/// A certificate that was read and checked, but isn't in use yet.
#[must_use]
pub(crate) struct Renewal {
    tls: Tls,
    running: OwnedMutexGuard<Config>,
    config: Config,
    certificate: ServerCertificate,
}

impl Https {
    /// Reads the certificate. Returns `None` if the configuration doesn't ask for HTTPS.
    pub(crate) fn load(config: &Config) -> Result<Option<Self>, StartError> {
        if !config.https.enabled {
            return Ok(None);
        }
        let certificate = read(config)?;
        // The node's replicas are more important than its HTTP address, so it starts all the same.
        if let Err(error) = check_validity(config, &certificate) {
            tracing::error!(error = error_chain(&error), "clients will refuse HTTPS until the certificate is replaced");
        }
        if config.https.uses_node_certificate() {
            let name = config.identity().dns_name();
            tracing::info!(name, "HTTPS uses the node's certificate; clients must trust tls.ca and ask for this name");
        }
        Ok(Some(Self { tls: Tls::new(certificate), config: Arc::new(Mutex::new(config.clone())) }))
    }

    /// Returns the certificate for the server.
    pub(crate) fn tls(&self) -> Tls {
        self.tls.clone()
    }

    /// Reads the files that `reloaded` names; with `None`, the same ones as before.
    pub(crate) async fn prepare(&self, reloaded: Option<&Config>) -> Result<Renewal, ReloadError> {
        let running = Arc::clone(&self.config).lock_owned().await;
        let mut config = running.clone();
        if let Some(reloaded) = reloaded {
            config.adopt_reloadable(reloaded);
        }
        let loaded = tiebeam_world::blocking(move || read(&config).map(|certificate| (config, certificate))).await;
        let (config, certificate) = loaded.map_err(|_| ReloadError::Interrupted)??;
        if certificate != self.tls.certificate() {
            check_validity(&config, &certificate).map_err(StartError::from)?;
        }
        Ok(Renewal { tls: self.tls(), running, config, certificate })
    }

    /// Uses new files as soon as they are valid. The future never ends, and may be dropped and made again.
    pub(crate) fn run(&self) -> BoxFuture<'static, ()> {
        let https = self.clone();
        Box::pin(async move {
            let mut failures = Failures::default();
            let mut was_valid = true;
            let mut expiry = ExpiryLog::default();

            loop {
                tiebeam_world::tick(POLL_INTERVAL).await;

                let error = https.prepare(None).await.map(Renewal::apply).err().map(|error| error_chain(&error));
                if let Some(error) = failures.observe(error) {
                    tracing::error!(error, "files for HTTPS can't be used; the previous certificate stays in use");
                }

                if !https.config.lock().await.https.uses_node_certificate() {
                    expiry.warn(Chain::Https, https.tls.certificate().chain());
                }

                let is_valid = https.tls.certificate().validity().contains(tiebeam_world::wall_clock_ms());
                if was_valid && !is_valid {
                    tracing::error!("certificate for HTTPS isn't valid now; clients refuse it until it is replaced");
                }
                was_valid = is_valid;
            }
        })
    }
}

impl Renewal {
    /// Uses the certificate for new connections.
    pub(crate) fn apply(mut self) {
        *self.running = self.config;
        if self.certificate != self.tls.certificate() {
            let left = certificates::format_remaining(self.certificate.validity().left(tiebeam_world::wall_clock_ms()));
            self.tls.set(self.certificate);
            tracing::info!(left, "new certificate for HTTPS is in use");
        }
    }
}

fn read(config: &Config) -> Result<ServerCertificate, StartError> {
    let certificate = if config.https.uses_node_certificate() {
        ServerCertificate::of_node(&certificates::credentials(config)?)
    } else {
        ServerCertificate::load(&config.https.cert, &config.https.key)
    };
    Ok(certificate.map_err(|error| HttpsError::new(config, Cause::Files(error)))?)
}

fn check_validity(config: &Config, certificate: &ServerCertificate) -> Result<(), HttpsError> {
    check_time(certificate).map_err(|cause| HttpsError::new(config, cause))
}

/// Reads a certificate of the listener for services. As one that would replace `in_use`, it must be valid now.
#[cfg(feature = "node")]
pub(crate) fn read_for_services(
    cert: &std::path::Path,
    key: &std::path::Path,
    in_use: &[ServerCertificate],
) -> Result<ServerCertificate, HttpsError> {
    let describe = |cause: Cause| {
        if matches!(&cause, Cause::Files(error) if error.is_about_key()) {
            return HttpsError { key: "services.https_keys", path: key.to_owned(), cause };
        }
        HttpsError { key: "services.https_certs", path: cert.to_owned(), cause }
    };
    let certificate = ServerCertificate::load(cert, key).map_err(Cause::Files).map_err(describe)?;
    if !in_use.is_empty() && !in_use.contains(&certificate) {
        check_time(&certificate).map_err(describe)?;
    }
    Ok(certificate)
}

fn check_time(certificate: &ServerCertificate) -> Result<(), Cause> {
    match (certificate.validity(), tiebeam_world::wall_clock_ms()) {
        (validity, now_ms) if validity.contains(now_ms) => Ok(()),
        (validity, now_ms) if now_ms < validity.from_ms => Err(Cause::NotYetValid),
        _ => Err(Cause::Expired),
    }
}

impl HttpsError {
    fn new(Config { tls, https, .. }: &Config, cause: Cause) -> Self {
        let is_about_key = matches!(&cause, Cause::Files(error) if error.is_about_key());
        let (key, path) = match (https.uses_node_certificate(), is_about_key) {
            (true, false) => ("tls.cert", &tls.cert),
            (true, true) => ("tls.key", &tls.key),
            (false, false) => ("https.cert", &https.cert),
            (false, true) => ("https.key", &https.key),
        };
        Self { key, path: path.clone(), cause }
    }
}

/// Decides which errors are logged: each one once, and only when it repeats, since two files can't be replaced at once.
#[derive(Default)]
pub(crate) struct Failures {
    last: Option<String>,
    repeats: u32,
}

impl Failures {
    /// Records the outcome of reading the files. Returns the error to log.
    pub(crate) fn observe(&mut self, error: Option<String>) -> Option<&str> {
        self.repeats = if error == self.last { self.repeats.saturating_add(1) } else { 0 };
        self.last = error;
        self.last.as_deref().filter(|_| self.repeats == 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_is_logged_once_and_only_if_it_lasts() {
        let mut failures = Failures::default();
        let logged: String = "..a.aaaabb.bb"
            .chars()
            .map(|read| failures.observe((read != '.').then(|| read.to_string())).unwrap_or(".").to_owned())
            .collect();
        assert_eq!(logged, ".....a...b..b");
    }
}
