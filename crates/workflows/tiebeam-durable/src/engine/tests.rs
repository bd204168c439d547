//! Tests an engine with several batches in flight. Its requests are deletions, which write a reply and need no code.

use futures::future::join_all;
use tiebeam_workflow::{ActorBatch, Registry, TestKit};
use tiebeam_world::TaskGuard;

use super::*;
use crate::protocol::{Action, Request, RequestId};
use crate::replica::MemoryLog;

const COMMIT_TIME: Duration = Duration::from_millis(20);

/// The pause between two requests.
const STAGGER: Duration = Duration::from_millis(2);

/// One partition whose commits take [`COMMIT_TIME`].
struct SlowPartition {
    log: Arc<MemoryLog>,
    replica: Replica,
    shared: Arc<Shared>,
    _workflows: TestKit,
}

impl SlowPartition {
    async fn new() -> Self {
        let mut log = MemoryLog::new();
        log.reply_delay = COMMIT_TIME;
        let log = Arc::new(log);

        let kit = TestKit::start(Registry::new()).await;
        let client = DurableActors::in_memory(vec![Arc::clone(&log)]);
        let shared = Shared::new(Codes::default(), client, kit.workflows().clone(), Topics::Memory(Arc::default()));
        let replica = Replica::Memory(Arc::clone(&log), kit.clock());
        Self { log, replica, shared: Arc::new(shared), _workflows: kit }
    }

    /// Runs the engine, and again after each failed commit.
    fn run(&self) -> TaskGuard {
        let shared = Arc::clone(&self.shared);
        let replica = self.replica.clone();
        let run = async move {
            loop {
                Box::pin(Engine::run(&shared, 0, &replica, Term(1))).await;
            }
        };
        tiebeam_world::spawn("test.engine", run).into_guard()
    }

    /// Sends a request after `number` pauses. Returns how long it has taken, and whether it was repeated.
    async fn delete(&self, number: u32) -> (Duration, bool) {
        tiebeam_world::sleep(STAGGER * (number + 1)).await;
        let actor = ActorId::new("kind", number.to_string());
        let request = Request::Actor { actor, id: RequestId::Key("key".to_owned()), action: Action::Delete };

        let began = tiebeam_world::now();
        let answer = self.log.request(protocol::encode(&request)).await;
        assert_eq!(answer.reply, protocol::encode(&Response::Ok("false".to_owned())));
        (tiebeam_world::now().since(began), answer.was_tried_before)
    }
}

#[tokio::test(start_paused = true)]
async fn call_waits_for_its_own_commit_but_not_for_those_before_it() {
    let partition = SlowPartition::new().await;
    let _engine = partition.run();

    let outcomes = join_all((0..4).map(|number| partition.delete(number))).await;
    assert_eq!(outcomes, [(COMMIT_TIME, false); 4]);
}

/// Fails if the engine answers a call whose batch had no effect.
#[tokio::test(start_paused = true)]
async fn open_calls_are_repeated_if_another_run_has_written_between_their_batches() {
    let partition = SlowPartition::new().await;
    let _engine = partition.run();

    let interfere = async {
        tiebeam_world::sleep(STAGGER * 5 / 2).await;
        let after = partition.replica.read(Partition::last_actor_batch).unwrap();
        let rows = vec![(Bytes::from_static(&[255]), None)];
        let batch = ActorBatch { term: 1, after, id: 7, garbage_bytes: 0, rows };
        partition.replica.propose(batch.encode()).await.unwrap();
    };
    let calls = join_all((0..4).map(|number| partition.delete(number)));
    let (outcomes, ()) = tokio::join!(calls, interfere);

    assert!(outcomes.iter().all(|(_, was_repeated)| *was_repeated), "{outcomes:?}");
}
