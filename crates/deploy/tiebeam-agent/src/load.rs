//! Measures the load of a running instance, by which its deployment may scale.

use std::convert::Infallible;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use tiebeam_actor::{Pid, ProcessStatus};
use tiebeam_gateway::Endpoint;
use tiebeam_world::{lock, now, sleep};

use crate::instance::Instance;
use crate::usage::Reading;

const INTERVAL: Duration = Duration::from_secs(1);

/// How often an actor is sampled in each interval. Sampling costs it nothing, unlike timing each message.
const SAMPLES: u32 = 20;

/// Measures a program or a container by the calls that pass its endpoint.
pub(crate) async fn of_endpoint(instance: &Instance, endpoint: &Mutex<Endpoint>) -> Infallible {
    let mut measured_at = now();
    let mut was_busy = Duration::ZERO;
    loop {
        sleep(INTERVAL).await;
        let at = now();
        let calls = lock(endpoint).load();
        let percent = calls.busy.saturating_sub(was_busy).as_micros() * 100 / at.since(measured_at).as_micros().max(1);
        measured_at = at;
        was_busy = calls.busy;

        instance.update_load(|load| {
            load.mailbox = calls.in_flight;
            load.calls = calls.calls;
            load.busy_percent = u32::try_from(percent).unwrap_or(100).min(100);
        });
    }
}

/// Passes the readings of a program or a container to its load and to the node's metrics.
pub(crate) async fn of_usage(instance: &Instance, mut readings: BoxStream<'static, Reading>) {
    let recorder = instance.host.usage.recorder(&instance.assignment.deployment, instance.assignment.id);
    let mut read_at = now();
    while let Some(reading) = readings.next().await {
        let at = now();
        recorder.record(reading, at.since(read_at));
        read_at = at;

        instance.update_load(|load| load.cpu_percent = u32::try_from(reading.cpu_millis / 10).unwrap_or(u32::MAX));
    }
}

/// Measures an actor itself, because other actors send it messages past the endpoint. `checks` counts the messages that
/// are health checks.
pub(crate) async fn of_actor(instance: &Instance, pid: Pid, checks: &AtomicU64) -> Infallible {
    let system = &instance.host.context.system;
    let mut calls = 0;
    loop {
        let mut busy = 0;
        let mut mailbox = 0;
        for _ in 0..SAMPLES {
            sleep(INTERVAL / SAMPLES).await;
            let Some(info) = system.process_info(pid) else { continue };
            let is_busy = info.handling.is_some() || info.status == ProcessStatus::Running;
            busy += u32::from(is_busy);
            mailbox = info.queue_len + u64::from(is_busy);
            calls = info.handled.saturating_sub(checks.load(Ordering::Relaxed)).max(calls);
        }

        instance.update_load(|load| {
            load.mailbox = mailbox;
            load.calls = calls;
            load.busy_percent = busy * 100 / SAMPLES;
        });
    }
}
