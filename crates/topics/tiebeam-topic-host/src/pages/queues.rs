//! All queues, and one queue with its jobs in each partition.

use futures::FutureExt as _;
use maud::{Html, html};
use tiebeam_admin::Access;
use tiebeam_api::operations::{CreateQueue, DeleteQueue, DiscardQueueDeadLetters, GetQueue, ListQueues, RedriveQueue};
use tiebeam_api::{JobCountsView, QueueChange, QueueView};
use tiebeam_dashboard::elements::{Tone, count, duration, empty, grouped, lost, state, tile, unknown};
use tiebeam_dashboard::{
    Actions, Address, Component, Context, Done, Fields, Group, Page, PageError, View, link, resource,
};
use tiebeam_topics::group::dead_letter_topic;

use super::topics::OPTIONAL_TIMEOUT;
use crate::elements::{dead_letters, topic_link};

pub(super) fn list_page() -> Page {
    Page::new("queues", Access::VIEWER, |context, at| list(context, at).boxed())
        .in_navigation(Group::Messaging, "Queues", Some('q'))
        .in_application(|context| components(context).boxed())
}

pub(super) fn detail_page() -> Page {
    Page::new("queue", Access::VIEWER, |context, at| detail(context, at).boxed())
        .on_submit(Access::OPERATOR, |context, at, fields| change(context, at, fields).boxed())
}

async fn list(context: &Context, address: &Address) -> Result<View, PageError> {
    let queues = context.ask(ListQueues::new()).await?;
    Ok(View::new("queues", "Queues").part("queues", resource::listing(address, queues, full_name, table)?))
}

/// Lists the queues of a topic for its page; nothing if it has none.
pub(super) async fn of_topic(context: &Context, topic: &str) -> Html {
    match tiebeam_world::timeout(OPTIONAL_TIMEOUT, context.ask(ListQueues::new().topic(topic))).await {
        Ok(Ok(queues)) => html! { @if !queues.is_empty() { h2 { "Queues" } (table(&queues)) } },
        _ => html! { h2 { "Queues" } p.soft { "The queues of this topic are unknown now." } },
    }
}

async fn components(context: &Context) -> Result<Vec<Component>, PageError> {
    let queues = context.ask(ListQueues::new()).await?;
    let component = |queue: &QueueView| {
        let (tone, word) = condition(queue);
        Component::new("queues", &full_name(queue))
            .state(tone, word)
            .count(Some(queue.jobs.ready), "waiting")
            .count(Some(queue.jobs.leased), "leased")
    };
    Ok(queues.iter().map(component).collect())
}

async fn detail(context: &Context, address: &Address) -> Result<View, PageError> {
    let queue = context.ask(GetQueue::new(address.require("topic")?, address.require("name")?)).await?;
    let view = resource::view(context, "queues", &full_name(&queue)).await;
    Ok(view
        .part("facts", facts(&queue))
        .part("actions", actions(context, &queue))
        .part("partitions", partitions(&queue)))
}

async fn change(context: &Context, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let topic = address.require("topic")?;
    let name = address.require("name")?;

    match address.require("do")? {
        "change" => {
            let mut options = QueueChange::default();
            options.lease_ms = fields.duration_ms("lease")?;
            options.deliveries_max = fields.optional_number("deliveries_max")?;
            // A page that was left open must not bring a deleted queue back.
            context.run(GetQueue::new(topic, name)).await?;
            context.run(CreateQueue::new(topic, name, options)).await?;
            Ok(Done::new(queue_link(topic, name), resource::STORED))
        }
        "redrive" => {
            context.run(RedriveQueue::new(topic, name)).await?;
            Ok(Done::new(queue_link(topic, name), resource::REDRIVEN))
        }
        "discard" => {
            context.run(DiscardQueueDeadLetters::new(topic, name)).await?;
            Ok(Done::new(queue_link(topic, name), resource::DISCARDED))
        }
        "delete" => {
            context.run(DeleteQueue::new(topic, name)).await?;
            Ok(Done::new(link("queues", &[]), resource::DELETED))
        }
        other => Err(PageError::unknown_action(other)),
    }
}

fn full_name(queue: &QueueView) -> String {
    format!("{}/{}", queue.topic, queue.queue)
}

fn queue_link(topic: &str, name: &str) -> String {
    link("queue", &[("topic", topic), ("name", name)])
}

fn condition(queue: &QueueView) -> (Tone, &'static str) {
    if queue.partitions.iter().any(|partition| partition.jobs.is_none()) {
        (Tone::Warning, "partly unknown")
    } else if queue.jobs.leased > 0 {
        (Tone::Good, "working")
    } else if queue.jobs.ready > 0 || queue.jobs.delayed > 0 {
        (Tone::Busy, "jobs wait")
    } else {
        (Tone::Neutral, "empty")
    }
}

fn status(queue: &QueueView) -> Html {
    let (tone, word) = condition(queue);
    html! { (state(tone, word)) (lost(&queue.lost)) }
}

fn age(ms: Option<u64>) -> Html {
    ms.map_or_else(unknown, |ms| html! { (duration(ms.cast_signed())) })
}

fn job_headings() -> Html {
    html! { th.n { "Waiting" } th.n { "Leased" } th.n { "Delayed" } th.n { "Oldest job" } }
}

fn job_cells(jobs: &JobCountsView, oldest_age_ms: Option<u64>) -> Html {
    html! { @for number in [jobs.ready, jobs.leased, jobs.delayed] { td.n { (count(number)) } } td.n { (age(oldest_age_ms)) } }
}

fn letters(queue: &QueueView) -> Html {
    dead_letters(Some(queue.jobs.dead_letters), &dead_letter_topic(&queue.topic, &queue.queue))
}

fn table(queues: &[QueueView]) -> Html {
    if queues.is_empty() {
        return empty(
            "No queues",
            html! { code { "tiebeam queue create TOPIC NAME" } " makes jobs of a topic's records." },
        );
    }

    html! {
        div.scroll { table {
            thead { tr { th { "Queue" } th { "Topic" } th { "State" } (job_headings()) th.n { "Dead letters" } } }
            tbody { @for queue in queues { tr data-key=(full_name(queue)) {
                td { a href=(queue_link(&queue.topic, &queue.queue)) { (queue.queue) } }
                td { (topic_link(&queue.topic)) }
                td { (status(queue)) }
                (job_cells(&queue.jobs, queue.oldest_age_ms))
                td.n { (letters(queue)) }
            } } }
        } }
    }
}

fn facts(queue: &QueueView) -> Html {
    let jobs = &queue.jobs;
    let totals = [
        ("waiting", jobs.ready),
        ("leased", jobs.leased),
        ("delayed", jobs.delayed),
        ("acknowledged", jobs.acknowledged),
    ];

    html! {
        ul.tiles aria-label="Jobs" { @for (name, total) in totals { (tile(name, grouped(total), Tone::Neutral, "#partitions")) } }
        dl.facts {
            dt { "State" } dd { (status(queue)) }
            dt { "Topic" } dd { (topic_link(&queue.topic)) }
            dt { "Oldest job" } dd { (age(queue.oldest_age_ms)) }
            dt { "Dead letters" } dd { (letters(queue)) @if jobs.failed > 0 { ", and " (grouped(jobs.failed)) " on their way" } }
            dt { "Lease" } dd { (duration(queue.lease_ms.cast_signed())) }
            dt { "Deliveries" } dd { "at most " (queue.deliveries_max) " of each job" }
            (resource::data_flow("queues", &full_name(queue)))
        }
    }
}

fn actions(context: &Context, queue: &QueueView) -> Html {
    let mut actions = Actions::new(context, queue_link(&queue.topic, &queue.queue));
    let change = html! {
        label { "Lease, such as 30s" input name="lease" placeholder="unchanged"; }
        label { "Deliveries of each job" input type="number" name="deliveries_max" min="1" placeholder="unchanged"; }
        button.main { "Change this queue" }
    };
    actions.offer::<CreateQueue>("change", "Change", change);
    if queue.jobs.dead_letters > 0 {
        let redrive = html! { p { "Makes jobs of them again." } button.main { "Redrive the dead letters" } };
        actions.offer::<RedriveQueue>("redrive", "Redrive", redrive);
        let discard = html! { p { "No redrive sends them afterwards." } button.danger { "Discard the dead letters" } };
        actions.offer::<DiscardQueueDeadLetters>("discard", "Discard", discard);
    }
    let delete = html! { p { "Forgets which jobs are done. Records and dead letters stay." } button.danger { "Delete this queue" } };
    actions.offer::<DeleteQueue>("delete", "Delete", delete);
    actions.render()
}

fn partitions(queue: &QueueView) -> Html {
    html! {
        h2 { "Partitions" }
        div.scroll { table.narrow {
            thead { tr { th { "Partition" } (job_headings()) } }
            tbody { @for partition in &queue.partitions { tr {
                td { (partition.topic) "/" (partition.partition) }
                @if let Some(jobs) = &partition.jobs { (job_cells(jobs, partition.oldest_age_ms)) }
                @else { td colspan="4" { (state(Tone::Bad, "no answer")) " " (partition.error) } }
            } } }
        } }
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_api::QueuePartitionView;

    use super::*;

    #[test]
    fn queue_with_a_silent_partition_is_not_shown_as_empty() {
        let mut queue = QueueView::default();
        assert_eq!(condition(&queue).1, "empty");
        queue.partitions.push(QueuePartitionView::default());
        assert_eq!(condition(&queue).1, "partly unknown");
    }
}
