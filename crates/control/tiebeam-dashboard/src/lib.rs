//! The dashboard of a node. Its pages show the state of the cluster and its failures, and offer actions.
//!
//! Each page is rendered on the server, and works without scripts. With them, the browser follows `/events/PAGE`, which
//! sends the parts of its page that changed.
//!
//! The page of a [`resource`] runs admin operations through its [`Context`], so it follows the roles and checks of the
//! API. A subsystem declares each [`ResourceKind`] beside its pages, so that other pages can link to them.
//!
//! A [`Dashboard`] has the pages about nodes and actors, and the [`Pages`] that it is given. [`pages`] has those of
//! keys and settings. A subsystem declares a page in one place:
//!
//! ```
//! use maud::html;
//! use tiebeam_admin::Access;
//! use tiebeam_dashboard::{Address, Context, Dashboard, Group, Page, PageError, Pages, View, pages};
//!
//! async fn backups(context: &Context, _: &Address) -> Result<View, PageError> {
//!     let node = context.source().status().name;
//!     Ok(View::new("backups", "Backups").part("list", html! { p { (node) " has no backups." } }))
//! }
//!
//! let page = Page::new("backups", Access::VIEWER, |context, at| Box::pin(backups(context, at)))
//!     .in_navigation(Group::Tools, "Backups", Some('b'));
//! let dashboard = Dashboard::new(pages::keys().merge(Pages::from_iter([page])));
//! // The node serves `dashboard.routes()`, and runs `dashboard.run()`.
//! ```

mod actions;
mod address;
mod assets;
pub mod chart;
mod component;
mod context;
mod dashboard;
pub mod elements;
mod form;
mod frame;
pub mod graph_layout;
pub mod health;
pub mod history;
mod indent;
mod kinds;
mod live;
pub mod metric_charts;
pub mod metric_result;
mod ordered_json;
mod overview;
mod page;
mod page_error;
pub mod pages;
mod problems;
pub mod report;
pub mod resource;
mod resource_kind;
pub mod sample;
pub mod secrets;
mod sign_in;
pub mod spec_changes;
mod view;

pub use actions::Actions;
pub use address::{Address, link};
pub use component::Component;
pub use context::Context;
pub use dashboard::Dashboard;
pub use form::{Done, Fields};
pub use overview::{GroupList, Overview, RenderOverview};
pub use page::{Group, Page, Pages};
pub use page_error::PageError;
pub use resource_kind::{LinkByName, ResourceKind};
pub use view::View;
