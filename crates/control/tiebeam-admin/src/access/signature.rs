//! Verifies requests that are signed as the SDKs of AWS sign them (Signature Version 4).
//!
//! The key id is the name of an account, and the secret is its token, which isn't sent. The algorithm is that of
//! <https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html>.

use std::fmt;

use axum::http::HeaderMap;
use axum::http::request::Parts;
use hmac::{Hmac, KeyInit as _, Mac};
use sha2::{Digest, Sha256};

use super::origin::header_text;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// How far the time of a request may be from that of the node, in milliseconds. For so long, a recorded request can be
/// sent again.
const SKEW_MS_MAX: i64 = 5 * 60 * 1_000;

/// The key from which the signatures of a token are derived. The token can't be computed from it.
#[derive(Clone)]
pub(super) struct SigningKey(pub(super) [u8; 32]);

impl SigningKey {
    /// The first key of a signature is `AWS4` and the secret, and HMAC replaces a key of more than 64 bytes by its hash.
    pub(super) fn of_token(token: &str) -> Self {
        Self(Sha256::digest(format!("AWS4{token}")).into())
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningKey(..)")
    }
}

/// The header `Authorization` of a signed request.
#[derive(Debug)]
pub(super) struct Signature<'a> {
    pub(super) key_id: &'a str,
    /// The date, the region, the service and `aws4_request`, with slashes between them.
    scope: &'a str,
    signed_headers: &'a str,
    signature: &'a str,
}

fn mac(key: &[u8], data: &str) -> Hmac<Sha256> {
    Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length").chain_update(data)
}

impl<'a> Signature<'a> {
    pub(super) fn read(headers: &'a HeaderMap) -> Option<Self> {
        let fields = header_text(headers, "authorization")?.strip_prefix(ALGORITHM)?;
        let field = |name: &str| fields.split(',').find_map(|field| field.trim().strip_prefix(name));
        let (key_id, scope) = field("Credential=")?.split_once('/')?;
        Some(Self { key_id, scope, signed_headers: field("SignedHeaders=")?, signature: field("Signature=")? })
    }

    /// Returns why the signature doesn't prove that the owner of `key` has sent this request at about `now_ms`.
    pub(super) fn verify(&self, key: &SigningKey, head: &Parts, body: &[u8], now_ms: i64) -> Result<(), &'static str> {
        let names = || self.signed_headers.split(';');
        if !["host", "x-amz-target"].iter().all(|needed| names().any(|name| name == *needed)) {
            return Err("it doesn't cover the headers Host and X-Amz-Target");
        }

        // Times in this form are in order as texts.
        let basic = |at_ms: i64| format!("{}Z", &tiebeam_units::format_timestamp(at_ms).replace(['-', ':'], "")[..15]);
        let time = header_text(&head.headers, "x-amz-date").unwrap_or_default();
        if time < basic(now_ms - SKEW_MS_MAX).as_str() || time > basic(now_ms + SKEW_MS_MAX).as_str() {
            return Err("its time is more than 5 minutes from that of the node; hint: check the clocks");
        }
        if !matches!(self.scope.split('/').collect::<Vec<_>>()[..], [date, _, "states", _] if time.get(..8) == Some(date))
        {
            return Err("it is for another day or service");
        }

        let header = |name: &str| {
            let values = head.headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
            let values: Vec<_> = values.map(|value| value.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
            format!("{name}:{}\n", values.join(","))
        };
        let headers = names().map(header).collect::<String>();
        let body = hex::encode(Sha256::digest(body));
        let method = head.method.as_str();
        let path = head.uri.path();
        let query = head.uri.query().unwrap_or_default();
        let request = Sha256::digest([method, path, query, &headers, self.signed_headers, &body].join("\n"));

        let key = self.scope.split('/').fold(key.0, |key, part| mac(&key, part).finalize().into_bytes().into());
        let expected = mac(&key, &[ALGORITHM, time, self.scope, &hex::encode(request)].join("\n"));
        expected.verify_slice(&hex::decode(self.signature).unwrap_or_default()).map_err(|_| {
            "it doesn't match; hint: the secret key must be the token, and a proxy must not change the host or the path"
        })
    }
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    /// The signature is one of botocore.
    #[test]
    fn signature_holds_only_for_its_request_and_its_time() {
        const SIGNED_MS: i64 = 1_730_000_000_000;
        let verify = |action: &str, body: &str, now_ms: i64| {
            let authorization = "AWS4-HMAC-SHA256 Credential=ada/20241027/local/states/aws4_request, \
                                 SignedHeaders=host;x-amz-date;x-amz-target, Signature=9206355c3123eb3f43c01f597ae6241b894199352932d2ac7d9653dbb46b4d7a";
            let request = Request::post("/").header("host", "node:4000").header("x-amz-date", "20241027T033320Z");
            let request = request.header("x-amz-target", action).header("authorization", authorization);
            let (head, ()) = request.body(()).unwrap().into_parts();
            let key = SigningKey::of_token(&"t".repeat(72));
            Signature::read(&head.headers).unwrap().verify(&key, &head, body.as_bytes(), now_ms).is_ok()
        };
        assert!([-SKEW_MS_MAX, 0, SKEW_MS_MAX].into_iter().all(|skew| verify("List", "{}", SIGNED_MS + skew)));
        assert!([-1, 1].into_iter().all(|sign| !verify("List", "{}", SIGNED_MS + sign * (SKEW_MS_MAX + 1_000))));
        assert!(!verify("Delete", "{}", SIGNED_MS) && !verify("List", "{ }", SIGNED_MS));
    }
}
