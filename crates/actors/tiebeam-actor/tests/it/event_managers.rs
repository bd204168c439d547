use tiebeam_actor::event_manager::{EventHandler, HandlerCall, HandlerError, HandlerExit, Next, Removal};
use tiebeam_actor::{Actor, Addr, Ctx, EventManager, ExitReason, Handler, System};
use tokio::sync::mpsc;

use crate::probe::{settle, system};

type EventSender = mpsc::UnboundedSender<String>;

/// Records events. Panics at the event `crash`, and asks to be removed at `enough`.
struct RecordingHandler {
    name: &'static str,
    events: EventSender,
    count: u32,
}

struct Count;

impl EventHandler<&'static str> for RecordingHandler {
    async fn handle_event(&mut self, event: &&'static str) -> Next {
        self.count += 1;
        let _ = self.events.send(format!("{} {event}", self.name));
        match *event {
            "crash" => std::panic::resume_unwind(Box::new("crash")),
            "enough" => Next::Remove,
            _ => Next::Keep,
        }
    }
}

impl HandlerCall<&'static str, Count> for RecordingHandler {
    type Reply = u32;

    async fn handle_call(&mut self, _: Count) -> u32 {
        self.count
    }
}

/// Ignores events, and panics when it is called.
struct CrashingHandler;

impl EventHandler<&'static str> for CrashingHandler {
    async fn handle_event(&mut self, _: &&'static str) -> Next {
        Next::Keep
    }
}

impl HandlerCall<&'static str, Count> for CrashingHandler {
    type Reply = u32;

    async fn handle_call(&mut self, _: Count) -> u32 {
        std::panic::resume_unwind(Box::new("crashing"))
    }
}

/// Owns handlers.
struct Owner(mpsc::UnboundedSender<HandlerExit>);

impl Actor for Owner {
    type Args = mpsc::UnboundedSender<HandlerExit>;

    async fn init(exits: Self::Args, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self(exits))
    }
}

impl Handler<HandlerExit> for Owner {
    type Reply = ();

    async fn handle(&mut self, exit: HandlerExit, _: &mut Ctx<Self>) {
        let _ = self.0.send(exit);
    }
}

struct Setup {
    system: System,
    manager: Addr<EventManager<&'static str>>,
    event_tx: EventSender,
    events: mpsc::UnboundedReceiver<String>,
    owner: Addr<Owner>,
    exits: mpsc::UnboundedReceiver<HandlerExit>,
}

impl Setup {
    async fn new() -> Self {
        let system = system(1);
        let manager = system.spawn::<EventManager<&'static str>>(()).await.unwrap();
        let (event_tx, events) = mpsc::unbounded_channel();
        let (exit_tx, exits) = mpsc::unbounded_channel();
        let owner = system.spawn::<Owner>(exit_tx).await.unwrap();
        Self { system, manager, event_tx, events, owner, exits }
    }

    fn handler(&self, name: &'static str) -> RecordingHandler {
        RecordingHandler { name, events: self.event_tx.clone(), count: 0 }
    }

    fn events(&mut self) -> Vec<String> {
        std::iter::from_fn(|| self.events.try_recv().ok()).collect()
    }

    /// Waits until everything has settled. Returns the notifications that the owner received.
    async fn exits(&mut self) -> Vec<(String, Removal)> {
        settle().await;
        std::iter::from_fn(|| self.exits.try_recv().ok()).map(|exit| (exit.id, exit.reason)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn all_handlers_run_newest_first() {
    let mut setup = Setup::new().await;
    setup.manager.add_handler("a", setup.handler("a")).await.unwrap();
    setup.manager.notify("one").await;
    setup.manager.add_handler("b", setup.handler("b")).await.unwrap();
    setup.manager.sync_notify("two").await.unwrap();
    assert_eq!(setup.events(), ["a one", "b two", "a two"]);
    assert_eq!(setup.manager.which_handlers().await.unwrap(), ["b", "a"]);
    let duplicate = setup.manager.add_handler("a", CrashingHandler).await;
    assert_eq!(duplicate, Err(HandlerError::Exists { id: "a".into() }));
}

/// Fails if a crash affects the manager or another handler, or if the other handlers miss the event.
#[tokio::test(start_paused = true)]
async fn handler_that_crashes_or_finishes_is_removed() {
    let mut setup = Setup::new().await;
    for name in ["a", "b"] {
        setup.manager.add_handler(name, setup.handler(name)).await.unwrap();
    }
    setup.manager.add_handler("crashing", CrashingHandler).await.unwrap();
    setup.manager.sync_notify("crash").await.unwrap();
    assert_eq!(setup.events(), ["b crash", "a crash"]);
    assert_eq!(setup.manager.which_handlers().await.unwrap(), ["crashing"]);
    setup.manager.add_handler("c", setup.handler("c")).await.unwrap();
    setup.manager.sync_notify("enough").await.unwrap();
    assert_eq!(setup.manager.which_handlers().await.unwrap(), ["crashing"]);
    let reason = ExitReason::Panic("crashing".into());
    let result = setup.manager.call_handler::<CrashingHandler, _>("crashing", Count).await;
    assert_eq!(result, Err(HandlerError::Crashed { id: "crashing".into(), reason }));
    assert!(setup.manager.which_handlers().await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn handlers_are_called_deleted_and_swapped_with_their_state() {
    let setup = Setup::new().await;
    let manager = &setup.manager;
    manager.add_handler("a", setup.handler("a")).await.unwrap();
    manager.notify("one").await;
    assert_eq!(manager.call_handler::<RecordingHandler, _>("a", Count).await, Ok(1));
    let missing = Err(HandlerError::Missing { id: "b".into() });
    assert_eq!(manager.call_handler::<RecordingHandler, _>("b", Count).await, missing);
    let incompatible = Err(HandlerError::Incompatible { id: "a".into() });
    assert_eq!(manager.call_handler::<CrashingHandler, _>("a", Count).await, incompatible);
    assert_eq!(
        manager.delete_handler::<CrashingHandler>("a").await.map(drop),
        Err(HandlerError::Incompatible { id: "a".into() })
    );
    let swapped = manager
        .swap_handler("a", "b", |old: Option<RecordingHandler>| RecordingHandler { name: "b", ..old.unwrap() })
        .await;
    assert_eq!(swapped, Ok(()));
    manager.notify("two").await;
    assert_eq!(manager.which_handlers().await.unwrap(), ["b"]);
    assert_eq!(manager.delete_handler::<RecordingHandler>("b").await.unwrap().count, 2);
    manager
        .swap_handler("b", "b", |old: Option<RecordingHandler>| {
            old.map_or(CrashingHandler, |_| panic!("the old handler was deleted"))
        })
        .await
        .unwrap();
    assert_eq!(manager.which_handlers().await.unwrap(), ["b"]);
}

/// Fails if a handler outlives its owner, or if the owner is not notified when the handler is removed.
#[tokio::test(start_paused = true)]
async fn handler_and_owner_are_notified_of_each_others_end() {
    let mut setup = Setup::new().await;
    let manager = setup.manager.clone();
    let owner = setup.owner.clone();
    for name in ["a", "b", "c"] {
        manager.add_sup_handler(&owner, name, setup.handler(name)).await.unwrap();
    }
    drop(manager.delete_handler::<RecordingHandler>("a").await.unwrap());
    assert_eq!(setup.exits().await, [("a".to_owned(), Removal::Normal)]);
    manager.swap_handler("b", "d", |old: Option<RecordingHandler>| old.unwrap()).await.unwrap();
    assert_eq!(setup.exits().await, [("b".to_owned(), Removal::Swapped { by: "d".into() })]);
    manager.sync_notify("crash").await.unwrap();
    let crash = Removal::Crashed(ExitReason::Panic("crash".into()));
    let mut exits = setup.exits().await;
    exits.sort_by(|a, b| a.0.cmp(&b.0));
    assert_eq!(exits, [("c".to_owned(), crash.clone()), ("d".to_owned(), crash)]);
    assert!(
        setup.system.process_info(owner.pid()).unwrap().links.is_empty(),
        "the manager is still linked to the owner"
    );

    manager.add_sup_handler(&owner, "e", setup.handler("e")).await.unwrap();
    manager.add_handler("f", setup.handler("f")).await.unwrap();
    setup.system.exit(owner.pid(), ExitReason::Kill);
    settle().await;
    assert_eq!(manager.which_handlers().await.unwrap(), ["f"]);
}

#[tokio::test(start_paused = true)]
async fn killed_manager_sends_its_owners_an_exit() {
    let setup = Setup::new().await;
    setup.manager.add_sup_handler(&setup.owner, "a", CrashingHandler).await.unwrap();
    setup.system.exit(setup.manager.pid(), ExitReason::Kill);
    settle().await;
    assert!(!setup.system.is_alive(setup.owner.pid()));
}

#[tokio::test(start_paused = true)]
async fn owner_is_notified_when_the_manager_stops() {
    let mut setup = Setup::new().await;
    setup.manager.add_sup_handler(&setup.owner, "a", CrashingHandler).await.unwrap();
    setup.manager.stop(ExitReason::Normal).await.unwrap();
    assert_eq!(setup.exits().await, [("a".to_owned(), Removal::Shutdown)]);
    assert!(setup.system.is_alive(setup.owner.pid()));
}

#[tokio::test(start_paused = true)]
async fn handlers_have_a_limit() {
    let setup = Setup::new().await;
    for number in 0..1024 {
        setup.manager.add_handler(number.to_string(), CrashingHandler).await.unwrap();
    }
    assert_eq!(
        setup.manager.add_handler("one more", CrashingHandler).await,
        Err(HandlerError::TooMany { limit: 1024 })
    );
}
