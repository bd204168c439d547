//! Dynamic supervisors: any number of children of one type, for example one per session.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::time::Duration;

use tiebeam::supervisor::{ChildError, DynamicSpec, DynamicSupervisor, Intensity, Restart};
use tiebeam::{Error, ExitReason, System};

struct Session {
    user: String,
    clicks: u64,
}

#[tiebeam::actor]
impl Session {
    fn init(user: String) -> Result<Self, ExitReason> {
        match user.as_str() {
            "" => Err(ExitReason::Other("user name is empty".into())),
            _ => Ok(Self { user, clicks: 0 }),
        }
    }

    #[call]
    fn click(&mut self) -> String {
        self.clicks += 1;
        format!("{} clicked {} times", self.user, self.clicks)
    }

    #[cast]
    fn crash(&self) {
        panic!("{} found a bug", self.user);
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();

    // A transient child is restarted after a crash, but not after a normal end.
    let spec = DynamicSpec {
        children_max: 100,
        restart: Restart::Transient,
        intensity: Intensity { restarts: 10, period: Duration::from_secs(1) },
        ..DynamicSpec::default()
    };
    let sessions = system.spawn::<DynamicSupervisor<Session>>(spec).await?;

    // Each child has its own arguments. A restart uses them again.
    let joe = sessions.start_child("joe".into()).await?;
    let mike = sessions.start_child("mike".into()).await?;
    println!("{}", joe.click().await?);
    println!("{}", mike.click().await?);

    // If `init` fails, the caller gets the error and no child is started.
    let refused = sessions.start_child(String::new()).await;
    println!("refused: {}", refused.err().ok_or_else(|| Error::new("it started"))?);

    // Children are independent: a crash affects only one of them. The restarted child has a new pid.
    let ended = system.wait(joe.pid());
    joe.crash().await;
    println!("joe: {}", ended.await);
    println!("{}", mike.click().await?);

    // The supervisor restarts the child in the background, so wait for that.
    while sessions.count_children().await?.active < 2 {
        tokio::task::yield_now().await;
    }
    for child in sessions.which_children().await? {
        println!("child {:?}", child.state);
    }

    // A child that was stopped is not restarted.
    sessions.stop_child(mike.pid()).await?;
    let again = sessions.stop_child(mike.pid()).await;
    assert!(matches!(again, Err(ChildError::Missing { .. })));
    println!("children left: {}", sessions.count_children().await?.active);

    // When the supervisor ends, it stops all its children at the same time.
    sessions.stop(ExitReason::Shutdown).await?;
    println!("processes left: {}", system.process_count());
    Ok(())
}
