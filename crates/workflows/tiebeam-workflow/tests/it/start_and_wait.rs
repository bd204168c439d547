//! Starting an instance and waiting for it with one request.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde_json::{Value, json};
use tiebeam_log::{Channel, Handler, LossHandler, Transport, TransportError};
use tiebeam_wire::{ClusterVersion, NodeId, Role};
use tiebeam_workflow::typed::Workflow;
use tiebeam_workflow::{Registry, StartDeployedError, Started, Status, TestKit, Workflows, partition_of};
use tiebeam_world::lock;

use crate::cluster::{Engines, workflows_through};

const WAIT: Duration = Duration::from_secs(60);

const FLOW: Workflow<Value, Value> = Workflow::deployed("flow");

/// The transport of an edge, which counts its requests.
struct Edge {
    inner: Arc<dyn Transport>,
    requests: AtomicUsize,
    /// Runs before the next answer of a leader with an instance, which is then lost.
    before_loss: Arc<Mutex<Option<BoxFuture<'static, ()>>>>,
    is_upgraded: AtomicBool,
}

impl Edge {
    fn join(cluster: &Engines) -> (Arc<Self>, Workflows) {
        let inner = cluster.mesh.of(NodeId(98), Role::Edge);
        let edge = Arc::new(Self { inner, requests: 0.into(), before_loss: Arc::default(), is_upgraded: true.into() });
        (Arc::clone(&edge), workflows_through(edge))
    }

    fn take_requests(&self) -> usize {
        self.requests.swap(0, Ordering::Relaxed)
    }
}

impl Transport for Edge {
    fn request(
        &self,
        to: NodeId,
        channel: Channel,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let answer = self.inner.request(to, channel, body, timeout);
        let before_loss = Arc::clone(&self.before_loss);

        Box::pin(async move {
            let answer = answer.await?;
            let has_instance = answer.windows(FLOW.name().len()).any(|part| part == FLOW.name().as_bytes());
            let Some(action) = lock(&before_loss).take_if(|_| has_instance) else { return Ok(answer) };
            action.await;
            Err(TransportError::Timeout(to))
        })
    }

    fn serve(&self, _: Channel, _: Handler) {}

    fn on_loss(&self, _: LossHandler) {}

    fn cluster_version(&self) -> ClusterVersion {
        if self.is_upgraded.load(Ordering::Relaxed) { ClusterVersion::V5 } else { ClusterVersion::V4 }
    }
}

/// Returns a definition whose result is `result`.
fn returning(result: u32) -> String {
    format!("StartAt: Do\nStates: {{Do: {{Type: Pass, Result: {result}, End: true}}}}")
}

async fn run(workflows: &Workflows, id: &str) -> Result<(Started, u32, Status), StartDeployedError> {
    let (started, version, details) = workflows.start_deployed_and_wait(id, "flow", None, "{}".into(), WAIT).await?;
    Ok((started, version, details.unwrap().view.status))
}

#[tokio::test]
async fn start_and_wait_take_one_request() {
    let mut registry = Registry::new();
    registry.register("echo", |_, input| async move { Ok(input) });
    let cluster = Engines::start(registry).await;
    cluster.workflows().deploy("flow", &returning(1)).await.unwrap();
    let (edge, workflows) = Edge::join(&cluster);

    // A request is repeated after a redirect or an election, so only the best case is exact.
    let mut fewest = [usize::MAX; 3];
    for number in 0..40 {
        assert_eq!(run(&workflows, &format!("a{number}")).await.unwrap().2, Status::Completed);
        fewest[0] = fewest[0].min(edge.take_requests());

        let result = workflows.start_and_wait(&FLOW, &format!("b{number}"), &json!({})).await;
        assert_eq!(result.unwrap().unwrap(), json!(1));
        fewest[1] = fewest[1].min(edge.take_requests());

        let (_, details) =
            workflows.start_code_and_wait(&format!("c{number}"), "echo", "x".into(), WAIT).await.unwrap();
        assert_eq!(details.unwrap().view.result, "x");
        fewest[2] = fewest[2].min(edge.take_requests());
    }
    assert_eq!(fewest, [1; 3]);

    // The leader may be of an earlier release then.
    edge.is_upgraded.store(false, Ordering::Relaxed);
    assert_eq!(run(&workflows, "a0").await.unwrap(), (Started::Before(Status::Completed), 1, Status::Completed));
    assert!(edge.take_requests() >= 3);
}

#[tokio::test]
async fn start_sees_each_acknowledged_deployment_and_deletion() {
    let cluster = Engines::start(Registry::new()).await;
    let (_, workflows) = Edge::join(&cluster);

    for version in 1..=3 {
        cluster.workflows().deploy("flow", &returning(version)).await.unwrap();
        let result = workflows.start_and_wait(&FLOW, &version.to_string(), &json!({})).await;
        assert_eq!(result.unwrap().unwrap(), json!(version));
    }

    cluster.workflows().undeploy("flow").await.unwrap();
    assert!(matches!(run(&workflows, "late").await, Err(StartDeployedError::NotDeployed { .. })));
}

/// Fails if the caller is told that nothing was started.
#[tokio::test]
async fn start_whose_answer_is_lost_succeeds_although_its_definition_is_deleted_meanwhile() {
    let cluster = Engines::start(Registry::new()).await;
    let operator = cluster.workflows();
    operator.deploy("flow", &returning(1)).await.unwrap();
    let (edge, workflows) = Edge::join(&cluster);

    // The end of another instance shows that the engine of the partition runs.
    let warm = (0..).map(|number| format!("w{number}")).find(|id| partition_of(id) == partition_of("i")).unwrap();
    run(&workflows, &warm).await.unwrap();

    *lock(&edge.before_loss) = Some(Box::pin(async move { assert!(operator.undeploy("flow").await.unwrap()) }));

    assert_eq!(run(&workflows, "i").await.unwrap(), (Started::Before(Status::Completed), 1, Status::Completed));
}

/// No engine of a test kit takes the request, so it passes through the log.
#[tokio::test(start_paused = true)]
async fn client_starts_and_waits_by_itself_if_the_leader_declines() {
    let kit = TestKit::start(Registry::new()).await;
    let source = "StartAt: Do\nStates: {Do: {Type: Wait, Seconds: 30, End: true}}";
    kit.workflows().deploy("flow", source).await.unwrap();

    assert_eq!(run(kit.workflows(), "i").await.unwrap(), (Started::Now, 1, Status::Completed));
    assert_eq!(kit.workflows().start_and_wait(&FLOW, "j", &json!(7)).await.unwrap().unwrap(), json!(7));
    assert_eq!(kit.workflows().counts().await.unwrap().started, 2);
}
