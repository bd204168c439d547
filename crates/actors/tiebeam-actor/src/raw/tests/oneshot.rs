use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use crate::raw::oneshot::{Receiver, channel};

#[derive(Default)]
struct Count(AtomicUsize);

impl Wake for Count {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

fn poll<T>(receiver: &mut Receiver<T>, count: &Arc<Count>) -> Poll<Option<T>> {
    let waker = Waker::from(Arc::clone(count));
    Pin::new(receiver).poll(&mut Context::from_waker(&waker))
}

#[test]
fn sent_value_wakes_the_receiver_once() {
    let count = Arc::new(Count::default());
    let (sender, mut receiver) = channel();
    assert!(poll(&mut receiver, &count).is_pending() && poll(&mut receiver, &count).is_pending());
    assert!(!sender.is_closed());
    sender.send(Box::new(7));
    assert_eq!(count.0.load(Ordering::SeqCst), 1);
    assert_eq!(poll(&mut receiver, &count), Poll::Ready(Some(Box::new(7))));
    assert_eq!(Arc::strong_count(&count), 1, "the slot keeps no waker");
}

#[test]
fn last_waker_is_woken() {
    let one = Arc::new(Count::default());
    let two = Arc::new(Count::default());
    let (sender, mut receiver) = channel::<u8>();
    assert!(poll(&mut receiver, &one).is_pending() && poll(&mut receiver, &two).is_pending());
    drop(sender);
    assert_eq!((one.0.load(Ordering::SeqCst), two.0.load(Ordering::SeqCst)), (0, 1));
    assert_eq!(poll(&mut receiver, &two), Poll::Ready(None));
}

#[test]
fn sender_notices_a_dropped_receiver() {
    let (sender, receiver) = channel();
    drop(receiver);
    assert!(sender.is_closed());
    sender.send(Box::new(1));
}

#[test]
fn unreceived_value_is_dropped() {
    let value = Arc::new(());
    let (sender, receiver) = channel();
    sender.send(Arc::clone(&value));
    drop(receiver);
    assert_eq!(Arc::strong_count(&value), 1);
}

/// Fails, or is reported by a sanitizer, if one end accesses memory that the other one freed.
#[test]
fn ends_are_used_by_two_threads() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    for round in 0..2000_u64 {
        let (sender, receiver) = channel();
        let thread = std::thread::spawn(move || {
            if !round.is_multiple_of(3) {
                sender.send(Box::new(round));
            }
        });
        if !round.is_multiple_of(5) {
            let value = runtime.block_on(receiver);
            assert_eq!(value.map(|value| *value), (!round.is_multiple_of(3)).then_some(round));
        }
        thread.join().unwrap();
    }
}
