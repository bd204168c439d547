//! Tasks: slow work runs concurrently with an actor, which can handle other messages meanwhile.
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use std::collections::BTreeMap;
use std::future::IntoFuture;

use futures::channel::oneshot;
use tiebeam::{CallError, Ctx, ExitReason, ReplyTo, System};

/// Fetches each page once, however many callers ask for it.
#[derive(Default)]
struct Fetcher {
    pages: BTreeMap<String, String>,
    /// For each page that is being fetched, the callers that wait for it.
    waiting: BTreeMap<String, Vec<ReplyTo<String>>>,
}

#[tiebeam::actor]
impl Fetcher {
    fn init() -> Self {
        Self::default()
    }

    #[call(deferred)]
    fn page(&mut self, url: String, reply_to: ReplyTo<String>, ctx: &mut Ctx<Self>) {
        if let Some(page) = self.pages.get(&url) {
            return reply_to.send(page.clone());
        }

        // Only the first caller starts a task. The others wait for its result.
        let waiting = self.waiting.entry(url.clone()).or_default();
        waiting.push(reply_to);
        if waiting.len() == 1 {
            println!("fetching {url}");
            let fetcher = ctx.addr();
            // The task is cancelled when the actor ends. If the task panics, the actor receives an exit signal.
            ctx.spawn_task(async move {
                let page = fetch(&url).await;
                // The task returns its result as a message to the actor.
                fetcher.fetched(url, page).await;
            });
        }
    }

    #[cast]
    fn fetched(&mut self, url: String, page: String) {
        for reply_to in self.waiting.remove(&url).unwrap_or_default() {
            reply_to.send(page.clone());
        }
        self.pages.insert(url, page);
    }

    #[call]
    fn cached(&self) -> usize {
        self.pages.len()
    }

    /// Starts a task that never completes. Dropping the task drops `held`.
    #[cast]
    fn hang(&self, held: oneshot::Sender<()>, ctx: &mut Ctx<Self>) {
        ctx.spawn_task(async move {
            let _held = held;
            std::future::pending().await
        });
    }
}

/// Simulates a slow request.
async fn fetch(url: &str) -> String {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert!(!url.contains("404"), "{url} does not exist");
    format!("<h1>{url}</h1>")
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    let system = System::local();
    let fetcher = system.spawn::<Fetcher>(()).await?;

    // Two calls wait for the same page. The actor replies to the third one meanwhile.
    let (one, two, cached) = futures::join!(
        fetcher.page("erlang.org".into()).into_future(),
        fetcher.page("erlang.org".into()).into_future(),
        fetcher.cached().into_future(),
    );
    println!("{} and {}; cached meanwhile: {}", one?, two?, cached?);
    println!("cached now: {}", fetcher.cached().await?);

    // This task will be dropped when the actor ends.
    let (held, dropped) = oneshot::channel::<()>();
    fetcher.hang(held).await;

    // A task that panics ends its actor, as a link would. The callers get the reason.
    let failed = fetcher.page("erlang.org/404".into()).await;
    println!("failed: {failed:?}");
    assert!(matches!(failed, Err(CallError::Exit(ExitReason::Panic(_)))));
    println!("the other task is gone: {}", dropped.await.is_err());
    Ok(())
}
