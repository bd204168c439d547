use std::future::IntoFuture;
use std::time::Duration;

use futures::StreamExt;
use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use tiebeam::{Actor, Addr, CallError, Ctx, ExitReason, Info, Pid, ReplyTo, System};

use crate::system;

/// Uses most features and records what it receives.
struct Clerk {
    events: UnboundedSender<String>,
    waiting: Vec<ReplyTo<usize>>,
}

#[tiebeam::actor]
impl Clerk {
    async fn init(events: UnboundedSender<String>, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        if events.is_closed() {
            return Err(ExitReason::Other("receiver is closed".into()));
        }
        ctx.trap_exit();
        // Nobody else has the address yet, so this is the first message.
        ctx.addr().try_start().expect("the mailbox is empty");
        Ok(Self { events, waiting: Vec::new() })
    }

    #[call]
    fn sum(&self, a: u64, b: u64) -> u64 {
        a + b
    }

    #[call]
    async fn slow_sum(&mut self, a: u64, b: u64, ctx: &mut Ctx<Self>) -> (u64, Pid) {
        tiebeam_world::sleep(Duration::from_secs(1)).await;
        (a + b, ctx.pid())
    }

    #[call(deferred)]
    fn gather(&mut self, at_least: usize, reply_to: ReplyTo<usize>) {
        self.waiting.push(reply_to);
        let count = self.waiting.len();
        if count >= at_least {
            self.waiting.drain(..).for_each(|waiting| waiting.send(count));
        }
    }

    #[cast]
    fn start(&self) {
        self.record("start".into());
    }

    #[cast]
    fn note(&mut self, text: String) {
        self.record(text);
    }

    #[cast]
    async fn slow_note(&mut self, text: String, ctx: &mut Ctx<Self>) {
        tiebeam_world::sleep(Duration::from_secs(1)).await;
        self.record(format!("{text} of {}", ctx.pid().serial));
    }

    #[cast]
    fn watch(&mut self, other: Pid, ctx: &mut Ctx<Self>) {
        ctx.monitor(other);
    }

    #[cast]
    fn request_hibernation(&mut self, ctx: &mut Ctx<Self>) {
        ctx.hibernate();
    }

    fn hibernate(&mut self) {
        self.record("hibernate".to_owned());
    }

    fn format_status(&self) -> Option<String> {
        Some("working".to_owned())
    }

    #[info]
    async fn on_info(&mut self, info: Info, _: &mut Ctx<Self>) {
        if let Info::Down { reason, .. } = info {
            self.record(format!("down: {reason}"));
        }
    }

    async fn terminate(&mut self, reason: &ExitReason) {
        self.record(format!("terminate: {reason}"));
    }

    fn record(&self, text: String) {
        self.events.unbounded_send(text).unwrap();
    }
}

async fn clerk(system: &System) -> (Addr<Clerk>, UnboundedReceiver<String>) {
    let (tx, mut rx) = unbounded();
    let clerk = system.spawn::<Clerk>(tx).await.unwrap();
    assert_eq!(rx.next().await, Some("start".into()));
    (clerk, rx)
}

/// Waits until everything has settled, and returns what was recorded.
async fn recorded(rx: &mut UnboundedReceiver<String>) -> Vec<String> {
    tiebeam_world::sleep(Duration::from_secs(10)).await;
    std::iter::from_fn(|| rx.try_recv().ok()).collect()
}

#[tokio::test(start_paused = true)]
async fn call_returns_the_result_of_the_method() {
    let (clerk, _rx) = clerk(&system(1)).await;
    assert_eq!(clerk.sum(1, 2).await, Ok(3));
    assert_eq!(clerk.slow_sum(1, 2).await, Ok((3, clerk.pid())));
}

#[tokio::test(start_paused = true)]
async fn call_times_out() {
    let (clerk, _rx) = clerk(&system(1)).await;
    assert_eq!(clerk.slow_sum(1, 2).timeout(Duration::from_millis(999)).await, Err(CallError::Timeout));
    let began = tiebeam_world::now();
    assert_eq!(clerk.gather(2).await, Err(CallError::Timeout));
    assert!(tiebeam_world::now().since(began) >= Duration::from_secs(5));
}

#[tokio::test(start_paused = true)]
async fn deferred_call_is_answered_later() {
    let (clerk, _rx) = clerk(&system(1)).await;
    let answers = futures::join!(clerk.gather(2).into_future(), clerk.gather(2).into_future());
    assert_eq!(answers, (Ok(2), Ok(2)));
}

#[tokio::test(start_paused = true)]
async fn hooks_are_recognized_by_their_names() {
    let system = system(1);
    let (clerk, mut rx) = clerk(&system).await;
    clerk.request_hibernation().await;
    assert_eq!(recorded(&mut rx).await, ["hibernate"]);
    assert_eq!(system.status_text(clerk.pid()).await, Ok(Some("working".to_owned())));
}

#[tokio::test(start_paused = true)]
async fn casts_arrive_in_order() {
    let (clerk, mut rx) = clerk(&system(1)).await;
    clerk.note("a".into()).await;
    clerk.slow_note("b".into()).await;
    clerk.try_note("c".into()).unwrap();
    let serial = clerk.pid().serial;
    assert_eq!(recorded(&mut rx).await, ["a".into(), format!("b of {serial}"), "c".into()]);
}

#[tokio::test(start_paused = true)]
async fn try_cast_fails_if_the_mailbox_is_full() {
    let (tx, mut rx) = unbounded();
    let clerk = system(1).starter().mailbox_messages_max(1).spawn::<Clerk>(tx).await.unwrap();
    assert_eq!(recorded(&mut rx).await, ["start"]);
    clerk.try_note("fits".into()).unwrap();
    assert_eq!(clerk.try_note("refused".into()), Err(CallError::Overloaded));
    assert_eq!(recorded(&mut rx).await, ["fits"]);
}

#[tokio::test(start_paused = true)]
async fn named_address_has_the_same_methods() {
    let system = system(1);
    let (clerk, mut rx) = clerk(&system).await;
    let named = system.named::<Clerk>(system.node(), "clerk");
    assert_eq!(named.sum(1, 2).await, Err(CallError::NoProc));
    system.register("clerk", clerk.pid()).unwrap();
    assert_eq!(named.sum(1, 2).await, Ok(3));
    named.note("by name".into()).await;
    named.try_note("again".into()).unwrap();
    assert_eq!(recorded(&mut rx).await, ["by name", "again"]);
}

#[tokio::test(start_paused = true)]
async fn info_and_terminate_are_called() {
    let system = system(1);
    let ((clerk, mut rx), (other, mut other_rx)) = (clerk(&system).await, clerk(&system).await);
    clerk.watch(other.pid()).await;
    assert_eq!(other.stop(ExitReason::Other("done".into())).await, Ok(ExitReason::Other("done".into())));
    assert_eq!(recorded(&mut other_rx).await, ["terminate: done"]);
    assert_eq!(recorded(&mut rx).await, ["down: done"]);
}

#[tokio::test(start_paused = true)]
async fn failed_init_is_returned_by_spawn() {
    let (tx, _) = unbounded();
    let failed = system(1).spawn::<Clerk>(tx).await;
    assert_eq!(failed.unwrap_err(), ExitReason::Other("receiver is closed".into()));
}

/// The generated items could be written by hand: messages are named types, and the traits are those of the runtime.
#[tokio::test(start_paused = true)]
async fn generated_messages_have_names() {
    let (clerk, mut rx) = clerk(&system(1)).await;
    assert_eq!(clerk.call(ClerkSum(1, 2)).await, Ok(3));
    clerk.cast(ClerkNote("by hand".into())).await;
    assert_eq!(recorded(&mut rx).await, ["by hand"]);
    let args: <Clerk as Actor>::Args = unbounded().0;
    drop(args);
}
