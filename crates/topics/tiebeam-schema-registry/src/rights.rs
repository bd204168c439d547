//! Decides who may use a subject: rights to a topic include its subjects.

use axum::http::Extensions;
use tiebeam_admin::LimitedCaller;
use tiebeam_api::Role;
use tiebeam_rights::{Action, ResourceType};

/// The subjects that the sender of a request may use. Each check fails with a [`SubjectRefused`].
#[derive(Clone, Debug)]
pub(crate) struct SubjectRights {
    /// None if the caller has the role of the route.
    limited: Option<LimitedCaller>,
}

/// Says who lacks which right to schemas.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct SubjectRefused(String);

impl SubjectRights {
    /// Returns the rights of a request that has passed the access check, unless its sender has none to any topic.
    pub(crate) fn of(request: &Extensions) -> Result<Self, SubjectRefused> {
        let Some(caller) = LimitedCaller::of(request) else { return Ok(Self { limited: None }) };
        if !caller.permissions().allows_any(Action::Describe, ResourceType::Topic) {
            return Err(SubjectRefused(format!("{} or an ACL for a topic", caller.lacks_role(Role::Viewer))));
        }
        Ok(Self { limited: Some(caller) })
    }

    /// Returns the name of the sender, if only ACLs admit it.
    pub(crate) fn limited_user(&self) -> Option<&str> {
        self.limited.as_ref().map(LimitedCaller::name)
    }

    /// Checks the right to read the versions of `subject`, which the readers and the writers of its topic have.
    pub(crate) fn check_read(&self, subject: &str) -> Result<(), SubjectRefused> {
        self.check(Role::Viewer, Action::Describe, subject)
    }

    /// Checks the right to add versions to `subject`, which the writers of its topic have.
    pub(crate) fn check_write(&self, subject: &str) -> Result<(), SubjectRefused> {
        self.check(Role::Operator, Action::Write, subject)
    }

    /// Checks the right to read the schema `id` whichever subjects have it.
    pub(crate) fn check_read_any(&self, id: u32) -> Result<(), SubjectRefused> {
        self.check_role(Role::Viewer, &format!("or an ACL for a topic whose subjects have schema {id}"))
    }

    /// Checks the right to choose ids. No ACL gives it, since all topics share the ids.
    pub(crate) fn check_import(&self) -> Result<(), SubjectRefused> {
        self.check_role(Role::Operator, "to choose the id of a schema")
    }

    fn check_role(&self, role: Role, detail: &str) -> Result<(), SubjectRefused> {
        match &self.limited {
            Some(caller) => Err(SubjectRefused(format!("{} {detail}", caller.lacks_role(role)))),
            None => Ok(()),
        }
    }

    fn check(&self, role: Role, action: Action, subject: &str) -> Result<(), SubjectRefused> {
        let topic = topic_of(subject);
        if self.limited.as_ref().is_none_or(|caller| caller.permissions().allows(action, ResourceType::Topic, topic)) {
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
