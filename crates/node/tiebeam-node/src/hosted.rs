//! Hosted nodes: programs that a deployment runs as edges. Their host writes their configuration.

#[cfg(feature = "node")]
mod template;

use std::time::Duration;

use tiebeam_cluster::Cluster;
use tiebeam_secrets::{DEPLOYED_SECRETS, READ_SECRETS};
use tokio::sync::watch;

#[cfg(feature = "node")]
pub(crate) use self::template::template;
use crate::certificates;
use crate::config::{Config, ConfigSource};

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Masks the secrets that the host has put into the environment, in the log and in reports about actors.
pub(crate) fn mask_secrets() {
    let names = std::env::var("TIEBEAM_SECRETS").unwrap_or_default();
    for secret in names.split(',').filter_map(|name| std::env::var(name).ok()) {
        READ_SECRETS.add(&secret);
        DEPLOYED_SECRETS.add(&secret);
    }
}

/// Applies the cookies, the revocations and `https.trust_local` that the host has reloaded. Never returns.
pub(crate) async fn follow_host(running: watch::Sender<Config>, cluster: Cluster, set_access: impl Fn(&Config)) {
    loop {
        tiebeam_world::sleep(POLL_INTERVAL).await;
        let Ok(Some((section, https))) = tiebeam_world::blocking(ConfigSource::sections_of_host).await else {
            continue;
        };

        let current = running.borrow().clone();
        let mut changed = current.clone();
        changed.adopt_reloadable(&Config { cluster: section, ..current.clone() });
        changed.https.trust_local = https.trust_local;
        if changed == current {
            continue;
        }

        set_access(&changed);
        match certificates::apply_admission(&changed, &cluster) {
            Ok(()) => {
                tracing::info!("cookies and revocations of the host are in use");
                running.send_modify(|running| {
                    running.cluster = changed.cluster;
                    running.https.trust_local = https.trust_local;
                });
            }
            Err(error) => {
                let error = tiebeam_world::error_chain(&error);
                tracing::warn!(error, "cookies and revocations of the host can't be used; trying again");
            }
        }
    }
}
