//! Who may use and change a topic.

use tiebeam_admin::{AccessRole, Call, Need, Problem, Verdict};
use tiebeam_api::Role;
use tiebeam_rights::Action::{self, Alter, AlterConfigs};
use tiebeam_rights::ResourceType::Topic;
use tiebeam_topics::catalog::is_event_topic;

/// Requires `action` on the topic that a request names.
pub(super) fn on_topic(action: Action) -> Need {
    Need::named(action, Topic, "topic")
}

/// Requires the right to change partitions or settings. [`check_acls`] then requires that for each part of the change.
pub(super) fn any_change() -> Need {
    Need::custom(["topic"], |permissions, [topic]| async move {
        let of_settings = Verdict::named(&permissions, AlterConfigs, Topic, topic.as_deref());
        if of_settings.is_met() {
            return Ok(of_settings);
        }
        Ok(Verdict::named(&permissions, Alter, Topic, topic.as_deref()))
    })
}

/// Those whom the audit entries are about must not be able to erase them with a short retention.
pub(super) fn check_may_alter(call: &Call, topic: &str) -> Result<(), Problem> {
    if is_event_topic(topic) && call.caller().role().is_none_or(|role| role < AccessRole::Administrator) {
        return Err(Problem::forbidden(format!("topic {topic} holds events, so this needs the role administrator")));
    }
    Ok(())
}

/// Requires the ACLs for the parts of a change. One without partitions may reset the limits.
pub(super) fn check_acls(call: &Call, topic: &str, has_partitions: bool, has_settings: bool) -> Result<(), Problem> {
    let Some(permissions) = call.acls() else { return Ok(()) };
    let needs = [(Alter, has_partitions), (AlterConfigs, has_settings || !has_partitions)];
    match needs.into_iter().find(|(action, is_needed)| *is_needed && !permissions.allows(*action, Topic, topic)) {
        Some((action, _)) => Err(call.refusal(Role::Operator, &format!("{action} on topic {topic:?}"))),
        None => Ok(()),
    }
}
