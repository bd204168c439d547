//! Keeps a running node's certificate valid: reloads its files after a change, renews short-lived certificates, and
//! warns before one expires.

mod expiry;

use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use tiebeam_cluster::Cluster;
use tiebeam_net::{Credentials, Service, Validity};
use tiebeam_wire::Instant;

pub(crate) use self::expiry::{Certificates, Chain, ExpiryLog, format_remaining};
use crate::config::{Config, TlsSection};
use crate::error::{ReloadError, StartError};

/// How often the files are checked. Changed files are loaded when two consecutive checks find them equal, since three
/// files can't be replaced at once.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The longest lifetime of a certificate that is renewed automatically. The join server issues certificates for at most
/// a week.
const RENEWABLE_LIFETIME_MAX: Duration = Duration::from_secs(10 * 24 * 3600);
/// The pause after a failed renewal.
const RETRY_INTERVAL: Duration = Duration::from_secs(300);
/// How long one core node may take to issue a certificate.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Applies the cookies and the revocations, or nothing if any of them is invalid.
pub(crate) fn apply_admission(config: &Config, cluster: &Cluster) -> Result<(), ReloadError> {
    let (current, previous) = config.cookies()?;
    let deny_list = config.deny_list()?;
    cluster.set_cookies(current, previous)?;
    cluster.deny(deny_list);
    Ok(())
}

/// Reads the certificate and the key. Fails if they belong to another node.
pub(crate) fn credentials(config: &Config) -> Result<Credentials, StartError> {
    let tls = &config.tls;
    let credentials = Credentials::load(&tls.ca, &tls.cert, &tls.key)?;
    let named = credentials.identity();
    let configured = config.identity();
    if *named != configured {
        return Err(StartError::Identity { named: Box::new(named.clone()), configured: Box::new(configured) });
    }
    Ok(credentials)
}

async fn load(config: &Config) -> Result<Credentials, ReloadError> {
    let config = config.clone();
    let loaded = tiebeam_world::blocking(move || credentials(&config)).await;
    Ok(loaded.map_err(|_| ReloadError::Interrupted)??)
}

/// Watches the files and the certificate's expiry. It outlives the task that runs it, so a restart misses no change.
pub(crate) struct Watcher {
    config: tokio::sync::watch::Receiver<Config>,
    cluster: Cluster,
    validity: Validity,
    files: FileChanges,
    expiry: ExpiryLog,
    renewal: Renewal,
}

impl Watcher {
    pub(crate) async fn new(
        config: tokio::sync::watch::Receiver<Config>,
        cluster: Cluster,
        validity: Validity,
    ) -> Self {
        let mut files = FileChanges::default();
        let tls = config.borrow().tls.clone();
        files.observe(stamps(&tls).await);
        Self { config, cluster, validity, files, expiry: ExpiryLog::default(), renewal: Renewal::default() }
    }

    /// Never returns.
    pub(crate) async fn run(&mut self) {
        let Self { config, cluster, validity, files, expiry, renewal } = self;
        loop {
            expiry.warn(Chain::Cluster, cluster.certificates());
            tiebeam_world::tick(POLL_INTERVAL).await;
            let latest = config.borrow_and_update().clone();

            // The host renews the certificate of a hosted node.
            if !latest.is_hosted() && renewal.is_due(tiebeam_world::now(), *validity, tiebeam_world::wall_clock_ms()) {
                match renew(&latest, cluster).await {
                    Ok(credentials) => {
                        *validity = credentials.validity();
                        let left = format_remaining(validity.left(tiebeam_world::wall_clock_ms()));
                        tracing::info!(serial = %credentials.serial(), left, "certificate was renewed and is in use");
                    }
                    Err(error) => {
                        let error = &error as &(dyn std::error::Error + 'static);
                        tracing::warn!(error, "certificate can't be renewed, trying again later");
                    }
                }
            }

            if !files.observe(stamps(&latest.tls).await) {
                continue;
            }
            match use_files(&latest, cluster).await {
                Ok(credentials) => {
                    *validity = credentials.validity();
                    let left = format_remaining(validity.left(tiebeam_world::wall_clock_ms()));
                    tracing::info!(serial = %credentials.serial(), left, "certificate files changed and are in use");
                }
                Err(error) => {
                    let error = &error as &(dyn std::error::Error + 'static);
                    tracing::error!(
                        error,
                        "certificate files changed and can't be used; the previous ones stay in use"
                    );
                }
            }
        }
    }
}

/// Applies the certificate, the key and the authority, or nothing if any of them is invalid.
pub(crate) async fn use_files(config: &Config, cluster: &Cluster) -> Result<Credentials, ReloadError> {
    let credentials = load(config).await?;
    cluster.rotate(credentials.clone())?;
    Ok(credentials)
}

/// Asks the core nodes for a new certificate for the node's current key. Only one file changes, so certificate and key
/// still match after a crash.
async fn renew(config: &Config, cluster: &Cluster) -> Result<Credentials, ReloadError> {
    let request = load(config).await?.request().map_err(|error| ReloadError::Issued(error.to_string()))?;
    let mut last = "there is no core node to ask".to_owned();
    // The configuration may name no core, or only some that have left.
    let up = cluster.members().into_iter().filter(|member| member.live && member.role == tiebeam_wire::Role::Core);
    for node in up.map(|core| core.node) {
        let answer = cluster.request(node, Service::CERTIFICATE, request.clone().into(), REQUEST_TIMEOUT).await;
        match answer {
            Ok(certificate) => return use_certificate(config, cluster, &certificate).await,
            Err(error) => {
                tracing::debug!(core = %node, %error, "core hasn't renewed this node's certificate");
                last = error.to_string();
            }
        }
    }
    Err(ReloadError::Issued(last))
}

async fn use_certificate(config: &Config, cluster: &Cluster, pem: &[u8]) -> Result<Credentials, ReloadError> {
    let config = config.clone();
    let pem = pem.to_vec();

    let written = tiebeam_world::blocking(move || {
        let read = |path: &std::path::Path| std::fs::read(path).map_err(|error| error.to_string());
        let authority = read(&config.tls.ca)?;
        let key = read(&config.tls.key)?;
        let credentials = Credentials::from_pem(&authority, &pem, &key).map_err(|error| error.to_string())?;

        if *credentials.identity() != config.identity() {
            return Err(format!("it is for {}", credentials.identity()));
        }
        // The current certificate may come from a company's authority, while the cluster's own authority issues new
        // ones.
        credentials.check_authority().map_err(|error| format!("it isn't signed by an authority in tls.ca: {error}"))?;

        // Write the file before using the certificate, since peers must not see one that a crash could lose.
        let pem = String::from_utf8(pem).map_err(|error| error.to_string())?;
        tiebeam_net::ca::write_certificate(&config.tls.cert, &pem).map_err(|error| error.to_string())?;
        Ok(credentials)
    });

    let credentials = written.await.map_err(|_| ReloadError::Interrupted)?.map_err(ReloadError::Issued)?;
    cluster.rotate(credentials.clone())?;
    Ok(credentials)
}

/// Identifies the state of the three files: their modification times, sizes and inode numbers; none for a missing file.
type FileStamps = [Option<(i64, i64, u64, u64)>; 3];

async fn stamps(tls: &TlsSection) -> FileStamps {
    let paths = [&tls.ca, &tls.cert, &tls.key].map(Clone::clone);
    let read = tiebeam_world::blocking(move || {
        paths.map(|path| {
            let file = std::fs::metadata(path).ok()?;
            Some((file.mtime(), file.mtime_nsec(), file.size(), file.ino()))
        })
    });
    read.await.unwrap_or_default()
}

/// Detects when files have changed and are stable again.
#[derive(Default)]
struct FileChanges {
    used: Option<FileStamps>,
    last: Option<FileStamps>,
}

impl FileChanges {
    /// Records the state of the files. Returns whether they should be loaded.
    fn observe(&mut self, stamps: FileStamps) -> bool {
        let is_stable = self.last.replace(stamps) == Some(stamps);
        let used = *self.used.get_or_insert(stamps);
        let changed = is_stable && used != stamps;
        if changed {
            self.used = Some(stamps);
        }
        changed
    }
}

/// Returns whether a certificate is of the short-lived kind that cores issue and renew.
pub(crate) fn is_renewable(validity: Validity) -> bool {
    validity.span() <= RENEWABLE_LIFETIME_MAX
}

/// Decides when to renew a certificate.
#[derive(Default)]
struct Renewal {
    tried: Option<Instant>,
}

impl Renewal {
    /// Returns whether to renew now. Short-lived certificates are renewed after two thirds of their lifetime, with a
    /// retry every five minutes. Long-lived ones were issued manually and are replaced manually.
    fn is_due(&mut self, now: Instant, validity: Validity, wall_ms: i64) -> bool {
        let due = is_renewable(validity) && validity.left(wall_ms) < validity.span() / 3;
        let due = due && self.tried.is_none_or(|tried| now.since(tried) >= RETRY_INTERVAL);
        if due {
            self.tried = Some(now);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(n: u64) -> FileStamps {
        [Some((0, 0, 0, n)); 3]
    }

    #[test]
    fn changed_files_are_read_once_when_they_are_stable() {
        let mut files = FileChanges::default();
        let reloads = [1, 1, 2, 3, 3, 3, 1, 1].map(|n| files.observe(stamp(n)));
        assert_eq!(reloads, [false, false, false, false, true, false, false, true]);
    }

    #[test]
    fn only_short_lived_certificates_are_renewed_after_two_thirds_of_their_lifetime() {
        let hours = |hours: i64| hours * 3_600_000;
        let due = |span: i64, at: i64| {
            let validity = Validity { from_ms: 0, until_ms: hours(span) };
            Renewal::default().is_due(Instant { nanos: 0 }, validity, hours(at))
        };
        assert_eq!([due(168, 0), due(168, 112), due(168, 113), due(168, 500)], [false, false, true, true]);
        assert!(!due(365 * 24, 365 * 24 - 1));
        let mut renewal = Renewal::default();
        let validity = Validity { from_ms: 0, until_ms: hours(24) };
        let tries = [0, 1, 299, 300, 301, 600]
            .map(|seconds: u64| renewal.is_due(Instant { nanos: seconds * 1_000_000_000 }, validity, hours(23)));
        assert_eq!(tries, [true, false, false, true, false, true]);
    }
}
