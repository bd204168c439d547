//! The dashboard's pages of models.

use futures::FutureExt as _;
use maud::{Html, html};
use tiebeam_admin::Access;
use tiebeam_api::model::{ModelList, ModelReplicaState, ModelView};
use tiebeam_api::operations::{GetModelSpec, ListModels, LoadModel, RemoveModel, UnloadModel};
use tiebeam_dashboard::elements::{Tone, count, empty, size, state, time, unknown};
use tiebeam_dashboard::{
    Actions, Address, Component, Context, Done, Fields, Group, Page, PageError, Pages, ResourceKind, View, link,
    resource,
};
use tiebeam_declared::Store;

const NOTICES: &[(&str, &str)] = &[
    ("model-loaded", "The model is loaded."),
    ("model-loading", "The model is being loaded."),
    ("model-unloaded", "The model is unloaded after its requests."),
];

const MODELS: ResourceKind =
    ResourceKind::new("models").with_link(|name| Some(link("model", &[("name", name)]))).always_listed();

pub(crate) fn pages(store: &Store) -> Pages {
    Pages::from_iter([
        Page::with_state("models", Access::VIEWER, store, |store, context, at| list(store, context, at).boxed())
            .in_navigation(Group::Applications, "Models", None)
            .in_application(|context| components(context).boxed()),
        Page::new("model", Access::VIEWER, |context, at| detail(context, at).boxed())
            .on_submit(Access::OPERATOR, |context, at, fields| change(context, at, fields).boxed()),
    ])
    .with_notices(NOTICES)
    .with_kinds(&[MODELS])
}

async fn list(store: Store, context: &Context, address: &Address) -> Result<View, PageError> {
    let list = context.ask(ListModels::new()).await?;
    let unreadable = tiebeam_declared::page::unreadable(&store).await?;
    let budgets = budgets(&list);
    Ok(View::new("models", "Models")
        .part("unreadable", unreadable)
        .part("models", resource::listing(address, list.models, |model| model.name.clone(), models)?)
        .part("budgets", budgets))
}

async fn components(context: &Context) -> Result<Vec<Component>, PageError> {
    let list = context.ask(ListModels::new()).await?;
    let rates = context.rates("tiebeam_model_requests_total", "model").await;
    let component = |model: &ModelView| {
        let is_ready = model.replicas.iter().any(|replica| replica.state == ModelReplicaState::Ready);
        let (tone, word) = if is_ready { (Tone::Good, "ready") } else { (Tone::Neutral, "not loaded") };
        Component::new("models", &model.name)
            .state(tone, word)
            .rate(rates.get(&model.name), "calls")
            .count(model.pending_jobs, "waiting")
    };
    Ok(list.models.iter().map(component).collect())
}

async fn detail(context: &Context, address: &Address) -> Result<View, PageError> {
    let name = address.require("name")?;
    let model = context.ask(ListModels::new()).await?.models.into_iter().find(|model| model.name == name);
    let model = model.ok_or_else(|| PageError::NotFound(format!("there is no model {name:?}")))?;
    let spec = resource::spec(context, address, GetModelSpec::new(name)).await;
    let view = resource::view(context, "models", name).await;
    Ok(view.part("facts", facts(&model)).part("actions", actions(context, &model)).part("spec", spec))
}

async fn change(context: &Context, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let name = address.require("name")?;
    let notice = match address.require("do")? {
        "load" => {
            let progress = context.ask(LoadModel::new(name)).await?;
            if progress.done { "model-loaded" } else { "model-loading" }
        }
        "unload" => context.run(UnloadModel::new(name)).await.map(|_| "model-unloaded")?,
        "delete" => {
            resource::check_unused(context, fields, "models", name).await?;
            context.run(RemoveModel::new(name)).await?;
            return Ok(Done::new(link("models", &[]), resource::DELETED));
        }
        other => return Err(PageError::unknown_action(other)),
    };
    Ok(Done::new(link("model", &[("name", name)]), notice))
}

fn facts(model: &ModelView) -> Html {
    html! {
        dl.facts {
            dt { "Replicas" } dd { (replicas(model)) }
            dt { "Wanted" } dd { (model.replicas_wanted) @if model.pinned { ", pinned" } @else { ", on demand" } }
            @if let Some(reason) = &model.unplaced { dt { "Not placed" } dd { (reason) } }
            dt { "Task" } dd { (model.task) ", with the engine " (model.engine) }
            dt { "Memory" } dd { (size(model.memory_bytes)) " for each replica" }
            dt { "Pending jobs" } dd { (model.pending_jobs.map_or_else(unknown, count)) }
            @for failure in &model.failures { dt { "Last failure" } dd { (failure.node) ": " (failure.error) } }
            dt { "Version" } dd { (model.version) ", applied " (time(model.at_ms)) " by " (model.by) }
            (resource::data_flow("models", &model.name))
        }
    }
}

fn actions(context: &Context, model: &ModelView) -> Html {
    let mut actions = Actions::new(context, link("model", &[("name", &model.name)]));
    let load = html! { p { "Loads it before a request needs it." } button.main { "Load this model" } };
    actions.offer::<LoadModel>("load", "Load", load);
    if !model.pinned && !model.replicas.is_empty() {
        let unload = html! { p { "The next request loads it again." } button.main { "Unload this model" } };
        actions.offer::<UnloadModel>("unload", "Unload", unload);
    }
    let delete = html! { p { "Its pending jobs fail." } (resource::delete_button("model")) };
    actions.offer::<RemoveModel>("delete", "Delete", delete);
    actions.render()
}

fn models(models: &[ModelView]) -> Html {
    if models.is_empty() {
        return empty("No models", html! { code { "tiebeam model add FILE" } " serves a model through OpenAI's API." });
    }
    html! {
        div.scroll { table {
            thead { tr {
                th { "Name" } th { "Version" } th { "Task" } th { "Engine" } th.n { "Memory" } th { "Replicas" }
                th.n { "Requests" } th.n { "Pending jobs" } th { "Last failure" }
            } }
            tbody { @for model in models { (row(model)) } }
        } }
    }
}

fn row(model: &ModelView) -> Html {
    html! {
        tr data-key=(model.name) {
            td { (MODELS.name_link(&model.name)) @if model.pinned { div.soft { "pinned" } } }
            td { (model.version) }
            td { (model.task) }
            td { (model.engine) }
            td.n { (size(model.memory_bytes)) }
            td { (replicas(model)) }
            td.n { (count(model.replicas.iter().map(|replica| replica.requests).sum::<u64>())) }
            td.n { (model.pending_jobs.map_or_else(unknown, count)) }
            td { @for failure in &model.failures { div { (failure.node) ": " (failure.error) } } }
        }
    }
}

fn replicas(model: &ModelView) -> Html {
    html! {
        @if model.replicas.is_empty() { span.soft { "not loaded" } }
        @for replica in &model.replicas {
            @let tone = if replica.state == ModelReplicaState::Ready { Tone::Good } else { Tone::Busy };
            div { (state(tone, &replica.to_string())) }
        }
    }
}

fn budgets(list: &ModelList) -> Html {
    html! {
        h2 { "Budgets" }
        div.scroll { table {
            thead { tr { th { "Node" } th.n { "Reserved" } th.n { "Budget" } } }
            tbody {
                @for node in &list.nodes {
                    tr data-key=(node.node) {
                        td { (node.node) } td.n { (size(node.reserved_bytes)) } td.n { (size(node.budget_bytes)) }
                    }
                }
                @for node in &list.unanswered {
                    tr data-key=(node.node) { td { (node.node) } td colspan="2" { "no answer: " (node.reason) } }
                }
            }
        } }
    }
}
