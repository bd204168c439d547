//! Overflow policies: what happens to messages when a mailbox is full, and who is notified.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use tiebeam::actors::Overflow;
use tiebeam::{Addr, CallError, Error, ExitReason, System};

const CAPACITY: u32 = 3;
const SENT: u64 = 5;

struct Gauge {
    seen: Vec<u64>,
}

#[tiebeam::actor]
impl Gauge {
    fn init() -> Self {
        Self { seen: Vec::new() }
    }

    #[cast]
    fn sample(&mut self, value: u64) {
        self.seen.push(value);
    }

    #[call]
    fn seen(&self) -> Vec<u64> {
        self.seen.clone()
    }
}

/// Starts a suspended gauge, so that its mailbox fills up.
async fn suspended_gauge(system: &System, overflow: Overflow) -> tiebeam::Result<Addr<Gauge>> {
    let gauge = system.starter().mailbox_messages_max(CAPACITY).overflow(overflow).spawn::<Gauge>(()).await?;
    system.suspend(gauge.pid()).await?;
    Ok(gauge)
}

/// The result of sending 5 samples to a mailbox with room for 3.
#[derive(Debug, PartialEq)]
struct Outcome {
    /// How many sends returned an error.
    overloaded: usize,
    /// The counters of the process.
    refused: u64,
    dropped: u64,
    seen: Vec<u64>,
}

/// Sends more samples than fit to a gauge with this policy, and reports what became of them.
async fn flood(system: &System, overflow: Overflow) -> tiebeam::Result<Outcome> {
    let gauge = suspended_gauge(system, overflow).await?;
    let results: Vec<_> = (1..=SENT).map(|value| gauge.try_sample(value)).collect();
    let overloaded = results.iter().filter(|results| **results == Err(CallError::Overloaded)).count();

    system.resume(gauge.pid()).await?;
    // Wait until the mailbox is empty. An earlier call would displace a sample, or be refused.
    while system.process_info(gauge.pid()).is_some_and(|info| info.queue_len > 0) {
        tokio::task::yield_now().await;
    }
    let seen = gauge.seen().await?;

    let info = system.process_info(gauge.pid()).ok_or_else(|| Error::new("the gauge is not running"))?;
    let outcome = Outcome { overloaded, refused: info.refused, dropped: info.dropped, seen };
    println!("{overflow:?}: {outcome:?}");
    gauge.stop(ExitReason::Normal).await?;
    Ok(outcome)
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();

    // `Block`, the default: senders that can wait do so, and `try_` methods return an error. No message is lost without
    // notice.
    let block = flood(&system, Overflow::Block).await?;
    assert_eq!(block, Outcome { overloaded: 2, refused: 2, dropped: 0, seen: vec![1, 2, 3] });

    // `Fail`: nobody waits. Calls fail at once. A cast without room is dropped and counted as refused.
    assert_eq!(flood(&system, Overflow::Fail).await?, block);
    let gauge = suspended_gauge(&system, Overflow::Fail).await?;
    for value in 1..=SENT {
        gauge.sample(value).await;
    }

    let refused = gauge.seen().await;
    println!("a call to a full mailbox that fails: {refused:?}");
    assert_eq!(refused, Err(CallError::Overloaded));
    assert_eq!(system.process_info(gauge.pid()).map(|info| (info.queue_len, info.refused)), Some((3, 3)));

    // `DropNewest`: messages without room are dropped, and their senders get no error.
    let newest = flood(&system, Overflow::DropNewest).await?;
    assert_eq!(newest, Outcome { overloaded: 0, refused: 0, dropped: 2, seen: vec![1, 2, 3] });

    // `DropOldest`: new messages displace the oldest ones. The actor drops those when it next reads its mailbox.
    let oldest = flood(&system, Overflow::DropOldest).await?;
    assert_eq!(oldest, Outcome { overloaded: 0, refused: 0, dropped: 2, seen: vec![3, 4, 5] });

    // `Stop`: the actor is killed. A supervisor would restart it with an empty mailbox.
    let gauge = suspended_gauge(&system, Overflow::Stop).await?;
    let ended = system.wait(gauge.pid());
    let results: Vec<_> = (1..=u64::from(CAPACITY) + 1).map(|value| gauge.try_sample(value)).collect();
    let reason = ended.await;
    println!("{:?}: {results:?}, ended: {reason}", Overflow::Stop);
    assert_eq!(results.last(), Some(&Err(CallError::Overloaded)));
    assert_eq!(reason, ExitReason::Killed);
    Ok(())
}
