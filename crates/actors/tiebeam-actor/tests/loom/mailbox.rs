use loom::sync::Arc;
use loom::thread;

use crate::raw::list_nodes::{node, values};
use crate::raw::mailbox::{Mailbox, Pushed};
use crate::raw::run_state::RunState;

/// Fails if a value is lost or duplicated when two threads push, or if neither wakes a parked consumer.
#[test]
fn two_threads_push_to_a_parked_consumer() {
    loom::model(|| {
        let mailbox = Arc::new(Mailbox::new());
        assert!(mailbox.park());
        let push = |n: u32| {
            let mailbox = Arc::clone(&mailbox);
            thread::spawn(move || mailbox.push(node(n)).ok() == Some(Pushed::ConsumerParked))
        };
        let one = push(1);
        let two = push(2);
        let woken = u32::from(one.join().unwrap()) + u32::from(two.join().unwrap());
        assert_eq!(woken, 1);
        let mut all = values(mailbox.take());
        all.sort_unstable();
        assert_eq!(all, [1, 2]);
    });
}

/// Fails if a value is lost when a push races with a close.
#[test]
fn push_races_with_close() {
    loom::model(|| {
        let mailbox = Arc::new(Mailbox::new());
        let pusher = {
            let mailbox = Arc::clone(&mailbox);
            thread::spawn(move || mailbox.push(node(1)).is_ok())
        };
        let taken = values(mailbox.close()).len();
        let pushed = pusher.join().unwrap();
        assert_eq!(taken == 1, pushed);
    });
}

/// Fails if a process sleeps although a value was pushed. Covers the whole path from a push to the next turn.
#[test]
fn pushed_value_causes_a_turn() {
    loom::model(|| {
        let shared = Arc::new((Mailbox::new(), RunState::new()));
        assert!(shared.1.begin_turn());
        let pusher = {
            let shared = Arc::clone(&shared);
            thread::spawn(move || {
                let pushed = shared.0.push(node(1));
                pushed.ok() == Some(Pushed::ConsumerParked) && shared.1.notify()
            })
        };
        let mut seen = 0;
        let mut turn = || loop {
            seen += values(shared.0.take()).len();
            if shared.0.park() {
                return shared.1.end_turn();
            }
        };
        let mut again = turn();
        let queued = pusher.join().unwrap();
        assert!(!(again && queued), "in two queues");
        again |= queued;
        if again {
            assert!(shared.1.begin_turn());
            assert!(!turn());
        }
        assert_eq!(seen, 1);
    });
}
