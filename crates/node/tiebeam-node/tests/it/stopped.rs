//! Tests the handles of a node that has stopped.

use std::time::Duration;

use futures::FutureExt;
use tiebeam_node::Node;
use tiebeam_node::actor::{Actor, Agent, ChildSpec, Ctx, ExitReason, Handler, MessageTable};
use tiebeam_node::cache::CacheOptions;
use tiebeam_node::cluster::rpc::Function;
use tiebeam_node::cluster::tasks::Placement;
use tiebeam_node::cluster::virtual_actors::Kind;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::wire::NodeId;

/// Far more than tokio's budget. The loops end, so that the test fails instead of hanging.
const REPETITIONS: u32 = 2_000;

const SECOND: Duration = Duration::from_secs(1);
const FUNCTION: Function<(), ()> = Function::checked("function");
const KIND: Kind<Idle> = Kind::new("idle");

struct Idle;

impl Actor for Idle {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self)
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<u32>(1)
    }
}

impl Handler<u32> for Idle {
    type Reply = ();

    async fn handle(&mut self, _: u32, _: &mut Ctx<Self>) {}
}

/// Repeats each operation without a pause, and panics with all of them that never yield.
macro_rules! assert_each_yields {
    ($($operation:expr;)*) => {
        let mut spinning = Vec::new();
        $(
            // Fills the budget again.
            tokio::task::yield_now().await;
            let repeated = Box::pin(async {
                for _ in 0..REPETITIONS {
                    let _ = $operation.await;
                }
            });
            if repeated.now_or_never().is_some() {
                spinning.push(stringify!($operation));
            }
        )*
        assert_eq!(spinning, [""; 0]);
    };
}

/// Fails if a loop over an operation would occupy its thread, so that neither a timeout nor an abort could end it.
#[tokio::test]
async fn task_that_repeats_an_operation_on_a_stopped_node_yields() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let handle = node.handle().clone();
    let cluster = handle.cluster();
    let cache = handle.cache::<u32, u32>("cache", CacheOptions::new(1 << 20, |_| 16)).unwrap();
    let mut members = cluster.subscribe();
    let mut quorum = cluster.watch_quorum_status();
    let mut instances = cluster.services().events("service").unwrap();
    let settings = handle.settings();
    let queue = handle.topics().queue("topic", "no name");
    let model = handle.model("no name");
    let long_name = "n".repeat(100_000);
    node.stop().await;

    assert_each_yields! {
        handle.system().spawn::<Agent<u32>>(0);
        handle.supervise(ChildSpec::new("child", |starter| starter.spawn::<Idle>(())));
        handle.tasks().spawn("task", async {});
        handle.tasks().try_spawn("task", async {});
        handle.kv().get("key");
        handle.kv().put("key", "value");
        handle.topics().publish("topic", Record::new("value"));
        handle.workflows().status("instance");
        handle.durable_actors().call("kind", "key", "method", b"[]");
        cache.get(&0);
        cache.invalidate(&0);
        cluster.rpc().call(cluster.node(), &FUNCTION, &(), SECOND);
        cluster.rpc().call(NodeId(2), &FUNCTION, &(), SECOND);
        cluster.tasks().run(Placement::Any(None), &FUNCTION, &(), SECOND);
        cluster.leases().acquire("resource", SECOND);
        cluster.virtual_actors().actor_ref(&KIND, "key").call(0_u32);
        cluster.virtual_actors().actor_ref(&KIND, "key").cast(0_u32);
        members.next();
        quorum.next();
        instances.next();
        cluster.rpc().multicall(Vec::<NodeId>::new(), &FUNCTION, &(), SECOND);
        handle.kv().put("", "value");
        settings.set(None, "no path", None, "test");
        settings.set_schema("no path", None);
        handle.topics().find(&long_name);
        handle.topics().config(&long_name);
        handle.topics().settings(&long_name);
        handle.topics().create("no name", 0);
        handle.topics().publish_delayed("topic", Record::new("value"), Duration::MAX);
        handle.topics().transactional_producer("id", Duration::ZERO);
        queue.status();
        queue.delete();
        handle.workflows().start_many(Vec::new());
        handle.workflows().counts_of(u32::MAX);
        handle.workflows().deploy("no name", "{}");
        handle.workflows().start_deployed("instance", "name", None, "no JSON");
        handle.workflows().take_task("activity", "worker", Duration::ZERO);
        handle.schedules().list("", 0);
        handle.schedules().pause("schedule", &long_name);
        handle.durable_actors().list("kind", "", 0);
        handle.durable_actors().show(&long_name, "key", None, None);
        handle.durable_actors().delete(&long_name, "key");
        handle.durable_actors().dead_letters("kind", 0, 0);
        handle.durable_actors().retry_dead_letter(&long_name, 0);
        handle.events().flush();
        model.embed(&[""; 0]);
        model.submit("request");
    }
}
