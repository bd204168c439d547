//! Separates the credentials of the cluster from those of an application. With the former, an instance could act as its
//! caller.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, COOKIE, SET_COOKIE};
use http::{HeaderMap, HeaderName, HeaderValue};

/// Carries a token while the application needs `Authorization` itself.
const TOKEN: HeaderName = HeaderName::from_static("tiebeam-token");

/// The number of hexadecimal digits at the end of each token that Tiebeam issues.
const TOKEN_DIGITS: usize = 64;

/// A token that came with a request.
pub(super) struct Token {
    pub(super) text: String,
    /// Whether it is the password of the scheme `Basic`, which browsers also send for the pages of other sites.
    pub(super) is_password: bool,
}

/// Removes the token from a request that needs one, and returns it.
pub(super) fn take_token(headers: &mut HeaderMap) -> Option<Token> {
    match headers.remove(TOKEN) {
        Some(value) => Some(Token { text: value.to_str().ok()?.to_owned(), is_password: false }),
        None => parse_authorization(&headers.remove(AUTHORIZATION)?),
    }
}

/// Removes all that looks like a credential of the cluster. Browsers send the dashboard's cookie to every port of its
/// host.
pub(super) fn remove_from_request(headers: &mut HeaderMap) {
    headers.remove(TOKEN);
    if headers.get_all(AUTHORIZATION).iter().filter_map(parse_authorization).any(|token| is_issued(&token.text)) {
        headers.remove(AUTHORIZATION);
    }
    let cookies = || headers.get_all(COOKIE).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    if !cookies().any(is_dashboard_cookie) {
        return;
    }
    let others: Vec<&[u8]> = cookies().filter(|cookie| !is_dashboard_cookie(cookie)).map(<[u8]>::trim_ascii).collect();
    let others = HeaderValue::from_bytes(&others.join(b"; ".as_slice()));
    headers.remove(COOKIE);
    if let Some(others) = others.ok().filter(|others| !others.is_empty()) {
        headers.insert(COOKIE, others);
    }
}

/// Keeps an answer from replacing the dashboard's cookie.
pub(super) fn remove_from_response(headers: &mut HeaderMap) {
    let cookies = headers.get_all(SET_COOKIE);
    if cookies.iter().any(|cookie| is_dashboard_cookie(cookie.as_bytes())) {
        let others: Vec<_> = cookies.iter().filter(|cookie| !is_dashboard_cookie(cookie.as_bytes())).cloned().collect();
        headers.remove(SET_COOKIE);
        for cookie in others {
            headers.append(SET_COOKIE, cookie);
        }
    }
}

fn parse_authorization(value: &HeaderValue) -> Option<Token> {
    let (scheme, rest) = value.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(Token { text: rest.trim().to_owned(), is_password: false });
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let pair = STANDARD.decode(rest.trim()).ok()?;
    let pair = String::from_utf8_lossy(&pair);
    let (_user, password) = pair.split_once(':')?;
    Some(Token { text: password.to_owned(), is_password: true })
}

fn is_issued(token: &str) -> bool {
    token.starts_with("tiebeam-") && token.bytes().rev().take_while(u8::is_ascii_hexdigit).count() == TOKEN_DIGITS
}

fn is_dashboard_cookie(cookie: &[u8]) -> bool {
    let rest = cookie.trim_ascii().strip_prefix(tiebeam_admin::COOKIE.as_bytes());
    rest.is_some_and(|rest| rest.trim_ascii().starts_with(b"="))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(lines: &[(&str, &str)]) -> HeaderMap {
        lines
            .iter()
            .map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse::<HeaderValue>().unwrap()))
            .collect()
    }

    #[test]
    fn credentials_of_the_cluster_are_removed_and_those_of_the_application_stay() {
        let token = format!("tiebeam-user-{}", "a".repeat(TOKEN_DIGITS));
        for authorization in [format!("bearer {token}"), format!("Basic {}", STANDARD.encode(format!("ada:{token}")))] {
            let mut sent = headers(&[
                ("authorization", &authorization),
                ("tiebeam-token", &token),
                ("cookie", "a=1; tiebeam-token=x"),
                ("cookie", "tiebeam-tokens=2"),
            ]);
            remove_from_request(&mut sent);
            assert_eq!(sent, headers(&[("cookie", "a=1; tiebeam-tokens=2")]));
        }
        let mut sent = headers(&[("authorization", "Bearer tiebeam-demo"), ("tiebeam-token", &token)]);
        assert_eq!(take_token(&mut sent).unwrap().text, token);
        remove_from_request(&mut sent);
        assert_eq!(sent, headers(&[("authorization", "Bearer tiebeam-demo")]));

        let mut answered = headers(&[("set-cookie", "tiebeam-token =x; Path=/"), ("set-cookie", "a=1")]);
        remove_from_response(&mut answered);
        assert_eq!(answered, headers(&[("set-cookie", "a=1")]));
    }
}
