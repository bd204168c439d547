//! Addresses of pages. All pages are siblings, so that relative links work below any path of a reverse proxy, and names
//! that may contain slashes are parameters.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use axum::extract::Query;
use axum::http::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::page_error::PageError;

/// A page with its parameters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Address {
    page: String,
    query: BTreeMap<String, String>,
}

impl Address {
    /// Reads the parameters of a request for `page`, which is empty for the first page.
    pub fn new(page: &str, uri: &Uri) -> Self {
        let query = Query::try_from_uri(uri).map(|Query(query)| query).unwrap_or_default();
        Self { page: page.to_owned(), query }
    }

    /// Reads the page and the parameters of a request.
    pub(crate) fn of(uri: &Uri) -> Self {
        Self::new(uri.path().trim_start_matches('/'), uri)
    }

    /// Returns the name of the page, which is empty for the first one.
    pub fn page(&self) -> &str {
        &self.page
    }

    /// Returns a parameter; an empty one counts as missing, since forms send all their fields.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Takes a parameter out, so that links to the same page don't have it.
    pub(crate) fn remove(&mut self, name: &str) -> Option<String> {
        self.query.remove(name)
    }

    /// Returns a required parameter.
    pub fn require(&self, name: &str) -> Result<&str, PageError> {
        self.get(name).ok_or_else(|| PageError::Invalid(format!("parameter {name} is missing in the address")))
    }

    /// Returns a parameter that is a number.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, PageError> {
        let read = |value: &str| {
            value.parse().map_err(|_| PageError::Invalid(format!("parameter {name} is {value:?}, expected a number")))
        };
        self.get(name).map(read).transpose()
    }

    /// Links to the same page with some parameters changed; an empty value removes one.
    pub fn with(&self, changes: &[(&str, &str)]) -> String {
        let mut query = self.query.clone();
        query.extend(changes.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        Self { page: self.page.clone(), query }.to_string()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let query: Vec<_> = self.query.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        f.write_str(&link(&self.page, &query))
    }
}

/// Links to a page; empty parameters are left out.
pub fn link(page: &str, query: &[(&str, &str)]) -> String {
    let mut link = if page.is_empty() { "./".to_owned() } else { page.to_owned() };
    for (number, (name, value)) in query.iter().filter(|(_, value)| !value.is_empty()).enumerate() {
        link.push(if number == 0 { '?' } else { '&' });
        encode(name, &mut link);
        link.push('=');
        encode(value, &mut link);
    }
    link
}

fn encode(text: &str, link: &mut String) {
    const ENCODED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/').remove(b':').remove(b',');
    link.extend(utf8_percent_encode(text, ENCODED));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a special character in a name makes a link point to something else.
    #[test]
    fn names_round_trip_through_links() {
        for name in ["a/b", "a b&c=d#e?f%g+h", "\u{fc}\n\"<>'", "..", "order:17,2"] {
            let link = link("workflow", &[("id", name), ("at", "")]);
            assert!(!link.contains(['"', '<', ' ', '#', '+', '\n']), "{link}");
            let address = Address::new("workflow", &format!("/{link}").parse().expect("the address is valid"));
            assert_eq!((address.get("id"), address.get("at")), (Some(name), None));
            assert_eq!(address.to_string(), link);
        }
    }

    #[test]
    fn parameters_are_changed_and_checked() {
        let address = Address::new("keys", &"/keys?prefix=a/&after=b&limit=x".parse().expect("the address is valid"));
        assert_eq!(address.with(&[("after", ""), ("limit", "2")]), "keys?limit=2&prefix=a/");
        assert!(address.number::<u32>("limit").is_err());
        assert_eq!(address.number::<u32>("missing").expect("a missing parameter is not an error"), None);
        assert_eq!(link("", &[]), "./");
    }
}
