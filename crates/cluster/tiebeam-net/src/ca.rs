//! Implements the cluster's own certificate authority, which issues certificates that name nodes.
//!
//! An authority consists of two files in one directory, `ca.pem` and `ca.key`. Anybody who can read the key can add
//! nodes to the cluster, so only an operator's machine and the cores that admit nodes have it. Keys are Ed25519.

use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ED25519, SerialNumber,
};
use ring::rand::{SecureRandom, SystemRandom};
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use sha2::{Digest, Sha256};
use time::OffsetDateTime;

use crate::certificate::{LeafCertificate, Validity};
use crate::identity::{Identity, IdentityError};
use crate::input;
use crate::pem::{self, PemError};
use crate::trust::Trust;

/// How long an authority is valid.
pub const AUTHORITY_DAYS: u32 = 3650;
/// How long a node's certificate is valid.
pub const CERTIFICATE_DAYS: u32 = 365;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The DER of an Ed25519 private key up to its 32 secret bytes (RFC 8410, section 10.3).
const ED25519_PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Describes why an authority could not be created, read or used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AuthorityError {
    /// The directory already contains an authority. It is never overwritten, because all certificates depend on it.
    #[error("directory {0} already contains an authority")]
    Exists(PathBuf),
    /// A certificate would replace that of the authority, a user's would replace another kind, or the reverse.
    #[error("{0} holds another kind of certificate, which would be lost; hint: choose another name")]
    Taken(PathBuf),
    /// A file can't be read or written.
    #[error("file {path} can't be read or written")]
    File {
        /// The path for which the operating system has reported the error.
        path: PathBuf,
        /// The error of the file system.
        #[source]
        source: std::io::Error,
    },
    /// A certificate can't contain this identity.
    #[error("identity can't be written into a certificate")]
    Identity(#[from] IdentityError),
    /// The identity belongs to another cluster than the authority.
    #[error("authority belongs to cluster {authority:?}, not to {asked:?}")]
    Cluster {
        /// The authority's cluster.
        authority: String,
        /// The cluster in the identity.
        asked: String,
    },
    /// A key or a certificate can't be made or parsed.
    #[error("certificate can't be created")]
    Certificate(#[from] rcgen::Error),
    /// A text contains no certificate or no private key.
    #[error("{0}")]
    Pem(#[from] PemError),
    /// The operating system provides no random numbers.
    #[error("operating system provides no random numbers")]
    Entropy,
}

/// Signs the certificates of one cluster.
#[derive(Debug)]
pub struct Authority {
    cluster: String,
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A node's certificate and private key, both in PEM.
#[derive(Clone)]
pub struct Issued {
    /// The identity that the certificate names.
    pub identity: Identity,
    /// The node's certificate, signed by the authority. It isn't secret.
    pub certificate: String,
    /// The certificate's private key, not encrypted. Only its node may get it.
    pub key: String,
}

/// Omits the private key.
impl std::fmt::Debug for Issued {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Issued").field("identity", &self.identity).finish_non_exhaustive()
    }
}

impl Authority {
    /// Creates an authority for `cluster` and writes `ca.pem` and `ca.key` (mode 0600) to `dir`, which is created if
    /// necessary.
    ///
    /// # Errors
    /// [`AuthorityError::Exists`] if the directory already contains a key; nothing is overwritten.
    pub fn create(dir: &Path, cluster: &str) -> Result<Self, AuthorityError> {
        let key_path = dir.join("ca.key");
        if key_path.exists() {
            return Err(AuthorityError::Exists(dir.to_owned()));
        }
        let (authority, key) = Self::generate(cluster)?;
        write_public(&dir.join("ca.pem"), &authority.pem)?;
        write_private(&key_path, &key)?;
        Ok(authority)
    }

    /// Creates an authority that is never stored, for tests and for clusters that end with their process.
    ///
    /// # Errors
    /// [`AuthorityError::Identity`] if `cluster` is not a valid name.
    pub fn ephemeral(cluster: &str) -> Result<Self, AuthorityError> {
        Ok(Self::generate(cluster)?.0)
    }

    /// Creates an authority, and returns it with its private key in PEM, for callers that store it themselves.
    ///
    /// # Errors
    /// [`AuthorityError::Identity`] if `cluster` is not a valid name.
    pub fn generate(cluster: &str) -> Result<(Self, String), AuthorityError> {
        crate::identity::check_name("cluster name", cluster)?;
        let key = generate_key()?;
        let mut params = CertificateParams::new(Vec::new())?;
        params.distinguished_name = distinguished_name(&authority_name(cluster));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        set_validity(&mut params, valid_for(DAY * AUTHORITY_DAYS))?;
        let pem = params.self_signed(&key)?.pem();
        let key_pem = key.serialize_pem();
        Ok((Self { cluster: cluster.to_owned(), pem, issuer: Issuer::new(params, key) }, key_pem))
    }

    /// Loads an authority that [`Authority::create`] wrote to `dir`.
    ///
    /// # Errors
    /// [`AuthorityError::File`] or [`AuthorityError::Certificate`].
    pub fn load(dir: &Path) -> Result<Self, AuthorityError> {
        let read = |name: &str| {
            let path = dir.join(name);
            std::fs::read(&path).map_err(|source| AuthorityError::File { path, source })
        };
        let bytes = read("ca.pem")?;
        let certificate = pem::certificates(&bytes)?.swap_remove(0);
        let pem = input::text(&bytes).map_err(PemError::Text)?;
        let issuer = Issuer::from_ca_cert_der(&certificate, key_pair(&pem::private_key(&read("ca.key")?)?)?)?;
        let cluster = cluster_of(&certificate).ok_or(rcgen::Error::CouldNotParseCertificate)?;
        Ok(Self { cluster, pem, issuer })
    }

    /// Reads any authority's certificate and private key from PEM, in order to issue certificates for `cluster`.
    ///
    /// # Errors
    /// [`AuthorityError::Pem`] or [`AuthorityError::Certificate`].
    pub fn from_pem(cluster: &str, certificate: &[u8], key: &[u8]) -> Result<Self, AuthorityError> {
        let der = pem::certificates(certificate)?.swap_remove(0);
        let issuer = Issuer::from_ca_cert_der(&der, key_pair(&pem::private_key(key)?)?)?;
        Ok(Self { cluster: cluster.to_owned(), pem: input::text(certificate).map_err(PemError::Text)?, issuer })
    }

    /// Issues a certificate with a new key for `identity`. It is valid from an hour ago for [`CERTIFICATE_DAYS`].
    ///
    /// # Errors
    /// [`AuthorityError::Identity`] or [`AuthorityError::Cluster`] if the identity is invalid or belongs to another
    /// cluster.
    pub fn issue(&self, identity: Identity) -> Result<Issued, AuthorityError> {
        self.issue_valid(identity, valid_for(DAY * CERTIFICATE_DAYS))
    }

    /// Issues a certificate like [`Authority::issue`], but with this validity, in whole seconds.
    ///
    /// # Errors
    /// As [`Authority::issue`]; also if a certificate can't express these times.
    pub fn issue_valid(&self, identity: Identity, validity: Validity) -> Result<Issued, AuthorityError> {
        self.issue_with(identity, Trust::Full, validity)
    }

    /// Issues a certificate like [`Authority::issue`], for an edge that the cluster confines to its own work.
    ///
    /// # Errors
    /// As [`Authority::issue`]; also if the identity is not that of an edge.
    pub fn issue_confined(&self, identity: Identity) -> Result<Issued, AuthorityError> {
        self.issue_with(identity, Trust::Confined, valid_for(DAY * CERTIFICATE_DAYS))
    }

    fn issue_with(&self, identity: Identity, trust: Trust, validity: Validity) -> Result<Issued, AuthorityError> {
        let params = self.params(&identity, trust, validity)?;
        let key = generate_key()?;
        let certificate = params.signed_by(&key, &self.issuer)?.pem();
        Ok(Issued { identity, certificate, key: key.serialize_pem() })
    }

    /// Signs the key in `request` (PKCS#10, DER) for `identity`, and returns the certificate in PEM. Everything else
    /// in the request is ignored.
    ///
    /// # Errors
    /// As [`Authority::issue_valid`]; also if the request isn't signed by its own key.
    pub fn sign(&self, identity: Identity, request: &[u8], validity: Validity) -> Result<String, AuthorityError> {
        self.sign_with(identity, Trust::Full, request, validity)
    }

    /// Signs like [`Authority::sign`], and writes `trust` into the certificate.
    ///
    /// # Errors
    /// As [`Authority::sign`]; also if another role than edge is to be confined.
    pub fn sign_with(
        &self,
        identity: Identity,
        trust: Trust,
        request: &[u8],
        validity: Validity,
    ) -> Result<String, AuthorityError> {
        let params = self.params(&identity, trust, validity)?;
        Ok(params.signed_by(&public_key(request)?, &self.issuer)?.pem())
    }

    /// Returns an error if this authority can't issue certificates for `identity`.
    pub(crate) fn check(&self, identity: &Identity) -> Result<(), AuthorityError> {
        identity.check()?;
        if identity.cluster != self.cluster {
            return Err(AuthorityError::Cluster { authority: self.cluster.clone(), asked: identity.cluster.clone() });
        }
        Ok(())
    }

    /// Returns the authority's own certificate in DER.
    pub(crate) fn der(&self) -> Vec<u8> {
        let certificates = pem::certificates(self.pem.as_bytes());
        certificates.expect("the certificate was parsed or generated by the constructor").swap_remove(0).to_vec()
    }

    /// Returns the authority's private key in DER.
    pub(crate) fn key_der(&self) -> Vec<u8> {
        self.issuer.key().serialize_der()
    }

    /// Returns the authority's private key in PEM.
    pub(crate) fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Returns the hash by which tokens identify the authority.
    pub(crate) fn hash(&self) -> [u8; 32] {
        Sha256::digest(self.der()).into()
    }

    fn params(
        &self,
        identity: &Identity,
        trust: Trust,
        validity: Validity,
    ) -> Result<CertificateParams, AuthorityError> {
        self.check(identity)?;
        node_params(identity, trust, fresh_serial()?, validity)
    }

    /// Returns the authority's own certificate in PEM, which every node must trust.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Returns the cluster for whose nodes this authority issues certificates.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }
}

impl Issued {
    /// Writes `<name>.pem` and `<name>.key` (mode 0600) to `dir`, which is created if necessary. Returns both paths.
    ///
    /// # Errors
    /// [`AuthorityError::Taken`] or [`AuthorityError::File`].
    pub fn write(&self, dir: &Path) -> Result<(PathBuf, PathBuf), AuthorityError> {
        let certificate = dir.join(format!("{}.pem", self.identity.name));
        let key = dir.join(format!("{}.key", self.identity.name));
        let existing = std::fs::read(&certificate).ok().and_then(|bytes| pem::certificates(&bytes).ok());
        let is_other_kind = |der: &[u8]| match Identity::from_certificate(der) {
            Ok(identity) => identity.is_user() != self.identity.is_user(),
            Err(_) => cluster_of(der).is_some(),
        };
        if existing.iter().flatten().any(|der| is_other_kind(der)) {
            return Err(AuthorityError::Taken(certificate));
        }
        write_public(&certificate, &self.certificate)?;
        write_private(&key, &self.key)?;
        Ok((certificate, key))
    }
}

/// Issues a certificate with a new key for a [hosted node](crate::hosted), and signs it with the key of its host.
pub(crate) fn issue_hosted(
    identity: Identity,
    host: &LeafCertificate,
    host_key: &PrivateKeyDer<'_>,
) -> Result<Issued, AuthorityError> {
    let mut issuer = CertificateParams::new(Vec::new())?;
    issuer.distinguished_name = distinguished_name(&host.identity.name);
    let issuer = Issuer::new(issuer, key_pair(host_key)?);
    let params = node_params(&identity, host.trust, SerialNumber::from_slice(&host.serial.0), host.validity)?;
    let key = generate_key()?;
    let certificate = params.signed_by(&key, &issuer)?.pem();
    Ok(Issued { identity, certificate, key: key.serialize_pem() })
}

fn node_params(
    identity: &Identity,
    trust: Trust,
    serial: SerialNumber,
    validity: Validity,
) -> Result<CertificateParams, AuthorityError> {
    let mut params = CertificateParams::new(vec![trust.dns_name(identity)?])?;
    params.distinguished_name = distinguished_name(&identity.name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    // A node uses the same certificate as client and as server.
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    params.serial_number = Some(serial);
    set_validity(&mut params, validity)?;
    Ok(params)
}

/// Generates an Ed25519 key in version 1 of PKCS#8 (RFC 8410, section 7). `rcgen` would write version 2, which also
/// holds the public key, and which OpenSSL 3.0 and many other programs can't read.
fn generate_key() -> Result<KeyPair, AuthorityError> {
    let mut secret = [0; 32];
    SystemRandom::new().fill(&mut secret).map_err(|_| AuthorityError::Entropy)?;
    let der = PrivatePkcs8KeyDer::from([ED25519_PKCS8_PREFIX, &secret].concat());
    Ok(KeyPair::from_pkcs8_der_and_sign_algo(&der, &PKCS_ED25519)?)
}

/// Creates a private key, and returns it in PEM.
///
/// # Errors
/// [`AuthorityError::Entropy`].
pub fn new_key() -> Result<String, AuthorityError> {
    Ok(generate_key()?.serialize_pem())
}

/// Creates a private key. Returns it in PEM, with a signing request in DER.
pub(crate) fn request() -> Result<(String, Vec<u8>), AuthorityError> {
    let key = new_key()?;
    let request = request_for(&key)?;
    Ok((key, request))
}

/// Creates a signing request (PKCS#10, DER) for a private key in PEM. The request contains no identity: the authority
/// knows the owner of the key by other means.
///
/// # Errors
/// [`AuthorityError::Certificate`] if the key is invalid.
pub fn request_for(key: &str) -> Result<Vec<u8>, AuthorityError> {
    request_of(&pem::private_key(key.as_bytes())?)
}

pub(crate) fn request_of(key: &PrivateKeyDer<'_>) -> Result<Vec<u8>, AuthorityError> {
    let request = CertificateParams::new(Vec::new())?.serialize_request(&key_pair(key)?)?;
    Ok(request.der().to_vec())
}

/// Parses a private key in any format that `tls.key` supports.
fn key_pair(key: &PrivateKeyDer<'_>) -> Result<KeyPair, AuthorityError> {
    let key = pem::to_pkcs8(key).ok_or(rcgen::Error::CouldNotParseKeyPair)?;
    Ok(KeyPair::try_from(key)?)
}

/// Returns the public key of a request, after checking that the request is signed with it.
pub(crate) fn public_key(request: &[u8]) -> Result<rcgen::PublicKey, AuthorityError> {
    Ok(CertificateSigningRequestParams::from_der(&request.to_vec().into())?.public_key)
}

/// Generates a random serial number. By default, the number would be derived from the key, which a node keeps when it
/// renews its certificate. Then revoking the old certificate would also revoke the new one.
fn fresh_serial() -> Result<SerialNumber, AuthorityError> {
    let mut bytes = [0; 16];
    SystemRandom::new().fill(&mut bytes).map_err(|_| AuthorityError::Entropy)?;
    // Positive and always of the same length (RFC 5280, section 4.1.2.2).
    bytes[0] = bytes[0] & 0x3f | 0x40;
    Ok(SerialNumber::from_slice(&bytes))
}

/// Replaces a certificate file atomically, so that a crash leaves either the old or the new one.
///
/// # Errors
/// [`AuthorityError::File`].
pub fn write_certificate(path: &Path, pem: &str) -> Result<(), AuthorityError> {
    write_public(path, pem)
}

fn authority_name(cluster: &str) -> String {
    format!("{cluster}.tiebeam")
}

fn distinguished_name(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

/// Returns a validity from an hour ago until `span` from now. The clocks of nodes differ, and a node whose clock is
/// behind would refuse a certificate that starts now.
#[must_use]
pub fn valid_for(span: Duration) -> Validity {
    let now = tiebeam_world::wall_clock_ms();
    let ms = i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
    Validity { from_ms: now.saturating_sub(3_600_000), until_ms: now.saturating_add(ms) }
}

fn set_validity(params: &mut CertificateParams, validity: Validity) -> Result<(), AuthorityError> {
    let time = |ms: i64| {
        OffsetDateTime::from_unix_timestamp(ms / 1000).map_err(|_| AuthorityError::Certificate(rcgen::Error::Time))
    };
    params.not_before = time(validity.from_ms)?;
    params.not_after = time(validity.until_ms)?;
    Ok(())
}

fn cluster_of(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let name = certificate.subject().iter_common_name().next()?.as_str().ok()?;
    name.strip_suffix(".tiebeam").map(str::to_owned)
}

fn write_public(path: &Path, text: &str) -> Result<(), AuthorityError> {
    write(path, text.as_bytes(), 0o644)
}

fn write_private(path: &Path, text: &str) -> Result<(), AuthorityError> {
    write(path, text.as_bytes(), 0o600)
}

/// Replaces a file atomically. The file has `mode` from its first byte on.
pub(crate) fn write(path: &Path, bytes: &[u8], mode: u32) -> Result<(), AuthorityError> {
    let attempt = || {
        let dir = path.parent().unwrap_or_else(|| Path::new("."));
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let partial = path.with_extension("partial");
        let _ = std::fs::remove_file(&partial);
        let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(&partial)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        std::fs::rename(&partial, path)
    };
    attempt().map_err(|source| AuthorityError::File { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use tiebeam_wire::{NodeId, Role};

    use super::*;
    use crate::{Credentials, DenyList, DenyListEntry};

    fn ada() -> Identity {
        Identity { node: NodeId(1), name: "ada".into(), role: Role::Core, cluster: "skies".into() }
    }

    #[test]
    fn certificate_replaces_only_one_of_its_own_kind() {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::create(dir.path(), "skies").unwrap();
        let user = Identity { node: Identity::USER, role: Role::Admin, ..ada() };
        let is_written = |of: &Identity, name: &str| match authority
            .issue(Identity { name: name.to_owned(), ..of.clone() })
            .unwrap()
            .write(dir.path())
        {
            Err(AuthorityError::Taken(_)) => false,
            written => written.is_ok(),
        };
        assert!(!is_written(&user, "ca") && !is_written(&ada(), "ca"));
        for (first, second, name) in [(&user, &ada(), "a"), (&ada(), &user, "b")] {
            assert!(is_written(first, name) && !is_written(second, name) && is_written(first, name));
        }
        Authority::load(dir.path()).unwrap();
    }

    #[test]
    fn issued_certificate_names_its_node_after_the_authority_is_reloaded() {
        let dir = tempfile::tempdir().unwrap();
        Authority::create(dir.path(), "skies").unwrap();
        let authority = Authority::load(dir.path()).unwrap();
        let (certificate, key) = authority.issue(ada()).unwrap().write(&dir.path().join("nodes")).unwrap();
        let credentials = Credentials::load(&dir.path().join("ca.pem"), &certificate, &key).unwrap();
        assert_eq!(credentials.identity(), &ada());
        for private in [key, dir.path().join("ca.key")] {
            let mode = std::fs::metadata(&private).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{}", private.display());
        }
    }

    /// Fails if a key had another form than the example of RFC 8410, the only one that OpenSSL 3.0 reads.
    #[test]
    fn keys_are_written_in_version_1_of_pkcs8() {
        let (authority, authority_key) = Authority::generate("skies").unwrap();
        for key in [authority_key, authority.issue(ada()).unwrap().key, request().unwrap().0] {
            let lines: Vec<&str> = key.lines().collect();
            assert_eq!((lines.len(), lines[1].len(), &lines[1][..21]), (3, 64, "MC4CAQAwBQYDK2VwBCIEI"));
        }
    }

    /// A second authority would exclude every node with a certificate of the first.
    #[test]
    fn authority_is_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        Authority::create(dir.path(), "skies").unwrap();
        assert!(matches!(Authority::create(dir.path(), "skies"), Err(AuthorityError::Exists(_))));
    }

    /// Revoking an old certificate must not exclude a node that has renewed it.
    #[test]
    fn renewed_certificate_has_a_new_serial_number() {
        let authority = Authority::ephemeral("skies").unwrap();
        let (key, request) = request().unwrap();
        let renew = || {
            let certificate = authority.sign(ada(), &request, valid_for(DAY)).unwrap();
            Credentials::from_pem(authority.pem().as_bytes(), certificate.as_bytes(), key.as_bytes()).unwrap()
        };
        let old = renew();
        let new = renew();
        let mut denied = DenyList::default();
        denied.insert(DenyListEntry::Serial(old.serial().clone())).unwrap();
        assert!(denied.denies(&old.leaf, None).is_some());
        assert_eq!(denied.denies(&new.leaf, None), None);
    }

    #[test]
    fn node_of_another_cluster_gets_no_certificate() {
        let authority = Authority::ephemeral("seas").unwrap();
        assert!(matches!(authority.issue(ada()), Err(AuthorityError::Cluster { .. })));
    }
}
