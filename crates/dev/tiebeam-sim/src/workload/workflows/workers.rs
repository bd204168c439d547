//! Workers, which take the tasks of activities and report on them.

use std::time::Duration;

use tiebeam_workflow::{OperateError, TaskReport, Workflows};

use super::definitions::{ITEMS, PACK, SHIP};
use super::instance::{Kind, SIGNAL};
use super::records::Client;
use crate::node_context::{random_in, sleep_ms_in};

/// Takes tasks, and works on several at a time. The nodes that remain in the cluster serve the activities in turn.
pub(super) async fn run(client: Client, workflows: Workflows) {
    let node = client.node_ctx.node();
    let env = &client.node_ctx.env;
    let name = node.to_string();
    loop {
        let rank = client.node_ctx.nodes.iter().filter(|other| **other < node && !env.is_removed(**other)).count();
        let activity = [PACK, SHIP][rank % 2];
        match workflows.take_task(activity, &name, Duration::from_secs(30)).await {
            Ok(Some(task)) => {
                drop(tiebeam_world::spawn("sim.task", work(client.clone(), workflows.clone(), activity, task.token)));
            }
            Ok(None) | Err(_) => sleep_ms_in(0..500).await,
        }
    }
}

async fn work(client: Client, workflows: Workflows, activity: &'static str, token: String) {
    sleep_ms_in(0..200).await;
    if random_in(0..4) == 0 {
        // A heartbeat that is lost or refused changes nothing for the worker.
        let _ = workflows.report_task(&token, TaskReport::Alive).await;
    }
    // Only these tasks are offered again, after a timeout or a failure.
    match random_in(0..10) {
        0 if activity == SHIP => {}
        1 if activity == SHIP => {
            let failure = TaskReport::Failed { error: "Intended".to_owned(), cause: String::new() };
            let _ = workflows.report_task(&token, failure).await;
        }
        _ => finish(&client, &workflows, &token).await,
    }
}

/// Completes a task. The worker of a batch also sends the list, at about the same time, so that either message may
/// arrive while the instance handles the other one.
pub(super) async fn finish(client: &Client, workflows: &Workflows, token: &str) {
    let Kind::Batch(items) = client.instance(token, |instance| instance.kind) else {
        return report(client, workflows, SHIP, token).await;
    };
    let report = async {
        sleep_ms_in(5..25).await;
        report(client, workflows, PACK, token).await;
    };
    futures::future::join(send_list(client, workflows, token, items), report).await;
}

async fn send_list(client: &Client, workflows: &Workflows, token: &str, items: u64) {
    let (id, _) = token.split_once('/').unwrap_or_default();
    while client.instance(id, |instance| instance.signals.is_empty()) {
        sleep_ms_in(0..8).await;
        let value = client.new_value(id, SIGNAL);
        match workflows.signal(id, ITEMS, format!("{:?}", Vec::from_iter((0..items).map(|_| 0)))).await {
            Ok(()) => client.instance(id, |instance| instance.acknowledge_signal(value)),
            Err(OperateError::Workflows(_)) => sleep_ms_in(0..500).await,
            // A signal without an acknowledgement has arrived after all.
            Err(OperateError::Status { .. }) => return,
            Err(error) => return client.fail(id, &error.to_string()),
        }
    }
}

/// Reports the success of a task, with a new value in each attempt, until there is an answer.
async fn report(client: &Client, workflows: &Workflows, activity: &'static str, token: &str) {
    loop {
        let value = client.new_value(token, activity);
        match workflows.report_task(token, TaskReport::Succeeded { output: value.to_string().into() }).await {
            Ok(()) => return client.check(token, |instance| instance.accept(token, value)),
            Err(OperateError::Workflows(_)) => sleep_ms_in(0..500).await,
            Err(OperateError::NoTask(_)) => return,
            Err(error) => return client.fail(token, &error.to_string()),
        }
    }
}
