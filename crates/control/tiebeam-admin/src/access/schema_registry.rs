//! Decides who may use a subject, and adapts the access check to the requests and errors of Confluent's clients.

use axum::Json;
use axum::extract::Request;
use axum::http::{Extensions, HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use tiebeam_api::Role;
use tiebeam_rights::{Action, Permissions, ResourceType};

use super::ByAcls;
use super::caller::Caller;
use super::origin::header_text;
use super::sdk::ReadOnly;
use crate::chain::Chain;
use crate::problem::{self, PROBLEM_JSON};

/// The path below which a node serves the REST API of Confluent's Schema Registry.
pub const SCHEMA_REGISTRY_PATH: &str = "/schema-registry";

/// The subjects that the sender of a request may use. Each check fails with a [`SubjectRefused`].
#[derive(Clone, Debug)]
pub struct SubjectRights {
    /// None if the caller has the role of the route.
    limited: Option<(Caller, Permissions)>,
}

/// Says who lacks which right to schemas.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct SubjectRefused(String);

impl SubjectRights {
    /// Returns the rights of a request that has passed the access check, unless its sender has none to any topic.
    pub fn of(request: &Extensions) -> Result<Self, SubjectRefused> {
        let Some(ByAcls(permissions)) = request.get::<ByAcls>() else { return Ok(Self { limited: None }) };
        let caller = request.get::<Caller>().cloned().unwrap_or(Caller::Unknown);
        if !permissions.allows_any(Action::Describe, ResourceType::Topic) {
            return Err(SubjectRefused(format!("{} or an ACL for a topic", caller.lacks_role(Role::Viewer))));
        }
        Ok(Self { limited: Some((caller, permissions.clone())) })
    }

    /// Returns the name of the sender, if only ACLs admit it.
    #[must_use]
    pub fn limited_user(&self) -> Option<&str> {
        self.limited.as_ref().map(|(caller, _)| caller.name())
    }

    /// Checks the right to read the versions of `subject`, which the readers and the writers of its topic have.
    pub fn check_read(&self, subject: &str) -> Result<(), SubjectRefused> {
        self.check(Role::Viewer, Action::Describe, subject)
    }

    /// Checks the right to add versions to `subject`, which the writers of its topic have.
    pub fn check_write(&self, subject: &str) -> Result<(), SubjectRefused> {
        self.check(Role::Operator, Action::Write, subject)
    }

    /// Checks the right to read the schema `id` whichever subjects have it.
    pub fn check_read_any(&self, id: u32) -> Result<(), SubjectRefused> {
        self.check_role(Role::Viewer, &format!("or an ACL for a topic whose subjects have schema {id}"))
    }

    /// Checks the right to choose ids. No ACL gives it, since all topics share the ids.
    pub fn check_import(&self) -> Result<(), SubjectRefused> {
        self.check_role(Role::Operator, "to choose the id of a schema")
    }

    fn check_role(&self, role: Role, detail: &str) -> Result<(), SubjectRefused> {
        match &self.limited {
            Some((caller, _)) => Err(SubjectRefused(format!("{} {detail}", caller.lacks_role(role)))),
            None => Ok(()),
        }
    }

    fn check(&self, role: Role, action: Action, subject: &str) -> Result<(), SubjectRefused> {
        let topic = topic_of(subject);
        if self.limited.as_ref().is_none_or(|(_, permissions)| permissions.allows(action, ResourceType::Topic, topic)) {
            return Ok(());
        }
        self.check_role(role, &format!("or an ACL that allows {action} on topic {topic:?}, and none that denies it"))
    }
}

/// Serializers name a subject after its topic, a hyphen, and `key`, `value` or the name of a record. The capital of that
/// name tells it from the end of a shared subject, such as `common-types.proto`.
fn topic_of(subject: &str) -> &str {
    let Some((topic, suffix)) = subject.rsplit_once('-') else { return subject };
    let is_record = suffix.rsplit('.').next().is_some_and(|name| name.starts_with(char::is_uppercase));
    if is_record || matches!(suffix, "key" | "value") { topic } else { subject }
}

pub(crate) async fn adapt(mut request: Request, next: impl Chain) -> Response {
    let Some(path) = request.uri().path().strip_prefix(SCHEMA_REGISTRY_PATH) else { return next.run(request).await };

    let is_lookup = path.strip_prefix("/subjects/").is_some_and(|subject| !subject.contains('/'));
    if request.method() == "POST" && (is_lookup || path.starts_with("/compatibility/")) {
        request.extensions_mut().insert(ReadOnly);
    }
    if let Some(bearer) = header_text(request.headers(), "authorization").and_then(password_as_bearer) {
        request.headers_mut().insert(header::AUTHORIZATION, bearer);
    }

    let answer = next.run(request).await;
    let status = answer.status();
    let kind = header_text(answer.headers(), "content-type").unwrap_or_default();
    if status.is_success() || (kind.contains("json") && kind != PROBLEM_JSON) {
        return answer;
    }

    let (mut head, body) = answer.into_parts();
    let body = problem::read(body).await;
    let message = problem::reason(&body).unwrap_or_else(|| String::from_utf8_lossy(&body).into_owned());
    let message = if message.is_empty() { status.to_string() } else { message };
    head.headers.remove(header::CONTENT_LENGTH);
    head.headers.remove(header::CONTENT_TYPE);
    (head, Json(json!({ "error_code": status.as_u16(), "message": message }))).into_response()
}

/// These clients sign in by HTTP's basic scheme. The password is the token, which alone identifies the user.
fn password_as_bearer(authorization: &str) -> Option<HeaderValue> {
    let credentials = String::from_utf8(STANDARD.decode(authorization.strip_prefix("Basic ")?.trim()).ok()?).ok()?;
    let (_, token) = credentials.split_once(':').filter(|(_, token)| !token.is_empty())?;
    format!("Bearer {token}").try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subject_belongs_to_the_topic_that_serializers_named_it_after() {
        assert_eq!(["a-b-key", "a-b-value", "a-b-shop.Order", "a-b"].map(topic_of), ["a-b"; 4]);
        let shared = ["common-types.proto", "shop.Order"];
        assert_eq!(shared.map(topic_of), shared);
    }
}
