//! Inspection: read the state of a running actor, suspend it, and trace its messages.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use tiebeam::actors::{ProcessStatus, TraceKind, TraceLimits};
use tiebeam::{Actor, CallError, Ctx, Error, ExitReason, Handler, System};

/// `get_state` requires `Clone`.
#[derive(Clone, Debug, PartialEq)]
struct Till {
    cents: u64,
}

struct Pay(u64);

/// Written by hand, to show the traits that `#[tiebeam::actor]` implements.
impl Actor for Till {
    type Args = u64;

    async fn init(cents: u64, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self { cents })
    }

    /// Describes the state for people. The text also appears in crash reports, so it must not contain secrets.
    fn format_status(&self) -> Option<String> {
        Some(format!("{} cents", self.cents))
    }
}

impl Handler<Pay> for Till {
    type Reply = u64;

    async fn handle(&mut self, Pay(cents): Pay, _: &mut Ctx<Self>) -> u64 {
        self.cents += cents;
        self.cents
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();
    let till = system.starter().named("till").spawn::<Till>(100).await?;
    till.call(Pay(50)).await?;

    // `process_info` works for any actor type and sends no message.
    let info = system.process_info(till.pid()).ok_or_else(|| Error::new("the till is not running"))?;
    println!("{:?} is a {}, has handled {}, traps exits: {}", info.names, info.kind, info.handled, info.traps_exit);
    assert_eq!(info.handled, 1);
    println!("its status: {:?}", system.status_text(till.pid()).await?);

    // A suspended process handles no messages. `suspend` returns after the current handler has finished.
    system.suspend(till.pid()).await?;
    till.try_cast(Pay(7))?;
    let info = system.process_info(till.pid()).ok_or_else(|| Error::new("the till is not running"))?;
    println!("{:?}, has still handled {}", info.status, info.handled);
    assert_eq!((info.status, info.handled), (ProcessStatus::Suspended, 1));

    // The state of a suspended actor can be read and replaced.
    println!("its state: {:?}", till.get_state().await?);
    let previous = till.replace_state(Till { cents: 1000 }).await?;
    assert_eq!(previous, Till { cents: 150 });
    println!("a part of it: {}", till.with_state(|till| till.cents / 100).await?);

    // After `resume` the actor continues with the new state and the waiting messages.
    system.resume(till.pid()).await?;
    let cents = till.call(Pay(1)).await?;
    println!("after the resume: {cents}");
    assert_eq!(cents, 1008);

    // A trace shows the messages that a process handles and the signals that it receives. The limits bound the output.
    let mut trace = system.trace(till.pid(), TraceLimits { events_max: 100, ..TraceLimits::default() })?;
    till.call(Pay(2)).await?;
    till.stop(ExitReason::Normal).await?;
    let mut kinds = Vec::new();

    // The trace ends with the process.
    while let Some(event) = trace.next().await {
        println!("trace of {}: {:?}", event.pid, event.kind);
        kinds.push(event.kind);
    }

    assert!(matches!(kinds.first(), Some(TraceKind::Handles(message)) if message.ends_with("Pay")));
    assert_eq!(kinds.last(), Some(&TraceKind::Ended(ExitReason::Normal)));
    assert_eq!(trace.lost(), 0);

    let gone = till.get_state().await;
    println!("a process that is gone: {gone:?}");
    assert_eq!(gone, Err(CallError::NoProc));
    Ok(())
}
