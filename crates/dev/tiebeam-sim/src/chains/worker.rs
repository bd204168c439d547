//! The worker of the activity. It holds each task for a while, so that backups and faults meet tasks that are taken.

use std::time::Duration;

use tiebeam_workflow::{TakenTask, TaskReport};

use super::client::Client;
use super::definitions::ACTIVITY;
use super::tasks::Input;
use crate::node_context::sleep_ms_in;

const POLL_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Takes tasks, and works on several at a time.
pub(super) async fn run(client: Client) {
    loop {
        match client.handle.workflows().take_task(ACTIVITY, client.handle.name(), POLL_TIMEOUT).await {
            Ok(Some(task)) => drop(tiebeam_world::spawn("sim.task", work_and_report(client.clone(), task))),
            Ok(None) => {}
            Err(error) => {
                tracing::info!(%error, "the worker gets no task");
                tiebeam_world::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

async fn work_and_report(client: Client, task: TakenTask) {
    let outcome = match work(&client, &task).await {
        Ok(()) => TaskReport::Succeeded { output: "null".into() },
        Err(error) => TaskReport::Failed { error: "Failed".to_owned(), cause: format!("{error:#}") },
    };
    report(&client, &task.token, outcome).await;
}

/// Repeats a report until the cluster has accepted or refused it.
pub(super) async fn report(client: &Client, token: &str, outcome: TaskReport) {
    while let Err(error) = client.handle.workflows().report_task(token, outcome.clone()).await {
        tracing::info!(token, %error, "the worker can't report");
        if !error.is_retryable() {
            return;
        }
        tiebeam_world::sleep(RETRY_PAUSE).await;
    }
}

async fn work(client: &Client, task: &TakenTask) -> anyhow::Result<()> {
    let input: Input = serde_json::from_slice(&task.input)?;
    client.note(input.item, &format!("has taken its task {}", task.token));

    sleep_ms_in(0..1_000).await;
    input.approve(client).await?;
    input.deliver(client, &input.key).await
}
