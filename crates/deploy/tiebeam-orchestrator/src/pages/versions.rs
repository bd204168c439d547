//! The versions on the page of a deployment, each with its changes.

use maud::{Html, html};
use serde_json::{Value, json};
use tiebeam_api::deployment::{DeploymentDetails, DeploymentView};
use tiebeam_dashboard::elements::{Tone, state, time};
use tiebeam_dashboard::spec_changes;
use tiebeam_deployments::Version;

/// How many digits of a hash are shown.
const HASH_DIGITS: usize = 12;

/// Lists the versions. `stored` has them with their specs, the oldest first; none if the user may not read specs.
pub(super) fn table(details: &DeploymentDetails, stored: Option<&[Version]>) -> Html {
    html! {
        h2 { "Versions" }
        div.scroll { table {
            thead { tr { th.n { "Version" } th { "Runs" } th { "Applied" } @if stored.is_some() { th { "Changes" } } } }
            tbody { @for version in &details.versions { tr data-key=(version.version) {
                td.n { (version.version) }
                td {
                    div.mono { (version.runs) @if let Some(digest) = &version.image_digest { div.soft { (digest) } } }
                    (mark(&details.deployment, version.version))
                }
                td { (time(version.at_ms)) div.soft { "by " (version.by) } }
                @if let Some(stored) = stored { td { (changes(stored, version.version)) } }
            } } }
        } }
        @if stored.is_none() { p.soft { "The changes between versions need the role administrator." } }
    }
}

fn mark(deployment: &DeploymentView, number: u64) -> Html {
    if deployment.rolled_back.as_ref().is_some_and(|failed| failed.version == number) {
        return state(Tone::Bad, "failed");
    }
    html! { @if deployment.version == number { (state(Tone::Good, "current")) } }
}

/// Compares a version with the stored one before it.
fn changes(stored: &[Version], number: u64) -> Html {
    let Some([before, version]) = stored.windows(2).find(|pair| pair[1].number == number) else {
        return html! { span.soft { @if number == 1 { "The first version" } @else { "The earlier versions aren't kept" } } };
    };
    match spec_changes::between(&shown_spec(before), &shown_spec(version)) {
        Some(changes) => html! { div.soft { "Since version " (before.number) ":" } (changes) },
        None => html! { span.soft { "The same spec as version " (before.number) } },
    }
}

fn shown_spec(version: &Version) -> Value {
    let mut spec = json!(version.spec);
    // These change without a new version, and a roll-back doesn't restore them.
    spec["count"] = Value::Null;
    spec["scale"] = Value::Null;

    for pointer in ["/files/sha256", "/module/sha256"] {
        if let Some(Value::String(hash)) = spec.pointer_mut(pointer) {
            *hash = hash.chars().take(HASH_DIGITS).collect();
        }
    }
    spec
}
