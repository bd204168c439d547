//! Traced requests: the spans of all nodes that handle a request form one tree.

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Addr, Ctx, ExitReason, Handler, MessageTable};
use tiebeam_cluster::{PeerIdentity, Service};
use tiebeam_wire::NodeId;
use tiebeam_world::spans::{self, FinishedSpan, Span};

use crate::host::{Host, WAIT, three};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Passes a message on to the next actor of a list, and waits for its reply.
struct Relay;

#[derive(Serialize, Deserialize)]
struct Pass(Vec<Addr<Relay>>);

impl Actor for Relay {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self)
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<Pass>(1)
    }
}

impl Handler<Pass> for Relay {
    type Reply = usize;

    async fn handle(&mut self, Pass(mut next): Pass, _: &mut Ctx<Self>) -> usize {
        match next.pop() {
            Some(actor) => 1 + actor.call(Pass(next)).await.unwrap(),
            None => 0,
        }
    }
}

/// A request that names the nodes to which it is forwarded, one byte each.
async fn forward(host: &Host) {
    let cluster = host.cluster.clone();
    let handler = move |_: PeerIdentity, mut body: Bytes| {
        let cluster = cluster.clone();
        async move {
            if body.is_empty() {
                return Ok(body);
            }
            let next = NodeId(body.split_to(1)[0].into());
            cluster.request(next, Service::APPLICATION, body, TIMEOUT).await.map_err(|error| error.to_string())
        }
        .boxed()
    };
    host.cluster.serve(Service::APPLICATION, Arc::new(handler));
}

/// Returns the names of the spans of a request from the first one on, if each but the first is the only child of
/// another.
fn chain(spans: &[FinishedSpan], trace: u128) -> Vec<String> {
    let by_parent: BTreeMap<Option<u64>, &FinishedSpan> =
        spans.iter().filter(|span| span.context.trace == trace).map(|span| (span.parent, span)).collect();
    let next = |span: &&FinishedSpan| by_parent.get(&Some(span.context.span)).copied();
    let first = by_parent.get(&None).copied();
    std::iter::successors(first, next).map(|span| span.name.rsplit("::").next().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn request_over_three_nodes_is_one_tree() {
    let recorded = Arc::new(Mutex::new(Vec::new()));
    let sink = Arc::clone(&recorded);
    spans::install(Arc::new(move |span| tiebeam_world::lock(&sink).push(span)), 1);
    let hosts = three().await;
    let mut actors = Vec::new();
    for host in &hosts {
        forward(host).await;
        actors.push(host.system.spawn::<Relay>(()).await.unwrap());
    }

    // From node 1 to the actors of nodes 2, 3 and 1.
    let entry = Span::entry(None, "actors").unwrap();
    let first = hosts[0].system.addr::<Relay>(actors[1].pid());
    let call = first.call(Pass(vec![actors[0].clone(), actors[2].clone()]));
    assert_eq!(spans::within(entry.context(), call.into_future()).await, Ok(2));
    let of_actors = entry.context().trace;
    drop(entry);

    let entry = Span::entry(None, "requests").unwrap();
    let request = hosts[0].cluster.request(NodeId(2), Service::APPLICATION, Bytes::from_static(&[3, 1]), TIMEOUT);
    assert_eq!(spans::within(entry.context(), request).await, Ok(Bytes::new()));
    let of_requests = entry.context().trace;
    drop(entry);

    let shown = |trace| chain(&tiebeam_world::lock(&recorded), trace);
    WAIT.until_true("the spans of all nodes", || shown(of_actors).len() == 4 && shown(of_requests).len() == 4).await;
    assert_eq!(shown(of_actors), ["actors", "Pass", "Pass", "Pass"]);
    assert_eq!(shown(of_requests), ["requests", "service-1024", "service-1024", "service-1024"]);
}
