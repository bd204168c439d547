//! Timers: an actor notifies itself after some time.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam::actors::TimerId;
use tiebeam::{Ctx, ExitReason, Info, ReplyTo, System};

/// Removes each value after a while, and prints periodically how many are left.
struct Cache {
    entries: BTreeMap<u64, Entry>,
    last_key: u64,
    ticks: u64,
    /// The caller of `wait_until_empty`.
    waiting: Option<ReplyTo<u64>>,
}

struct Entry {
    value: String,
    /// Removes the entry when it fires. Its tag is the entry's key.
    timer: TimerId,
}

/// How long an entry stays.
const TTL: Duration = Duration::from_millis(30);
const TICK: Duration = Duration::from_millis(10);
/// The tag of the periodic timer. Other tags are the keys of entries.
const TICK_TAG: u64 = 0;

#[tiebeam::actor]
impl Cache {
    fn init(ctx: &mut Ctx<Self>) -> Self {
        ctx.send_after(TICK, TICK_TAG);
        Self { entries: BTreeMap::new(), last_key: 0, ticks: 0, waiting: None }
    }

    /// Stores a value, and returns its key.
    #[call]
    fn put(&mut self, value: String, ctx: &mut Ctx<Self>) -> u64 {
        self.last_key += 1;
        let timer = ctx.send_after(TTL, self.last_key);
        self.entries.insert(self.last_key, Entry { value, timer });
        self.last_key
    }

    #[call]
    fn take(&mut self, key: u64, ctx: &mut Ctx<Self>) -> Option<String> {
        let entry = self.entries.remove(&key)?;

        // A cancelled timer is not delivered, even if it has already fired and waits in the mailbox.
        let was_pending = ctx.cancel_timer(entry.timer);
        println!("cancelled in time: {was_pending}");
        Some(entry.value)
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
                self.entries.remove(&key);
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
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();
    let cache = system.spawn::<Cache>(()).await?;

    let apple = cache.put("apple".into()).await?;
    let pear = cache.put("pear".into()).await?;
    println!("entries {apple} and {pear}");

    // The apple is taken in time. The pear expires.
    println!("took {:?}", cache.take(apple).await?);
    let ticks = cache.wait_until_empty().await?;
    println!("empty after {ticks} ticks, {pear} is gone: {:?}", cache.take(pear).await?);

    // The actor's timers end with it.
    cache.stop(ExitReason::Normal).await?;
    Ok(())
}
