//! The digests that definitions can ask for.

use md5::{Digest, Md5};
use sha1::Sha1;
use sha2::{Sha256, Sha384, Sha512};

/// The digest of `data` in hexadecimal, without leading zeros, as AWS Step Functions writes it. None if `algorithm` is
/// unknown.
pub(crate) fn hex(data: &str, algorithm: &str) -> Option<String> {
    let digest = match algorithm {
        "MD5" => Md5::digest(data).to_vec(),
        "SHA-1" => Sha1::digest(data).to_vec(),
        "SHA-256" => Sha256::digest(data).to_vec(),
        "SHA-384" => Sha384::digest(data).to_vec(),
        "SHA-512" => Sha512::digest(data).to_vec(),
        _ => return None,
    };
    Some(hex::encode(digest).trim_start_matches('0').to_owned())
}
