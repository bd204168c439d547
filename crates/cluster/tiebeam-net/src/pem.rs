//! Finds certificates and keys in files that openssl and people write: PEM with other text, parameters and blocks
//! around them, saved by any editor, or plain DER.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::input::{self, TextError};

/// Labels of certificates (`X509_*` in openssl's pem.h).
const CERTIFICATES: [&str; 3] = ["CERTIFICATE", "X509 CERTIFICATE", "TRUSTED CERTIFICATE"];
/// Labels of private keys: PKCS#8, PKCS#1 and SEC1.
const KEYS: [&str; 3] = ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"];

/// Describes why a text contains no certificate or key. It never repeats the text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PemError {
    /// The bytes are neither text nor DER.
    #[error("{0}")]
    Text(#[doc(hidden)] TextError),
    /// The text contains no PEM block.
    #[error("not in PEM: no line is -----BEGIN ...-----")]
    NoBlock,
    /// There are PEM blocks, but none of the required type.
    #[error("expected {expected}, found {found}")]
    OtherKind {
        /// The type of PEM block that was required, in words.
        expected: &'static str,
        /// The labels of all blocks.
        found: String,
    },
    /// A block isn't closed, or its content isn't base64.
    #[error("{label} that begins in line {line} is damaged: {why}")]
    Damaged {
        /// The label of the block.
        label: String,
        /// The line in which it begins, from 1.
        line: usize,
        /// What is wrong.
        why: &'static str,
    },
    /// The private key is encrypted with a passphrase, for which a node can't ask.
    #[error(
        "private key is encrypted with a passphrase, and a node can't ask for one; hint: write it without: \
         openssl pkey -in ENCRYPTED.key -out NODE.key"
    )]
    Encrypted,
}

struct Block<'a> {
    label: &'a str,
    /// The line in which it begins, from 1.
    line: usize,
    /// The base64 content, without headers.
    content: String,
    is_encrypted: bool,
}

/// Returns all certificates in order.
pub(crate) fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    if is_der(bytes) {
        return Ok(vec![CertificateDer::from(bytes.to_vec())]);
    }
    let text = input::text(bytes).map_err(PemError::Text)?;
    let blocks = blocks(&text)?;
    let certificates = blocks.iter().filter(|block| CERTIFICATES.contains(&block.label)).map(|block| {
        let certificate: CertificateDer<'static> = block.decode("CERTIFICATE")?;
        // In a trusted certificate, openssl's trust settings may follow.
        let rest = X509Certificate::from_der(&certificate).map_or(0, |(rest, _)| rest.len());
        Ok(certificate[..certificate.len() - rest].to_vec().into())
    });
    let certificates: Vec<_> = certificates.collect::<Result<_, _>>()?;
    if certificates.is_empty() { Err(other_kind("a certificate", &blocks)) } else { Ok(certificates) }
}

/// Writes certificates in PEM.
pub(crate) fn encode(certificates: &[CertificateDer<'_>]) -> String {
    let mut text = String::new();
    for certificate in certificates {
        text.push_str("-----BEGIN CERTIFICATE-----\n");
        for line in certificate.chunks(48) {
            BASE64_STANDARD.encode_string(line, &mut text);
            text.push('\n');
        }
        text.push_str("-----END CERTIFICATE-----\n");
    }
    text
}

/// Returns the first private key.
pub(crate) fn private_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    if is_der(bytes) {
        let key = PrivateKeyDer::try_from(bytes.to_vec());
        return key.map_err(|_| PemError::OtherKind { expected: "a private key", found: "other DER".to_owned() });
    }
    let text = input::text(bytes).map_err(PemError::Text)?;
    let blocks = blocks(&text)?;
    if let Some(block) = blocks.iter().find(|block| KEYS.contains(&block.label) && !block.is_encrypted) {
        return block.decode(block.label);
    }
    let is_encrypted = blocks.iter().any(|block| block.is_encrypted || block.label == "ENCRYPTED PRIVATE KEY");
    if is_encrypted { Err(PemError::Encrypted) } else { Err(other_kind("a private key", &blocks)) }
}

/// Returns whether the bytes are exactly one DER sequence, like certificates and keys.
fn is_der(bytes: &[u8]) -> bool {
    match bytes {
        [0x30, 0x82, high, low, rest @ ..] => usize::from(u16::from_be_bytes([*high, *low])) == rest.len(),
        [0x30, 0x81, length, rest @ ..] | [0x30, length @ ..=0x7f, rest @ ..] => usize::from(*length) == rest.len(),
        _ => false,
    }
}

impl Block<'_> {
    /// Decodes the content as the type that `label` stands for.
    fn decode<T: PemObject>(&self, label: &str) -> Result<T, PemError> {
        let pem = format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", self.content);
        T::from_pem_slice(pem.as_bytes()).map_err(|_| self.damaged("its content isn't base64"))
    }

    fn damaged(&self, why: &'static str) -> PemError {
        PemError::Damaged { label: self.label.to_owned(), line: self.line, why }
    }
}

fn other_kind(expected: &'static str, blocks: &[Block<'_>]) -> PemError {
    let labels: Vec<_> = blocks.iter().map(|block| block.label).collect();
    PemError::OtherKind { expected, found: labels.join(", ") }
}

/// Splits a text into its PEM blocks (RFC 7468, section 2), and ignores text between them.
fn blocks(text: &str) -> Result<Vec<Block<'_>>, PemError> {
    let mut blocks = Vec::new();
    let mut open: Option<Block<'_>> = None;
    for (index, line) in text.lines().map(input::value).enumerate() {
        let label = |edge: &str| line.strip_prefix(edge)?.strip_suffix("-----");
        if let Some(block) = &mut open {
            match label("-----END ") {
                Some(end) if end == block.label => blocks.extend(open.take()),
                _ if line.starts_with("-----") => return Err(block.damaged("it has no end")),
                // These are headers from before PKCS#8 (RFC 1421, section 4.6.1.1).
                _ if line.contains(':') => block.is_encrypted |= line.contains("ENCRYPTED"),
                _ => block.content.push_str(line),
            }
        } else if let Some(label) = label("-----BEGIN ") {
            open = Some(Block { label, line: index + 1, content: String::new(), is_encrypted: false });
        }
    }

    match open {
        Some(block) => Err(block.damaged("it has no end")),
        None if blocks.is_empty() => Err(PemError::NoBlock),
        None => Ok(blocks),
    }
}

/// Converts a key in any of the three formats to PKCS#8, the only one that `rcgen` can use for signing.
pub(crate) fn to_pkcs8(key: &PrivateKeyDer<'_>) -> Option<Vec<u8>> {
    // AlgorithmIdentifiers of RFC 8017 (rsaEncryption) and RFC 5480 (id-ecPublicKey on P-256 or P-384).
    const RSA: &[u8] = b"\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
    const P256: &[u8] = b"\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
    const P384: &[u8] = b"\x30\x10\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x05\x2b\x81\x04\x00\x22";
    let secret = key.secret_der();
    let algorithm = match key {
        PrivateKeyDer::Pkcs8(_) => return Some(secret.to_vec()),
        PrivateKeyDer::Pkcs1(_) => RSA,
        // The structure is [30 length] 02 01 01 04 length. The length of the secret number determines the curve.
        PrivateKeyDer::Sec1(_) => match secret.windows(5).find(|at| at.starts_with(&[2, 1, 1, 4]))?[4] {
            32 => P256,
            48 => P384,
            _ => return None,
        },
        _ => return None,
    };
    Some(der(0x30, &[b"\x02\x01\x00", algorithm, &der(0x04, secret)].concat()))
}

fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let length = &length[length.iter().take_while(|byte| **byte == 0).count()..];
    let head = match length {
        [] => vec![tag, 0],
        [short @ ..=0x7f] => vec![tag, *short],
        long => [&[tag, 0x80 | u8::try_from(long.len()).expect("a length has at most 8 bytes")], long].concat(),
    };
    [head, content.to_vec()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::Authority;

    fn pem() -> String {
        Authority::ephemeral("skies").unwrap().pem().to_owned()
    }

    #[test]
    fn certificates_are_found_however_they_were_saved() {
        let one = pem();
        let two = pem();
        let expected = certificates(format!("{one}{two}").as_bytes()).unwrap();
        assert_eq!(expected.len(), 2);
        let around = format!("subject=/CN=a\nBag Attributes: 1\n{one}\n\n# the other one\n{two}the end");
        let indented = format!("{one}{two}").lines().map(|line| format!("  {line}  \r\n")).collect::<String>();
        let marked = format!("\u{feff}{}", format!("{one}{two}").replace('\n', "\r\n"));
        let old = format!("{one}{two}").replace(" CERTIFICATE", " X509 CERTIFICATE");
        for text in [around, indented, marked, old] {
            assert_eq!(certificates(text.as_bytes()), Ok(expected.clone()), "{text}");
        }
        assert_eq!(certificates(&expected[0]), Ok(expected[..1].to_vec()), "DER");
    }

    #[test]
    fn invalid_certificate_is_refused_with_the_cause() {
        let one = pem();
        let error = |text: &str| certificates(text.as_bytes()).unwrap_err().to_string();
        assert_eq!(error("hello"), "not in PEM: no line is -----BEGIN ...-----");
        assert_eq!(error(&one.replace("CERTIFICATE", "PUBLIC KEY")), "expected a certificate, found PUBLIC KEY");
        let cut = error(&format!("\n{}", &one[..one.len() - 20]));
        assert_eq!(cut, "CERTIFICATE that begins in line 2 is damaged: it has no end");
        let damaged = error(&one.replacen("\nMII", "\n!!!", 1));
        assert_eq!(damaged, "CERTIFICATE that begins in line 1 is damaged: its content isn't base64");
    }

    #[test]
    fn encrypted_key_is_reported_as_encrypted() {
        let new = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nMII=\n-----END ENCRYPTED PRIVATE KEY-----\n";
        let old = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nMII=\n\
                   -----END RSA PRIVATE KEY-----\n";
        for text in [new, old] {
            assert_eq!(private_key(text.as_bytes()).unwrap_err(), PemError::Encrypted);
        }
    }
}
