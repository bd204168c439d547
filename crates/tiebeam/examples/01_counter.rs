//! Calls and casts: the methods of an actor are its messages.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::time::Duration;

use tiebeam::{CallError, Ctx, ExitReason, System};

/// The state of the actor. One process owns it and handles one message at a time, so it needs no lock.
struct Counter {
    n: u64,
}

#[tiebeam::actor]
impl Counter {
    async fn init(n: u64, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        println!("counter {} starts at {n}", ctx.pid());
        Ok(Self { n })
    }

    /// A call returns a reply.
    #[call]
    fn add(&mut self, by: u64) -> u64 {
        self.n += by;
        self.n
    }

    /// A cast returns nothing.
    #[cast]
    fn reset(&mut self) {
        self.n = 0;
    }

    /// A handler may await. Meanwhile the actor handles no other message.
    #[call]
    async fn never(&self) {
        std::future::pending().await
    }

    /// Runs before the actor ends, if it was asked to stop.
    fn terminate(&mut self, reason: &ExitReason) {
        println!("counter ends at {}: {reason}", self.n);
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();
    let counter = system.spawn::<Counter>(40).await?;

    // A call returns a `Result`: the actor may have ended, may be overloaded, may crash, or may take too long.
    println!("40 + 2 = {}", counter.add(2).await?);

    // Messages from one sender arrive in the order in which they were sent.
    counter.reset().await;
    println!("after a reset, 0 + 1 = {}", counter.add(1).await?);

    // An address is a handle. Clones refer to the same actor, and dropping them does not stop it.
    let same = counter.clone();
    println!("by another address, 1 + 1 = {}", same.add(1).await?);

    counter.stop(ExitReason::Normal).await?;
    println!("a call to a stopped actor: {:?}", counter.add(1).await);

    // A call times out after 5 s by default. This one uses a shorter timeout.
    let counter = system.spawn::<Counter>(0).await?;
    let timed_out = counter.never().timeout(Duration::from_millis(20)).await;
    println!("a handler that never returns: {timed_out:?}");
    assert_eq!(timed_out, Err(CallError::Timeout));

    // The handler still waits, so the actor would not handle a stop request. An exit signal takes effect at once.
    let ended = system.wait(counter.pid());
    system.exit(counter.pid(), ExitReason::Shutdown);
    println!("counter ended: {}", ended.await);
    Ok(())
}
