//! Partition supervisors: several actors of one type, selected by a key. Also: a child whose end stops the supervisor.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::collections::{BTreeMap, BTreeSet};

use tiebeam::supervisor::{AutoShutdown, PartitionSupervisor};
use tiebeam::{CallError, ChildSpec, Ctx, Error, ExitReason, Supervisor, SupervisorSpec, System};

/// Counts clicks per user. A single actor of this type would be a bottleneck.
struct Clicks {
    partition: u32,
    by_user: BTreeMap<String, u64>,
}

#[tiebeam::actor]
impl Clicks {
    fn init(partition: u32) -> Self {
        Self { partition, by_user: BTreeMap::new() }
    }

    #[call]
    fn click(&mut self, user: String) -> u64 {
        let clicks = self.by_user.entry(user).or_default();
        *clicks += 1;
        *clicks
    }

    #[call]
    fn users(&self) -> usize {
        self.by_user.len()
    }

    #[call]
    fn crash(&self) {
        panic!("partition {} is out of order", self.partition);
    }
}

/// The purpose of the whole tree. When the sale ends, everything stops.
struct Sale;

#[tiebeam::actor]
impl Sale {
    fn init() -> Self {
        Self
    }

    #[cast]
    fn close(&self, ctx: &mut Ctx<Self>) {
        ctx.stop(ExitReason::Normal);
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();

    // A handle. It creates the child spec of the supervisor, and finds the children while the supervisor runs.
    let clicks = PartitionSupervisor::<Clicks>::new(&system, Some(4), |partition| partition);
    println!("before it runs: {:?}", clicks.addr("Joe").click("Joe".into()).await);

    // When a significant child ends, the supervisor ends too, as `auto_shutdown` says.
    let sale = ChildSpec::new("sale", |starter| starter.named("sale").spawn::<Sale>(())).transient().significant();
    let spec = SupervisorSpec::one_for_one()
        .auto_shutdown(AutoShutdown::AnySignificant)
        .child(ChildSpec::supervisor("clicks", clicks.spec()))
        .child(sale);
    let root = system.spawn::<Supervisor>(spec).await?;

    // The same key always selects the same child, so all clicks of a user are in one place.
    let users: Vec<_> = (1..=20).map(|number| format!("user {number}")).collect();
    for user in &users {
        clicks.addr(user).click(user.clone()).await?;
    }
    let twice = clicks.addr("user 1").click("user 1".into()).await?;
    println!("clicks of user 1: {twice}");
    assert_eq!(twice, 2);

    let serving: BTreeSet<_> = users.iter().map(|user| clicks.addr(user).pid()).collect();
    println!("{} users, served by {} of {} partitions", users.len(), serving.len(), clicks.count());

    // A crash loses the state of one partition. The other partitions are not affected.
    let victim = clicks.addr("user 1");
    let lost = victim.users().await?;
    let crashed = victim.crash().await;
    assert!(matches!(crashed, Err(CallError::Exit(ExitReason::Panic(_)))));

    let again = loop {
        // The restarted child has a new address, so get the address for each call.
        match clicks.addr("user 1").click("user 1".into()).await {
            Err(error) if error.is_unhandled() => tokio::task::yield_now().await,
            answer => break answer?,
        }
    };
    println!("clicks of user 1 after the crash: {again}");
    assert_eq!(again, 1);

    // Only the users of that partition are forgotten, and user 1 has clicked again.
    let mut left = 0;
    for number in 0..clicks.count() {
        left += clicks.partition(number).ok_or_else(|| Error::new("no such partition"))?.users().await?;
    }
    println!("users known before: {}, now: {left}", users.len());
    assert_eq!(left, users.len() - lost + 1);

    // The sale ends normally, so it is not restarted. It is significant, so the supervisor ends too and stops its other
    // children.
    let ended = system.wait(root.pid());
    system.named::<Sale>(system.node(), "sale").close().await;
    let reason = ended.await;
    println!("the tree ended: {reason}, processes left: {}", system.process_count());
    assert_eq!((reason, system.process_count()), (ExitReason::Shutdown, 0));
    Ok(())
}
