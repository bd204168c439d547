//! The stored state of a join token, and the rule that says whom it admits.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiebeam_api::{JoinRole, JoinTokenView};
use tiebeam_net::ca::Authority;
use tiebeam_wire::{NodeId, Role};

/// A token as the key store has it, in JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TokenRecord {
    pub(super) role: JoinRole,
    /// A keyed hash of the secret.
    pub(super) digest: String,
    pub(super) expires_at_ms: i64,
    /// None for any number.
    pub(super) uses: Option<u32>,
    pub(super) admitted: u64,
    /// The admitted nodes by the fingerprints of their keys, so that a repeated request costs no further use. A token
    /// for any number of nodes keeps none: a repetition gets another id, and the first one stays unused.
    pub(super) nodes: BTreeMap<String, NodeId>,
    /// Covers all other fields. Edges can write to the key store, and could otherwise prolong a token or choose an id.
    pub(super) seal: String,
}

/// The decision about a node that has proved to have a token.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// The node needs an id.
    Admit,
    /// The node got this id before, but the answer didn't reach it.
    Repeat(NodeId),
    Expired,
    UsedUp,
}

impl TokenRecord {
    pub(super) fn decide(&self, fingerprint: &str, now_ms: i64) -> Decision {
        if self.has_expired(now_ms) {
            Decision::Expired
        } else if let Some(node) = self.nodes.get(fingerprint) {
            Decision::Repeat(*node)
        } else if self.uses.is_some_and(|uses| self.admitted >= u64::from(uses)) {
            Decision::UsedUp
        } else {
            Decision::Admit
        }
    }

    pub(super) fn record_admission(&mut self, fingerprint: &str, node: NodeId) {
        self.admitted += 1;
        if self.uses.is_some() {
            self.nodes.insert(fingerprint.to_owned(), node);
        }
    }

    /// Seals the record, and returns it as JSON.
    pub(super) fn encode_sealed(mut self, authority: &Authority) -> serde_json::Result<Vec<u8>> {
        self.seal = authority.seal_token(&self.sealed_state()?);
        serde_json::to_vec(&self)
    }

    /// Returns whether a core with the key of `authority` has written the record as it is.
    pub(super) fn is_sealed_by(&self, authority: &Authority) -> bool {
        self.sealed_state().is_ok_and(|state| authority.has_sealed_token(&state, &self.seal))
    }

    fn sealed_state(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(&Self { seal: String::new(), ..self.clone() })
    }

    pub(super) const fn has_expired(&self, now_ms: i64) -> bool {
        self.expires_at_ms <= now_ms
    }

    pub(super) fn view(&self, id: &str) -> JoinTokenView {
        JoinTokenView::new(id.to_owned(), self.role, self.admitted, self.uses, self.expires_at_ms)
    }
}

pub(super) fn node_role(role: JoinRole) -> Role {
    if role == JoinRole::Core { Role::Core } else { Role::Edge }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(uses: Option<u32>) -> TokenRecord {
        let nodes = BTreeMap::new();
        TokenRecord {
            role: JoinRole::Core,
            digest: "d".into(),
            expires_at_ms: 100,
            uses,
            admitted: 0,
            nodes,
            seal: "s".into(),
        }
    }

    #[test]
    fn counted_token_admits_its_number_of_keys_and_repeats_their_ids_until_it_expires() {
        let mut token = token(Some(2));
        for (key, node) in [("a", 1002), ("b", 1003)] {
            assert_eq!(token.decide(key, 0), Decision::Admit);
            token.record_admission(key, NodeId(node));
        }

        assert_eq!(token.decide("c", 99), Decision::UsedUp);
        assert_eq!(token.decide("a", 99), Decision::Repeat(NodeId(1002)));
        assert_eq!(token.decide("a", 100), Decision::Expired);
    }

    #[test]
    fn record_of_a_token_for_any_number_does_not_grow() {
        let mut token = token(None);
        for node in 0..5_000 {
            token.record_admission(&node.to_string(), NodeId(node));
        }

        assert_eq!((token.admitted, token.nodes.len()), (5_000, 0));
        assert_eq!(token.decide("next", 99), Decision::Admit);
        assert_eq!(token.decide("next", 100), Decision::Expired);
    }

    #[test]
    fn record_that_was_changed_without_the_authority_is_recognised() {
        let authority = Authority::ephemeral("skies").unwrap();
        let stored = token(Some(1)).encode_sealed(&authority).unwrap();
        let sealed: TokenRecord = serde_json::from_slice(&stored).unwrap();
        assert!(sealed.is_sealed_by(&authority));

        let prolonged = TokenRecord { expires_at_ms: 200, ..sealed.clone() };
        let with_id = TokenRecord { nodes: [("a".to_owned(), NodeId(1))].into(), ..sealed };
        assert!(!prolonged.is_sealed_by(&authority) && !with_id.is_sealed_by(&authority));
    }

    #[test]
    fn bytes_of_a_record_are_golden() {
        let mut token = token(Some(2));
        token.record_admission("a", NodeId(1002));

        let golden =
            r#"{"role":"core","digest":"d","expires_at_ms":100,"uses":2,"admitted":1,"nodes":{"a":1002},"seal":"s"}"#;
        assert_eq!(serde_json::to_string(&token).unwrap(), golden);
        assert_eq!(serde_json::from_str::<TokenRecord>(golden).unwrap(), token);
    }
}
