//! The dashboard's page of bindings, connections and substitutions.

use futures::FutureExt as _;
use maud::{Html, html};
use tiebeam_admin::Access;
use tiebeam_api::binding::{Bindings, origin};
use tiebeam_api::operations::{DeleteBinding, GetBindings};
use tiebeam_dashboard::elements::empty;
use tiebeam_dashboard::{
    Actions, Address, Context, Done, Fields, Group, Page, PageError, Pages, ResourceKind, View, link, resource,
};
use tiebeam_secrets::redacted_url;

/// A binding, a connection or a substitution.
struct Row {
    kind: &'static str,
    name: String,
    target: String,
}

const BINDINGS: ResourceKind = ResourceKind::new("bindings").with_link(|_| Some(link("bindings", &[])));

pub(crate) fn pages() -> Pages {
    let page = Page::new("bindings", Access::VIEWER, |context, address| view(context, address).boxed())
        .on_submit(Access::ADMINISTRATOR, |context, address, fields| change(context, address, fields).boxed());
    Pages::from_iter([page.in_navigation(Group::Workflows, "Bindings", None)])
        .with_kinds(&[BINDINGS])
        .with_hidden_kinds(&["connections", "substitutions"])
}

async fn view(context: &Context, address: &Address) -> Result<View, PageError> {
    let rows = rows(context.ask(GetBindings::new()).await?);
    let unreadable = resource::problems_where(context, |problem| {
        problem.object.kind == "resource" && problem.object.name.starts_with("bindings/")
    });
    let view = View::new("bindings", "Bindings").part("problems", unreadable.await);
    let spec =
        if rows.is_empty() { Html::default() } else { resource::spec(context, address, GetBindings::new()).await };
    let rows = resource::listing(address, rows, |row| row.name.clone(), |rows| table(context, rows))?;
    Ok(view.part("bindings", rows).part("spec", spec))
}

async fn change(context: &Context, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let action = address.require("do")?;
    if action != "delete" {
        return Err(PageError::unknown_action(action));
    }
    let name = address.require("name")?;
    resource::check_unused(context, fields, "bindings", name).await?;
    context.run(DeleteBinding::new(name)).await?;
    Ok(Done::new(link("bindings", &[]), resource::DELETED))
}

fn rows(all: Bindings) -> Vec<Row> {
    let mut rows = Vec::new();
    for (name, binding) in all.bindings {
        let connection = binding.connection.map(|name| format!(", with connection {name}")).unwrap_or_default();
        rows.push(Row { kind: "binding", name, target: format!("{}{connection}", binding.to) });
    }
    for (name, connection) in all.connections {
        rows.push(Row { kind: "connection", name, target: connection.hosts.join(", ") });
    }
    for (name, value) in all.substitutions {
        let target = if value.contains("://") { origin(&redacted_url(&value)).to_owned() } else { value };
        rows.push(Row { kind: "substitution", name, target });
    }
    rows
}

fn table(context: &Context, rows: &[Row]) -> Html {
    if rows.is_empty() {
        let hint = " says what does the tasks that workflows address to services of AWS.";
        return empty("No bindings", html! { code { "tiebeam workflow bind FILE" } (hint) });
    }
    html! {
        div.scroll { table {
            thead { tr { th { "Name" } th { "Kind" } th { "Leads to" } th {} } }
            tbody { @for row in rows { tr data-key={ (row.kind) " " (row.name) } {
                td { (row.name) } td { (row.kind) } td { (row.target) } td { (actions(context, row)) }
            } } }
        } }
    }
}

fn actions(context: &Context, row: &Row) -> Html {
    let mut actions = Actions::new(context, link("bindings", &[("name", &row.name)]));
    actions.offer::<DeleteBinding>("delete", "Delete", resource::delete_button(row.kind));
    actions.render()
}
