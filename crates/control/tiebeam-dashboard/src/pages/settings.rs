//! The cluster's settings, and the versions of one.

use maud::{Html, html};
use serde_json::Value;
use tiebeam_admin::GuardedKeys;
use tiebeam_api::MASK;
use tiebeam_api::operations::RemoveSetting;
use tiebeam_kv_client::settings::Setting;

use crate::actions::Actions;
use crate::address::{Address, link};
use crate::context::Context;
use crate::elements::{Tone, data, empty, excerpt, finding, pager, time};
use crate::form::{Done, Fields};
use crate::page_error::PageError;
use crate::view::View;
use crate::{resource, secrets};

/// The maximum number of settings of a page.
const ROWS_MAX: usize = 100;

pub(super) async fn list(context: &Context, address: &Address) -> Result<View, PageError> {
    let (mut settings, unreadable) = context.keys().settings().await?;
    let toggle = mask(address, &mut settings);
    let findings = html! {
        @for key in unreadable.iter().take(ROWS_MAX) {
            (finding(Tone::Bad, "unreadable", key, "This key holds no setting. Delete it with tiebeam kv delete."))
        }
    };
    Ok(render(address, &settings)?.part("secrets", toggle).part("unreadable", findings))
}

/// Masks the values of secrets unless the user has asked for them, and returns the link that changes this.
fn mask(address: &Address, settings: &mut [Setting]) -> Html {
    if !secrets::are_revealed(address) {
        for setting in settings.iter_mut().filter(|setting| GuardedKeys::holds_secret(setting)) {
            setting.value = setting.value.as_ref().map(|_| MASK.into());
        }
    }
    html! { @if settings.iter().any(GuardedKeys::holds_secret) { (secrets::toggle(address)) } }
}

fn render(address: &Address, settings: &[Setting]) -> Result<View, PageError> {
    let search = address.get("search").unwrap_or_default();
    let skipped = address.number("skip")?.unwrap_or(0);
    let found: Vec<_> =
        settings.iter().filter(|setting| setting.value.is_some() && setting.path.contains(search)).collect();

    let next = ROWS_MAX.saturating_add(skipped);
    let first = (skipped > 0).then(|| address.with(&[("skip", "")]));
    let next = (next < found.len()).then(|| address.with(&[("skip", &next.to_string())]));

    let filter = html! {
        form.filter {
            label { "Path contains" input type="search" name="search" value=(search); }
            button { "Show" }
        }
    };
    let content = html! {
        @if found.is_empty() { (empty("No settings", html! { "Set one with " code { "tiebeam config set PATH VALUE" } "." })) }
        @else {
            div.scroll { table {
                thead { tr { th { "Path" } th { "Applies to" } th { "Value" } th.n { "Version" } th { "Changed" } th { "By" } } }
                tbody { @for setting in found.iter().skip(skipped).take(ROWS_MAX) {
                    tr data-key={ (setting.node.as_deref().unwrap_or_default()) " " (setting.path) } {
                        td.mono { a href=(setting_link(setting)) { (setting.path) } }
                        td { (applies_to(setting.node.as_deref())) }
                        td.mono { (excerpt(&json(setting.value.as_ref()))) }
                        td.n { (setting.version) }
                        td { (time(setting.at_ms)) }
                        td { (setting.by) }
                    }
                } }
            } }
        }
        (pager(first, next))
    };

    Ok(View::new("settings", "Settings").part("filter", filter).part("settings", content))
}

fn setting_link(setting: &Setting) -> String {
    link("setting", &[("path", &setting.path), ("node", setting.node.as_deref().unwrap_or_default())])
}

fn applies_to(node: Option<&str>) -> String {
    node.map_or_else(|| "all nodes".to_owned(), |node| format!("node {node}"))
}

fn json(value: Option<&Value>) -> String {
    value.map_or_else(|| "removed".to_owned(), ToString::to_string)
}

pub(super) async fn detail(context: &Context, address: &Address) -> Result<View, PageError> {
    let path = address.require("path")?;
    let node = address.get("node");
    let mut versions = context.keys().versions(node, path).await?;
    let toggle = mask(address, &mut versions);
    let mut actions = Actions::new(context, link("setting", &[("path", path), ("node", node.unwrap_or_default())]));
    if versions.first().is_some_and(|newest| newest.value.is_some()) {
        let delete =
            html! { p { "Its versions stay, so you can restore it." } button.danger { "Delete this setting" } };
        actions.offer::<RemoveSetting>("delete", "Delete", delete);
    }
    Ok(render_detail(path, node, &versions).part("secrets", toggle).part("actions", actions.render()))
}

fn render_detail(path: &str, node: Option<&str>, versions: &[Setting]) -> View {
    let restore = |version: &Setting| {
        let node = node.unwrap_or_default();
        let number = version.version.to_string();
        link("setting", &[("path", path), ("node", node), ("do", "restore"), ("version", &number)])
    };

    let now = html! {
        p.soft { "Applies to " (applies_to(node)) }
        @if let Some(value) = versions.first().and_then(|version| version.value.as_ref()) { (data(value.to_string().as_bytes())) }
        @else { p { "The setting was removed." } }
    };
    let rows = html! {
        h2 { "Versions" }
        div.scroll { table {
            thead { tr { th.n { "Version" } th { "Value" } th { "Changed" } th { "By" } th { "" } } }
            tbody { @for (number, version) in versions.iter().enumerate() { tr data-key=(version.version) {
                td.n { (version.version) }
                td.mono { (excerpt(&json(version.value.as_ref()))) }
                td { (time(version.at_ms)) }
                td { (version.by) }
                td { @if number == 0 { span.soft { "current" } } @else { (restore_form(&restore(version), version.version)) } }
            } } }
        } }
    };

    View::of("settings", path).part("now", now).part("versions", rows)
}

fn restore_form(action: &str, version: u64) -> Html {
    html! {
        details data-key="restore" {
            summary { "Restore…" }
            form method="post" action=(action) { button.danger { "Restore version " (version) } }
        }
    }
}

/// Restores a version, or deletes the setting.
pub(super) async fn change(context: &Context, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let path = address.require("path")?;
    let node = address.get("node");
    let action = address.require("do")?;
    if action == "delete" {
        context.run(RemoveSetting::new(path).node(node).by(fields.by())).await?;
        return Ok(Done::new(
            link("setting", &[("path", path), ("node", node.unwrap_or_default())]),
            resource::DELETED,
        ));
    }
    if action != "restore" {
        return Err(PageError::unknown_action(action));
    }
    let version = address.number("version")?.ok_or_else(|| PageError::Invalid("version is missing".to_owned()))?;
    context.keys().roll_back(node, path, version, fields.by()).await?;
    Ok(Done::new(link("setting", &[("path", path), ("node", node.unwrap_or_default())]), "restored"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setting(path: &str, version: u64, value: Option<Value>) -> Setting {
        Setting { path: path.to_owned(), node: None, version, value, by: "ada".to_owned(), at_ms: 1 }
    }

    #[test]
    fn settings_are_searched_and_paged_without_removed_ones() {
        let mut settings: Vec<_> =
            (0..150).map(|number| setting(&format!("a/{number:03}"), 1, Some(number.into()))).collect();
        settings.push(setting("b", 2, None));
        let page = |query: &str| {
            let uri = format!("/settings?{query}").parse().expect("the address is valid");
            render(&Address::new("settings", &uri), &settings).expect("the page renders").parts[1].html.to_string()
        };
        assert!(page("").contains("a/099") && !page("").contains("a/100") && page("").contains("skip=100"));
        assert!(page("skip=100").contains("a/100") && !page("skip=100").contains("Next page"));
        assert!(page("search=b").contains("No settings"));
    }

    #[test]
    fn only_former_versions_can_be_restored() {
        let versions = [setting("a", 2, None), setting("a", 1, Some("<b>".into()))];
        let page = render_detail("a", None, &versions);
        assert!(page.parts[0].html.contains("was removed"));
        assert!(page.parts[1].html.contains("&lt;b&gt;"));
        assert_eq!(page.parts[1].html.matches("<form").count(), 1);
    }
}
