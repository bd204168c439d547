//! Several entries of one partition in flight.

use std::time::Duration;

use futures::future::join_all;
use tiebeam_workflow::{Registry, partition_of};

use crate::cluster::Engines;

const CALLERS: u32 = 4;
const STARTS_EACH: usize = 10;

/// Fails if an entry that is appended behind an open one is dropped, or gets the reply to another.
#[tokio::test]
async fn each_of_several_entries_in_flight_is_stored_once() {
    let cluster = Engines::start(Registry::new()).await;
    let workflows = cluster.workflows();
    workflows.counts_of(0).await.unwrap();
    cluster.mesh.delay_answers(Duration::from_millis(20));

    let start_all = async |caller: u32| {
        // Callers that begin together would share their entries.
        tiebeam_world::sleep(Duration::from_millis(5) * caller).await;
        let ids = (0..).map(|number| format!("{caller}-{number}")).filter(|id| partition_of(id) == 0);
        for id in ids.take(STARTS_EACH) {
            workflows.start(&id, "code", "").await.unwrap();
        }
    };
    join_all((0..CALLERS).map(start_all)).await;

    let counts = workflows.counts_of(0).await.unwrap();
    assert_eq!(counts.started, u64::from(CALLERS) * STARTS_EACH as u64);
}
