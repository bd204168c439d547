//! Tests inspecting actors on other nodes.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Addr, Ctx, ExitReason, Handler, MessageTable, Rank, TraceLimits};
use tiebeam_cluster::inspect::InspectError;
use tiebeam_cluster::{RequestError, Service};
use tiebeam_wire::Role;

use crate::host::{Host, all_joined, config, soon};

struct Account(u64);

#[derive(Serialize, Deserialize)]
struct Pay(u64);

impl Actor for Account {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self(0))
    }

    fn format_status(&self) -> Option<String> {
        Some(format!("{} cents", self.0))
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<Pay>(1)
    }
}

impl Handler<Pay> for Account {
    type Reply = u64;

    async fn handle(&mut self, Pay(cents): Pay, _: &mut Ctx<Self>) -> u64 {
        self.0 += cents;
        self.0
    }
}

async fn account(host: &Host) -> Addr<Account> {
    let system = host.system.clone();
    host.run(async move { system.starter().named("account").spawn::<Account>(()).await.unwrap() }).await
}

/// Starts a core and an edge with an actor on each.
async fn pair() -> (Host, Host, Addr<Account>, Addr<Account>) {
    let core = Host::core(1, &[]).await;
    let edge = Host::start(config(2, Role::Edge, &[core.address()])).await.unwrap();
    all_joined(&[&core, &edge]).await;
    let of_core = account(&core).await;
    let of_edge = account(&edge).await;
    (core, edge, of_core, of_edge)
}

/// Core nodes can inspect and control remote actors like local ones.
#[tokio::test(flavor = "multi_thread")]
async fn actor_of_any_node_can_be_listed_suspended_traced_and_killed() {
    let (core, edge, _, account) = pair().await;
    let inspect = core.cluster.inspect();
    let pid = account.pid();
    let limits = TraceLimits { events_max: 2, ..TraceLimits::default() };
    let mut trace = inspect.trace(pid, limits).await.unwrap();
    core.system.addr::<Account>(pid).call(Pay(50)).await.unwrap();
    assert_eq!(inspect.state(pid).await, Ok(Some("50 cents".to_owned())));

    inspect.suspend(pid).await.unwrap();
    let actor = inspect.info(pid).await.unwrap();
    let text = format!("n2.i1.{}", pid.serial);
    assert_eq!((&actor.pid, &actor.names[..], &*actor.status), (&text, &["account".to_owned()][..], "suspended"));
    assert!(actor.kind.ends_with("Account") && actor.handled == 1 && actor.ties.is_some(), "{actor:?}");
    inspect.resume(pid).await.unwrap();
    assert_eq!(core.system.addr::<Account>(pid).call(Pay(1)).await, Ok(51));

    let listed = inspect.list(edge.node(), None).await.unwrap();
    assert!(listed.iter().any(|other| other.pid == text && other.ties.is_none()), "{listed:?}");
    assert_eq!(inspect.list(edge.node(), Some(pid)).await, Ok(Vec::new()), "it was started last");
    let busiest = inspect.busiest(edge.node(), Duration::from_millis(1), Rank::QueueLen, 1).await.unwrap();
    assert_eq!(busiest.len(), 1);

    let first = soon("an event", trace.next()).await.unwrap().unwrap();
    assert!(first.event == "handles" && first.what.ends_with("Pay"), "{first:?}");
    assert!(soon("an event", trace.next()).await.unwrap().is_some());
    assert_eq!(soon("the end", trace.next()).await, Ok(None), "the trace has reached its limit");

    let ended = edge.system.wait(pid);
    inspect.exit(pid, ExitReason::Kill).await.unwrap();
    assert_eq!(ended.await, ExitReason::Killed);
    let crash = inspect.crashes(edge.node()).await.unwrap().remove(0);
    assert_eq!((&crash.pid, &crash.names[..], &*crash.reason), (&text, &["account".to_owned()][..], "killed"));
    assert_eq!((crash.state, crash.handling), (Some("51 cents".to_owned()), None));
    assert_eq!(inspect.info(pid).await, Err(InspectError::NoProc(pid)));
    assert_eq!(inspect.exit(pid, ExitReason::Kill).await, Err(InspectError::NoProc(pid)));
    assert_eq!(inspect.state(pid).await, Err(InspectError::NoProc(pid)));
}

/// An edge must not be able to stop actors on core nodes.
#[tokio::test(flavor = "multi_thread")]
async fn edge_may_inspect_only_itself() {
    let (core, edge, of_core, of_edge) = pair().await;
    let inspect = edge.cluster.inspect();
    assert_eq!(inspect.state(of_edge.pid()).await, Ok(Some("0 cents".to_owned())));
    let forbidden = RequestError::Forbidden { node: core.node(), service: Service::INSPECT };
    assert_eq!(inspect.exit(of_core.pid(), ExitReason::Kill).await, Err(forbidden.into()));
    assert!(core.system.is_alive(of_core.pid()));
}

#[tokio::test(flavor = "multi_thread")]
async fn state_trace_and_crash_report_show_no_secret() {
    tiebeam_secrets::READ_SECRETS.add("47110815");
    let core = Host::core(1, &[]).await;
    let account = account(&core).await;
    let inspect = core.cluster.inspect();
    let mut trace = inspect.trace(account.pid(), TraceLimits::default()).await.unwrap();
    account.call(Pay(47_110_815)).await.unwrap();
    assert_eq!(inspect.state(account.pid()).await, Ok(Some("(secret) cents".to_owned())));

    core.system.exit(account.pid(), ExitReason::Other("wrong PIN 47110815".to_owned()));
    let mut traced = String::new();
    while let Some(event) = trace.next().await.unwrap() {
        traced.push_str(&event.what);
    }
    while core.system.crashes().is_empty() {
        tiebeam_world::sleep(Duration::from_millis(10)).await;
    }
    let crashes = format!("{:?}", inspect.crashes(core.node()).await.unwrap());
    for text in [traced, crashes] {
        assert!(text.contains("wrong PIN (secret)") && !text.contains("47110815"), "{text}");
    }
}
