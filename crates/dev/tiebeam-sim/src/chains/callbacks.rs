//! The service that tasks with `.waitForTaskToken` call. It does its work later, and then reports with the token.
//!
//! Its requests outlast all nodes. So the tasks need no timeout, which would cover up a stranded one.

use std::time::Duration;

use tiebeam_workflow::TaskReport;
use tiebeam_world::lock;

use super::client::{Callback, Client};
use super::tasks::Input;
use super::worker;

const PAUSE: Duration = Duration::from_millis(200);

/// Answers each request, also a repeated one: the cluster may have lost the first report.
pub(super) async fn run(client: Client) {
    let mut next = 0;
    loop {
        let Some(callback) = lock(&client.shared.callbacks).get(next).cloned() else {
            tiebeam_world::sleep(PAUSE).await;
            continue;
        };

        if !callback.is_done {
            drop(tiebeam_world::spawn("sim.callback", work_and_report(client.clone(), callback, next)));
        }
        next += 1;
    }
}

async fn work_and_report(client: Client, Callback { link, item, key, token, .. }: Callback, index: usize) {
    while let Err(error) = Input::new(link, item).deliver(&client, &key).await {
        tracing::info!(token, %error, "the service can't pass an item on");
        tiebeam_world::sleep(PAUSE).await;
    }

    worker::report(&client, &token, TaskReport::Succeeded { output: "null".into() }).await;
    lock(&client.shared.callbacks)[index].is_done = true;
}
