//! Changes a setting of a topic, or deletes the topic.

use std::collections::BTreeMap;

use maud::{Html, html};
use serde_json::Value;
use tiebeam_api::operations::{AlterTopicSettings, DeleteTopic};
use tiebeam_dashboard::elements::choice;
use tiebeam_dashboard::{Actions, Address, Context, Done, Fields, PageError, link, resource};
use tiebeam_topics::settings::SETTINGS;

pub(super) fn forms(context: &Context, topic: &str) -> Html {
    let mut actions = Actions::new(context, link("topic", &[("name", topic)]));
    let names: Vec<&str> = SETTINGS.iter().map(|setting| setting.name).collect();
    let set = html! {
        (choice("Setting", "setting", &names, ""))
        label { "Set to" input name="to" placeholder="its default"; }
        button.main { "Change this setting" }
    };
    actions.offer::<AlterTopicSettings>("set", "Change a setting", set);
    let delete = html! {
        p { "Deletes all its records permanently." }
        label { "Type the name of the topic" input name="confirmation" autocomplete="off" required; }
        (resource::delete_button("topic"))
    };
    actions.offer::<DeleteTopic>("delete", "Delete", delete);
    actions.render()
}

pub(super) async fn set(context: &Context, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let topic = address.require("name")?;
    let value = fields.text("to").map_or(Value::Null, Value::from);
    let settings = BTreeMap::from([(fields.require("setting")?.to_owned(), value)]);
    context.run(AlterTopicSettings::new(topic, settings)).await?;
    Ok(Done::new(link("topic", &[("name", topic)]), resource::STORED))
}

pub(super) async fn delete(context: &Context, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let topic = address.require("name")?;
    if fields.text("confirmation") != Some(topic) {
        return Err(PageError::Invalid(format!("nothing was deleted, since the typed name isn't {topic:?}")));
    }
    resource::check_unused(context, fields, "topics", topic).await?;
    context.run(DeleteTopic::new(topic)).await?;
    Ok(Done::new(link("topics", &[]), resource::DELETED))
}
