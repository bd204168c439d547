//! Follows the certificates that the cluster has obtained, and keeps a copy on disk for a start without cores.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use tiebeam_admin::Tls;
use tiebeam_api::certificate::ISSUED_PREFIX;
use tiebeam_kv_client::{Keys, Kv, KvError};
use tokio::sync::watch;

use super::saved_file;

/// The name of the file in the data directory. It has the private keys.
pub const CERTIFICATES_FILE: &str = "service-certificates";

/// The pause after the certificates could not be read or saved.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The private key and the chain of each host, as PEM.
type PemByHost = BTreeMap<String, String>;

/// The cluster's certificates at one address for HTTPS.
pub(super) struct Certificates {
    pub(super) tls: Tls,
    dir: PathBuf,
    in_use: watch::Sender<PemByHost>,
}

impl Certificates {
    /// Gives `tls` the certificates of the last run. Blocks, so that the first client gets them.
    pub(super) fn load(tls: Tls, dir: PathBuf) -> Self {
        let saved = saved_file::read(&dir, CERTIFICATES_FILE).inspect_err(warn_of_file).unwrap_or_default();
        let certificates = Self { tls, dir, in_use: watch::Sender::default() };
        certificates.replace(&saved);
        certificates
    }

    /// Keeps the certificates and their file up to date. Never returns.
    pub(super) async fn follow(self: Arc<Self>, kv: Kv) {
        let follow_keys = async {
            loop {
                if let Err(error) = self.read_and_follow(&kv).await {
                    tracing::debug!(%error, "certificates of hosts can't be followed; reading them again");
                }
                tiebeam_world::sleep(RETRY_PAUSE).await;
            }
        };
        join(follow_keys, self.maintain_file()).await;
    }

    /// Reads all certificates, and follows their changes until a deployment changes.
    async fn read_and_follow(&self, kv: &Kv) -> Result<(), KvError> {
        let keys = Keys::Prefix(ISSUED_PREFIX.to_owned());
        let page = kv.snapshot(&keys).await?;
        let mut seen = page.revision;
        let records = Keys::Prefix(tiebeam_deployments::keys::DEPLOYMENTS.to_owned());
        let mut records_seen = page.revision;
        let mut all = PemByHost::new();
        for pair in page.pairs {
            apply(&mut all, &pair.key, Some(&pair.value));
        }

        loop {
            self.replace(&all);
            let batches = tokio::select! {
                batches = kv.wait_for_changes(&keys, &mut seen) => batches?,
                // Which certificates a confined edge gets depends on the deployments.
                changed = kv.wait_for_changes(&records, &mut records_seen) => return changed.map(drop),
            };
            for change in batches.iter().flat_map(|batch| &batch.changes) {
                apply(&mut all, &change.key, change.value.as_deref());
            }
        }
    }

    fn replace(&self, all: &PemByHost) {
        self.in_use.send_if_modified(|in_use| {
            for host in in_use.keys().filter(|host| !all.contains_key(*host)) {
                tracing::debug!(host, "cluster has no certificate for the host any more");
                self.tls.remove_for_host(host);
            }
            for (host, pem) in all.iter().filter(|(host, pem)| in_use.get(*host) != Some(pem)) {
                match self.tls.set_for_host(host, pem.as_bytes()) {
                    Ok(()) => tracing::debug!(host, "certificate of the host is in use"),
                    Err(error) => tracing::error!(host, %error, "certificate of the host can't be used; renew it"),
                }
            }

            let is_changed = in_use != all;
            in_use.clone_from(all);
            is_changed
        });
    }

    async fn maintain_file(&self) {
        let mut in_use = self.in_use.subscribe();
        let dir = self.dir.clone();
        let mut saved = tiebeam_world::blocking_io(move || saved_file::read(&dir, CERTIFICATES_FILE)).await.ok();
        let mut is_failing = false;
        loop {
            let all = in_use.borrow_and_update().clone();
            if saved.as_ref() == Some(&all) {
                // The sender lives as long as `self`.
                let _ = in_use.changed().await;
                continue;
            }

            let dir = self.dir.clone();
            let write = move || saved_file::write(&dir, CERTIFICATES_FILE, &all).map(|()| all);
            let written = tiebeam_world::blocking_io(write).await;
            if let Err(error) = &written {
                if !is_failing {
                    warn_of_file(error);
                }
                tiebeam_world::sleep(RETRY_PAUSE).await;
            }
            is_failing = written.is_err();
            saved = written.ok();
        }
    }
}

fn apply(all: &mut PemByHost, key: &str, pem: Option<&[u8]>) {
    let Some(host) = key.strip_prefix(ISSUED_PREFIX) else { return };
    // A confined edge gets an empty value for a certificate that isn't its own.
    match pem.filter(|pem| !pem.is_empty()) {
        Some(pem) => all.insert(host.to_owned(), String::from_utf8_lossy(pem).into_owned()),
        None => all.remove(host),
    };
}

fn warn_of_file(error: &std::io::Error) {
    let file = CERTIFICATES_FILE;
    tracing::warn!(file, %error, "copy of the certificates can't be used; a start without cores needs it");
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn file_matches_golden_bytes_and_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let mut all = PemByHost::new();
        apply(&mut all, "tiebeam/certificates/issued/a.org", Some(b"key\nchain\n"));
        saved_file::write(dir.path(), CERTIFICATES_FILE, &all).unwrap();

        let file = dir.path().join("service-certificates");
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "4040e729\n{\"a.org\":\"key\\nchain\\n\"}");
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}
