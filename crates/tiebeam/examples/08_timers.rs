//! Timers: an actor notifies itself after some time.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::error::Error;
use std::time::Duration;

use tiebeam::{Ctx, ExitReason, Info, ReplyTo, System, TimerId};

/// Removes each value after a while, and prints periodically how many are left.
struct Cache {
    entries: Vec<(u64, String, TimerId)>,
    last_key: u64,
    ticks: u64,
    waiting: Option<ReplyTo<u64>>,
}

const TTL: Duration = Duration::from_millis(30);
const TICK: Duration = Duration::from_millis(10);
/// The tag of the periodic timer. Other tags are the keys of entries.
const TICK_TAG: u64 = 0;

#[tiebeam::actor]
impl Cache {
    fn init(ctx: &mut Ctx<Self>) -> Self {
        ctx.send_after(TICK, TICK_TAG);
        Self { entries: Vec::new(), last_key: 0, ticks: 0, waiting: None }
    }

    #[call]
    fn put(&mut self, value: String, ctx: &mut Ctx<Self>) -> u64 {
        self.last_key += 1;
        let timer = ctx.send_after(TTL, self.last_key);
        self.entries.push((self.last_key, value, timer));
        self.last_key
    }

    #[call]
    fn take(&mut self, key: u64, ctx: &mut Ctx<Self>) -> Option<String> {
        let at = self.entries.iter().position(|(entry, ..)| *entry == key)?;
        let (_, value, timer) = self.entries.swap_remove(at);
        // A cancelled timer is not delivered, even if it has already fired and waits in the mailbox.
        println!("cancelled in time: {}", ctx.cancel_timer(timer));
        Some(value)
    }

    /// Replies when the cache is empty, with the number of ticks until then.
    #[call(deferred)]
    fn wait_until_empty(&mut self, reply_to: ReplyTo<u64>) {
        self.waiting = Some(reply_to);
    }

    #[info]
    fn on_info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        match info {
            Info::Timer(TICK_TAG) => {
                self.ticks += 1;
                println!("tick {}: {} entries", self.ticks, self.entries.len());
                // A timer fires once. For a periodic one, start it again.
                ctx.send_after(TICK, TICK_TAG);
            }
            Info::Timer(key) => {
                println!("entry {key} has expired");
                self.entries.retain(|(entry, ..)| *entry != key);
            }
            _ => {}
        }
        if self.entries.is_empty()
            && let Some(reply_to) = self.waiting.take()
        {
            reply_to.send(self.ticks);
        }
    }
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn Error>> {
    let system = System::local();
    let cache = system.spawn::<Cache>(()).await?;
    let apple = cache.put("apple".into()).await?;
    let pear = cache.put("pear".into()).await?;
    println!("entries {apple} and {pear}");
    println!("took {:?}", cache.take(apple).await?);
    let ticks = cache.wait_until_empty().await?;
    println!("empty after {ticks} ticks, {pear} is gone: {:?}", cache.take(pear).await?);
    // The actor's timers end with it.
    cache.stop(ExitReason::Normal).await?;
    Ok(())
}
