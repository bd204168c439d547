//! The rules of a node's section `[access]`: who may sign in, and from where.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

use futures::future::BoxFuture;
use sha2::{Digest, Sha256};
use tiebeam_api::Role;
use tokio::sync::watch;

use super::signature::SigningKey;

/// The maximum number of tokens, and of networks.
const RULES_MAX: usize = 1_000;

/// The permissions of a user who has signed in. Each role includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AccessRole {
    /// Reads everything.
    Viewer,
    /// Changes keys, settings, topics and workflows.
    Operator,
    /// Also changes the cluster itself: its nodes, leaders and actors. Deletes topics and starts chaos mode.
    Administrator,
}

impl AccessRole {
    /// All roles, the weakest first.
    pub const ALL: [Self; 3] = [Self::Viewer, Self::Operator, Self::Administrator];

    /// Returns the role's name in the configuration.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Administrator => "administrator",
        }
    }

    /// Returns the strongest role of operations that this one may use.
    pub const fn to_role(self) -> Role {
        match self {
            Self::Viewer => Role::Viewer,
            Self::Operator => Role::Operator,
            Self::Administrator => Role::Administrator,
        }
    }
}

impl fmt::Display for AccessRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for AccessRole {
    type Err = AccessRuleError;

    fn from_str(text: &str) -> Result<Self, AccessRuleError> {
        let found = Self::ALL.into_iter().find(|role| role.as_str() == text);
        found.ok_or_else(|| AccessRuleError::Role { role: text.to_owned() })
    }
}

/// A rule can't be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AccessRuleError {
    /// The text isn't a role.
    #[error("there is no role {role:?}, expected viewer, operator or administrator")]
    Role {
        /// The text that names no role.
        role: String,
    },
    /// The text isn't a network.
    #[error("{network:?} is not a network; expected an address, or one with a length such as 10.0.0.0/8")]
    Network {
        /// The text that is neither an address nor a network.
        network: String,
    },
    /// The text isn't the role and the hash of a token.
    #[error("token of {name} can't be read; expected what tiebeam access token prints")]
    Token {
        /// The user to whom the token belongs.
        name: String,
    },
    /// The number of rules exceeds the limit.
    #[error("there are more than 1,000 tokens or networks")]
    TooMany,
}

/// Returns the configuration entry for a token: the role, and a hash from which the token can't be computed.
#[must_use]
pub fn token_entry(role: AccessRole, token: &str) -> String {
    let hash = hex::encode(Sha256::digest(token));
    format!("{role}:{hash}")
}

/// Returns the configuration entry for a token that also signs requests to the Step Functions API. The token must have
/// more than 60 bytes. It can't be computed from the entry, but the entry is enough to sign such requests.
#[must_use]
pub fn signing_token_entry(role: AccessRole, token: &str) -> String {
    format!("{}:{}", token_entry(role, token), hex::encode(SigningKey::of_token(token).0))
}

/// A signed-in user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    /// The name in the configuration.
    pub name: String,
    /// What the user may do.
    pub role: AccessRole,
}

/// Rules for access to a node's HTTP address from other machines. By default everybody can reach it, and there are no
/// users.
#[derive(Clone, Debug, Default)]
pub struct AccessRules {
    /// The accounts by the hash of their token.
    accounts: HashMap<String, Arc<Account>>,
    /// The accounts that sign requests, by their name.
    signers: HashMap<String, (SigningKey, Arc<Account>)>,
    networks: Vec<Network>,
    pub(super) requests_per_minute: u32,
    pub(super) distrusts_local: bool,
}

impl AccessRules {
    /// Reads the rules. `tokens` has an entry of [`token_entry`] for each name; no `networks` means all.
    ///
    /// # Errors
    /// Returns [`AccessRuleError`] for the first rule that can't be used.
    pub fn new(
        tokens: &BTreeMap<String, String>,
        networks: &[String],
        requests_per_minute: u32,
    ) -> Result<Self, AccessRuleError> {
        if tokens.len().max(networks.len()) > RULES_MAX {
            return Err(AccessRuleError::TooMany);
        }

        let mut accounts = HashMap::new();
        let mut signers = HashMap::new();
        for (name, entry) in tokens {
            let error = || AccessRuleError::Token { name: name.clone() };
            let (role, hash) = entry.split_once(':').ok_or_else(error)?;
            let role = role.parse().map_err(|_| error())?;
            let (hash, key) = hash.split_once(':').map_or((hash, None), |(hash, key)| (hash, Some(key)));
            let is_hash = hash.len() == 64 && hash.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
            if !is_hash {
                return Err(error());
            }

            let account = Arc::new(Account { name: name.clone(), role });
            if let Some(key) = key {
                let key = hex::FromHex::from_hex(key).map_err(|_| error())?;
                signers.insert(name.clone(), (SigningKey(key), Arc::clone(&account)));
            }
            accounts.insert(hash.to_owned(), account);
        }

        let networks = networks.iter().map(|network| network.parse()).collect::<Result<_, _>>()?;
        Ok(Self { accounts, signers, networks, requests_per_minute, distrusts_local: false })
    }

    /// Makes programs on this machine sign in like all others.
    #[must_use]
    pub fn without_local_trust(self) -> Self {
        Self { distrusts_local: true, ..self }
    }

    /// Returns whether anybody can sign in.
    pub(crate) fn has_accounts(&self) -> bool {
        !self.accounts.is_empty()
    }

    /// Returns the account of a token. Only hashes are compared, so the duration reveals nothing about the token.
    pub(super) fn account(&self, token: &str) -> Option<Arc<Account>> {
        let hash = hex::encode(Sha256::digest(token));
        self.accounts.get(&hash).cloned()
    }

    /// Returns whether the account `name` still has the token and the role that it has in `before`, if any.
    pub(super) fn keeps_account(&self, name: &str, before: &Self) -> bool {
        before.accounts.iter().all(|(hash, account)| account.name != name || self.accounts.get(hash) == Some(account))
    }

    pub(super) fn signer(&self, name: &str) -> Option<&(SigningKey, Arc<Account>)> {
        self.signers.get(name)
    }

    pub(super) fn allows_address(&self, address: IpAddr) -> bool {
        self.networks.is_empty() || self.networks.iter().any(|network| network.contains(address))
    }
}

/// The rules in use, which a running node can replace. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct AccessControl(watch::Sender<Arc<AccessRules>>);

impl AccessControl {
    /// Creates the handle with its initial rules.
    #[must_use]
    pub fn new(rules: AccessRules) -> Self {
        Self(watch::Sender::new(Arc::new(rules)))
    }

    /// Replaces the rules for all further requests, and ends the streams of callers who lose rights.
    pub fn set(&self, rules: AccessRules) {
        self.0.send_replace(Arc::new(rules));
    }

    pub(crate) fn rules(&self) -> Arc<AccessRules> {
        Arc::clone(&self.0.borrow())
    }

    /// Waits until the rules meet `condition`.
    pub(super) fn wait_for(&self, condition: impl Fn(&AccessRules) -> bool + Send + 'static) -> BoxFuture<'static, ()> {
        let sender = self.0.clone();
        Box::pin(async move {
            let mut rules = sender.subscribe();
            drop(rules.wait_for(move |now| condition(now)).await);
        })
    }
}

/// The addresses that have their first bits in common, written as in `10.0.0.0/8`.
#[derive(Clone, Copy, Debug)]
pub struct Network {
    address: IpAddr,
    length: u32,
}

impl Network {
    /// Returns whether `address` is one of them.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        let (own, width) = bits(self.address);
        let (other, other_width) = bits(address);
        width == other_width && (own ^ other).checked_shr(width - self.length).unwrap_or(0) == 0
    }
}

impl FromStr for Network {
    type Err = AccessRuleError;

    fn from_str(text: &str) -> Result<Self, AccessRuleError> {
        let error = || AccessRuleError::Network { network: text.to_owned() };
        let (address, length) = text.split_once('/').map_or((text, None), |(address, length)| (address, Some(length)));
        let address: IpAddr = address.parse().map_err(|_| error())?;
        let (_, width) = bits(address);
        let length = length.map_or(Ok(width), |length| length.parse().map_err(|_| error()))?;
        if length <= width { Ok(Self { address, length }) } else { Err(error()) }
    }
}

/// Returns an address as a number with its width.
fn bits(address: IpAddr) -> (u128, u32) {
    match address {
        IpAddr::V4(address) => (u32::from(address).into(), 32),
        IpAddr::V6(address) => (address.into(), 128),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(tokens: &[(&str, &str)], networks: &[&str]) -> Result<AccessRules, AccessRuleError> {
        let tokens = tokens.iter().map(|(name, entry)| ((*name).to_owned(), (*entry).to_owned())).collect();
        AccessRules::new(&tokens, &networks.iter().map(|network| (*network).to_owned()).collect::<Vec<_>>(), 0)
    }

    #[test]
    fn tokens_are_looked_up_by_hash() {
        let entry = token_entry(AccessRole::Operator, "abc");
        assert_eq!(entry, "operator:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        let rules = read(&[("ada", &entry)], &[]).expect("the rules are valid");
        assert_eq!(
            rules.account("abc").as_deref(),
            Some(&Account { name: "ada".to_owned(), role: AccessRole::Operator })
        );
        assert_eq!(rules.account("abd"), None);
        for wrong in ["abc", "operator:abc", &entry.replace("operator", "root"), &entry.to_uppercase()] {
            assert!(read(&[("ada", wrong)], &[]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn networks_match_addresses_by_prefix() {
        let admits = |network: &str, address: &str| {
            read(&[], &[network])
                .expect("it is a network")
                .allows_address(address.parse().expect("the address is valid"))
        };
        assert!(admits("10.0.0.0/8", "10.255.0.1") && !admits("10.0.0.0/8", "11.0.0.1"));
        assert!(admits("10.1.2.3", "10.1.2.3") && !admits("10.1.2.3", "10.1.2.4"));
        assert!(admits("0.0.0.0/0", "203.0.113.9") && !admits("0.0.0.0/0", "::1") && admits("::/0", "2001:db8::1"));
        assert!(admits("2001:db8::/32", "2001:db8:1::1") && !admits("2001:db8::/32", "2001:db9::1"));
        for wrong in ["10.0.0.0/33", "10.0.0.0/", "lan", "10.0.0/8", "::/129"] {
            assert!(read(&[], &[wrong]).is_err(), "{wrong}");
        }
    }
}
