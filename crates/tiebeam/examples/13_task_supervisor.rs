//! Task supervisors: tasks run in their own processes, and a crash is returned as an error.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::channel::oneshot;
use tiebeam::supervisor::{ChildError, DynamicSpec};
use tiebeam::task::TaskSupervisor;
use tiebeam::task::{StreamConfig, TaskError};
use tiebeam::{Addr, ExitReason, System};

/// Asks for prices. A failed request must not end it.
struct Buyer {
    tasks: Addr<TaskSupervisor>,
    requests: u64,
}

#[tiebeam::actor]
impl Buyer {
    fn init(tasks: Addr<TaskSupervisor>) -> Self {
        Self { tasks, requests: 0 }
    }

    #[call]
    async fn price(&mut self, article: u32) -> Result<u32, TaskError> {
        self.requests += 1;
        // This task is not linked to the buyer. With `Task::spawn(ctx.starter(), ..)` it would be, and a panic would
        // end the buyer.
        self.tasks.async_nolink(price(article)).await?.await
    }

    #[call]
    fn requests(&self) -> u64 {
        self.requests
    }
}

/// Simulates a slow network.
async fn network_delay() {
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
}

async fn price(article: u32) -> u32 {
    network_delay().await;
    assert!(article != 13, "no price for {article}");
    article * 100
}

/// Runs one task per item, at most two at the same time. By default the results have the order of the items.
async fn run_stream(tasks: &Addr<TaskSupervisor>) {
    // The tasks count themselves, to show the limit.
    let running = Arc::new(AtomicU32::new(0));
    let running_max = Arc::new(AtomicU32::new(0));
    let peak = Arc::clone(&running_max);

    let config = StreamConfig { concurrency_max: 2, ..StreamConfig::default() };
    let mut prices = tasks.async_stream(10..16, config, move |article| {
        let running = Arc::clone(&running);
        let running_max = Arc::clone(&running_max);
        async move {
            let running_now = running.fetch_add(1, Ordering::SeqCst) + 1;
            running_max.fetch_max(running_now, Ordering::SeqCst);
            network_delay().await;
            running.fetch_sub(1, Ordering::SeqCst);

            price(article).await
        }
    });

    // If one of the tasks panics, its result is an error.
    let mut results = Vec::new();
    while let Some(result) = prices.next().await {
        results.push(result.ok());
    }

    let peak = peak.load(Ordering::SeqCst);
    println!("prices {results:?}, at most {peak} at a time");
    assert_eq!(results, [Some(1000), Some(1100), Some(1200), None, Some(1400), Some(1500)]);
    assert!(peak <= 2, "{peak} tasks ran at the same time");
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();
    let tasks = system.spawn::<TaskSupervisor>(DynamicSpec::default()).await?;

    // The task for article 13 panics. The buyer gets an error, and keeps running.
    let buyer = system.spawn::<Buyer>(tasks.clone()).await?;
    println!("article 7: {:?}", buyer.price(7).await?);
    let failed = buyer.price(13).await?;
    println!("article 13: {failed:?}; the buyer has made {} requests", buyer.requests().await?);
    assert_eq!(failed, Err(TaskError::Exit(ExitReason::Panic("no price for 13".into()))));

    // The code that awaits a task sets the timeout. When it expires, the task is killed.
    let endless = tasks.async_nolink(pending::<u32>()).await?;
    let ended = system.wait(endless.pid());
    let timed_out = endless.timeout(Duration::from_millis(10)).await;
    println!("a task that never ends: {timed_out:?}; it ended: {}", ended.await);
    assert_eq!(timed_out, Err(TaskError::Timeout));

    // `yield_for` waits for a limited time and leaves the task running.
    let (finish, finished) = oneshot::channel();
    let mut waiting = tasks.async_nolink(async { finished.await.unwrap_or(0) }).await?;
    println!("not yet: {:?}", waiting.yield_for(Duration::from_millis(1)).await?);
    let _ = finish.send(5);
    println!("now: {:?}", waiting.await?);

    // `start` runs work without a result.
    let (sender, receiver) = oneshot::channel();
    tasks.start(async { sender.send("sent").expect("the receiver is waiting") }).await?;
    println!("in the background: {}", receiver.await?);

    run_stream(&tasks).await;

    // A supervisor limits the number of its tasks. Beyond the limit a start fails at once.
    let limited = system.spawn::<TaskSupervisor>(DynamicSpec { children_max: 1, ..DynamicSpec::default() }).await?;
    limited.start(pending()).await?;
    let refused = limited.start(pending()).await;
    println!("one too many: {refused:?}");
    assert_eq!(refused, Err(ChildError::TooMany { limit: 1 }));

    // When the supervisor ends, its tasks end too.
    limited.stop(ExitReason::Shutdown).await?;
    Ok(())
}
