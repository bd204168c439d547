//! Tests singletons with several hosts.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Ctx, ExitReason, Handler, MessageTable};
use tiebeam_cluster::leases::Fence;
use tiebeam_cluster::singletons::Singleton;
use tiebeam_wire::{Incarnation, NodeId, Role};

use crate::host::{Host, WAIT, three, voting};

const LOCATOR: Singleton<Locator> = Singleton::new("locator");
const LONG: Duration = Duration::from_secs(25);

/// Replies with its node and its fence.
struct Locator(Fence);

#[derive(Serialize, Deserialize)]
struct Where;
#[derive(Serialize, Deserialize)]
struct Crash;

impl Actor for Locator {
    type Args = Fence;

    async fn init(fence: Fence, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self(fence))
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<Where>(1).call::<Crash>(2)
    }
}

impl Handler<Where> for Locator {
    type Reply = (NodeId, Fence);

    async fn handle(&mut self, _: Where, ctx: &mut Ctx<Self>) -> (NodeId, Fence) {
        (ctx.system().node(), self.0)
    }
}

impl Handler<Crash> for Locator {
    type Reply = ();

    async fn handle(&mut self, _: Crash, _: &mut Ctx<Self>) {
        panic!("deliberate panic");
    }
}

async fn host(host: &Host, role: Option<Role>) {
    let singletons = host.cluster.singletons();
    host.run(async move { singletons.host(&LOCATOR, role, |fence| fence).await.unwrap() }).await;
}

async fn locate(host: &Host) -> (NodeId, Fence) {
    host.cluster.singletons().actor_ref(&LOCATOR).call(Where).timeout(LONG).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn singleton_runs_on_one_node_and_fails_over() {
    let mut hosts = three().await.map(Some);
    for each in hosts.iter().flatten() {
        host(each, Some(Role::Core)).await;
    }
    let first = locate(hosts[0].as_ref().unwrap()).await;
    for other in hosts.iter().flatten() {
        assert_eq!(locate(other).await, first, "all nodes find the same activation");
    }
    let here =
        |hosts: &[Option<Host>; 3]| hosts.iter().flatten().filter(|h| h.cluster.singletons().is_here(&LOCATOR)).count();
    assert_eq!(here(&hosts), 1);
    // After a clean shutdown, another node starts the singleton at once.
    let index = usize::try_from(first.0.0).unwrap() - 1;
    let stopped = hosts[index].as_ref().unwrap();
    assert!(stopped.cluster.singletons().withdraw(&LOCATOR).await);
    let second = locate(stopped).await;
    assert!(second.0 != first.0 && second.1 > first.1, "{second:?} after {first:?}");
    // Then kill the next one.
    drop(hosts[usize::try_from(second.0.0).unwrap() - 1].take());
    let caller = hosts.iter().flatten().next().unwrap();
    WAIT.until_true("the killed node to be down", || caller.cluster.members().iter().any(|member| !member.live)).await;
    let left = locate(caller).await;
    assert!(left.0 != second.0 && left.1 > second.1, "{left:?} after {second:?}");
}

/// After a crash, the singleton restarts on the same node.
#[tokio::test(flavor = "multi_thread")]
async fn crashed_singleton_restarts_under_the_same_lease() {
    let [one, two, three] = three().await;
    host(&two, None).await;
    WAIT.until_true("the host to be known", || one.cluster.groups().scope("tiebeam.virtual").groups() == ["locator"])
        .await;
    let first = locate(&one).await;
    assert_eq!(first.0, NodeId(2));
    one.cluster.singletons().actor_ref(&LOCATOR).call(Crash).timeout(LONG).await.unwrap_err();
    assert_eq!(locate(&three).await, first);
}

/// No host comes or goes meanwhile, and nobody calls the singleton.
#[tokio::test(flavor = "multi_thread")]
async fn singleton_restarts_when_the_majority_returns() {
    let [one, two, three] = three().await;
    host(&two, None).await;
    let is_here = || two.cluster.singletons().is_here(&LOCATOR);
    WAIT.until_true("the singleton to run", is_here).await;
    drop((one, three));
    WAIT.until_true("its lease to be over", || !is_here()).await;
    let mut back = voting(1, &[1, 2, 3], &[two.address()]);
    back.net.incarnation = Incarnation(2);
    let _one = Host::start(back).await.unwrap();
    WAIT.until_true("the singleton to run again", is_here).await;
}
