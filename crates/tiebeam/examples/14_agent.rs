//! Agents: shared state that is read and changed by closures, without writing an actor.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::collections::BTreeMap;
use std::future::IntoFuture;

use std::time::Duration;

use tiebeam::actors::multi_call;
use tiebeam::agent::{Agent, Apply};
use tiebeam::{CallError, ChildSpec, Error, ExitReason, Supervisor, SupervisorSpec, System};

/// The number of hits of each page.
type Hits = BTreeMap<String, u64>;

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();

    // An agent starts with a value. Closures run in its process, one at a time.
    let hits = system.spawn::<Agent<Hits>>(Hits::new()).await?;
    hits.update(|hits| *hits.entry("/".into()).or_default() = 1).await?;
    println!("hits of /: {:?}", hits.get(|hits| hits.get("/").copied()).await?);

    // `get_and_update` reads and changes the state in one step, so concurrent callers get different numbers.
    let hit = |page: &'static str| {
        hits.get_and_update(move |hits| {
            let count = hits.entry(page.to_owned()).or_default();
            *count += 1;
            *count
        })
    };
    let (one, two) = futures::join!(hit("/docs").into_future(), hit("/docs").into_future());
    let both = (one?, two?);
    println!("hits of /docs: {both:?}");
    assert_eq!(both, (1, 2));

    // A cast doesn't wait until the closure has run. Later calls of the same sender run after it.
    hits.cast(Apply::new(|hits: &mut Hits| hits.clear())).await;
    let left = hits.get(|hits| hits.len()).await?;
    println!("pages after a cast that clears them: {left}");
    assert_eq!(left, 0);

    // Changing a copy and storing it loses changes that others made meanwhile. Use `get_and_update` instead.
    let copy = hits.get(|hits| hits.clone()).await?;
    hits.update(|hits| *hits.entry("/".into()).or_default() = 7).await?;
    hits.update(move |hits| *hits = copy).await?;
    println!("the 7 hits are lost: {:?}", hits.get(|hits| hits.get("/").copied()).await?);

    // A restarted agent starts with the value from its child spec.
    let clicks = ChildSpec::new("clicks", |starter| starter.named("clicks").spawn::<Agent<u64>>(100));
    let root = system.spawn::<Supervisor>(SupervisorSpec::one_for_one().child(clicks)).await?;
    let first = system.whereis("clicks").ok_or_else(|| Error::new("clicks is not running"))?;
    let clicks = system.addr::<Agent<u64>>(first);
    clicks.update(|clicks| *clicks += 1).await?;
    // A closure that panics ends the agent, not the caller. This one divides by zero.
    let ended = clicks.update(|clicks| *clicks /= clicks.saturating_sub(101)).await;
    println!("a bad closure: {ended:?}");
    assert!(matches!(ended, Err(CallError::Exit(ExitReason::Panic(_)))));
    // Try again until the supervisor has restarted the agent. `NamedAddr` has no method `get`, but accepts the message
    // that `get` sends.
    let clicks = system.named::<Agent<u64>>(system.node(), "clicks");
    let again = loop {
        match clicks.call(Apply::new(|clicks: &mut u64| *clicks)).await {
            Err(error) if error.is_unhandled() => tokio::task::yield_now().await,
            answer => break answer?,
        }
    };
    println!("clicks after the restart: {again}");
    assert_eq!(again, 100);
    root.stop(ExitReason::Shutdown).await?;

    // `multi_call` makes several calls at the same time. The result says which of them failed.
    let a = system.spawn::<Agent<u64>>(1).await?;
    let b = system.spawn::<Agent<u64>>(2).await?;
    b.stop(ExitReason::Normal).await?;

    let calls = [("a", a.get(|n| *n)), ("b", b.get(|n| *n))];
    let answers = multi_call(calls, Duration::from_secs(5)).await;
    println!("{answers:?}");
    assert_eq!(answers.replies, [("a", 1)]);
    assert_eq!(answers.failures, [("b", CallError::NoProc)]);
    Ok(())
}
