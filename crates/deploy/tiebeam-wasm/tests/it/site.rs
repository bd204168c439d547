//! A system with a group of counters, and a native type by which tests address them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tiebeam_actor::{Actor, Addr, CallError, Ctx, Encoded, ExitReason, Handler, MessageTable, Pid, System};
use tiebeam_api::deployment::ModuleSpec;
use tiebeam_wasm::testkit::Counter;
use tiebeam_wasm::{ActorGroup, Answer, ClusterRequest, Environment, InvalidModule, Module, Release};
use tiebeam_world::lock;

/// Far more than any step takes, also on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// Has the message `add` of the module's counter. Its version is 0.
pub(crate) struct Native(u32);

#[derive(Serialize, Deserialize)]
pub(crate) struct Add;

impl Actor for Native {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self(0))
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<Add>(1)
    }
}

impl Handler<Add> for Native {
    /// The count and the version.
    type Reply = (u32, u8);

    async fn handle(&mut self, _: Add, _: &mut Ctx<Self>) -> (u32, u8) {
        self.0 += 1;
        (self.0, 0)
    }
}

#[derive(Default)]
pub(crate) struct Recorder {
    pub(crate) lines: Mutex<Vec<String>>,
    pub(crate) requests: Mutex<Vec<ClusterRequest>>,
    /// The instances of the service `prices`.
    pub(crate) prices: Mutex<Vec<Pid>>,
}

impl Environment for Recorder {
    fn log(&self, line: &str) {
        lock(&self.lines).push(line.to_owned());
    }

    fn instances(&self, service: &str) -> Vec<Pid> {
        lock(&self.prices).iter().copied().filter(|_| service == "prices").collect()
    }

    fn request(&self, request: ClusterRequest, _: Vec<u8>) -> BoxFuture<'_, Answer> {
        lock(&self.requests).push(request);
        Box::pin(async { Ok(br#""served""#.to_vec()) })
    }
}

pub(crate) struct Site {
    pub(crate) system: System,
    pub(crate) group: ActorGroup,
    pub(crate) recorder: Arc<Recorder>,
    spec: ModuleSpec,
}

impl Site {
    /// `spec` has the keys of the table `[module]`.
    pub(crate) fn new(spec: Value) -> Self {
        let system = System::local();
        let spec = serde_json::from_value(spec).expect("a valid spec");
        Self { group: ActorGroup::new(system.clone(), None), system, recorder: Arc::default(), spec }
    }

    pub(crate) async fn try_release(&self, module: Vec<u8>) -> Result<Arc<Release>, InvalidModule> {
        Release::new(Module::compile(module).await?, &self.spec, Arc::<Recorder>::clone(&self.recorder)).await
    }

    pub(crate) async fn release(&self, counter: Counter) -> Arc<Release> {
        self.try_release(counter.module()).await.expect("a valid module")
    }

    pub(crate) async fn start(&self, release: &Arc<Release>) -> Addr<Native> {
        let started = self.group.start(self.system.starter(), Arc::clone(release), &json!(null)).await;
        self.system.addr(started.expect("the actor starts"))
    }

    pub(crate) async fn send(&self, to: Pid, tag: u32, body: &[u8]) -> Result<Vec<u8>, CallError> {
        self.system.call_encoded(to, Encoded { tag, body: body.to_vec() }, PATIENCE).await
    }

    /// Lets an actor send a request to its node, and returns the answer or the error.
    pub(crate) async fn ask(&self, actor: &Addr<Native>, request: Value) -> Value {
        let answer = self.send(actor.pid(), 5, request.to_string().as_bytes()).await.expect("the actor goes on");
        serde_json::from_slice(&answer).unwrap_or_else(|_| json!(answer))
    }

    /// Returns the reason of the crash that a message causes.
    pub(crate) async fn crash(&self, actor: Pid, tag: u32, body: &[u8]) -> String {
        match self.send(actor, tag, body).await {
            Err(CallError::Exit(ExitReason::Panic(reason))) => reason,
            other => panic!("tag {tag} ends with {other:?}"),
        }
    }
}

pub(crate) async fn add(actor: &Addr<Native>) -> (u32, u8) {
    actor.call(Add).timeout(PATIENCE).await.expect("the actor replies")
}

/// Counts on from `count` until a notification has added 100.
pub(crate) async fn until_notified(actor: &Addr<Native>, count: u32) {
    for count in count + 1..5_000 {
        if add(actor).await.0 == count + 100 {
            return;
        }
        tiebeam_world::sleep(Duration::from_millis(20)).await;
    }
    panic!("no notification has come");
}
