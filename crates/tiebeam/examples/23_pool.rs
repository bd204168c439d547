//! Pools: many callers share a few expensive workers.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::time::Duration;

use futures::future::join_all;
use tiebeam::pool::{Pool, PoolConfig, PoolError};
use tiebeam::{Supervisor, SupervisorSpec, System};

/// A database connection. It can run one transaction at a time.
struct Connection {
    in_transaction: bool,
}

#[tiebeam::actor]
impl Connection {
    fn init(url: String) -> Self {
        println!("  connected to {url}");
        Self { in_transaction: false }
    }

    #[call]
    async fn query(&self, question: String) -> String {
        // Other actors run while the database works.
        tokio::task::yield_now().await;
        format!("answer to {question}")
    }

    #[call]
    fn begin(&mut self) {
        assert!(!self.in_transaction, "two transactions on one connection");
        self.in_transaction = true;
    }

    #[call]
    fn commit(&mut self) {
        self.in_transaction = false;
    }

    #[call]
    fn crash(&self) {
        panic!("the database hung up");
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let timeout = Duration::from_secs(1);
    let system = System::local();

    // A handle to the pool. Its supervisor is started once, as a child of yours.
    let config = PoolConfig { min: 1, max: 3, idle_max: Duration::from_millis(50), ..PoolConfig::default() };
    let pool = Pool::<Connection>::new(&system, "database", config, || "db.example".to_owned());
    let root = system.spawn::<Supervisor>(SupervisorSpec::one_for_one().child(pool.child_spec())).await?;

    // For a single message, `call` uses any free worker. While callers wait, the pool starts more workers, up to three.
    // `ConnectionQuery` is the message type that the macro generates for `Connection::query`.
    let ask = |number| pool.call(ConnectionQuery(format!("question {number}")), timeout);
    let answers = join_all((0..30).map(ask)).await;
    println!("{} answers from {} connections", answers.len(), pool.workers());
    assert!(answers.iter().all(Result::is_ok) && pool.workers() <= 3);

    // For several messages, check out a worker. Nobody else uses it until `connection` is dropped.
    let connection = pool.check_out(timeout).await?;
    connection.begin().await?;
    println!("{}", connection.query("what is left".to_owned()).await?);
    connection.commit().await?;
    drop(connection);

    // A worker that crashes is replaced.
    let crashed = pool.call(ConnectionCrash, timeout).await;
    println!("crashed: {}", matches!(crashed, Err(PoolError::Call(_))));
    println!("{}", pool.call(ConnectionQuery("are you back".to_owned()), timeout).await?);

    // Idle workers are stopped after a while.
    while pool.workers() > 1 {
        tokio::task::yield_now().await;
    }
    println!("connections when idle: {}", pool.workers());

    root.stop(tiebeam::ExitReason::Normal).await?;
    Ok(())
}
