//! The pages of users, ACLs and quotas.

mod acls;
mod quotas;
mod users;

use futures::FutureExt as _;
use tiebeam_admin::Access;

use crate::elements::tabs;
use crate::page::{Group, Page, Pages};
use crate::view::View;

pub(super) fn pages() -> Pages {
    Pages::from_iter([
        Page::new("users", Access::VIEWER, |context, at| users::list(context, at).boxed()).in_navigation(
            Group::Tools,
            "Users",
            Some('u'),
        ),
        Page::new("user", Access::VIEWER, |context, at| users::detail(context, at).boxed())
            .on_submit(Access::ADMINISTRATOR, |context, at, fields| users::change(context, at, fields).boxed()),
        Page::new("acls", Access::VIEWER, |context, at| acls::list(context, at).boxed())
            .on_submit(Access::ADMINISTRATOR, |context, at, fields| acls::change(context, at, fields).boxed()),
        Page::new("quotas", Access::VIEWER, |context, at| quotas::list(context, at).boxed())
            .on_submit(Access::ADMINISTRATOR, |context, at, fields| quotas::change(context, at, fields).boxed()),
    ])
    .with_kinds(&[users::USERS])
}

/// Begins one of the three lists, which share an entry in the navigation.
fn tab(title: &str) -> View {
    let links = tabs(&[("users", "Users"), ("acls", "ACLs"), ("quotas", "Quotas")], title);
    View::new("users", title).part("tabs", links)
}
