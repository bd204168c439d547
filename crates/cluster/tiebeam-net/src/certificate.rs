//! The serial number and validity of a node's certificate.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use rustls_pki_types::CertificateDer;
use tiebeam_wire::Instant;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::identity::{Identity, IdentityError};
use crate::trust::Trust;

/// The maximum size of a serial number in bytes (RFC 5280, section 4.1.2.2).
const SERIAL_BYTES_MAX: usize = 20;

/// The serial number of a certificate, formatted like `openssl x509 -serial`: hexadecimal.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Serial(pub(crate) Vec<u8>);

/// Reports that a text is not a serial number.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("serial number {0:?} is not 1 to 40 hexadecimal digits")]
pub struct ParseSerialError(pub String);

impl Serial {
    /// Takes the number as a certificate has it. Removes leading zeros, which DER adds to keep the number positive.
    #[doc(hidden)]
    #[must_use]
    pub fn new(bytes: &[u8]) -> Self {
        let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
        Self(bytes[zeros..].to_vec())
    }
}

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode_upper(&self.0))
    }
}

impl fmt::Debug for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Serial {
    type Err = ParseSerialError;

    fn from_str(text: &str) -> Result<Self, ParseSerialError> {
        let bad = || ParseSerialError(text.chars().take(64).collect());
        if !(1..=2 * SERIAL_BYTES_MAX).contains(&text.len()) || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(bad());
        }
        let even = format!("{}{text}", if text.len().is_multiple_of(2) { "" } else { "0" });
        Ok(Self::new(&hex::decode(even).map_err(|_| bad())?))
    }
}

/// The period in which a certificate is valid, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The first valid moment.
    pub from_ms: i64,
    /// The first moment after the period.
    pub until_ms: i64,
}

impl Validity {
    pub(crate) fn of(certificate: &X509Certificate<'_>) -> Self {
        let validity = certificate.validity();
        let ms = |time: x509_parser::time::ASN1Time| time.timestamp().saturating_mul(1000);
        Self { from_ms: ms(validity.not_before), until_ms: ms(validity.not_after) }
    }

    /// Reads the period of the first certificate in PEM; none if there is no certificate.
    #[must_use]
    pub fn of_pem(text: &[u8]) -> Option<Self> {
        let certificates = crate::pem::certificates(text).ok()?;
        Some(Self::of(&X509Certificate::from_der(certificates.first()?).ok()?.1))
    }

    /// Returns how much of the period is left at `wall_ms`; zero after its end.
    #[must_use]
    pub fn left(self, wall_ms: i64) -> Duration {
        Duration::from_millis(u64::try_from(self.until_ms.saturating_sub(wall_ms)).unwrap_or(0))
    }

    /// Returns whether the certificate is valid at `wall_ms`.
    #[must_use]
    pub const fn contains(self, wall_ms: i64) -> bool {
        self.from_ms <= wall_ms && wall_ms < self.until_ms
    }

    /// Returns the length of the period.
    #[must_use]
    pub fn span(self) -> Duration {
        self.left(self.from_ms)
    }

    /// Returns the end of the period on the monotonic clock. If connections relied on the wall clock, setting it
    /// forward could end all connections of a cluster at once.
    pub(crate) fn end(self) -> Instant {
        tiebeam_world::now() + self.left(tiebeam_world::wall_clock_ms())
    }
}

/// The place of a certificate in its chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CertificateRole {
    /// It belongs to the node or the server itself.
    Own,
    /// It belongs to an authority, and is sent along.
    Intermediate,
    /// It belongs to an authority that the node trusts.
    Trusted,
}

/// One of the certificates on which handshakes depend.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChainCertificate {
    /// Its place in the chain.
    pub role: CertificateRole,
    /// To whom it was issued, such as `CN=core-1`.
    pub subject: String,
    /// When it is valid.
    pub validity: Validity,
}

impl ChainCertificate {
    /// Describes `chain`, which begins with the own certificate, and the `trusted` authorities.
    pub(crate) fn list(chain: &[CertificateDer<'static>], trusted: &[CertificateDer<'static>]) -> Vec<Self> {
        let describe = |der: &CertificateDer<'_>, role| {
            let (_, certificate) = X509Certificate::from_der(der).ok()?;
            Some(Self { role, subject: certificate.subject().to_string(), validity: Validity::of(&certificate) })
        };
        let mut all = Vec::new();
        all.extend(chain.first().and_then(|der| describe(der, CertificateRole::Own)));
        let intermediates = chain.iter().skip(1).filter(|der| !trusted.contains(der));
        all.extend(intermediates.filter_map(|der| describe(der, CertificateRole::Intermediate)));
        all.extend(trusted.iter().filter_map(|der| describe(der, CertificateRole::Trusted)));
        all
    }
}

/// The parsed certificate of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LeafCertificate {
    pub(crate) identity: Identity,
    pub(crate) trust: Trust,
    pub(crate) serial: Serial,
    pub(crate) validity: Validity,
}

impl LeafCertificate {
    /// Parses a certificate in DER. Doesn't check who signed it.
    pub(crate) fn parse(der: &[u8]) -> Result<Self, IdentityError> {
        let (identity, trust) = Identity::with_trust_from_certificate(der)?;
        let (_, certificate) = X509Certificate::from_der(der).map_err(|_| IdentityError::Certificate)?;
        let validity = Validity::of(&certificate);
        Ok(Self { identity, trust, serial: Serial::new(certificate.raw_serial()), validity })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serial_round_trips_through_text() {
        for text in ["7A0B", "01", "FF"] {
            assert_eq!(text.parse::<Serial>().unwrap().to_string(), text);
        }
        assert_eq!("00007a0b".parse::<Serial>(), "7A0B".parse());
        assert_eq!("A0B".parse::<Serial>(), "0a0b".parse());
        for text in ["", "7A:0B", "x", "+1", &"1".repeat(41)] {
            assert!(text.parse::<Serial>().is_err(), "{text}");
        }
    }

    #[test]
    fn remaining_validity_is_never_negative() {
        let validity = Validity { from_ms: 1000, until_ms: 5000 };
        assert_eq!(validity.left(2000), Duration::from_secs(3));
        assert_eq!(validity.left(9000), Duration::ZERO);
        assert_eq!(validity.span(), Duration::from_secs(4));
        assert_eq!(Validity { from_ms: i64::MAX, until_ms: i64::MIN }.span(), Duration::ZERO);
    }

    #[test]
    fn each_certificate_of_a_chain_is_listed_once_with_its_role() {
        let [own, middle, root] = ["own", "middle", "root"].map(|name| {
            let mut params = rcgen::CertificateParams::default();
            params.distinguished_name.push(rcgen::DnType::CommonName, name);
            params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().clone()
        });
        let listed = ChainCertificate::list(&[own, middle, root.clone()], &[root]);
        let listed: Vec<_> = listed.iter().map(|one| format!("{:?} {}", one.role, one.subject)).collect();
        assert_eq!(listed, ["Own CN=own", "Intermediate CN=middle", "Trusted CN=root"]);
    }
}
