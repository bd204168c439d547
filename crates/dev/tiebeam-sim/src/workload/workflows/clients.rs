//! Clients, which start instances and accompany them to their ends. They repeat each request until it has an answer.

use std::time::Duration;

use anyhow::{Context as _, bail};
use tiebeam_workflow::{DeployError, Event, OperateError, StartDeployedError, StartError, Started, Status, Workflows};

use super::code::{APPROVE, ORDER};
use super::definitions::{BATCH, DELIVERY, PACK};
use super::instance::{Instance, Kind, SIGNAL};
use super::records::Client;
use super::workers;
use crate::node_context::{pick, sleep_ms_in};

/// Starts instances until all faults have ended, and takes over those whose clients are gone.
pub(super) async fn run(client: Client, workflows: Workflows) {
    for (name, source) in [BATCH, DELIVERY] {
        while let Err(error) = workflows.deploy(name, source).await {
            if !matches!(error, DeployError::Workflows(_)) {
                return client.node_ctx.env.fail(error.to_string());
            }
            sleep_ms_in(0..500).await;
        }
    }

    loop {
        let mut ids = adopt(&client);
        if !client.node_ctx.env.is_healed() {
            ids.push(add_instance(&client));
        }

        for id in ids {
            let client = client.clone();
            let workflows = workflows.clone();
            drop(tiebeam_world::spawn("sim.instance", async move {
                if let Err(error) = accompany(&client, &workflows, &id).await {
                    client.fail(&id, &format!("{error:#}"));
                }
            }));
        }

        sleep_ms_in(0..4_000).await;
    }
}

fn add_instance(client: &Client) -> String {
    // The interpreter works through a long list in several slices, on a blocking thread.
    let batch = Kind::Batch(pick(&[1, 5_000, 5_000]));
    let order = pick(&[Kind::Order, Kind::Order, Kind::DeclinedOrder, Kind::CancelledOrder]);
    let instance = Instance::new(pick(&[order, order, batch, batch, Kind::Delivery]), client.node_ctx.process());
    let instances = &mut client.records.lock().instances;
    let id = format!("w{}", instances.len());
    instances.insert(id.clone(), instance);
    id
}

/// Takes over the instances of this node's earlier incarnations, and of nodes that were removed from the cluster.
fn adopt(client: &Client) -> Vec<String> {
    let me = client.node_ctx.process();
    let env = &client.node_ctx.env;
    if env.is_removed(me.0) {
        return Vec::new();
    }
    let is_orphan = |Instance { owner, has_ended, .. }: &Instance| {
        !has_ended && *owner != me && (owner.0 == me.0 || env.is_removed(owner.0))
    };
    let mut records = client.records.lock();
    let orphans = records.instances.iter_mut().filter(|(_, instance)| is_orphan(instance));
    let adopted = orphans.map(|(id, instance)| {
        instance.owner = me;
        id.clone()
    });
    adopted.collect()
}

/// Does what remains to be done for an instance, and checks its outcome.
async fn accompany(client: &Client, workflows: &Workflows, id: &str) -> anyhow::Result<()> {
    let kind = client.instance(id, |instance| instance.kind);
    start(client, workflows, id, kind).await?;

    let signals = match kind {
        Kind::Order | Kind::DeclinedOrder => 2,
        Kind::CancelledOrder => 1,
        Kind::Batch(_) | Kind::Delivery => 0,
    };
    while client.instance(id, |instance| instance.signals.len()) < signals {
        sleep_ms_in(0..300).await;
        match approve(client, workflows, id).await {
            Ok(()) | Err(OperateError::Workflows(_)) => {}
            // Signals without an acknowledgement have arrived after all.
            Err(OperateError::Status { .. }) => break,
            Err(error) => return Err(error.into()),
        }
    }

    if kind == Kind::CancelledOrder {
        while let Err(OperateError::Workflows(_)) = workflows.cancel(id, "intended").await {
            sleep_ms_in(0..500).await;
        }
    }

    wait_for_end(client, workflows, id).await
}

/// Starts an instance. After a restart of the client's node, this checks that it isn't started again.
async fn start(client: &Client, workflows: &Workflows, id: &str, kind: Kind) -> anyhow::Result<()> {
    loop {
        let was_started = client.instance(id, |instance| instance.is_started);
        let started = match kind {
            Kind::Order | Kind::DeclinedOrder | Kind::CancelledOrder => match workflows.start(id, ORDER, "").await {
                Err(StartError::Unknown { .. }) => None,
                started => Some(started?),
            },
            Kind::Batch(_) | Kind::Delivery => {
                let (name, _) = if kind == Kind::Delivery { DELIVERY } else { BATCH };
                match workflows.start_deployed(id, name, None, "{}").await {
                    Err(StartDeployedError::Workflows(_)) => None,
                    started => Some(started?.0),
                }
            }
        };

        match started {
            Some(Started::Now) if was_started => bail!("it was started a second time"),
            Some(_) => break,
            None => sleep_ms_in(0..500).await,
        }
    }

    client.instance(id, |instance| instance.is_started = true);
    Ok(())
}

async fn approve(client: &Client, workflows: &Workflows, id: &str) -> Result<(), OperateError> {
    let value = client.new_value(id, SIGNAL);
    workflows.signal(id, APPROVE, value.to_string()).await?;
    client.instance(id, |instance| instance.acknowledge_signal(value));
    Ok(())
}

async fn wait_for_end(client: &Client, workflows: &Workflows, id: &str) -> anyhow::Result<()> {
    loop {
        let accepted: Vec<String> = client.instance(id, |instance| instance.accepted.keys().cloned().collect());
        let Ok(details) = workflows.wait(id, Duration::from_secs(3)).await else {
            sleep_ms_in(0..500).await;
            continue;
        };
        let details = details.context("it is unknown, although its start was acknowledged")?;

        let view = details.view;
        if !matches!(view.status, Status::Running | Status::Compensating) {
            let ended = client.instance(id, |instance| instance.end(view.status, &view.result));
            return ended.map_err(|broken| anyhow::anyhow!("{broken} {}", view.error));
        }

        let Ok(journal) = workflows.unfinished_journal(id, 0, 1_000).await else { continue };
        if let Some(token) =
            accepted.iter().find(|token| details.sleeps_until_ms.is_some() && is_awaited(&journal, token))
        {
            bail!("it sleeps without having handled the accepted report of task {token}");
        }

        let state = if details.sleeps_until_ms.is_some() { "asleep" } else { view.status.as_str() };
        let names: Vec<String> = journal.iter().map(event_name).collect();
        let last_seen = format!("{state} after {}", names[names.len().saturating_sub(8)..].join(", "));
        client.instance(id, |instance| instance.last_seen = last_seen);

        if let Some(token) = taken_pack_task(&journal) {
            // Its worker may have died, and the task has no timeout. If the worker has reported, this is refused.
            workers::finish(client, workflows, token).await;
        }
    }
}

/// Returns whether the instance still waits for the task with `token`, according to its journal.
fn is_awaited(journal: &[Event], token: &str) -> bool {
    let mut awaited = None;
    for event in journal {
        match event {
            Event::TaskAwaited { task, token: other, .. } if other == token => awaited = Some(task),
            Event::TaskSucceeded { task, .. } | Event::TaskFailed { task, .. } | Event::TaskDropped { task }
                if awaited == Some(task) =>
            {
                awaited = None;
            }
            _ => {}
        }
    }
    awaited.is_some()
}

fn event_name(event: &Event) -> String {
    format!("{event:?}").chars().take_while(char::is_ascii_alphabetic).collect()
}

/// Returns the token of the task of a batch, if a worker has taken it.
fn taken_pack_task(journal: &[Event]) -> Option<&str> {
    let is_taken = journal.iter().any(|event| matches!(event, Event::TaskStarted { .. }));
    journal.iter().find_map(|event| match event {
        Event::TaskAwaited { token, activity, .. } if is_taken && activity == PACK => Some(token.as_str()),
        _ => None,
    })
}
