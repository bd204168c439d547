//! The dashboard's pages of topics and pipelines.

mod consumer_group;
mod kinds;
mod lag;
mod overview;
mod partition;
mod pipelines;
mod publish;
mod queues;
mod records;
mod search;
mod topic;
mod topic_actions;
mod topics;
mod traffic;

use futures::FutureExt as _;
use tiebeam_admin::Access;
use tiebeam_dashboard::{Group, Page, Pages};
use tiebeam_topics::Topics;

pub(crate) use self::lag::Leaders;

const NOTICES: &[(&str, &str)] = &[
    ("published", "The record was published again in the topic that it came from."),
    ("record-added", "The record was published."),
    ("group-reset", "The group's offsets were reset."),
];

/// Returns the pages of topics, their records, consumer groups and queues, and of pipelines.
#[must_use]
pub fn pages(topics: &Topics) -> Pages {
    let list = Page::with_state("topics", Access::VIEWER, topics, |topics, context, at| {
        topics::list(topics, context, at).map(Ok).boxed()
    });
    let list = list.in_navigation(Group::Messaging, "Topics", Some('t'));
    let list = list.in_application(|context| topics::components(context).map(Ok).boxed());

    let topic = Page::with_state("topic", Access::VIEWER, topics, |topics, context, at| {
        topic::detail(topics, context, at).boxed()
    });
    let topic =
        topic.on_submit_with_state(Access::OPERATOR, topics, |topics, context, at, fields| match at.get("do") {
            Some("add") => publish::add(topics, context, at, fields).boxed(),
            Some("set") => topic_actions::set(context, at, fields).boxed(),
            Some("delete") => topic_actions::delete(context, at, fields).boxed(),
            _ => records::change(topics, at).boxed(),
        });

    let search = Page::with_state("records", Access::VIEWER, topics, |topics, context, at| {
        search::view(topics, context, at).boxed()
    });

    let group = Page::with_state("group", Access::VIEWER, topics, |topics, context, at| {
        consumer_group::detail(topics, context, at).boxed()
    });
    let group = group.on_submit_with_state(Access::OPERATOR, topics, |topics, context, at, fields| {
        consumer_group::reset(topics, context, at, fields).boxed()
    });

    let pipelines = Page::new("pipelines", Access::VIEWER, |context, _| async { Ok(pipelines::view(context)) }.boxed());
    let pipelines = pipelines.in_navigation(Group::Messaging, "Pipelines", Some('p'));

    Pages::from_iter([list, topic, search, group, queues::list_page(), queues::detail_page(), pipelines])
        .with_notices(NOTICES)
        .with_recorder(traffic::record)
        .with_overview(overview::render)
        .merge(kinds::declarations())
}
