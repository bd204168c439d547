//! One connection to a database.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::sync::Arc;

use rustix::fs::{MemfdFlags, memfd_create};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tiebeam_secrets::Redactor;

use crate::config::Config;
use crate::error::GraphError;

/// The rows that are requested at once. The driver holds them before their size can be checked.
const FETCH_ROWS: usize = 500;

/// A client of neo4rs with at most one socket, which closes when this is dropped.
///
/// The pool of neo4rs takes back a connection whose caller gave up, and the server keeps the locks of its transaction
/// until the next caller comes. Only explicit transactions are used, because neo4rs repeats other queries by itself.
pub(crate) struct Connection {
    client: neo4rs::Graph,
    config: Arc<Config>,
}

impl Connection {
    /// Prepares a connection. Its first transaction opens the socket.
    pub(crate) async fn new(config: Arc<Config>) -> Result<Self, GraphError> {
        // This reads the system's root certificates.
        let prepared = tiebeam_world::blocking(move || client(&config).map(|client| Self { client, config })).await;
        let prepared = prepared.map_err(|error| GraphError::Unavailable(error.to_string()))?;
        prepared.map_err(|error| GraphError::Invalid(format!("setting of the graph database can't be used: {error}")))
    }

    /// Begins a transaction. The driver first resets the connection, and replaces it if that fails.
    pub(crate) async fn begin(&self) -> Result<neo4rs::Txn, GraphError> {
        self.client.start_txn().await.map_err(|error| {
            match (GraphError::of_driver(error), self.config.password.as_deref()) {
                (GraphError::Login(message), Some(password)) => {
                    GraphError::Login(Redactor::for_messages([password]).redact(&message))
                }
                (GraphError::Unavailable(reason), _) => {
                    GraphError::Unavailable(format!("{}: {reason}", self.config.setting.url))
                }
                (error, _) => error,
            }
        })
    }

    /// Ends the transaction that a failure has left on the server, and returns whether the connection still works.
    pub(crate) async fn reset(&self) -> bool {
        let Ok(transaction) = self.begin().await else { return false };
        transaction.rollback().await.is_ok()
    }
}

fn client(config: &Config) -> io::Result<neo4rs::Graph> {
    let Config { setting, password, ca, certificate, key } = config;
    let mut builder = neo4rs::ConfigBuilder::new()
        .uri(&setting.url)
        .user(setting.user.clone().unwrap_or_default())
        .password(password.clone().unwrap_or_default())
        .max_connections(1)
        .fetch_size(FETCH_ROWS)
        // The call's own timeout must come first.
        .connection_timeout(setting.timeout() * 2);
    if let Some(database) = &setting.database {
        builder = builder.db(database.as_str());
    }

    let ca = pem_file::<CertificateDer<'_>>("tls.ca", ca.as_deref())?;
    let certificate = pem_file::<CertificateDer<'_>>("tls.certificate", certificate.as_deref())?;
    let key = pem_file::<PrivateKeyDer<'_>>("tls.key", key.as_deref())?;
    let path = |file: &File| format!("/proc/self/fd/{}", file.as_raw_fd());
    builder = match (ca.as_ref().map(path), certificate.as_ref().zip(key.as_ref())) {
        (ca, Some((certificate, key))) => builder.with_mutual_tls_validation(ca, path(certificate), path(key)),
        (Some(ca), None) => builder.with_client_certificate(ca),
        (None, None) => builder,
    };

    builder.build().and_then(neo4rs::Graph::connect).map_err(|error| match error {
        neo4rs::Error::ConnectionError => io::Error::other("tls.key doesn't belong to tls.certificate"),
        other => io::Error::other(other),
    })
}

/// Puts PEM into a file in memory: neo4rs takes it only from files, and a key must not reach the disk.
fn pem_file<T: PemObject>(field: &str, pem: Option<&str>) -> io::Result<Option<File>> {
    let Some(pem) = pem else { return Ok(None) };
    // neo4rs ignores a malformed certificate, and panics without a key.
    let objects: Result<Vec<T>, _> = T::pem_slice_iter(pem.as_bytes()).collect();
    if !objects.is_ok_and(|objects| !objects.is_empty()) {
        return Err(io::Error::other(format!("the setting that {field} names has no PEM of that kind")));
    }
    let mut file = File::from(memfd_create(field, MemfdFlags::CLOEXEC)?);
    file.write_all(pem.as_bytes())?;
    Ok(Some(file))
}
