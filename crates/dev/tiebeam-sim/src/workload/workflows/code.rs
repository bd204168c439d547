//! Workflows in code, with retries, a timer, signals, a child and a compensation.
#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

use std::time::Duration;

use bytes::Bytes;
use tiebeam_workflow::{ChildWorkflow, Registry, Retry, StepCall, StepError, Wf, WorkflowError};

use super::instance::Kind;
use super::records::Client;
use crate::node_context::{random_in, sleep_ms_in};

pub(super) const ORDER: &str = "order";
const QUOTE: &str = "quote";
/// The name of the signals that an order waits for.
pub(super) const APPROVE: &str = "approve";

pub(super) fn register(client: &Client, registry: &mut Registry) {
    let of_order = client.clone();
    let of_quote = client.clone();
    registry.register(ORDER, move |wf, _| order(of_order.clone(), wf));
    registry.register(QUOTE, move |wf, _| quote(of_quote.clone(), wf));
}

async fn order(client: Client, wf: Wf) -> Result<Bytes, WorkflowError> {
    let undoing = client.clone();
    let client = &client;
    let id = wf.id();

    let release = move |key: String| {
        undoing.instance(&key, |instance| instance.is_released = true);
        async {
            sleep_ms_in(0..100).await;
            Ok(())
        }
    };
    let step = |name| wf.step(name).retry(Retry::attempts(100));
    let reserve = step("reserve").compensate(release).run(|call| attempt(client, "reserve", call)).await?;

    // A step begins only when those before it are recorded.
    let check = |call| {
        set_recorded(client, id, "reserve", reserve);
        attempt(client, "check", call)
    };
    let check = step("check").run(check).await?;

    wf.sleep(Duration::from_millis(200)).await;
    let first = wf.receive_bytes(APPROVE).await;
    let second = wf.receive_bytes(APPROVE).await;
    let quote = wf.child(QUOTE, ChildWorkflow::registered(QUOTE, "")).await?;

    let charge = |call| async move {
        set_recorded(client, id, "reserve", reserve);
        set_recorded(client, id, "check", check);
        let value = attempt(client, "charge", call).await?;
        match client.instance(id, |instance| instance.kind) {
            Kind::DeclinedOrder => Err(StepError::Permanent("declined".to_owned())),
            _ => Ok(value),
        }
    };
    let charge = step("charge").run(charge).await?;

    let [first, second, quote] = [&first, &second, &quote].map(|value| String::from_utf8_lossy(value));
    Ok(format!("[{reserve},{first},{second},{quote},{charge}]").into())
}

async fn quote(client: Client, wf: Wf) -> Result<Bytes, WorkflowError> {
    let value = wf.step(QUOTE).retry(Retry::attempts(100)).run(|call| attempt(&client, QUOTE, call)).await?;
    Ok(value.to_string().into())
}

/// Has the effect of a step, and returns a new value. First attempts sometimes fail after the effect.
async fn attempt(client: &Client, step: &'static str, call: StepCall) -> Result<u64, StepError> {
    client.check(&call.key, |instance| instance.check_unrecorded(step, client.node_ctx.process()));
    let value = client.new_value(&call.key, step);
    sleep_ms_in(0..200).await;
    if call.attempt == 1 && random_in(0..5) == 0 {
        Err(StepError::Transient("intended failure".to_owned()))
    } else {
        Ok(value)
    }
}

fn set_recorded(client: &Client, id: &str, step: &'static str, value: u64) {
    client.check(id, |instance| instance.set_recorded(step, value, client.node_ctx.process()));
}
