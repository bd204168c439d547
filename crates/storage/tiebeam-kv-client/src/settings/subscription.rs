//! Delivers the values of one setting to a task or to an actor.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tiebeam_actor::{Addr, CallError, Handler, System};
use tiebeam_world::Task;
use tokio::sync::watch;

use super::state::LiveState;

/// The pause before a value is sent again to an actor whose full mailbox has refused or dropped it.
const RESEND_PAUSE: Duration = Duration::from_millis(20);

/// The message with the value of a setting to which an actor has [subscribed](super::LiveSettings::subscribe).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SettingChanged<T> {
    /// The path of the setting.
    pub path: String,
    /// The value that applies to this node, or the subscription's default.
    pub value: T,
}

impl<T> SettingChanged<T> {
    /// Makes the message, for instance to test a handler.
    pub fn new(path: impl Into<String>, value: T) -> Self {
        Self { path: path.into(), value }
    }
}

/// Receives the values of one setting as they apply to this node.
pub struct SettingWatch<T> {
    state: Arc<LiveState>,
    path: String,
    default: T,
    /// None only while the watch is dropped.
    changes: Option<watch::Receiver<()>>,
    last: Last,
    /// The current value, if it isn't a `T`. A watch also wakes without a change, and must not count it again.
    skipped: Option<Arc<Value>>,
}

/// The value that a watch has returned last.
#[derive(PartialEq)]
enum Last {
    Nothing,
    Default,
    Value(Arc<Value>),
}

impl<T: DeserializeOwned + Clone> SettingWatch<T> {
    pub(super) fn new(state: Arc<LiveState>, path: &str, default: T) -> Self {
        let mut changes = state.watch(path);
        changes.mark_changed();
        Self { state, path: path.to_owned(), default, changes: Some(changes), last: Last::Nothing, skipped: None }
    }

    /// Returns the current value at the first call, and afterwards waits for a different one. Of changes in quick
    /// succession it may return only the newest. Cancel safe.
    ///
    /// A value that isn't a `T` is logged, counted and skipped, so the last good value stays in use. If there is none
    /// yet, the default is returned.
    pub async fn next(&mut self) -> T {
        loop {
            tiebeam_world::consume_budget().await;
            if let Some(changes) = &mut self.changes {
                // The sender lives as long as any of its receivers.
                let _ = changes.changed().await;
            }
            if let Some(value) = self.take_change() {
                return value;
            }
        }
    }

    /// Returns the setting's value, or the default if it has none, unless that was also returned last. A value of the
    /// wrong type is logged once and skipped; if nothing was returned yet, the default takes its place.
    fn take_change(&mut self) -> Option<T> {
        let current = self.state.values().get(&self.path).cloned();
        self.skipped.take_if(|skipped| current.as_ref() != Some(skipped));
        if self.skipped.is_some() {
            return None;
        }

        let decode = |value: Arc<Value>| T::deserialize(&*value).map(|decoded| (Last::Value(value), decoded));
        let decoded = current.clone().map(decode);
        let (current, value) = match decoded {
            Some(Ok(decoded)) => decoded,
            None => (Last::Default, self.default.clone()),
            // The error quotes the value, which must not reach the log.
            Some(Err(_)) => {
                self.skipped = current;
                self.state.undecodable.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(
                    path = self.path,
                    expected = std::any::type_name::<T>(),
                    "setting doesn't have the type that a subscriber expects, which keeps its last value; correct the \
                     setting, and give it a schema"
                );
                if self.last != Last::Nothing {
                    return None;
                }
                (Last::Default, self.default.clone())
            }
        };

        let before = std::mem::replace(&mut self.last, current);
        (before != self.last).then_some(value)
    }
}

impl<T> Drop for SettingWatch<T> {
    fn drop(&mut self) {
        self.state.unwatch(&self.path, self.changes.take());
    }
}

impl<T> fmt::Debug for SettingWatch<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SettingWatch").field("path", &self.path).finish_non_exhaustive()
    }
}

/// An actor's subscription to a setting. It ends with the actor or by [`Subscription::cancel`], not when it is dropped.
#[derive(Debug)]
pub struct Subscription(Task<()>);

impl Subscription {
    pub(super) fn start<T, A>(mut watch: SettingWatch<T>, system: &System, actor: Addr<A>) -> Self
    where
        T: DeserializeOwned + Clone + Send + 'static,
        A: Handler<SettingChanged<T>>,
    {
        let ended = system.wait(actor.pid());

        let forward = async move {
            loop {
                let mut value = watch.next().await;
                // A call, because most overflow policies drop a cast silently, and the actor would keep its old value.
                while matches!(
                    actor.call(SettingChanged::new(watch.path.clone(), value.clone())).timeout(Duration::MAX).await,
                    Err(CallError::Overloaded)
                ) {
                    tiebeam_world::sleep(RESEND_PAUSE).await;
                    value = watch.next().now_or_never().unwrap_or(value);
                }
            }
        };

        Self(tiebeam_world::spawn("kv.setting_subscription", async move {
            tokio::select! {
                biased;
                _ = ended => {}
                () = forward => {}
            }
        }))
    }

    /// Ends the subscription. A message that is already on its way may still arrive.
    pub fn cancel(self) {
        self.0.abort();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tiebeam_actor::{Actor, Ctx, ExitReason, Overflow};

    use super::*;
    use crate::settings::values::{Scope, Update};
    use crate::txn::Revision;

    struct Limiter(watch::Sender<u32>);

    impl Actor for Limiter {
        type Args = watch::Sender<u32>;

        async fn init(rate: Self::Args, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
            Ok(Self(rate))
        }
    }

    impl Handler<SettingChanged<u32>> for Limiter {
        type Reply = ();

        async fn handle(&mut self, change: SettingChanged<u32>, _: &mut Ctx<Self>) {
            self.0.send_replace(change.value);
        }
    }

    impl Handler<()> for Limiter {
        type Reply = ();

        async fn handle(&mut self, (): (), _: &mut Ctx<Self>) {}
    }

    #[tokio::test(start_paused = true)]
    async fn value_reaches_an_actor_whose_mailbox_overflows() {
        for overflow in [Overflow::Block, Overflow::Fail, Overflow::DropNewest, Overflow::DropOldest] {
            let system = System::local();
            let rate = watch::Sender::new(0);
            let starter = system.starter().mailbox_messages_max(2).overflow(overflow);
            let actor = starter.spawn::<Limiter>(rate.clone()).await.unwrap();
            let flood = || (0..4).for_each(|_| drop(actor.try_cast(())));
            system.suspend(actor.pid()).await.unwrap();
            flood();

            let watch = SettingWatch::new(Arc::new(LiveState::new("core-1")), "rate", 7_u32);
            let _subscription = Subscription::start(watch, &system, actor.clone());
            tiebeam_world::sleep(Duration::from_secs(10)).await;
            flood();
            system.resume(actor.pid()).await.unwrap();

            let mut rate = rate.subscribe();
            let arrived = tiebeam_world::timeout(Duration::from_secs(60), rate.wait_for(|rate| *rate == 7)).await;
            assert!(arrived.is_ok(), "{overflow:?}");
        }
    }

    /// A node's own write arrives twice.
    #[test]
    fn value_of_another_type_is_counted_once_however_often_it_arrives() {
        let state = Arc::new(LiveState::new("core-1"));
        let mut watch = SettingWatch::new(Arc::clone(&state), "rate", 1_u32);
        assert_eq!(watch.next().now_or_never(), Some(1));
        let mut arrive = |value, revision| {
            let path = "rate".to_owned();
            let revision = Revision(revision);
            state.apply(vec![Update { scope: Scope::AllNodes, path, value: Some(value), revision }]);
            (watch.next().now_or_never(), state.undecodable.load(Ordering::Relaxed))
        };
        assert_eq!(arrive(json!("many"), 1), (None, 1));
        assert_eq!(arrive(json!("many"), 1), (None, 1));
        assert_eq!(arrive(json!(2), 2), (Some(2), 1));
        assert_eq!(arrive(json!("many"), 3), (None, 2));
    }
}
