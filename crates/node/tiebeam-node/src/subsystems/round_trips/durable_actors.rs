use std::sync::Arc;

use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use tiebeam_durable::Tx;
use tiebeam_subsystem::backup::RestoreScope;
use tiebeam_testkit::until;
use tiebeam_workflow_host::WorkflowBackup;

use super::{Cores, Saved, assert_refused};
use crate::Application;

const PLAYERS: u64 = 30;

#[derive(Default, Serialize, Deserialize)]
struct Player {
    catches: u64,
}

#[tiebeam_macros::durable]
impl Player {
    #[call]
    fn catch(&mut self, tx: &mut Tx<Self>, throws_left: u64) {
        self.catches += 1;
        if let (Some(left), Ok(me)) = (throws_left.checked_sub(1), tx.key().parse::<u64>()) {
            tx.actor::<Self>(((me + 1) % PLAYERS).to_string()).catch(left);
        }
    }

    #[call]
    const fn catches(&self) -> u64 {
        self.catches
    }
}

/// Fails if the partitions are copied at different moments, which loses or repeats messages between them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_that_are_under_way_in_a_backup_arrive_once_after_the_restore() {
    let apps: [Arc<dyn Application>; 1] = [Arc::new(Player::APP)];
    let source = |cluster: &Cores| WorkflowBackup(cluster.handle().workflows().clone());
    let old = Cores::start(1, &apps).await;
    let new = Cores::start(1, &apps).await;
    let player = |cluster: &Cores, key: u64| cluster.handle().durable::<Player>().get(key.to_string());
    // The engines of the new cluster run before the restore.
    assert_eq!(player(&new, 0).catches().await, Ok(0));
    try_join_all((0..PLAYERS).map(|key| player(&old, key).catch(99).into_future())).await.unwrap();
    let saved = Saved::default().export(&source(&old)).await;
    assert_refused(saved.restore(&source(&old), RestoreScope::Everything).await, "it has durable actors");
    old.stop().await;

    saved.restore(&source(&new), RestoreScope::Everything).await.unwrap();
    let catches =
        async || try_join_all((0..PLAYERS).map(|key| player(&new, key).catches().into_future())).await.unwrap();
    until("all players have their catches", async || catches().await.iter().all(|catches| *catches >= 100)).await;
    assert_eq!(catches().await, [100; PLAYERS as usize]);
    new.stop().await;
}
