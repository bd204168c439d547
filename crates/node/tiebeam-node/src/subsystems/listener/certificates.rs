//! Renews each certificate of the listener for services by itself, so that one bad file holds back no other.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use tiebeam_admin::Tls;
use tiebeam_agent::ServicesSection;
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_gateway::listener::PROTOCOLS;
use tiebeam_net::ServerCertificate;
use tiebeam_world::{error_chain, lock};
use tokio::sync::watch;

use crate::config::Config;
use crate::https::{Failures, HttpsError, POLL_INTERVAL, read_for_services};

/// A file of a certificate for the ingress can't be used.
pub(super) const UNUSABLE: ProblemType = ProblemType::warning("certificate_unusable", "node", Area::Machine);

pub(super) struct Certificates {
    pub(super) tls: Tls,
    /// The last good certificate of each file.
    by_file: Mutex<BTreeMap<PathBuf, ServerCertificate>>,
    /// Why a file can't be used, once that has lasted.
    error: Mutex<Option<String>>,
}

impl Certificates {
    /// Reads the files of a checked section, which must all be usable.
    pub(super) fn load(section: &ServicesSection) -> Result<Self, HttpsError> {
        let mut all = Vec::new();
        for (cert, key) in section.https_certs.iter().zip(&section.https_keys) {
            all.push(read_for_services(cert, key, &[])?);
        }
        let by_file = Mutex::new(section.https_certs.iter().cloned().zip(all.iter().cloned()).collect());
        Ok(Self { tls: Tls::for_services(all, PROTOCOLS), by_file, error: Mutex::default() })
    }

    /// Uses new files as soon as they are valid. Never returns.
    pub(super) async fn follow(self: Arc<Self>, running: watch::Receiver<Config>) {
        let mut failures = Failures::default();
        loop {
            tiebeam_world::tick(POLL_INTERVAL).await;
            let section = running.borrow().services.clone();
            let certificates = Arc::clone(&self);
            let Ok(renewed) = tiebeam_world::blocking(move || certificates.renew(&section)).await else { continue };
            if renewed.is_ok() {
                *lock(&self.error) = None;
            }
            if let Some(error) = failures.observe(renewed.err().map(|error| error_chain(&error))) {
                tracing::error!(error, "certificate for services can't be used; the previous one stays in use");
                *lock(&self.error) = Some(error.to_owned());
            }
        }
    }

    /// Takes all usable files, and returns the error of the last other one.
    fn renew(&self, section: &ServicesSection) -> Result<(), HttpsError> {
        let mut by_file = lock(&self.by_file);
        let in_use = self.tls.certificates();
        let mut outcome = Ok(());
        for (cert, key) in section.https_certs.iter().zip(&section.https_keys) {
            match read_for_services(cert, key, &in_use) {
                Ok(certificate) => {
                    by_file.insert(cert.clone(), certificate);
                }
                Err(error) => outcome = Err(error),
            }
        }

        let mut all: Vec<ServerCertificate> =
            section.https_certs.iter().filter_map(|cert| by_file.get(cert).cloned()).collect();
        if outcome.is_ok() {
            by_file.retain(|cert, _| section.https_certs.contains(cert));
        }
        // A file that is no longer listed may be the one that the bad file should replace.
        let unlisted = by_file.iter().filter(|(cert, _)| !section.https_certs.contains(cert));
        all.extend(unlisted.map(|(_, certificate)| certificate.clone()));

        if all != in_use {
            self.tls.set_all(all);
            tracing::info!("new certificates for services are in use");
        }
        outcome
    }

    pub(super) fn problems(&self, node: &str) -> Vec<ClusterProblem> {
        let remedy = "replace the file; until then the previous certificate stays in use, and the node can't restart";
        lock(&self.error).iter().map(|error| UNUSABLE.of(node, format!("on {node}, {error}"), remedy)).collect()
    }
}
