//! Tests service discovery, health checks and load balancing on several nodes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_actor::{
    Actor, Addr, CallError, ChildSpec, Ctx, ExitReason, Handler, MessageTable, Supervisor, SupervisorSpec,
};
use tiebeam_cluster::services::{
    Balance, Check, CheckResult, Condition, InstanceSpec, Ping, Policy, RegisterError, RetryOn, ServiceClient,
    ServiceError, ServiceEvent, ServiceEvents, Services, WhenCutOff,
};
use tiebeam_metrics::Scrape;
use tiebeam_wire::{NodeId, Role};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::host::{Host, WAIT, all_joined, config, next, soon, voting};
use crate::recorder::spawn_recorder;

const SECOND: Duration = Duration::from_secs(1);
/// Longer than any test runs.
const LONG: Duration = Duration::from_secs(60);

/// Replies with its node, and reports the health that the test has set.
struct Worker {
    node: NodeId,
    handled: Arc<AtomicU64>,
    health: CheckResult,
}

#[derive(Clone, Serialize, Deserialize)]
struct Where;

/// A call that is never answered.
#[derive(Clone, Serialize, Deserialize)]
struct Forever;

struct SetHealth(CheckResult);

impl Actor for Worker {
    type Args = (NodeId, Arc<AtomicU64>);

    async fn init((node, handled): Self::Args, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self { node, handled, health: CheckResult::Passing })
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<Where>(1).call::<Forever>(2)
    }
}

impl Handler<Where> for Worker {
    type Reply = NodeId;

    async fn handle(&mut self, _: Where, _: &mut Ctx<Self>) -> NodeId {
        self.handled.fetch_add(1, Ordering::SeqCst);
        self.node
    }
}

impl Handler<Forever> for Worker {
    type Reply = ();

    async fn handle(&mut self, _: Forever, _: &mut Ctx<Self>) {
        self.handled.fetch_add(1, Ordering::SeqCst);
        std::future::pending::<()>().await;
    }
}

impl Handler<Ping> for Worker {
    type Reply = CheckResult;

    async fn handle(&mut self, _: Ping, _: &mut Ctx<Self>) -> CheckResult {
        self.health.clone()
    }
}

impl Handler<SetHealth> for Worker {
    type Reply = ();

    async fn handle(&mut self, SetHealth(health): SetHealth, _: &mut Ctx<Self>) {
        self.health = health;
    }
}

async fn worker(host: &Host) -> (Addr<Worker>, Arc<AtomicU64>) {
    let handled = Arc::new(AtomicU64::new(0));
    let system = host.system.clone();
    let args = (host.node(), Arc::clone(&handled));
    (host.run(async move { system.spawn::<Worker>(args).await.unwrap() }).await, handled)
}

fn spec(id: &str) -> InstanceSpec {
    InstanceSpec::new("works", id)
}

/// Returns the instances that a node sees, as `id node condition`.
fn instances_seen(host: &Host) -> Vec<String> {
    let show = |instance: &tiebeam_cluster::services::Instance| {
        format!("{} {} {:?}", instance.id, instance.node, instance.details.health.condition)
    };
    host.cluster.services().list("works").iter().map(show).collect()
}

async fn wait_for_instances(host: &Host, expected: &[&str]) {
    WAIT.until_true("the instances to be seen", || instances_seen(host) == expected).await;
}

fn caller(host: &Host, policy: Policy) -> ServiceClient<Worker> {
    host.cluster.services().client("works", policy)
}

async fn three() -> (Host, Host, Host) {
    let one = Host::core(1, &[]).await;
    let two = Host::core(2, &[one.address()]).await;
    let three = Host::start(config(3, Role::Edge, &[one.address()])).await.unwrap();
    all_joined(&[&one, &two, &three]).await;
    (one, two, three)
}

/// After a node was lost, calls go to the remaining instances.
#[tokio::test(flavor = "multi_thread")]
async fn calls_go_on_when_the_node_of_an_instance_is_killed() {
    let (one, two, three) = three().await;
    let (a, _) = worker(&one).await;
    let (b, _) = worker(&two).await;
    one.cluster.services().register(spec("a"), &a).unwrap();
    two.cluster.services().register(spec("b"), &b).unwrap();
    wait_for_instances(&three, &["a n1 Passing", "b n2 Passing"]).await;
    let caller = caller(&three, Policy { balance: Balance::RoundRobin, ..Policy::default() });
    let mut answers = Vec::new();
    let mut members = three.cluster.subscribe();
    for _ in 0..4 {
        answers.push(caller.call(Where, LONG).await.unwrap().0);
    }
    answers.sort_unstable();
    assert_eq!(answers, [1, 1, 2, 2], "each gets its share");
    assert_eq!((next(&mut members).await, next(&mut members).await), ("up n1 i1".into(), "up n2 i1".into()));
    drop(two);
    // Until the loss is detected, a call may fail. No call is sent to an unrelated actor.
    for _ in 0..20 {
        match caller.call(Where, SECOND).await {
            Ok(node) => assert_eq!(node, NodeId(1)),
            Err(ServiceError::Call { node, error, may_have_run, .. }) => {
                assert!(matches!(error, CallError::NoConnection | CallError::Timeout), "{error}");
                assert_eq!((node, may_have_run), (NodeId(2), true));
            }
            Err(error) => panic!("{error}"),
        }
    }
    assert_eq!(next(&mut members).await, "down n2 i1");
    assert_eq!(instances_seen(&three), ["a n1 Passing"], "the instance is removed before the loss is reported");
    for _ in 0..4 {
        assert_eq!(caller.call(Where, LONG).await, Ok(NodeId(1)));
    }
}

/// A call to an actor that has ended is retried, because it surely wasn't handled. A call that may have been handled
/// isn't retried.
#[tokio::test(flavor = "multi_thread")]
async fn only_unhandled_calls_are_retried_on_another_instance() {
    let (one, two, three) = three().await;
    let (a, handled_a) = worker(&one).await;
    let (b, handled_b) = worker(&two).await;
    one.cluster.services().register(spec("a"), &a).unwrap();
    two.cluster.services().register(spec("b"), &b).unwrap();
    wait_for_instances(&three, &["a n1 Passing", "b n2 Passing"]).await;
    let client = caller(&three, Policy { balance: Balance::RoundRobin, ..Policy::default() });
    let failed = client.call(Forever, Duration::from_millis(200)).await.unwrap_err();
    assert!(failed.may_have_been_done(), "{failed}");
    assert!(handled_a.load(Ordering::SeqCst) + handled_b.load(Ordering::SeqCst) <= 1, "the call is not retried");
    // On a very slow machine the call may end before it is handled. What follows requires a hanging actor, so try
    // again.
    while handled_a.load(Ordering::SeqCst) + handled_b.load(Ordering::SeqCst) == 0 {
        drop(client.call(Forever, Duration::from_millis(200)).await);
    }
    // Stop the hanging actor. Its registration remains for a moment, so a client may still select it.
    let stuck = if handled_a.load(Ordering::SeqCst) == 1 { (&one, &a) } else { (&two, &b) };
    stuck.0.system.exit(stuck.1.pid(), ExitReason::Kill);
    for _ in 0..20 {
        assert_ne!(client.call(Where, SECOND).await, Ok(stuck.0.node()));
    }
    WAIT.until_true("the instance of the killed actor to be removed", || instances_seen(&three).len() == 1).await;
    let counted = client.snapshot();
    let calls = counted.instances.iter().map(|instance| (instance.calls.allowed, instance.in_flight));
    let (allowed, in_flight) = calls.fold((0, 0), |sum, (allowed, in_flight)| (sum.0 + allowed, sum.1 + in_flight));
    assert_eq!(in_flight, 0);
    assert_eq!(allowed, counted.budget.requests + counted.budget.retries, "each attempt is counted once");
    let mut scrape = Scrape::default();
    three.cluster.measure(&mut scrape);
    let text = scrape.into_text();
    let metric = |name: &str| {
        let start = format!("tiebeam_cluster_service_{name}{{service=\"works\"}} ");
        let found = text.lines().find_map(|line| line.strip_prefix(&start)?.parse::<u64>().ok());
        found.unwrap_or_else(|| panic!("no {start} in\n{text}"))
    };
    assert_eq!(metric("attempts_total"), allowed, "the node counts the attempts of its only client");
    assert_eq!(metric("retries_total"), counted.budget.retries);
    assert!(metric("failures_total") >= metric("in_vain_total") && metric("in_vain_total") >= 1, "{text}");
    assert_eq!(metric("seconds_count") + metric("in_vain_total"), counted.budget.requests);
}

/// Actors can watch the instances of a service, like the members of a group.
#[tokio::test(flavor = "multi_thread")]
async fn monitor_receives_changes_of_instances() {
    let (one, two, _three) = three().await;
    let (a, _) = worker(&one).await;
    let (watcher, recording) = spawn_recorder(&two).await;
    let _monitoring = two.cluster.services().monitor("works", &watcher).unwrap();
    one.cluster.services().register(InstanceSpec::new("others", "x"), &a).unwrap();
    one.cluster.services().register(spec("a"), &a).unwrap();
    recording.wait_for(&["+ a".to_owned()]).await;
    one.cluster.services().register(spec("a").weight(2), &a).unwrap();
    recording.wait_for(&["+ a", "a 1 > 2"].map(str::to_owned)).await;
    one.system.exit(a.pid(), ExitReason::Kill);
    recording.wait_for(&["+ a", "a 1 > 2", "- a"].map(str::to_owned)).await;
    WAIT.until_true("the other one to go as well", || two.cluster.services().names().is_empty()).await;
}

/// If retries are allowed, a hanging instance costs the time of one attempt, and the call succeeds.
#[tokio::test(flavor = "multi_thread")]
async fn idempotent_call_is_retried_after_an_attempt_times_out() {
    let (one, two, three) = three().await;
    let (a, handled) = worker(&one).await;
    let (b, _) = worker(&two).await;
    one.cluster.services().register(spec("a"), &a).unwrap();
    two.cluster.services().register(spec("b").weight(0), &b).unwrap();
    wait_for_instances(&three, &["a n1 Passing", "b n2 Passing"]).await;
    // Long enough that the other instance answers in time on a busy machine.
    let attempt_timeout = Some(Duration::from_millis(400));
    let caller = caller(&three, Policy { again: RetryOn::AnyFailure, attempt_timeout, ..Policy::default() });
    // Only this instance has a weight, so it is selected. From now on it hangs.
    while handled.load(Ordering::SeqCst) == 0 {
        let hung = caller.call(Forever, Duration::from_millis(50)).await.unwrap_err();
        assert!(matches!(hung, ServiceError::Call { node: NodeId(1), error: CallError::Timeout, .. }), "{hung}");
    }
    two.cluster.services().register(spec("b"), &b).unwrap();
    WAIT.until_true("the weight to be seen", || three.cluster.services().list("works")[1].details.weight == 1).await;
    for _ in 0..4 {
        assert_eq!(caller.call(Where, LONG).await, Ok(NodeId(2)));
    }
    let none = three.cluster.services().client::<Worker>("others", Policy::default()).call(Where, SECOND).await;
    assert_eq!(none, Err(ServiceError::NoInstance { service: "others".into(), known: 0 }));
}

#[tokio::test(flavor = "multi_thread")]
async fn same_key_goes_to_the_same_instance_from_everywhere() {
    let (one, two, three) = three().await;
    let (a, _) = worker(&one).await;
    let (b, _) = worker(&two).await;
    one.cluster.services().register(spec("a"), &a).unwrap();
    two.cluster.services().register(spec("b"), &b).unwrap();
    let policy = Policy { balance: Balance::ByKey, near_percent_min: None, ..Policy::default() };
    let mut answers = Vec::new();
    for host in [&one, &two, &three] {
        wait_for_instances(host, &["a n1 Passing", "b n2 Passing"]).await;
        let caller = caller(host, policy);
        let mut nodes = Vec::new();
        for key in 0..20_u8 {
            nodes.push(caller.call_for(&[key], Where, LONG).await.unwrap());
        }
        answers.push(nodes);
    }
    assert!(answers[0] == answers[1] && answers[1] == answers[2], "{answers:?}");
    assert!(answers[0].contains(&NodeId(1)) && answers[0].contains(&NodeId(2)), "{answers:?}");
}

/// Health checks remove a hanging actor. Because of the thresholds, a single slow response doesn't.
#[tokio::test(flavor = "multi_thread")]
async fn actor_that_reports_bad_health_is_not_selected() {
    let (one, two, _three) = three().await;
    let (a, _) = worker(&one).await;
    let check = Check::actor(&a).every(Duration::from_millis(20)).thresholds(2, 2);
    a.call(SetHealth(CheckResult::Critical("starting".into()))).await.unwrap();
    let mut events = two.cluster.services().events("works").unwrap();
    one.cluster.services().register(spec("a").version("1.2").check(check), &a).unwrap();
    assert_eq!(instances_seen(&one), ["a n1 Critical"], "an unchecked instance is critical");
    assert_eq!(next_event(&mut events).await, "+ a Critical not checked yet");
    a.call(SetHealth(CheckResult::Passing)).await.unwrap();
    assert_eq!(next_event(&mut events).await, "a Critical > Passing ");
    a.call(SetHealth(CheckResult::Warning("disk is full".into()))).await.unwrap();
    assert_eq!(next_event(&mut events).await, "a Passing > Warning disk is full");
    let none = caller(&two, Policy::default()).call(Where, SECOND).await;
    assert_eq!(none, Err(ServiceError::NoInstance { service: "works".into(), known: 1 }));
    a.call(SetHealth(CheckResult::Passing)).await.unwrap();
    assert_eq!(next_event(&mut events).await, "a Warning > Passing ");
    // An actor that waits forever doesn't answer the health check.
    let stuck = a.clone();
    drop(tiebeam_world::spawn("test.stuck", async move { stuck.call(Forever).timeout(LONG).await }));
    assert!(next_event(&mut events).await.starts_with("a Passing > Critical no answer within"));
    one.system.exit(a.pid(), ExitReason::Kill);
    assert!(next_event(&mut events).await.starts_with("- a Critical"));
}

async fn next_event(events: &mut ServiceEvents) -> String {
    let show = |instance: &tiebeam_cluster::services::Instance| {
        let health = &instance.details.health;
        format!("{:?} {}", health.condition, health.reason)
    };
    match soon("a change of the service", events.next()).await.unwrap() {
        ServiceEvent::Added(instance) => format!("+ {} {}", instance.id, show(&instance)),
        ServiceEvent::Changed { before, after } => {
            format!("{} {:?} > {}", after.id, before.details.health.condition, show(&after))
        }
        ServiceEvent::Removed(instance) => format!("- {} {}", instance.id, show(&instance)),
    }
}

/// Answers HTTP requests with the configured status. With status 0, it closes the connection without a response.
async fn web(status: Arc<AtomicU16>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    drop(tiebeam_world::spawn("test.web", async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = [0; 1024];
            let size = stream.read(&mut request).await.unwrap_or(0);
            let status = status.load(Ordering::SeqCst);
            if status > 0 && request[..size].starts_with(b"GET /health HTTP/1.1\r\nHost: ") {
                let _ = stream.write_all(format!("HTTP/1.1 {status} As It Is\r\n\r\nbody").as_bytes()).await;
            }
        }
    }));
    address
}

/// An external program is registered with a guard, checked over the network, and selected for its address.
#[tokio::test(flavor = "multi_thread")]
async fn health_of_an_external_program_follows_its_checks() {
    let (one, two, _three) = three().await;
    let status = Arc::new(AtomicU16::new(200));
    let address = web(Arc::clone(&status)).await;
    let quick = |check: Check| check.every(Duration::from_millis(20)).thresholds(1, 1);
    let web = spec("web").address(address).metadata("paths", "/a,/b");
    let web = web.check(quick(Check::tcp(address))).check(quick(Check::http(address, "/health", 200)));
    let mut registration = one.cluster.services().register_guarded(web.clone()).unwrap();
    let passing = |host: &Host| host.cluster.services().passing("works").len();
    WAIT.until_true("the program to pass", || passing(&two) == 1).await;
    let chosen = caller(&two, Policy::default()).choose(b"").unwrap();
    let instance = chosen.instance();
    assert_eq!((instance.actor, instance.details.address), (None, Some(address)));
    assert_eq!(instance.details.metadata["paths"], "/a,/b");
    let none = caller(&two, Policy::default()).call(Where, SECOND).await;
    assert_eq!(
        none,
        Err(ServiceError::NoInstance { service: "works".into(), known: 0 }),
        "the instance is not an actor"
    );
    for (found, expected) in
        [(503, "web n1 Critical"), (429, "web n1 Warning"), (0, "web n1 Critical"), (200, "web n1 Passing")]
    {
        status.store(found, Ordering::SeqCst);
        wait_for_instances(&two, &[expected]).await;
    }
    let refused = one.cluster.services().register_guarded(web.clone()).unwrap_err();
    assert_eq!(refused, RegisterError::Taken { service: "works".into(), id: "web".into() });
    registration.update(spec("other").weight(7)).unwrap();
    WAIT.until_true("the update to be seen", || {
        two.cluster.services().list("works").first().is_some_and(|instance| instance.details.weight == 7)
    })
    .await;
    wait_for_instances(&two, &["web n1 Passing"]).await;
    drop(registration);
    wait_for_instances(&two, &[]).await;
}

/// A registration with a TTL ends if it isn't renewed, for example because the script that renews it has ended.
#[tokio::test(flavor = "multi_thread")]
async fn ttl_registration_lasts_as_long_as_it_is_renewed() {
    let (one, two, _three) = three().await;
    let services = one.cluster.services();
    services.register_with_ttl(spec("cron"), LONG).unwrap();
    wait_for_instances(&two, &["cron n1 Passing"]).await;
    assert_eq!(services.renew("works", "cron"), Ok(()));
    // A new registration with a shorter TTL replaces the first, and isn't renewed.
    services.register_with_ttl(spec("cron"), Duration::from_millis(50)).unwrap();
    wait_for_instances(&two, &[]).await;
    let lost = services.renew("works", "cron").unwrap_err();
    assert_eq!(lost.to_string(), "instance \"cron\" of service \"works\" has no TTL registration on this node");
    services.register_with_ttl(spec("cron"), LONG).unwrap();
    assert!(services.deregister("works", "cron") && !services.deregister("works", "cron"));
    assert_eq!(instances_seen(&one), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_registration_is_refused_and_changes_nothing() {
    let one = Host::core(1, &[]).await;
    let services = one.cluster.services();
    let (a, _) = worker(&one).await;
    let refused = |spec: InstanceSpec| services.register(spec, &a).unwrap_err().to_string();
    assert_eq!(
        refused(spec("a").metadata("m", "x".repeat(1024))),
        "metadata has 1025 bytes, more than the limit of 1024"
    );
    assert_eq!(refused(spec("a").version("v".repeat(65))), "version has 65 bytes, more than the limit of 64");
    assert_eq!(
        refused(spec("a").weight(1001)),
        "instance \"a\" of service \"works\" can't be registered: the weight must be between 0 and 1,000"
    );
    assert_eq!(instances_seen(&one), [""; 0]);
    services.register(spec("a"), &a).unwrap();
    let (b, _) = worker(&one).await;
    assert!(matches!(services.register(spec("a"), &b), Err(RegisterError::Taken { .. })));
    one.system.exit(a.pid(), ExitReason::Kill);
    one.system.wait(a.pid()).await;
    // This works even before the old registration is removed.
    services.register(spec("a"), &b).unwrap();
    WAIT.until_true("the instance of the killed actor to be removed", || {
        services.list("works").iter().map(|i| i.actor).eq([Some(b.pid())])
    })
    .await;
    assert_eq!(services.list("works")[0].details.health.condition, Condition::Passing);
}

/// Registers itself when it starts, and doesn't specify what happens to it without a majority.
struct SelfRegistering;

impl Actor for SelfRegistering {
    type Args = Services;

    async fn init(services: Services, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let spec = InstanceSpec::new("supervised", "1");
        services.register(spec, &ctx.addr()).map_err(|error| ExitReason::Other(error.to_string()))?;
        Ok(Self)
    }
}

/// The default of the node applies to services that don't specify what happens without a majority. An instance that
/// nothing would restart isn't stopped, and a registration that requests this is rejected.
#[tokio::test(flavor = "multi_thread")]
async fn services_stop_without_a_majority_if_the_node_is_configured_so() {
    let mut alone = voting(1, &[1, 2], &[]);
    alone.when_cut_off = WhenCutOff::Stop;
    let one = Host::start(alone).await.unwrap();
    let services = one.cluster.services();
    let lasting = services.register_guarded(InstanceSpec::new("lasting", "1")).unwrap();
    let refused = services.register_guarded(InstanceSpec::new("lasting", "2").when_cut_off(WhenCutOff::Stop));
    assert!(matches!(refused, Err(RegisterError::Unusable { .. })), "{refused:?}");

    let supervisor = one.system.spawn::<Supervisor>(SupervisorSpec::one_for_one()).await.unwrap();
    supervisor.start_child(ChildSpec::actor::<SelfRegistering>("supervised", services.clone())).await.unwrap();
    WAIT.until_true("the child to be stopped", || services.list("supervised").is_empty()).await;
    assert_eq!(services.list("lasting").len(), 1);
    let _two = Host::start(voting(2, &[1, 2], &[one.address()])).await.unwrap();
    WAIT.until_true("the child to run again", || services.list("supervised").len() == 1).await;
    drop(lasting);
}
