//! Links: linked actors end together, unless one of them traps exits.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use tiebeam::{Addr, Ctx, ExitReason, Info, Pid, ReplyTo, System};

/// Ends on request, or when a linked actor crashes.
struct Worker;

#[tiebeam::actor]
impl Worker {
    fn init() -> Self {
        Self
    }

    #[call]
    fn link(&self, other: Pid, ctx: &mut Ctx<Self>) {
        ctx.link(other);
    }

    /// A panic ends this actor, not the program. It becomes the exit reason.
    #[cast]
    fn crash(&self) {
        panic!("out of cheese");
    }

    #[cast]
    fn finish(&self, ctx: &mut Ctx<Self>) {
        ctx.stop(ExitReason::Normal);
    }
}

/// Starts linked workers. It traps exits, so it is notified when a worker ends instead of ending too.
#[derive(Default)]
struct Manager {
    exits: Vec<ExitReason>,
    /// The caller of `exits`, with the number of exits that it waits for.
    waiting: Option<(usize, ReplyTo<Vec<ExitReason>>)>,
}

#[tiebeam::actor]
impl Manager {
    fn init(ctx: &mut Ctx<Self>) -> Self {
        ctx.trap_exit();
        Self::default()
    }

    #[call]
    async fn start_worker(&self, ctx: &mut Ctx<Self>) -> Result<Addr<Worker>, ExitReason> {
        ctx.spawn_link::<Worker>(()).await
    }

    /// Replies as soon as `count` exits have arrived.
    #[call(deferred)]
    fn exits(&mut self, count: usize, reply_to: ReplyTo<Vec<ExitReason>>) {
        self.waiting = Some((count, reply_to));
        self.reply_if_ready();
    }

    #[info]
    fn on_info(&mut self, info: Info) {
        if let Info::Exit { from, reason } = info {
            println!("manager is notified that {from} ended: {reason}");
            self.exits.push(reason);
            self.reply_if_ready();
        }
    }

    fn reply_if_ready(&mut self) {
        if let Some((_, reply_to)) = self.waiting.take_if(|(count, _)| self.exits.len() >= *count) {
            reply_to.send(self.exits.clone());
        }
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();

    // Neither worker traps exits: when one crashes, the other ends with the same reason.
    let one = system.spawn::<Worker>(()).await?;
    let two = system.spawn::<Worker>(()).await?;
    one.link(two.pid()).await?;

    // Start waiting before the crash. The exit reason of a process that has already ended is not kept.
    let ended = system.wait(two.pid());
    one.crash().await;
    println!("two ended with one: {}", ended.await);

    // A normal end doesn't affect linked actors.
    let one = system.spawn::<Worker>(()).await?;
    let two = system.spawn::<Worker>(()).await?;
    one.link(two.pid()).await?;
    let ended = system.wait(one.pid());
    one.finish().await;
    println!("one ended: {}; two is alive: {}", ended.await, system.is_alive(two.pid()));

    // The manager traps exits, so it receives them as notifications, in the order in which they happened.
    let manager = system.spawn::<Manager>(()).await?;
    // The first `?` is for the call, the second for the start of the worker.
    let one = manager.start_worker().await??;
    let two = manager.start_worker().await??;

    one.crash().await;
    println!("manager has seen {:?}", manager.exits(1).await?);
    two.finish().await;
    let exits = manager.exits(2).await?;
    assert_eq!(exits, [ExitReason::Panic("out of cheese".into()), ExitReason::Normal]);

    // A kill can't be trapped.
    let ended = system.wait(manager.pid());
    system.exit(manager.pid(), ExitReason::Kill);
    println!("manager ended: {}", ended.await);
    Ok(())
}
