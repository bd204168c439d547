use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Notifies a producer when the events that it emitted, and all events that were made from them, have been handled.
///
/// A producer attaches it with [`Output::acknowledge_to`](crate::Output::acknowledge_to), for example to commit the
/// offset up to which a topic was read. Events that a stage keeps in its own state count as handled.
pub struct Ack {
    shared: Arc<Shared>,
    is_done: bool,
}

type Notify = Box<dyn FnMut(bool) + Send + Sync>;

struct Shared {
    /// Set if any event was dropped before it was handled.
    is_lost: AtomicBool,
    notify: Notify,
}

impl Ack {
    /// Calls `notify` once, when the last event is handled or dropped: with `true` if all of them were handled, with
    /// `false` if the pipeline stopped before that.
    #[must_use]
    pub fn new(notify: impl FnOnce(bool) + Send + Sync + 'static) -> Self {
        let mut notify = Some(notify);
        let notify: Notify = Box::new(move |all_handled| {
            if let Some(notify) = notify.take() {
                notify(all_handled);
            }
        });
        Self { shared: Arc::new(Shared { is_lost: AtomicBool::new(false), notify }), is_done: false }
    }

    /// Marks the events of this part as handled. Without this call they count as lost.
    pub(crate) fn done(mut self) {
        self.is_done = true;
    }
}

/// Each clone stands for a part of the events, which is handled on its own.
impl Clone for Ack {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), is_done: false }
    }
}

impl Drop for Ack {
    fn drop(&mut self) {
        if !self.is_done {
            self.shared.is_lost.store(true, Ordering::Relaxed);
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let all_handled = !*self.is_lost.get_mut();
        (self.notify)(all_handled);
    }
}

impl fmt::Debug for Ack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ack").field("is_done", &self.is_done).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    fn recorded() -> (Ack, Arc<Mutex<Vec<bool>>>) {
        let notifications = Arc::new(Mutex::new(Vec::new()));
        let ack = Ack::new({
            let notifications = Arc::clone(&notifications);
            move |all_handled| notifications.lock().unwrap().push(all_handled)
        });
        (ack, notifications)
    }

    #[test]
    fn producer_is_notified_once_when_the_last_part_is_handled() {
        let (first, notifications) = recorded();
        let second = first.clone();
        first.done();
        assert!(notifications.lock().unwrap().is_empty());
        second.done();
        assert_eq!(*notifications.lock().unwrap(), [true]);
    }

    #[test]
    fn one_lost_part_makes_the_whole_count_as_lost() {
        let (first, notifications) = recorded();
        drop(first.clone());
        first.done();
        assert_eq!(*notifications.lock().unwrap(), [false]);
    }
}
