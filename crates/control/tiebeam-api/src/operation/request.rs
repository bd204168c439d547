//! Converts between operations and HTTP requests.

use std::borrow::Cow;
use std::fmt::{Display, Write as _};
use std::str::FromStr;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::format::BodyFormat;
use super::{Declaration, Location};

/// All characters but the unreserved ones (RFC 3986, 2.3).
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The same for a parameter that takes the rest of a path.
const ENCODED_IN_PATH: &AsciiSet = &ENCODED.remove(b'/');

/// A request doesn't match the declaration of its operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidRequest(String);

/// Builds the HTTP request of an operation.
#[derive(Debug)]
pub struct RequestWriter {
    declaration: &'static Declaration,
    path: String,
    query: String,
    body: Bytes,
}

impl RequestWriter {
    pub(super) fn new(declaration: &'static Declaration) -> Self {
        Self { declaration, path: declaration.path.to_owned(), query: String::new(), body: Bytes::new() }
    }

    /// Sets a parameter of the path.
    pub fn path(&mut self, name: &str, value: &dyn Display) {
        let encoded = |set| utf8_percent_encode(&value.to_string(), set).to_string();
        self.path = self.path.replace(&format!("{{{name}}}"), &encoded(ENCODED));
        self.path = self.path.replace(&format!("{{*{name}}}"), &encoded(ENCODED_IN_PATH));
    }

    /// Adds a parameter to the query.
    pub fn query(&mut self, name: &str, value: &dyn Display) {
        let separator = if self.query.is_empty() { '?' } else { '&' };
        // Writing into a string never fails.
        let _ = write!(self.query, "{separator}{name}={}", utf8_percent_encode(&value.to_string(), ENCODED));
    }

    /// Sets the body.
    pub fn body<T, F: BodyFormat<T>>(&mut self, value: &T) {
        self.body = F::encode(value);
    }

    pub(super) fn finish(self) -> Result<http::Request<Bytes>, InvalidRequest> {
        let Self { declaration, path, query, body } = self;
        let mut request = http::Request::builder().method(&declaration.method).uri(path + &query);
        if let Some(body) = &declaration.body {
            request = request.header(CONTENT_TYPE, body.content.media_type);
        }
        request.body(body).map_err(|error| InvalidRequest(format!("parameters can't be sent: {error}")))
    }
}

/// Reads an operation from an HTTP request.
#[derive(Debug)]
pub struct RequestReader<'a> {
    parameters: Vec<(Cow<'a, str>, Cow<'a, str>)>,
    body: Bytes,
}

impl<'a> RequestReader<'a> {
    /// Takes the decoded parameters of the path, the query as it was sent, and the body.
    ///
    /// # Errors
    /// Returns [`InvalidRequest`] if the request has a parameter twice, or anything that the operation doesn't take.
    pub fn new(
        declaration: &Declaration,
        path: impl IntoIterator<Item = (&'a str, &'a str)>,
        query: &'a str,
        body: Bytes,
    ) -> Result<Self, InvalidRequest> {
        let in_query = declaration.parameters.iter().filter(|parameter| parameter.location != Location::Path);
        let known = in_query.map(|parameter| parameter.name);
        let refuse = |what: String| {
            let names = known.clone().collect::<Vec<_>>().join(", ");
            let takes = if names.is_empty() { "no parameters".to_owned() } else { format!("the parameters {names}") };
            Err(InvalidRequest(format!("{what}; {} {} takes {takes}", declaration.method, declaration.template())))
        };

        let mut parameters: Vec<_> = path.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        // Load balancers and scrapers add parameters of their own, and a refusal would mark the node as down.
        let query = if declaration.is_probe || declaration.path == "/metrics" { "" } else { query };
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            if !known.clone().any(|known| known == name) {
                return refuse(format!("parameter {name:?} is unknown"));
            }
            if parameters.iter().any(|(earlier, _)| *earlier == name) {
                return Err(InvalidRequest(format!("parameter {name} is given twice")));
            }
            parameters.push((name, value));
        }

        // Some clients send an empty object with every POST.
        if declaration.body.is_none() && !matches!(body.trim_ascii(), b"" | b"{}") {
            return refuse("no body is expected".to_owned());
        }
        Ok(Self { parameters, body })
    }

    /// Returns a parameter that a request may leave out.
    ///
    /// # Errors
    /// Returns [`InvalidRequest`] if its value isn't a `T`.
    pub fn optional<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, InvalidRequest> {
        let Some((_, text)) = self.parameters.iter().find(|(given, _)| given == name) else { return Ok(None) };
        text.parse().map(Some).map_err(|error| InvalidRequest(format!("parameter {name} is {text:?}: {error}")))
    }

    /// Returns a parameter that a request must have.
    ///
    /// # Errors
    /// Returns [`InvalidRequest`] if it is missing, or if its value isn't a `T`.
    pub fn required<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T, InvalidRequest> {
        self.optional(name)?.ok_or_else(|| InvalidRequest(format!("parameter {name} is missing")))
    }

    /// Returns the body.
    ///
    /// # Errors
    /// Returns [`InvalidRequest`] if it isn't a `T`.
    pub fn body<T, F: BodyFormat<T>>(&self, name: &str) -> Result<T, InvalidRequest> {
        F::decode(&self.body).map_err(|reason| InvalidRequest(format!("{name} can't be read: {reason}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Operation;
    use crate::operations::{CreateTopic, GetWorkflow, GrantLease, PutKey, RetryWorkflow, RunTransaction};

    fn read<O: Operation>(path: &[(&str, &str)], query: &str, body: &'static str) -> Result<O, String> {
        let request = RequestReader::new(O::DECLARATION, path.iter().copied(), query, body.into());
        request.and_then(|request| O::read(&request)).map_err(|error| error.to_string())
    }

    /// Fails if a character of a key or an id changes the meaning of an address.
    #[test]
    fn parameters_are_encoded_and_read_back() {
        let put = PutKey::new("a/b c?{key}", "v").revision(7);
        let request = put.to_request().unwrap();
        assert_eq!(format!("{} {}", request.method(), request.uri()), "PUT /api/kv/a/b%20c%3F%7Bkey%7D?revision=7");
        assert_eq!(read(&[("key", "a/b c?{key}")], "revision=7", "v"), Ok(put));
        assert_eq!(GetWorkflow::new("a/b").to_request().unwrap().uri(), "/api/workflows/a%2Fb");
        assert!(GetWorkflow::new("a".repeat(70_000)).to_request().is_err());
    }

    /// Fails if a typing error in a request is ignored, or if the error doesn't help to correct it.
    #[test]
    fn requests_that_do_not_match_their_declaration_are_refused() {
        let put = |query| read::<PutKey>(&[("key", "a")], query, "").unwrap_err();
        assert_eq!(
            put("revison=1"),
            "parameter \"revison\" is unknown; PUT /api/kv/{key} takes the parameters revision, lease"
        );
        assert!(put("key=b").starts_with("parameter \"key\" is unknown"));
        assert_eq!(put("lease=1&lease=2"), "parameter lease is given twice");
        assert_eq!(put("lease=x"), "parameter lease is \"x\": invalid digit found in string");
        assert_eq!(read::<GrantLease>(&[], "", "").unwrap_err(), "parameter ms is missing");
        assert_eq!(
            read::<RetryWorkflow>(&[("id", "a")], "", "{\"all\": true}").unwrap_err(),
            "no body is expected; POST /api/workflows/{id}/retry takes no parameters"
        );
        let error = read::<RunTransaction>(&[], "", "{\"than\": []}").unwrap_err();
        assert!(error.contains("unknown field `than`, expected one of `compare`, `then`, `else`"), "{error}");
    }

    #[test]
    fn empty_pairs_and_empty_bodies_are_accepted() {
        assert!(read::<RetryWorkflow>(&[("id", "a")], "&", "{}").is_ok());
        assert_eq!(read::<CreateTopic>(&[("topic", "a")], "", "").map(|create| create.options.partitions), Ok(1));
    }
}
