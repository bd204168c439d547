//! The connection to each cluster, which its reconciliation keeps and those of topics and users share.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tiebeam_admin_client::Client;
use tiebeam_world::lock;

use crate::error::Result;

/// The connections by namespace and name of their cluster.
#[derive(Default)]
pub(crate) struct Connections(Mutex<BTreeMap<(String, String), Connection>>);

#[derive(Default)]
struct Connection {
    /// The client, and a hash of what it was made from.
    client: Option<(String, Client)>,
    is_available: bool,
}

/// Whether topics, users and the like can be changed in a cluster.
pub(crate) enum Availability {
    /// The operator has just started, and hasn't looked at the cluster yet.
    Unknown,
    Unavailable,
    Available(Client),
}

impl Connections {
    /// Returns the cluster's client, after calling `connect` if it was made from other `inputs`.
    pub(crate) fn connect(
        &self,
        (namespace, name): (&str, &str),
        inputs: String,
        connect: impl FnOnce() -> Result<Client>,
    ) -> Result<Client> {
        let mut all = lock(&self.0);
        let connection = all.entry((namespace.to_owned(), name.to_owned())).or_default();
        match &connection.client {
            Some((old, client)) if *old == inputs => Ok(client.clone()),
            _ => {
                let (_, client) = connection.client.insert((inputs, connect()?));
                Ok(client.clone())
            }
        }
    }

    pub(crate) fn set_available(&self, (namespace, name): (&str, &str), is_available: bool) {
        lock(&self.0).entry((namespace.to_owned(), name.to_owned())).or_default().is_available = is_available;
    }

    pub(crate) fn get(&self, (namespace, name): (&str, &str)) -> Availability {
        match lock(&self.0).get(&(namespace.to_owned(), name.to_owned())) {
            None => Availability::Unknown,
            Some(Connection { client: Some((_, client)), is_available: true }) => {
                Availability::Available(client.clone())
            }
            Some(_) => Availability::Unavailable,
        }
    }

    pub(crate) fn remove(&self, (namespace, name): (&str, &str)) {
        lock(&self.0).remove(&(namespace.to_owned(), name.to_owned()));
    }
}
