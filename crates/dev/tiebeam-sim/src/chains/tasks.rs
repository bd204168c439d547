//! The work that the tasks and steps of all workflows do: approving an item, and passing it on.

use std::time::Duration;

use anyhow::ensure;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_states::value::Value;
use tiebeam_workflow::{TaskCall, TaskError, TaskRunner};

use super::client::Client;
use super::ledger::Item;
use super::link::Link;
use crate::node_context::sleep_ms_in;

const APPROVAL_TIME: Duration = Duration::from_millis(300);

/// The input of each instance and of its tasks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Input {
    pub(super) link: Link,
    pub(super) item: Item,
    /// Whether all tasks fail without an effect, so that the operator must replace the instance.
    pub(super) is_malformed: bool,
    /// The idempotency key of the record, if a route has started the instance. A worker gets no other.
    pub(super) key: String,
    /// The `Name` of a family's delivering child. Without one, the cluster chooses it.
    pub(super) child_name: Option<String>,
}

impl Input {
    pub(super) const fn new(link: Link, item: Item) -> Self {
        Self { link, item, is_malformed: false, key: String::new(), child_name: None }
    }

    /// Takes a while, and fails for some items at first.
    pub(super) async fn approve(&self, client: &Client) -> anyhow::Result<()> {
        tiebeam_world::sleep(APPROVAL_TIME).await;
        self.check()?;
        client.approve(self.link, self.item)?;
        client.note(self.item, &format!("approves it in {}", self.link.name()));
        Ok(())
    }

    /// Passes the item on. In a family, that happens before the approval for some items, and after it for others.
    pub(super) async fn deliver(&self, client: &Client, key: &str) -> anyhow::Result<()> {
        sleep_ms_in(0..600).await;
        self.check()?;
        client.pass_on(self.link, self.item, key).await
    }

    fn check(&self) -> anyhow::Result<()> {
        ensure!(!self.is_malformed, "item {} is malformed", self.item.number);
        Ok(())
    }
}

/// Answers the HTTP tasks of definitions, without a request.
impl TaskRunner for Client {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        let client = self.clone();
        Box::pin(async move {
            let done = run(&client, &task).await;
            done.map(|()| task.input).map_err(|error| TaskError::new("Failed", format!("{error:#}")))
        })
    }
}

async fn run(client: &Client, task: &TaskCall) -> anyhow::Result<()> {
    let input: Input = serde_json::from_str(&task.input.to_string())?;
    match &*task.state {
        "Approve" => input.approve(client).await,
        "Deliver" => input.deliver(client, &task.key).await,
        _ => {
            sleep_ms_in(0..100).await;
            Ok(())
        }
    }
}
