//! The rules that a route's file must follow. The node also checks its expressions, and that its source and its target
//! exist.

use std::collections::BTreeSet;

use http::{HeaderName, HeaderValue, Uri};
use serde_json::Value;

use super::spec::{RouteSource, RouteSpec, RouteTarget};
use crate::deployment::TimeSpan;
use crate::deployment::check::{InvalidSpec, check_name, check_secret_path, check_size, is_name, read, require};

/// The number of records of one partition that a route sends at a time. A higher number is refused.
pub const CONCURRENCY_MAX: u32 = 256;

/// The number of further attempts of a record. A higher number is refused.
pub const RETRIES_MAX: usize = 100;

/// The longest pause and the longest timeout.
const SPAN_MAX: TimeSpan = TimeSpan::from_secs(3_600);

/// The longest name of a workflow that is registered as code.
const WORKFLOW_BYTES_MAX: usize = 128;

/// The headers that the node or the connection sets.
const OWN_HEADERS: [&str; 8] =
    ["connection", "content-length", "host", "idempotency-key", "te", "transfer-encoding", "upgrade", "via"];

type Checked = Result<(), InvalidSpec>;

impl RouteSpec {
    /// Reads and [checks](Self::check) a spec.
    ///
    /// # Errors
    /// Names the first key that is unknown, missing or invalid.
    pub fn from_json(json: &Value) -> Result<Self, InvalidSpec> {
        for (table, keys) in [("from", "topic or events"), ("to", "topic, workflow, workflow_code, service or webhook")]
        {
            let has_one = |value: &Value| value.as_object().is_some_and(|fields| fields.len() == 1);
            require!(json.get(table).is_none_or(has_one), table, "expected a table with one key: {keys}");
        }
        let spec: Self = read(json)?;
        spec.check().map(|()| spec)
    }

    /// Checks that each key is within its limits, and takes effect together with the others.
    ///
    /// # Errors
    /// Names the first key that doesn't.
    pub fn check(&self) -> Result<(), InvalidSpec> {
        check_size(self)?;
        check_name(&self.name)?;
        if let RouteSource::Events(kinds) = &self.from {
            require!(!kinds.is_empty(), "from.events", "it is empty; write it like [\"node\", \"alarm.raised\"]");
            for kind in kinds {
                let is_kind = is_name(kind, "-_.") && !kind.split('.').any(str::is_empty);
                require!(is_kind, "from.events", "{kind:?} is not a kind; \"node\" includes all kinds below it");
            }
        }
        let Self { concurrency, retries, timeout, .. } = self;
        let is_in_range = (1..=CONCURRENCY_MAX).contains(concurrency);
        require!(is_in_range, "concurrency", "{concurrency} is not between 1 and {CONCURRENCY_MAX}");
        require!(retries.len() <= RETRIES_MAX, "retries", "it has more than {RETRIES_MAX} pauses");
        require!(retries.iter().all(|pause| *pause <= SPAN_MAX), "retries", "a pause is longer than {SPAN_MAX}");
        require!(timeout.ms > 0 && *timeout <= SPAN_MAX, "timeout", "{timeout} is not between 1ms and {SPAN_MAX}");
        let has_effect = self.workflow_id.is_none() || self.to.is_workflow();
        require!(has_effect, "workflow_id", "it has no effect, since the route starts no workflow");
        self.check_target()?;
        self.check_headers()
    }

    /// The messages don't quote addresses: in a malformed one, nobody can tell which part is secret.
    fn check_target(&self) -> Checked {
        match &self.to {
            RouteTarget::Topic(_) => {
                require!(self.concurrency == 1, "concurrency", "it has no effect, since a topic gets batches in order");
            }
            RouteTarget::Workflow(_) => {}
            RouteTarget::Model { name, .. } => crate::model::check_model_name("to.model.name", name)?,
            RouteTarget::Actor(method) => {
                let is_name = |name: &str| (1..=WORKFLOW_BYTES_MAX).contains(&name.len());
                let ends = method.split_once('/').zip(method.rsplit_once('/'));
                let is_valid = ends.is_some_and(|((kind, _), (_, name))| is_name(kind) && is_name(name));
                require!(is_valid && !method.contains("//"), "to.actor", "expected KIND/METHOD or KIND/KEY/METHOD");
            }
            RouteTarget::WorkflowCode(name) => {
                let is_valid = (1..=WORKFLOW_BYTES_MAX).contains(&name.len());
                require!(is_valid, "to.workflow_code", "expected a name of 1 to {WORKFLOW_BYTES_MAX} bytes");
            }
            RouteTarget::Service(service) => {
                let (name, path) = service.split_once('/').unwrap_or((service, ""));
                let is_valid = check_name(name).is_ok() && format!("/{path}").parse::<Uri>().is_ok();
                require!(is_valid, "to.service", "expected the name of a deployment, or NAME/PATH");
            }
            RouteTarget::Webhook(url) => {
                let url = url.parse::<Uri>().unwrap_or_default();
                let host = url.host().unwrap_or_default();
                let is_valid = matches!(url.scheme_str(), Some("http" | "https")) && !host.is_empty();
                require!(is_valid, "to.webhook", "expected a URL that begins with http:// or https://");

                let authority = url.authority().map_or("", |authority| authority.as_str());
                let hint = "put the header Authorization into [secrets]";
                require!(!authority.contains('@'), "to.webhook", "it has a user or a password; {hint}");
                require!(authority == host || url.port().is_some(), "to.webhook", "its port is not valid");
            }
        }
        Ok(())
    }

    fn check_headers(&self) -> Checked {
        let is_http = matches!(self.to, RouteTarget::Webhook(_) | RouteTarget::Service(_));
        let mut names = BTreeSet::new();
        for (table, headers) in [("headers", &self.headers), ("secrets", &self.secrets)] {
            for (name, value) in headers {
                let key = format!("{table}.{name}");
                let lower = name.to_ascii_lowercase();
                require!(is_http, table, "only webhooks and services get headers");
                require!(HeaderName::try_from(name).is_ok(), key, "this is not the name of a header");
                require!(!OWN_HEADERS.contains(&&*lower), key, "the node sets this header");
                require!(names.insert(lower), key, "this header is set twice");
                require!(HeaderValue::try_from(value).is_ok(), key, "it contains a control character");
            }
        }
        self.secrets.iter().try_for_each(|(name, path)| check_secret_path(name, path))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn with(changes: Value) -> Result<RouteSpec, String> {
        let mut spec = json!({ "name": "a", "from": { "topic": "t" }, "to": { "webhook": "https://a.example/key" } });
        changes.as_object().unwrap().iter().for_each(|(key, value)| spec[key] = value.clone());
        RouteSpec::from_json(&spec).map_err(|error| error.to_string())
    }

    #[test]
    fn values_at_the_limits_are_accepted() {
        let retries = vec!["1h"; RETRIES_MAX];
        let spec = with(json!({ "concurrency": CONCURRENCY_MAX, "retries": retries, "timeout": "1h" })).unwrap();
        assert_eq!(RouteSpec::from_json(&serde_json::to_value(&spec).unwrap()), Ok(spec));
    }

    #[test]
    fn errors_name_the_key_and_quote_no_address() {
        for (changes, expected) in [
            (json!({ "filtr": "a" }), "filtr: unknown key; did you mean filter?"),
            (json!({ "name": "A b" }), "name: \"A b\" is not a name"),
            (json!({ "from": "orders" }), "from: expected a table with one key: topic or events"),
            (json!({ "to": { "topic": "a", "service": "b" } }), "to: expected a table with one key"),
            (json!({ "from": { "events": [] } }), "from.events: it is empty"),
            (json!({ "from": { "events": ["node.*"] } }), "from.events: \"node.*\" is not a kind"),
            (json!({ "to": { "webhook": "a.example/sesame" } }), "to.webhook: expected a URL"),
            (json!({ "to": { "webhook": "http://a:sesame@b.example" } }), "to.webhook: it has a user or a password"),
            (json!({ "to": { "webhook": "http://b.example:70000/sesame" } }), "to.webhook: its port is not valid"),
            (json!({ "to": { "service": "shop/a sesame" } }), "to.service: expected the name of a deployment"),
            (json!({ "to": { "topic": "a" }, "headers": { "A": "b" } }), "headers: only webhooks and services"),
            (json!({ "headers": { "Via": "b" } }), "headers.Via: the node sets this header"),
            (json!({ "headers": { "A": "sesame\r\nB: c" } }), "headers.A: it contains a control character"),
            (json!({ "headers": { "A": "b" }, "secrets": { "a": "tiebeam/secrets/a" } }), "secrets.a: this header is"),
            (json!({ "secrets": { "A": "sesame" } }), "secrets.A: expected the path of a setting below"),
            (json!({ "concurrency": CONCURRENCY_MAX + 1 }), "concurrency: 257 is not between 1 and 256"),
            (json!({ "to": { "topic": "a" }, "concurrency": 2 }), "concurrency: it has no effect"),
            (json!({ "retries": vec!["1s"; RETRIES_MAX + 1] }), "retries: it has more than 100 pauses"),
            (json!({ "timeout": "0s" }), "timeout: 0ms is not between 1ms and 1h"),
            (json!({ "filter": "a".repeat(40_000) }), "the file: it has 40"),
        ] {
            let error = with(changes).unwrap_err();
            assert!(error.starts_with(expected) && !error.contains("sesame"), "{error}");
        }
    }

    #[test]
    fn targets_are_shown_without_their_paths() {
        let shown = |to: Value| with(json!({ "to": to })).unwrap().to.to_string();
        assert_eq!(shown(json!({ "webhook": "https://a.example:81/b?c=d" })), "webhook https://a.example:81");
        assert_eq!(shown(json!({ "service": "shop/orders?key=1" })), "service shop");
    }
}
