//! A handler runs within the span of its message's sender.

use std::future::IntoFuture;
use std::time::Duration;

use tiebeam_actor::{Actor, CallError, Ctx, ExitReason, Handler, Overflow, SPAN_MESSAGES_MAX, current_actor};
use tiebeam_world::spans::{self, TraceContext};
use tokio::sync::mpsc;
use tracing::subscriber::{DefaultGuard, set_default};
use tracing::{Instrument, info_span};

use crate::probe::{Note, Probe, Recorded, probe, settle, system};

/// The name of the `tracing` span, and the trace.
type Observed = (Option<&'static str>, Option<u128>);

const TRACE: TraceContext = TraceContext { trace: 7, span: 8 };

fn subscribe() -> DefaultGuard {
    set_default(tracing_subscriber::registry())
}

fn observe() -> Observed {
    (tracing::Span::current().metadata().map(tracing::Metadata::name), spans::current().map(|context| context.trace))
}

/// Reports its span in `init` and in each handler.
struct Observer(mpsc::UnboundedSender<Observed>);

/// Reports before and after an await.
struct Sleep;

/// Reports, and repeats itself that many times.
struct Repeat(u32);

impl Actor for Observer {
    type Args = mpsc::UnboundedSender<Observed>;

    async fn init(observed: Self::Args, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        observed.send(observe()).unwrap();
        Ok(Self(observed))
    }
}

impl Handler<Sleep> for Observer {
    type Reply = ();

    async fn handle(&mut self, _: Sleep, _: &mut Ctx<Self>) {
        self.0.send(observe()).unwrap();
        tiebeam_world::sleep(Duration::from_secs(1)).await;
        self.0.send(observe()).unwrap();
    }
}

impl Handler<Repeat> for Observer {
    type Reply = ();

    async fn handle(&mut self, Repeat(times): Repeat, ctx: &mut Ctx<Self>) {
        self.0.send(observe()).unwrap();
        if times > 0 {
            ctx.addr().cast(Repeat(times - 1)).await;
        }
    }
}

fn drain(observed: &mut mpsc::UnboundedReceiver<Observed>) -> Vec<Observed> {
    std::iter::from_fn(|| observed.try_recv().ok()).collect()
}

/// Fails if a span is lost at an await, or reaches `init` or the message of another sender.
#[tokio::test(start_paused = true)]
async fn each_handler_runs_within_the_span_of_its_own_sender() {
    let _subscriber = subscribe();
    let (sender, mut observed) = mpsc::unbounded_channel();
    let actor = system(1).spawn::<Observer>(sender).instrument(info_span!("start")).await.unwrap();
    assert_eq!(drain(&mut observed), [(None, None)]);

    actor.cast(Sleep).instrument(info_span!("cast")).await;
    actor.cast(Repeat(0)).await;
    info_span!("try_cast").in_scope(|| actor.try_cast(Repeat(0))).unwrap();
    spans::within(TRACE, actor.cast(Repeat(0))).await;
    spans::within(TRACE, actor.call(Sleep).into_future().instrument(info_span!("call"))).await.unwrap();
    actor.call(Repeat(0)).await.unwrap();
    let cast = (Some("cast"), None);
    let call = (Some("call"), Some(7));
    let none = (None, None);
    assert_eq!(drain(&mut observed), [cast, cast, none, (Some("try_cast"), None), (None, Some(7)), call, call, none]);
}

#[tokio::test(start_paused = true)]
async fn span_follows_a_limited_chain_of_messages() {
    let _subscriber = subscribe();
    let (sender, mut observed) = mpsc::unbounded_channel();
    let actor = system(1).spawn::<Observer>(sender).await.unwrap();
    drain(&mut observed);
    spans::within(TRACE, actor.cast(Repeat(99)).instrument(info_span!("loop"))).await;
    settle().await;
    let mut expected = vec![(Some("loop"), Some(7)); SPAN_MESSAGES_MAX.into()];
    expected.resize(100, (None, None));
    assert_eq!(drain(&mut observed), expected);
}

/// Fails if a message with a span loses its priority, escapes the overflow policy, or leaves its caller waiting.
#[tokio::test(start_paused = true)]
async fn span_changes_nothing_else_about_a_message() {
    let system = system(1);
    let mut actor = probe(&system).await;
    let alias = actor.run(|ctx| ctx.priority_alias()).await;
    let gate = actor.block().await;
    spans::enter(TRACE, || actor.addr.try_cast(Note(1))).unwrap();
    spans::enter(TRACE, || alias.try_cast(Note(2))).unwrap();
    drop(gate);
    assert_eq!(actor.recorded().await, [Recorded::Note(2), Recorded::Note(1)]);

    let _gate = actor.block().await;
    let kill = async {
        settle().await;
        system.exit(actor.addr.pid(), ExitReason::Kill);
    };
    let (called, ()) = tokio::join!(spans::within(TRACE, actor.addr.call(Note(3)).into_future()), kill);
    assert_eq!(called, Err(CallError::Exit(ExitReason::Killed)));

    let (sender, mut recorded) = mpsc::unbounded_channel();
    let starter = system.starter().mailbox_messages_max(1).overflow(Overflow::DropOldest);
    let latest = starter.spawn::<Probe>(sender).await.unwrap();
    spans::enter(TRACE, || [4, 5].map(|number| latest.try_cast(Note(number)).unwrap()));
    assert_eq!(recorded.recv().await, Some(Recorded::Note(5)));
}

#[tokio::test(start_paused = true)]
async fn current_actor_is_the_one_whose_handler_runs() {
    let actor = probe(&system(1)).await;
    assert_eq!(actor.run(|_| current_actor()).await, Some((actor.addr.pid(), "it::probe::Probe")));
    assert_eq!(current_actor(), None);
}
