//! The cookie and the authorities of a cluster, and the certificates of its nodes.

use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use serde_json::Value;
use tiebeam_net::ca::{self, Authority, Issued};
use tiebeam_net::{Identity, Validity};
use tiebeam_wire::{NodeId, Role};
use tiebeam_world::error_chain;

use super::state::{Node, Phase};
use crate::error::{Error, Result};
use crate::resource::Tls;
use crate::{json, secret};

/// The annotation of a node's Secret with a hash of what its certificate was made from.
pub(super) const ISSUED_FOR: &str = "tiebeam.dev/issued-for";

/// The key of a core's Secret that keeps it from founding a cluster. It becomes a file beside `tls.crt`, so no pod
/// restarts for it, and earlier releases ignore it.
const NO_FOUNDING: &str = "tls.no-founding";

/// The certificate and the key of an authority, in PEM.
#[derive(Clone, PartialEq)]
pub(super) struct Signer {
    certificate: String,
    key: String,
}

/// The contents of the cluster's Secret.
#[derive(Clone, PartialEq)]
pub(super) struct Credentials {
    pub(super) cookie: String,
    /// The certificates of the authorities that nodes trust.
    pub(super) trusted: String,
    /// The authority that signs now.
    signer: Signer,
    /// The authority that the operator has made, which signs unless one is given.
    own: Signer,
    /// Whether nodes keep their certificates, because some may not trust `signer` yet.
    is_recovering: bool,
}

impl Signer {
    fn read(secret: &Secret, name: &str) -> Option<Self> {
        let certificate = secret::text(secret, &format!("{name}.crt"))?;
        let certificate = format!("{}\n", certificate.trim_start_matches('\u{feff}').trim());
        Some(Self { certificate, key: secret::text(secret, &format!("{name}.key"))? })
    }

    fn generate(cluster: &str) -> Result<Self> {
        let (authority, key) =
            Authority::generate(cluster).map_err(|error| invalid("authority can't be made", &error))?;
        Ok(Self { certificate: format!("{}\n", authority.pem().trim()), key })
    }

    /// Reads the authority of a user's Secret, and checks that nodes would accept what it signs.
    pub(super) fn given(cluster: &str, secret: &Secret) -> Result<Self> {
        let unusable = format!("Secret {} can't be used as the authority", secret.name_any());
        let signer = Self::read(secret, "tls");
        let signer = signer.ok_or_else(|| Error::Invalid(format!("{unusable}: it lacks tls.crt or tls.key")))?;

        let issued = signer
            .issue(identity(cluster, 0, "operator", Role::Admin), 1)
            .map_err(|error| invalid(&unusable, &error))?;
        let credentials = tiebeam_net::Credentials::from_pem(
            signer.certificate.as_bytes(),
            issued.certificate.as_bytes(),
            issued.key.as_bytes(),
        );
        let checked = credentials.map_err(|error| invalid(&unusable, &error))?.check_authority();
        checked.map_err(|_| Error::Invalid(format!("{unusable}: tls.key isn't the key of tls.crt")))?;

        let now_ms = tiebeam_world::wall_clock_ms();
        if Validity::of_pem(signer.certificate.as_bytes()).is_some_and(|validity| validity.contains(now_ms)) {
            Ok(signer)
        } else {
            Err(Error::Invalid(format!("{unusable}: it has expired, or isn't valid yet")))
        }
    }

    fn issue(&self, identity: Identity, hours: u32) -> Result<Issued> {
        let authority = Authority::from_pem(&identity.cluster, self.certificate.as_bytes(), self.key.as_bytes());
        let issued = authority
            .and_then(|authority| authority.issue_valid(identity, ca::valid_for(Duration::from_hours(hours.into()))));
        issued.map_err(|error| invalid("certificate can't be issued", &error))
    }
}

impl Credentials {
    pub(super) fn read(secret: &Secret) -> Option<Self> {
        let signer = Signer::read(secret, "signer")?;
        let own = Signer::read(secret, "own")?;
        let is_recovering = secret::text(secret, "recovering").is_some();
        Some(Self {
            cookie: secret::text(secret, "cookie")?,
            trusted: secret::text(secret, "ca.crt")?,
            signer,
            own,
            is_recovering,
        })
    }

    /// Makes new ones. If the cluster's Secret was lost, that of a node still has the cookie and the trusted
    /// authorities.
    pub(super) fn generate(cluster: &str, given: Option<Signer>, of_node: Option<&Secret>) -> Result<Self> {
        let own = Signer::generate(cluster)?;
        let kept = |key| secret::text(of_node?, key);
        let signer = given.unwrap_or_else(|| own.clone());
        let mut trusted = kept("ca.crt").unwrap_or_default();
        let is_recovering = !trusted.is_empty() && !trusted.contains(&signer.certificate);
        if !trusted.contains(&signer.certificate) {
            trusted += &signer.certificate;
        }
        Ok(Self { cookie: kept("cookie").unwrap_or_else(secret::random), trusted, signer, own, is_recovering })
    }

    pub(super) fn data(&self) -> Value {
        let Self { cookie, trusted, signer, own, is_recovering } = self;
        let authorities = [
            ("signer.crt", &signer.certificate),
            ("signer.key", &signer.key),
            ("own.crt", &own.certificate),
            ("own.key", &own.key),
        ];
        let all = [("cookie", cookie), ("ca.crt", trusted)].into_iter().chain(authorities);
        secret::data(all.map(|(key, value)| (key, &**value)).chain(is_recovering.then_some(("recovering", "true"))))
    }

    /// Returns a hash that changes with each step from one authority to the next, so that all nodes restart.
    pub(super) fn revision(&self) -> String {
        json::hash(&(&self.trusted, &self.signer.certificate, self.is_recovering))
    }

    /// Returns whether the wanted authority signs, and no other is trusted.
    pub(super) fn is_settled(&self, given: Option<&Signer>) -> bool {
        let wanted = given.unwrap_or(&self.own);
        self.signer == *wanted && self.trusted == wanted.certificate
    }

    /// Takes one step towards the wanted authority, and describes it. All nodes must have the present revision.
    pub(super) fn advance(&mut self, cluster: &str, given: Option<&Signer>) -> Result<Option<&'static str>> {
        if given.is_none() && self.is_settled(None) && is_half_over(&self.own.certificate) {
            self.own = Signer::generate(cluster)?;
        }

        let wanted = given.unwrap_or(&self.own).clone();
        Ok(if self.is_settled(given) {
            None
        } else if std::mem::take(&mut self.is_recovering) {
            Some("nodes restart with certificates of the new authority")
        } else if !self.trusted.contains(&wanted.certificate) {
            self.trusted = format!("{}{}", self.signer.certificate, wanted.certificate);
            Some("nodes restart to trust the new authority")
        } else if self.signer != wanted {
            self.signer = wanted;
            Some("nodes restart with certificates of the new authority")
        } else {
            self.trusted = wanted.certificate;
            Some("nodes restart to trust only the new authority")
        })
    }

    /// Returns the data of a node's Secret and its [`ISSUED_FOR`], and whether a certificate in use was replaced.
    pub(super) fn of_node(
        &self,
        cluster: &str,
        node: &Node,
        tls: &Tls,
        live: Option<&Secret>,
    ) -> Result<(Value, String, bool)> {
        let present =
            live.and_then(|secret| secret.annotations().get(ISSUED_FOR).cloned()).filter(|_| self.is_recovering);
        let issued_for =
            present.unwrap_or_else(|| json::hash(&(&self.signer.certificate, tls.certificate_hours, &tls.renewal)));
        let is_current = |secret: &&Secret| secret.annotations().get(ISSUED_FOR) == Some(&issued_for);
        let kept = live.filter(is_current).and_then(|secret| Signer::read(secret, "tls"));
        let (certificate, key, is_renewed) = match kept.filter(|kept| !is_half_over(&kept.certificate)) {
            Some(kept) => (kept.certificate, kept.key, false),
            None => {
                let role = if node.is_core() { Role::Core } else { Role::Edge };
                let issued =
                    self.signer.issue(identity(cluster, node.id, &node.name(), role), tls.certificate_hours)?;
                (format!("{}\n", issued.certificate.trim()), issued.key, live.is_some())
            }
        };
        let values =
            [("cookie", &*self.cookie), ("ca.crt", &self.trusted), ("tls.crt", &certificate), ("tls.key", &key)];

        // A core that has been ready belongs to a cluster that exists.
        let is_founded = node.is_core() && node.phase >= Phase::Member;
        let mark = is_founded.then_some((NO_FOUNDING, "true"));
        Ok((secret::data(values.into_iter().chain(mark)), issued_for, is_renewed))
    }

    /// Issues the operator an administrator's certificate, which exists only in memory.
    pub(super) fn of_operator(&self, cluster: &str, hours: u32) -> Result<tiebeam_net::Credentials> {
        let Issued { certificate, key, .. } =
            self.signer.issue(identity(cluster, 0, "operator", Role::Admin), hours)?;
        tiebeam_net::Credentials::from_pem(self.trusted.as_bytes(), certificate.as_bytes(), key.as_bytes())
            .map_err(|error| invalid("operator's certificate can't be used", &error))
    }
}

fn identity(cluster: &str, id: u64, name: &str, role: Role) -> Identity {
    Identity { node: NodeId(id), name: name.to_owned(), role, cluster: cluster.to_owned() }
}

/// Returns whether half of a certificate's life is over, or it can't be read.
fn is_half_over(certificate: &str) -> bool {
    // A certificate is valid from an hour before it was issued.
    let life = |validity: Validity| validity.span().saturating_sub(Duration::from_hours(1));
    Validity::of_pem(certificate.as_bytes())
        .is_none_or(|validity| validity.left(tiebeam_world::wall_clock_ms()) < life(validity) / 2)
}

fn invalid(what: &str, error: &dyn std::error::Error) -> Error {
    Error::Invalid(format!("{what}: {}", error_chain(error)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::state::Location;

    fn secret_of(data: &Value, issued_for: &str) -> Secret {
        serde_json::from_value(
            json!({ "metadata": { "name": "given", "annotations": { ISSUED_FOR: issued_for } }, "data": data }),
        )
        .unwrap()
    }

    /// Returns whether a node that trusts as `trusting` accepts a certificate that `signing` has issued.
    fn accepts(trusting: &Credentials, signing: &Credentials) -> bool {
        let mixed = Credentials { trusted: trusting.trusted.clone(), ..signing.clone() };
        mixed.of_operator("shop", 1).unwrap().check_authority().is_ok()
    }

    #[test]
    fn nodes_accept_each_other_at_every_step_to_another_authority() {
        let first = Credentials::generate("shop", None, None).unwrap();
        let given = Signer::generate("company").unwrap();
        let mut steps = 0;
        let mut before = first.clone();
        let mut after = first.clone();
        while after.advance("shop", Some(&given)).unwrap().is_some() {
            assert!(accepts(&before, &after) && accepts(&after, &before) && before.revision() != after.revision());
            before = Credentials::read(&secret_of(&after.data(), "")).unwrap();
            steps += 1;
            assert!(before == after);
        }
        assert!(steps == 3 && after.signer == given && !accepts(&after, &first));
    }

    #[test]
    fn certificate_stays_until_it_is_due_or_asked_for() {
        let credentials = Credentials::generate("shop", None, None).unwrap();
        let node =
            Node { id: 1, pool: None, location: Location::default(), phase: Phase::Member, waits_since_ms: None };
        let tls = Tls::default();
        let (data, issued_for, _) = credentials.of_node("shop", &node, &tls, None).unwrap();
        let renews = |tls: &Tls, data: &Value| {
            let (next, _, is_renewed) =
                credentials.of_node("shop", &node, tls, Some(&secret_of(data, &issued_for))).unwrap();
            assert_eq!(next != *data, is_renewed);
            is_renewed
        };
        assert!(!renews(&tls, &data));
        assert!(renews(&Tls { renewal: Some("now".into()), ..tls.clone() }, &data));

        let now_ms = tiebeam_world::wall_clock_ms();
        let hour_ms = 3_600_000;
        let validity = Validity { from_ms: now_ms - 12 * hour_ms, until_ms: now_ms + 10 * hour_ms };
        let old = Authority::ephemeral("shop")
            .unwrap()
            .issue_valid(identity("shop", 1, "core-1", Role::Core), validity)
            .unwrap();
        assert!(renews(&tls, &secret::data([("tls.crt", &*old.certificate), ("tls.key", &old.key)])));
    }

    #[test]
    fn after_the_loss_of_the_authority_nodes_keep_their_certificates_until_all_trust_the_new_one() {
        let lost = Credentials::generate("shop", None, None).unwrap();
        let node =
            Node { id: 1, pool: None, location: Location::default(), phase: Phase::Member, waits_since_ms: None };
        let (data, issued_for, _) = lost.of_node("shop", &node, &Tls::default(), None).unwrap();
        let of_node = secret_of(&data, &issued_for);
        let generated = Credentials::generate("shop", None, Some(&of_node)).unwrap();
        let mut new = Credentials::read(&secret_of(&generated.data(), "")).unwrap();
        let renews = |with: &Credentials| with.of_node("shop", &node, &Tls::default(), Some(&of_node)).unwrap().2;
        assert!(new.cookie == lost.cookie && accepts(&new, &lost) && !renews(&new));
        new.advance("shop", None).unwrap();
        assert!(accepts(&new, &lost) && renews(&new));
    }

    #[test]
    fn core_may_found_the_cluster_only_until_it_has_been_ready() {
        let credentials = Credentials::generate("shop", None, None).unwrap();
        let is_forbidden = |phase| {
            let node = Node { id: 1, pool: None, location: Location::default(), phase, waits_since_ms: None };
            let (data, ..) = credentials.of_node("shop", &node, &Tls::default(), None).unwrap();
            data.get("tls.no-founding").is_some()
        };

        assert!(!is_forbidden(Phase::Joining));
        assert!(is_forbidden(Phase::Member));
    }

    #[test]
    fn given_authority_with_another_key_is_refused() {
        let one = Signer::generate("shop").unwrap();
        let other = Signer::generate("shop").unwrap();
        let given = |key: &str| {
            Signer::given("shop", &secret_of(&secret::data([("tls.crt", &*one.certificate), ("tls.key", key)]), ""))
        };
        assert!(given(&one.key).is_ok_and(|signer| signer == one));
        assert!(given(&other.key).is_err_and(|error| error.to_string().contains("isn't the key of tls.crt")));
        assert!(given("").is_err_and(|error| error.to_string().contains("lacks tls.crt or tls.key")));
    }
}
