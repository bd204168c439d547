//! Event managers: one process passes events to handlers that can be added and removed.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use futures::channel::oneshot;
use tiebeam::event_manager::{EventHandler, EventManager, HandlerCall, HandlerExit, Next, Removal};
use tiebeam::{Addr, Ctx, ExitReason, Handler, System};

struct Alarm {
    location: &'static str,
    degrees: i32,
}

type Alarms = Addr<EventManager<Alarm>>;

/// Remembers the highest temperature.
struct Highest(i32);

impl EventHandler<Alarm> for Highest {
    async fn handle_event(&mut self, alarm: &Alarm) -> Next {
        self.0 = self.0.max(alarm.degrees);
        Next::Keep
    }
}

/// A call that a handler answers between two events.
struct Read;

impl HandlerCall<Alarm, Read> for Highest {
    type Reply = i32;

    async fn handle_call(&mut self, _: Read) -> i32 {
        self.0
    }
}

/// Prints a limited number of alarms and then removes itself.
struct Printer {
    lines_left: u64,
}

impl EventHandler<Alarm> for Printer {
    async fn handle_event(&mut self, alarm: &Alarm) -> Next {
        println!("  {}: {} degrees", alarm.location, alarm.degrees);
        self.lines_left -= 1;
        if self.lines_left == 0 { Next::Remove } else { Next::Keep }
    }
}

/// Panics if the temperature is below zero.
struct Naive;

impl EventHandler<Alarm> for Naive {
    async fn handle_event(&mut self, alarm: &Alarm) -> Next {
        assert!(alarm.degrees >= 0, "it never freezes in {}", alarm.location);
        Next::Keep
    }
}

/// Owns a handler and is notified when the handler is removed.
struct Owner {
    /// Passes the notification on to `main`.
    exit_sender: Option<oneshot::Sender<HandlerExit>>,
}

#[tiebeam::actor]
impl Owner {
    async fn init(args: (Alarms, oneshot::Sender<HandlerExit>), ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let (alarms, exit_sender) = args;
        alarms.add_sup_handler(&ctx.addr(), "naive", Naive).await.map_err(ExitReason::other)?;
        Ok(Self { exit_sender: Some(exit_sender) })
    }
}

/// The message type already exists, so the handler is written by hand.
impl Handler<HandlerExit> for Owner {
    type Reply = ();

    async fn handle(&mut self, exit: HandlerExit, _: &mut Ctx<Self>) {
        if let Some(exit_sender) = self.exit_sender.take() {
            let _ = exit_sender.send(exit);
        }
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();
    let alarms: Alarms = system.spawn::<EventManager<Alarm>>(()).await?;

    alarms.add_handler("highest", Highest(i32::MIN)).await?;
    alarms.add_handler("printer", Printer { lines_left: 2 }).await?;
    // The owner adds a third handler.
    let (exit_sender, exit_receiver) = oneshot::channel();
    system.spawn::<Owner>((alarms.clone(), exit_sender)).await?;

    // The handler that was added last is called first.
    println!("handlers: {:?}", alarms.which_handlers().await?);

    // `notify` doesn't wait for the handlers. A later call to a handler is answered after the event.
    alarms.notify(Alarm { location: "boiler", degrees: 90 }).await;
    let highest = alarms.call_handler::<Highest, _>("highest", Read).await?;
    println!("highest: {highest}");
    assert_eq!(highest, 90);

    // `sync_notify` waits until all handlers have run. One of them panics and is removed. Another one removes itself.
    alarms.sync_notify(Alarm { location: "cellar", degrees: -4 }).await?;
    println!("handlers: {:?}", alarms.which_handlers().await?);

    let exit = exit_receiver.await?;
    println!("owner lost {:?}: {:?}", exit.id, exit.reason);
    assert!(matches!(exit.reason, Removal::Crashed(ExitReason::Panic(_))));

    // `swap_handler` replaces a handler without missing an event. `delete_handler` returns the handler's state.
    alarms.swap_handler("highest", "since noon", |old: Option<Highest>| old.unwrap_or(Highest(0))).await?;
    alarms.notify(Alarm { location: "oven", degrees: 220 }).await;
    let Highest(degrees) = alarms.delete_handler("since noon").await?;
    println!("highest since noon: {degrees}, left: {:?}", alarms.which_handlers().await?);
    assert_eq!(degrees, 220);
    Ok(())
}
