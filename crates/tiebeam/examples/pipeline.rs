//! An event processor: producers with a set rate, workers on all cores, and a consumer that fails now and then. Prints
//! what each stage does, once a second. Nothing is lost.
//!
//! `cargo run --release -p tiebeam --example pipeline -- --rate 200000 --failures 0.01 --seconds 10`
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tiebeam::System;
use tiebeam::pipeline::{BoxError, Consumer, Dispatcher, Flow, Output, Producer, Stage, Subscription};

/// A measurement of a sensor.
#[derive(Clone, Copy)]
struct Measurement {
    sensor: u64,
    value: u64,
}

/// Produces measurements up to a limit, which all workers share.
struct Sensors {
    made: Arc<AtomicU64>,
    limit: u64,
}

impl Producer for Sensors {
    type Event = Measurement;

    async fn produce(&mut self, demand: usize, output: &mut Output<Measurement>) -> Result<(), BoxError> {
        while output.len() < demand.min(1_000) {
            let number = self.made.fetch_add(1, Ordering::Relaxed);
            if number >= self.limit {
                break;
            }
            output.emit(Measurement { sensor: number % 100, value: number });
        }
        Ok(())
    }
}

/// Adds values up, and fails for some of them at the first attempt.
struct Total {
    total: Arc<AtomicU64>,
    /// Every nth attempt fails. With 0, no attempt fails.
    fails_every: u64,
    attempts: u64,
}

impl Consumer for Total {
    type Event = Measurement;

    async fn handle(&mut self, measurement: &Measurement) -> Result<(), BoxError> {
        self.attempts += 1;
        if self.fails_every > 0 && self.attempts.is_multiple_of(self.fails_every) {
            return Err("connection lost".into());
        }
        self.total.fetch_add(measurement.value, Ordering::Relaxed);
        Ok(())
    }
}

/// Returns the number after an option such as `--rate`.
fn option(name: &str, default: f64) -> tiebeam::Result<f64> {
    let mut args = std::env::args().skip_while(|arg| arg != name);
    if args.next().is_none() {
        return Ok(default);
    }

    let value = args.next().ok_or_else(|| tiebeam::Error::new(format!("{name} needs a number")))?;
    value.parse().map_err(|error| tiebeam::Error::new(format!("{name} is {value:?}: {error}")))
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let rate = option("--rate", 50_000.0)?;
    let failures = option("--failures", 0.01)?;
    let seconds = option("--seconds", 2.0)?;
    let system = System::local();
    let cores = std::thread::available_parallelism()?.get();

    // Two producers share the rate. Workers on all cores drop the measurements of one broken sensor.
    let made = Arc::<AtomicU64>::default();
    let limit = (rate * seconds) as u64;
    let sensors = Stage::producer("sensors", move || Sensors { made: Arc::clone(&made), limit });
    let sensors = sensors.workers(2).rate((rate as u64).max(1), Duration::from_secs(1));
    let valid = Flow::from_stage("events", sensors).workers(cores).filter(|measurement| measurement.sensor != 13);
    let (mut pipeline, valid) = valid.into_stage(Dispatcher::demand());

    // The consumers add the values up. An attempt that fails is repeated after a pause.
    let total = Arc::<AtomicU64>::default();
    let sum = Arc::clone(&total);
    let fails_every = if failures > 0.0 { (1.0 / failures) as u64 } else { 0 };
    let consumer = Stage::consumer("total", move || Total { total: Arc::clone(&sum), fails_every, attempts: 0 });
    let consumer = consumer.workers(cores).retry_pause(Duration::from_millis(1));
    pipeline.add(consumer.subscribe(&valid, Subscription::demand(100)));

    // Print the stages once a second, until all events are handled.
    let pipeline = pipeline.start(&system).await?;
    let mut every_second = tokio::time::interval(Duration::from_secs(1));
    let ended = pipeline.wait();
    tokio::pin!(ended);
    loop {
        tokio::select! {
            result = &mut ended => break result?,
            _ = every_second.tick() => {}
        }

        for stage in pipeline.stages() {
            println!(
                "{:<16} {:>10} events, {:>5} waiting",
                stage.name,
                stage.handled.max(stage.emitted),
                stage.waiting
            );
        }
    }

    let expected: u64 = (0..limit).filter(|number| number % 100 != 13).sum();
    println!("total {}, expected {expected}", total.load(Ordering::Relaxed));
    assert_eq!(total.load(Ordering::Relaxed), expected);
    Ok(())
}
