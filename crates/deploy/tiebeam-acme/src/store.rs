//! The keys below `tiebeam/certificates/`.
//!
//! | Key | Value |
//! |---|---|
//! | `hosts/HOST` | a [`Record`] as JSON |
//! | `issued/HOST` | the private key and the chain, as PEM |
//! | `challenges/HOST` | the key authorization of the running order (RFC 8555, section 8.1) |
//! | `accounts/DIRECTORY EMAIL` | the account's URL and its private key, as JSON |

use std::collections::{BTreeMap, BTreeSet};

use instant_acme::AccountCredentials;
use tiebeam_api::certificate::{CHALLENGES_PREFIX, ISSUED_PREFIX};
use tiebeam_deployments::Deployment;
use tiebeam_deployments::keys::DEPLOYMENTS;
use tiebeam_kv::{Compare, Keys, Kv, KvError, Op, Pair, Revision, Txn, TxnReply};

use crate::record::{Issued, Record};
use crate::settings::AcmeSettings;

pub(crate) const HOSTS_PREFIX: &str = "tiebeam/certificates/hosts/";
const ACCOUNTS_PREFIX: &str = "tiebeam/certificates/accounts/";

/// The record of a host, with the revision at which it was written; 0 if it wasn't.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stored {
    pub(crate) record: Record,
    pub(crate) revision: Revision,
}

/// The hosts that have a record or a deployment.
#[derive(Debug)]
pub(crate) struct Hosts {
    pub(crate) records: BTreeMap<String, Stored>,
    pub(crate) exposed: BTreeSet<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Store(pub(crate) Kv);

impl Hosts {
    pub(crate) fn decode(records: &[Pair], deployments: &[Pair]) -> Self {
        // The orchestrator reports a deployment that can't be read.
        let deployments = deployments.iter().filter_map(|pair| serde_json::from_slice::<Deployment>(&pair.value).ok());
        let routes = deployments.flat_map(|deployment| deployment.claims().routes);
        let exposed = routes.filter_map(|route| route.host).collect();

        let records = records.iter().map(|pair| {
            // A damaged record counts as empty, so that the next order replaces it.
            let record = serde_json::from_slice(&pair.value).unwrap_or_default();
            (pair.key[HOSTS_PREFIX.len()..].to_owned(), Stored { record, revision: pair.revision })
        });
        Self { records: records.collect(), exposed }
    }
}

impl Store {
    pub(crate) async fn hosts(&self) -> Result<Hosts, KvError> {
        let records = self.0.list(HOSTS_PREFIX).await?;
        let deployments = self.0.list(DEPLOYMENTS).await?;
        Ok(Hosts::decode(&records, &deployments))
    }

    /// Waits until the result of [`Store::hosts`] may differ from that at the revision `seen`.
    pub(crate) async fn wait_for_change(&self, seen: Revision) -> Result<(), KvError> {
        let changed = async |prefix: &str| {
            let mut seen = seen;
            self.0.wait_for_changes(&Keys::Prefix(prefix.to_owned()), &mut seen).await.map(drop)
        };
        tokio::select! {
            biased;
            result = changed(HOSTS_PREFIX) => result,
            result = changed(DEPLOYMENTS) => result,
        }
    }

    /// Writes the record of `host`, and removes its challenge. Returns the new revision, or `None` if another node has
    /// changed the record.
    pub(crate) async fn update(&self, host: &str, stored: &Stored) -> Result<Option<Revision>, KvError> {
        let mut txn = Txn::put_if(record_key(host), stored.revision, encode(&stored.record));
        txn.then.push(Op::Delete(challenge_key(host).into()));
        match self.0.txn(&txn).await? {
            TxnReply::Done(revision) => Ok(Some(revision)),
            TxnReply::Conflict(_) | TxnReply::Invalid(_) => Ok(None),
        }
    }

    pub(crate) async fn put_challenge(&self, host: &str, authorization: &str) -> Result<(), KvError> {
        self.commit(vec![Op::put(challenge_key(host), authorization.to_owned())]).await
    }

    /// Stores a certificate whatever became of the record, since the authority has counted it against its limits.
    pub(crate) async fn put_certificate(&self, host: &str, issued: &Issued, pem: &str) -> Result<(), KvError> {
        self.commit(vec![
            Op::put(record_key(host), encode(&Record::of(issued.clone()))),
            Op::put(issued_key(host), pem.to_owned()),
            Op::Delete(challenge_key(host).into()),
        ])
        .await
    }

    /// Deletes all keys of `host`, unless its record has changed.
    pub(crate) async fn delete(&self, host: &str, revision: Revision) -> Result<(), KvError> {
        let keys = [record_key(host), issued_key(host), challenge_key(host)];
        let mut txn = Txn::of(keys.map(|key| Op::Delete(key.into())).into());
        txn.compare.push(Compare::changed(record_key(host), revision));
        self.0.txn(&txn).await.map(drop)
    }

    /// Returns the stored account, unless it is missing or damaged.
    pub(crate) async fn account(&self, settings: &AcmeSettings) -> Result<Option<AccountCredentials>, KvError> {
        let pair = self.0.get(&account_key(settings)).await?;
        Ok(pair.and_then(|pair| serde_json::from_slice(&pair.value).ok()))
    }

    pub(crate) async fn put_account(
        &self,
        settings: &AcmeSettings,
        credentials: &AccountCredentials,
    ) -> Result<(), KvError> {
        self.commit(vec![Op::put(account_key(settings), encode(credentials))]).await
    }

    async fn commit(&self, ops: Vec<Op>) -> Result<(), KvError> {
        self.0.txn(&Txn::of(ops)).await.map(drop)
    }
}

fn record_key(host: &str) -> String {
    format!("{HOSTS_PREFIX}{host}")
}

fn issued_key(host: &str) -> String {
    format!("{ISSUED_PREFIX}{host}")
}

fn challenge_key(host: &str) -> String {
    format!("{CHALLENGES_PREFIX}{host}")
}

/// Another e-mail address gets another account, so that cores with different settings don't undo each other's.
fn account_key(settings: &AcmeSettings) -> String {
    format!("{ACCOUNTS_PREFIX}{} {}", settings.directory, settings.email.as_deref().unwrap_or_default())
}

fn encode(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the value has only texts and numbers")
}

#[cfg(test)]
mod tests {
    use tiebeam_api::certificate::CERTIFICATES_PREFIX;

    use super::*;

    #[test]
    fn all_keys_are_reserved_and_listeners_need_no_prefix_of_the_account() {
        assert!(tiebeam_api::RESERVED_PREFIXES.contains(&CERTIFICATES_PREFIX));
        let prefixes = [HOSTS_PREFIX, ISSUED_PREFIX, CHALLENGES_PREFIX, ACCOUNTS_PREFIX];
        let folders = prefixes.map(|prefix| prefix.strip_prefix(CERTIFICATES_PREFIX).unwrap());
        assert_eq!(folders, ["hosts/", "issued/", "challenges/", "accounts/"]);
    }

    /// Fails if a new version of the library changes its format.
    #[test]
    fn account_matches_golden_bytes() {
        let golden = r#"{"id":"https://a/1","key_pkcs8":"AQID","directory":"https://a"}"#;
        let credentials: AccountCredentials = serde_json::from_str(golden).unwrap();
        assert_eq!(encode(&credentials), golden.as_bytes());
    }
}
