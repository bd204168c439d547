//! The pages about what every node has. Subsystems bring their own.

mod actors;
mod api;
mod application;
mod audit;
mod chaos;
mod cluster;
mod keys;
mod links;
mod node;
mod raft_groups;
mod rights;
mod services;
mod settings;
mod shared_data;

use futures::FutureExt as _;
use tiebeam_admin::Access;
use tiebeam_api::links::LinkMatrix;

use crate::address::link;
use crate::page::{Group, Page, Pages};
use crate::{resource, sign_in};

/// Returns the pages that every dashboard has.
pub(crate) fn base() -> Pages {
    Pages::from_iter([
        Page::new("", Access::Public, |context, _| cluster::view(context).map(Ok).boxed()).in_navigation(
            Group::Nodes,
            "Cluster",
            Some('c'),
        ),
        Page::new("node", Access::VIEWER, |context, at| node::view(context, at).boxed()),
        Page::new("application", Access::VIEWER, |context, at| application::view(context, at).map(Ok).boxed())
            .in_navigation(Group::Applications, "Application", None),
        Page::new("actors", Access::VIEWER, |context, at| actors::list(context, at).boxed()).in_navigation(
            Group::Nodes,
            "Actors",
            Some('a'),
        ),
        Page::new("actor", Access::VIEWER, |context, at| actors::detail(context, at).boxed()),
        Page::new("services", Access::VIEWER, |context, at| services::list(context, at).map(Ok).boxed()).in_navigation(
            Group::Nodes,
            "Services",
            Some('v'),
        ),
        Page::new("audit", Access::VIEWER, |context, at| async { audit::list(context, at) }.boxed()).in_navigation(
            Group::Monitoring,
            "Audit log",
            Some('l'),
        ),
        Page::new("api", Access::VIEWER, |context, _| {
            async { Ok(api::view(&context.server.extended_openapi().await)) }.boxed()
        })
        .in_navigation(Group::Tools, "HTTP API", Some('h')),
        Page::new("chaos", Access::VIEWER, |context, _| chaos::view(context).boxed())
            .on_submit(Access::ADMINISTRATOR, |context, at, fields| chaos::change(context, at, fields).boxed())
            .in_navigation(Group::Tools, "Chaos mode", Some('x')),
        Page::new("sign-in", Access::Public, |_, _| async { Ok(sign_in::view("", "")) }.boxed()),
    ])
    .with_hidden_kinds(&["acls", "quotas", "secrets", "settings", "users"])
    .with_problem_link("node", |_| Some("#nodes".to_owned()))
    .with_problem_link("node_resource", |_| Some("#nodes".to_owned()))
    .with_problem_link("raft_group", |_| Some("#groups".to_owned()))
    .with_problem_link("service", |_| Some(link("services", &[])))
    .with_notices(resource::NOTICES)
    .with_notices(&[
        ("chaos-started", "Chaos mode has started."),
        ("chaos-stopped", "Chaos mode has ended."),
        ("stepped-down", "This node has transferred its leadership to other nodes."),
    ])
}

/// Returns the page of the links between nodes, which shows what `matrix` returns.
#[must_use]
pub fn links(matrix: impl Fn() -> LinkMatrix + Send + Sync + 'static) -> Pages {
    let page = Page::new("links", Access::VIEWER, move |_, _| std::future::ready(Ok(links::view(&matrix()))).boxed());
    Pages::from_iter([page.in_navigation(Group::Nodes, "Links", None)])
        .with_problem_link("link", |_| Some(link("links", &[])))
}

/// Returns the pages of users, ACLs and quotas.
#[must_use]
pub fn rights() -> Pages {
    rights::pages()
}

/// Returns the pages of counters, sets and maps.
#[must_use]
pub fn shared_data() -> Pages {
    shared_data::pages()
}

/// Returns the pages of keys and settings.
#[must_use]
pub fn keys() -> Pages {
    Pages::from_iter([
        Page::new("keys", Access::VIEWER, |context, at| keys::list(context, at).boxed()).in_navigation(
            Group::Data,
            "Keys",
            Some('k'),
        ),
        Page::new("key", Access::VIEWER, |context, at| keys::detail(context, at).boxed())
            .on_submit(Access::OPERATOR, |context, at, fields| keys::change(context, at, fields).boxed()),
        Page::new("settings", Access::VIEWER, |context, at| settings::list(context, at).boxed()).in_navigation(
            Group::Data,
            "Settings",
            Some('s'),
        ),
        Page::new("setting", Access::VIEWER, |context, at| settings::detail(context, at).boxed())
            .on_submit(Access::OPERATOR, |context, at, fields| settings::change(context, at, fields).boxed()),
    ])
    .with_notices(&[("deleted", "The key was deleted."), ("restored", "The version was restored as a new one.")])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a page is opened to more people by accident.
    #[test]
    fn only_the_first_page_and_the_sign_in_are_public_and_forms_need_an_operator() {
        let pages = base().merge(keys());
        for page in pages.iter() {
            let expected = if ["", "sign-in"].contains(&page.name) { Access::Public } else { Access::VIEWER };
            assert_eq!(page.access, expected, "{}", page.name);
            if let Some((access, _)) = page.form {
                assert_eq!(
                    access,
                    if page.name == "chaos" { Access::ADMINISTRATOR } else { Access::OPERATOR },
                    "{}",
                    page.name
                );
            }
        }
    }

    #[test]
    fn duplicates_are_found() {
        assert_eq!(base().merge(keys()).duplicate(), None);
        assert_eq!(keys().merge(keys()).duplicate().as_deref(), Some("page \"keys\""));
        let page = Page::new("kites", Access::VIEWER, |_, _| async { Ok(api::view(&serde_json::Value::Null)) }.boxed());
        let kites = Pages::from_iter([page.in_navigation(Group::Tools, "Kites", Some('k'))]);
        assert_eq!(keys().merge(kites).duplicate().as_deref(), Some("shortcut 'k'"));
    }
}
