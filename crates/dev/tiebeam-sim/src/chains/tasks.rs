//! The work that the tasks and steps of all workflows do: approving an item, and passing it on.

use std::fmt::Display;
use std::time::Duration;

use anyhow::ensure;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_states::value::Value;
use tiebeam_workflow::{TaskCall, TaskError, TaskRunner};
use tiebeam_world::lock;

use super::client::{Callback, Client};
use super::definitions::BUSY_ERROR;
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

/// The body of an HTTP task.
#[derive(Deserialize)]
#[serde(untagged)]
enum Request {
    Callback {
        input: Input,
        token: String,
    },
    /// `work` is the name of the state that does the same outside of a map.
    Iteration {
        input: Input,
        work: String,
    },
    Plain(Input),
}

/// Answers the HTTP tasks of definitions, without a request.
impl TaskRunner for Client {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        let client = self.clone();
        Box::pin(async move { run(&client, &task).await.map(|()| task.input) })
    }
}

async fn run(client: &Client, task: &TaskCall) -> Result<(), TaskError> {
    let body = task.input.get("RequestBody").unwrap_or(&task.input).to_string();
    let request: Request = serde_json::from_str(&body).map_err(failed)?;

    // A service remembers no request that it refuses as malformed.
    let (Request::Callback { input, .. } | Request::Iteration { input, .. } | Request::Plain(input)) = &request;
    if !input.is_malformed {
        client.compare_body(input.item, &task.key, &body);
    }

    let work = match &request {
        Request::Callback { token, .. } => return accept_callback(client, input, &task.key, token),
        Request::Iteration { work, .. } if &*task.state == "Iterate" => work.as_str(),
        _ => &*task.state,
    };
    match work {
        "Approve" => input.approve(client).await.map_err(failed),
        "Deliver" => input.deliver(client, &task.key).await.map_err(failed),
        _ => {
            sleep_ms_in(0..100).await;
            Ok(())
        }
    }
}

/// For some items the task gets an error although its request is accepted, as if the answer was lost.
fn accept_callback(client: &Client, input: &Input, key: &str, token: &str) -> Result<(), TaskError> {
    input.check().map_err(failed)?;
    let Input { link, item, .. } = *input;

    client.note(item, &format!("asks for a callback with the key {key} and the token {token}"));
    let callback = Callback { link, item, key: key.to_owned(), token: token.to_owned(), is_done: false };
    lock(&client.shared.callbacks).push(callback);

    client.admit(link, item).map_err(|error| TaskError::new(BUSY_ERROR, error.to_string()))?;
    client.approve(link, item).map_err(failed)
}

fn failed(error: impl Display) -> TaskError {
    TaskError::new("Failed", format!("{error:#}"))
}
