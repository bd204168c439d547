//! Supervisors: let an actor crash, and restart it from a known state.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::time::Duration;

use tiebeam::actors::NamedAddr;
use tiebeam::supervisor::Shutdown;
use tiebeam::{CallError, ChildSpec, ExitReason, Supervisor, SupervisorSpec, System};

struct Divider {
    divisions: u64,
}

#[tiebeam::actor]
impl Divider {
    fn init(name: &'static str) -> Self {
        println!("  {name} starts");
        Self { divisions: 0 }
    }

    /// Returns the quotient, and how many divisions this process has made.
    ///
    /// Doesn't check for division by zero. The supervisor restarts the actor after the panic.
    #[call]
    fn divide(&mut self, a: u64, b: u64) -> (u64, u64) {
        self.divisions += 1;
        (a / b, self.divisions)
    }
}

/// Tries again while the child restarts. That is safe, because the failed call was certainly not handled.
async fn divide(divider: &NamedAddr<Divider>, a: u64, b: u64) -> Result<(u64, u64), CallError> {
    loop {
        match divider.divide(a, b).await {
            Err(error) if error.is_unhandled() => tokio::task::yield_now().await,
            answer => return answer,
        }
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();

    // A child spec says how to start a child and how long it has to stop. This one registers the child's name.
    let named = |name: &'static str| {
        ChildSpec::new(name, move |starter| starter.named(name).spawn::<Divider>(name))
            .shutdown(Shutdown::Timeout(Duration::from_secs(1)))
    };

    // The supervisor tolerates two restarts within a minute. After a third crash it gives up, because restarts don't
    // help.
    let spec = SupervisorSpec::one_for_one()
        .intensity(2, Duration::from_secs(60))
        .child(named("left"))
        .child(named("right").transient());
    let supervisor = system.spawn::<Supervisor>(spec).await?;
    let left = system.named::<Divider>(system.node(), "left");

    println!("6 / 3 = {:?}", divide(&left, 6, 3).await?);
    println!("7 / 2 = {:?}", divide(&left, 7, 2).await?);

    // The caller gets the panic as an error.
    let crashed = divide(&left, 1, 0).await;
    println!("1 / 0: {crashed:?}");
    assert!(matches!(crashed, Err(CallError::Exit(ExitReason::Panic(_)))));

    // The name leads to the restarted actor, whose state is new: it counts from 1 again.
    println!("8 / 2 = {:?}", divide(&left, 8, 2).await?);

    // Children can also be stopped, started and added at run time.
    supervisor.stop_child("right").await?;
    supervisor.start_child(named("middle").temporary()).await?;
    for child in supervisor.which_children().await? {
        println!("child {:?}: {:?}, {:?}", child.id, child.restart, child.state);
    }

    // When the restart intensity is exceeded, the supervisor stops its children and ends. Its own supervisor would
    // decide what follows.
    let ended = system.wait(supervisor.pid());
    for _ in 0..2 {
        println!("1 / 0: {:?}", divide(&left, 1, 0).await);
    }
    println!("supervisor ended: {}", ended.await);
    println!("processes left: {}", system.process_count());
    Ok(())
}
