//! The quotas of users and clients.

use maud::{Html, html};
use tiebeam_api::operations::{DeleteQuota, ListQuotas, SetQuota};
use tiebeam_api::rights::Quota;

use super::tab;
use crate::actions::Actions;
use crate::address::{Address, link};
use crate::context::Context;
use crate::elements::{empty, size};
use crate::form::{Done, Fields};
use crate::page_error::PageError;
use crate::resource;
use crate::view::View;

pub(super) async fn list(context: &Context, address: &Address) -> Result<View, PageError> {
    let quotas = context.ask(ListQuotas::new()).await?;
    let quotas =
        resource::listing(address, quotas, |quota| quota.subject.to_string(), |quotas| table(context, quotas))?;
    Ok(tab("Quotas").part("actions", form(context, "")).part("quotas", quotas))
}

pub(super) fn table(context: &Context, quotas: &[Quota]) -> Html {
    if quotas.is_empty() {
        return empty("No quotas", "A quota limits the records that pass through each node.");
    }
    html! {
        div.scroll { table {
            thead { tr { th { "Applies to" } th.n { "Produce" } th.n { "Fetch" } th {} } }
            tbody { @for quota in quotas { (row(context, quota)) } }
        } }
    }
}

fn row(context: &Context, quota: &Quota) -> Html {
    let user = quota.subject.user.as_deref().unwrap_or_default();
    let client = quota.subject.client.as_deref().unwrap_or_default();
    let mut actions = Actions::new(context, link("quotas", &[("user", user), ("client", client)]));
    actions.offer::<DeleteQuota>("delete", "Delete", html! { button.danger { "Delete this quota" } });
    let rate = |limit: Option<u64>| limit.map_or_else(|| "no limit".to_owned(), |bytes| format!("{}/s", size(bytes)));
    html! {
        tr data-key=(quota.subject) {
            td { (quota.subject) }
            td.n { (rate(quota.produce_bytes_per_second)) }
            td.n { (rate(quota.fetch_bytes_per_second)) }
            td { (actions.render()) }
        }
    }
}

pub(super) fn form(context: &Context, user: &str) -> Html {
    let set = html! {
        label { "User, or * for each" input name="user" value=(user); }
        label { "Client id, or * for each" input name="client"; }
        label { "Produce per second" input name="produce" placeholder="10MiB"; }
        label { "Fetch per second" input name="fetch" placeholder="10MiB"; }
        button.main { "Set the quota" }
    };
    let mut actions = Actions::new(context, "quotas");
    actions.offer::<SetQuota>("set", "Set a quota", set);
    actions.render()
}

pub(super) async fn change(context: &Context, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    match address.require("do")? {
        "set" => {
            let quota = SetQuota::new()
                .user(fields.text("user"))
                .client(fields.text("client"))
                .produce_bytes_per_second(fields.size("produce")?)
                .fetch_bytes_per_second(fields.size("fetch")?);
            context.run(quota).await?
        }
        "delete" => context.run(DeleteQuota::new().user(address.get("user")).client(address.get("client"))).await?,
        other => return Err(PageError::unknown_action(other)),
    };
    Ok(Done::new(link("quotas", &[]), resource::STORED))
}
