//! The program of the edge: the consumers, workers and transactions that carry items over links.
//!
//! It knows nothing of faults and operations. A consumer or worker that has started is never started again unless its
//! link is paused, so it must get over a new topic, a restore and a recovery by itself.

use std::time::Duration;

use tiebeam_topics::ReadOptions;
use tiebeam_topics::batch::Record;
use tiebeam_topics::consumer::ProcessError;
use tiebeam_topics::group::{ConsumeOptions, Delivery, PermanentError};
use tiebeam_topics::queue::{Job, WorkOptions};

use super::client::{Client, record};
use super::link::{Link, LinkKind};
use super::workflows;
use crate::node_context::random_in;

/// The pause before another attempt, and between two looks at whether a link is paused.
const PAUSE: Duration = Duration::from_millis(200);
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Carries items over a link that has no route, whenever it isn't paused.
pub(super) async fn run(client: Client, link: Link) {
    loop {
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

async fn until_paused(client: &Client, link: Link) {
    while client.is_running(link) {
        tiebeam_world::sleep(PAUSE).await;
    }
}

async fn consume(client: &Client, link: Link) -> anyhow::Result<()> {
    let options = ConsumeOptions { concurrency: 4, retries: vec![PAUSE], ..ConsumeOptions::default() };
    let owned = client.clone();
    let handler = move |delivery: Delivery| handle(owned.clone(), link, delivery.record);
    let member = client.topics().consume_with(&link.source(), &link.name(), options, handler).await?;
    until_paused(client, link).await;
    member.stop().await;
    Ok(())
}

async fn work(client: &Client, link: Link) -> anyhow::Result<()> {
    let options = WorkOptions::default().concurrency(4).delays([PAUSE]);
    let owned = client.clone();
    let handler = move |job: Job| handle(owned.clone(), link, job.record);
    let worker = client.topics().queue(&link.source(), &link.name()).work_with(options, handler).await?;
    until_paused(client, link).await;
    worker.stop().await;
    Ok(())
}

async fn handle(client: Client, link: Link, received: Record) -> Result<(), ProcessError> {
    let item = client.item(&received)?;
    client.note(item, &format!("gets it in {}", link.name()));
    if link.has_workflows() {
        return Ok(workflows::start_and_signal(&client, link, item).await?);
    }
    client.approve(link, item).map_err(PermanentError::new)?;
    if link.kind == LinkKind::Delay {
        let delay = Duration::from_millis(random_in(100..2_000));
        client.topics().publish_delayed(&link.target(), record(item), delay).await?;
        client.note(item, &format!("has delayed it by {delay:?}"));
    } else {
        client.publish(link.index + 1, item).await?;
    }
    Ok(())
}

async fn transact(client: &Client, link: Link) -> anyhow::Result<()> {
    let name = link.name();
    let mut producer = client.topics().transactional_producer(&name, TRANSACTION_TIMEOUT).await?;

    while client.is_running(link) {
        let cursor = producer.committed(&name, &link.source()).await?;
        let page = client.topics().read(&link.source(), &cursor, &ReadOptions::default()).await?;
        let items = page.records.iter().map(|(_, record)| client.item(record)).collect::<Result<Vec<_>, _>>()?;

        if !items.is_empty() {
            let mut transaction = producer.begin().await?;
            transaction.publish_all(&link.target(), items.iter().map(|item| (None, record(*item))).collect()).await?;
            transaction.commit_offsets(&name, &link.source(), &page.next).await?;

            if items.iter().any(|item| client.approve(link, *item).is_err()) {
                transaction.publish(&link.target(), Record::new("aborted")).await?;
                transaction.abort().await?;
                continue;
            }

            transaction.commit().await?;
            for item in items {
                client.note(item, &format!("has committed it in {name}, from {cursor} to {}", page.next));
            }
        }

        tiebeam_world::sleep(3 * PAUSE).await;
    }
    Ok(())
}
