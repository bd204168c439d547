//! The program of the edge: the consumers, workers and transactions that carry items over links.
//!
//! It knows nothing of faults and operations. A consumer or worker that has started is never started again unless its
//! link is paused, so it must get over a new topic, a restore and a recovery by itself.

use std::time::Duration;

use futures::FutureExt as _;
use tiebeam_topics::ReadOptions;
use tiebeam_topics::batch::Record;
use tiebeam_topics::consumer::ProcessError;
use tiebeam_topics::group::{ConsumeOptions, Delivery, PermanentError};
use tiebeam_topics::queue::{Job, WorkOptions};
use tiebeam_world::lock;

use super::client::{BUSY_TIME, Client, copy};
use super::ledger::{Item, Location};
use super::link::{Link, LinkKind};
use super::workflows;
use crate::node_context::random_in;

/// The pause before another attempt, and between two looks at whether a link is paused.
const PAUSE: Duration = Duration::from_millis(200);
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Carries items over a link that has no route, whenever it isn't paused, until the node stops.
pub(super) async fn run(client: Client, link: Link) {
    while !is_stopping(&client) {
        if client.is_running(link) {
            let ended = match link.kind {
                LinkKind::Queue => work(&client, link).await,
                LinkKind::Transaction => transact(&client, link).await,
                _ => consume(&client, link).await,
            };
            if let Err(error) = ended {
                tracing::info!("{} starts again: {error:#}", link.name());
            }
        }
        tiebeam_world::sleep(PAUSE).await;
    }
}

fn is_stopping(client: &Client) -> bool {
    client.handle.tasks().stopping().now_or_never().is_some()
}

fn may_continue(client: &Client, link: Link) -> bool {
    client.is_running(link) && !is_stopping(client)
}

async fn until_paused(client: &Client, link: Link) {
    while may_continue(client, link) {
        tiebeam_world::sleep(PAUSE).await;
    }
}

async fn consume(client: &Client, link: Link) -> anyhow::Result<()> {
    let options = ConsumeOptions { concurrency: 4, retries: vec![PAUSE, BUSY_TIME], ..ConsumeOptions::default() };
    let owned = client.clone();
    let handler = move |delivery: Delivery| handle_delivery(owned.clone(), link, delivery);
    let member = client.topics().consume_with(&link.source(), &link.name(), options, handler).await?;
    until_paused(client, link).await;
    member.stop().await;
    Ok(())
}

async fn work(client: &Client, link: Link) -> anyhow::Result<()> {
    let options = WorkOptions::default().concurrency(4).delays([PAUSE]);
    let owned = client.clone();
    let handler = move |job: Job| handle(owned.clone(), link, job.partition, job.record, job.idempotency_key);
    let worker = client.topics().queue(&link.source(), &link.name()).work_with(options, handler).await?;
    until_paused(client, link).await;
    worker.stop().await;
    Ok(())
}

async fn handle_delivery(client: Client, link: Link, delivery: Delivery) -> Result<(), ProcessError> {
    let key = client.topics().idempotency_key(&link.source(), delivery.partition, &delivery).await?;
    handle(client, link, delivery.partition, delivery.record, key).await
}

async fn handle(client: Client, link: Link, partition: u32, received: Record, key: String) -> Result<(), ProcessError> {
    let item = client.item(&received)?;
    let source = Location { topic: link.index, partition, offset: received.offset.get() };
    client.note(item, &format!("gets it from {source}, with the key {key}"));
    client.admit(link, item)?;

    if link.has_workflows() {
        workflows::start_and_signal(&client, link, item).await?;
    } else {
        if let Err(error) = client.approve(link, item) {
            lock(&client.shared.confirmations).refuse(client.now(), item, source);
            return Err(PermanentError::new(error).into());
        }
        forward(&client, link, item, &key).await?;
    }

    client.confirm(client.now(), item, source);
    Ok(())
}

async fn forward(client: &Client, link: Link, item: Item, key: &str) -> anyhow::Result<()> {
    if link.kind != LinkKind::Delay {
        return client.pass_on(link, item, key).await;
    }

    let delay = Duration::from_millis(random_in(100..2_000));
    client.topics().publish_delayed(&link.target(), copy(item, key), delay).await?;
    client.note(item, &format!("has delayed it by {delay:?}"));
    Ok(())
}

async fn transact(client: &Client, link: Link) -> anyhow::Result<()> {
    let name = link.name();
    let mut producer = client.topics().transactional_producer(&name, TRANSACTION_TIMEOUT).await?;

    while may_continue(client, link) {
        let cursor = producer.committed(&name, &link.source()).await?;
        let page = client.topics().read(&link.source(), &cursor, &ReadOptions::default()).await?;
        let mut items = Vec::new();
        let mut copies = Vec::new();
        for (partition, record) in &page.records {
            let item = client.item(record)?;
            let source = Location { topic: link.index, partition: *partition, offset: record.offset.get() };
            let key = client.topics().idempotency_key(&link.source(), *partition, record).await?;
            items.push((item, source));
            copies.push((None, copy(item, &key)));
        }

        if !items.is_empty() {
            let mut transaction = producer.begin().await?;
            transaction.publish_all(&link.target(), copies).await?;
            transaction.commit_offsets(&name, &link.source(), &page.next).await?;

            if items.iter().any(|(item, _)| client.approve(link, *item).is_err()) {
                transaction.publish(&link.target(), Record::new("aborted")).await?;
                transaction.abort().await?;
                continue;
            }

            transaction.commit().await?;
            for (item, source) in items {
                client.confirm(client.now(), item, source);
                client.note(item, &format!("has committed it in {name}, from {cursor} to {}", page.next));
            }
        }

        tiebeam_world::sleep(3 * PAUSE).await;
    }
    Ok(())
}
