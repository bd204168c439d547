//! Monitors: an actor is notified once when another one ends.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::collections::VecDeque;

use tiebeam::actors::Ref;
use tiebeam::{Addr, Ctx, ExitReason, Info, Pid, ReplyTo, System};

/// A lock that one process can hold at a time. If the holder ends, the lock is free again.
#[derive(Default)]
struct Lock {
    holder: Option<Holder>,
    /// The clients that wait for the lock, the earliest first.
    queue: VecDeque<(Pid, ReplyTo<()>)>,
}

struct Holder {
    pid: Pid,
    /// Reports the end of the holder to the lock.
    monitor: Ref,
}

#[tiebeam::actor]
impl Lock {
    fn init() -> Self {
        Self::default()
    }

    /// Replies when the caller has the lock.
    #[call(deferred)]
    fn acquire(&mut self, client: Pid, reply_to: ReplyTo<()>, ctx: &mut Ctx<Self>) {
        self.queue.push_back((client, reply_to));
        self.grant_next(ctx);
    }

    #[cast]
    fn release(&mut self, client: Pid, ctx: &mut Ctx<Self>) {
        if let Some(holder) = self.holder.take_if(|holder| holder.pid == client) {
            // From now on this monitor delivers no `Down`, not even one that already waits in the mailbox.
            ctx.demonitor(holder.monitor);
            self.grant_next(ctx);
        }
    }

    /// Each monitor delivers exactly one `Down`, with the exit reason.
    #[info]
    fn on_info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        if let Info::Down { monitor, pid, reason } = info
            && self.holder.as_ref().is_some_and(|holder| holder.monitor == monitor)
        {
            println!("lock: holder {pid} is gone ({reason})");
            self.holder = None;
            self.grant_next(ctx);
        }
    }

    /// Gives the lock to the next client, if it is free.
    fn grant_next(&mut self, ctx: &mut Ctx<Self>) {
        if self.holder.is_some() {
            return;
        }
        let Some((client, reply_to)) = self.queue.pop_front() else { return };

        println!("lock: {client} has it");
        let monitor = ctx.monitor(client);
        self.holder = Some(Holder { pid: client, monitor });
        reply_to.send(());
    }
}

struct User {
    lock: Addr<Lock>,
}

#[tiebeam::actor]
impl User {
    fn init(lock: Addr<Lock>) -> Self {
        Self { lock }
    }

    /// Takes the lock and keeps it. Returns whether it got the lock.
    #[call]
    async fn work(&self, ctx: &mut Ctx<Self>) -> bool {
        self.lock.acquire(ctx.pid()).await.is_ok()
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();
    let lock = system.spawn::<Lock>(()).await?;
    let one = system.spawn::<User>(lock.clone()).await?;
    let two = system.spawn::<User>(lock.clone()).await?;

    // The first user ends without releasing the lock. The second one gets it anyway.
    assert!(one.work().await?);
    one.stop(ExitReason::Other("power cut".into())).await?;
    assert!(two.work().await?);

    // Monitoring a process that has already ended delivers a `Down` with `NoProc`, so there is no race.
    lock.release(two.pid()).await;
    lock.acquire(one.pid()).await?;
    assert!(two.work().await?);
    let monitors = system.process_info(lock.pid()).map(|info| info.monitors);
    println!("two works again; monitors of the lock: {monitors:?}");
    Ok(())
}
