//! Lets tasks start a state machine through one of its published versions or aliases.

use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_kv::Kv;
use tiebeam_workflow::{PublishedVersions, Selection};

use crate::catalog::{self, Machine, Qualifier};

/// The pause after the key store didn't answer.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The published versions and the aliases in a cluster's key store.
#[derive(Debug)]
pub(crate) struct StoredVersions(pub(crate) Kv);

impl PublishedVersions for StoredVersions {
    fn select<'a>(
        &'a self,
        name: &'a str,
        qualifier: &'a str,
        random: u64,
    ) -> BoxFuture<'a, Result<Selection, String>> {
        Box::pin(async move {
            let stored = loop {
                match self.0.get(&catalog::key(name)).await {
                    Ok(pair) => break pair,
                    Err(error) if !error.is_retryable() => return Err(error.to_string()),
                    Err(error) => {
                        tracing::debug!(name, %error, "versions of a state machine can't be read, trying again")
                    }
                }
                tiebeam_world::sleep(RETRY_DELAY).await;
            };

            let qualifier = Qualifier::new(qualifier);
            let machine: Machine = match &stored {
                Some(pair) => catalog::decode(pair).map_err(|error| error.to_string())?,
                None => Machine::default(),
            };
            let selected = machine.select(name, qualifier, random).map_err(|error| error.to_string())?;
            Ok(Selection { version: selected.deployed, attributes: selected.attributes(qualifier) })
        })
    }
}
