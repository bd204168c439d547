//! Keeps the secrets in the URL of a task out of its errors.

use std::fmt;

use hyper::Uri;
use percent_encoding::percent_decode_str;
use tiebeam_states::definition::redacted_url;

/// Shorter parts of a URL aren't taken for secrets, since they are common in any text.
const SECRET_BYTES_MIN: usize = 6;

/// Maximum number of parts of a URL that are removed from a text, the longest ones. Each is a pass over the text.
const SECRETS_MAX: usize = 64;

/// The URL of a request. It is displayed with its scheme, host and port alone, since webhooks have keys in their paths.
pub(super) struct Endpoint(pub(super) Uri);

impl Endpoint {
    /// Replaces the password and the values of the query in a text, such as an error page that quotes the request.
    pub(super) fn redact(&self, text: &str) -> String {
        let user = self.0.authority().and_then(|authority| authority.as_str().rsplit_once('@'));
        let user = user.into_iter().flat_map(|(user, _)| user.split(':'));
        let query = self.0.query().into_iter().flat_map(|query| query.split('&'));
        let values = query.map(|pair| pair.split_once('=').map_or(pair, |(_, value)| value));
        let mut secrets: Vec<&str> = user.chain(values).filter(|part| part.len() >= SECRET_BYTES_MIN).collect();
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        secrets.into_iter().take(SECRETS_MAX).fold(text.to_owned(), |text, secret| {
            let text = text.replace(secret, "***");
            let plain = percent_decode_str(secret).decode_utf8_lossy();
            if plain.len() >= SECRET_BYTES_MIN { text.replace(&*plain, "***") } else { text }
        })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let url = redacted_url(&self.0.to_string());
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        write!(f, "{scheme}://{}", rest.split('/').next().unwrap_or_default())
    }
}
