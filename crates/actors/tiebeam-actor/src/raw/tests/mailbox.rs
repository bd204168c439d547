use std::sync::Arc;

use super::list_nodes::{node, values};
use crate::raw::mailbox::{Mailbox, Pushed, Queue};

#[test]
fn values_keep_their_order() {
    let mailbox = Mailbox::new();
    for n in 0..5 {
        assert_eq!(mailbox.push(node(n)).ok(), Some(Pushed::ConsumerAwake));
    }
    let mut queue = mailbox.take();
    let _ = mailbox.push(node(5));
    assert_eq!(queue.by_ref().take(2).map(|node| node.0.value).collect::<Vec<_>>(), [0, 1]);
    queue.push(node(6));
    assert_eq!(values(queue), [2, 3, 4, 6]);
    assert_eq!(values(mailbox.take()), [5]);
    assert!(mailbox.take().is_empty());
}

#[test]
fn only_a_push_to_a_parked_consumer_reports_it() {
    let mailbox = Mailbox::new();
    let _ = mailbox.push(node(1));
    assert!(!mailbox.park(), "the mailbox is not empty");
    drop(mailbox.take());
    assert!(mailbox.park() && mailbox.park());
    assert!(mailbox.take().is_empty());
    assert_eq!(mailbox.push(node(2)).ok(), Some(Pushed::ConsumerParked));
    assert_eq!(mailbox.push(node(3)).ok(), Some(Pushed::ConsumerAwake));
}

#[test]
fn closed_mailbox_returns_pushed_values() {
    let mailbox = Mailbox::new();
    let _ = mailbox.push(node(1));
    assert_eq!(values(mailbox.close()), [1]);
    assert_eq!(mailbox.push(node(2)).err().map(|node| node.0.value), Some(2));
    assert!(mailbox.take().is_empty() && !mailbox.park());
}

#[test]
fn emptied_queue_can_be_filled_again() {
    let mut queue = Queue::default();
    for n in 0..3 {
        queue.push(node(n));
        assert_eq!(queue.next().map(|node| node.0.value), Some(n));
        assert!(queue.is_empty());
    }
}

#[test]
fn take_prefix_stops_at_the_first_other_value() {
    for prefix_len in 0..=3 {
        let mut to = Queue::default();
        let mut from = Queue::default();
        to.push(node(9));
        (0..3).for_each(|n| from.push(node(n)));
        to.take_prefix(&mut from, |node| node.0.value < prefix_len);
        from.push(node(3));
        to.push(node(8));
        assert_eq!(values(to), [vec![9], (0..prefix_len).collect(), vec![8]].concat());
        assert_eq!(values(from), (prefix_len..4).collect::<Vec<_>>());
    }
}

#[test]
fn value_is_removed_from_the_middle() {
    for (wanted, rest) in [(0, [1, 2]), (1, [0, 2]), (2, [0, 1])] {
        let mut queue = Queue::default();
        (0..3).for_each(|n| queue.push(node(n)));
        assert_eq!(queue.remove_first(|node| node.0.value == wanted).map(|node| node.0.value), Some(wanted));
        assert!(queue.remove_first(|_| false).is_none());
        queue.push(node(9));
        assert_eq!(values(queue), [rest[0], rest[1], 9]);
    }
}

/// Fails, or is reported by a sanitizer, if a node is lost, taken twice or leaked.
#[test]
fn many_threads_push_while_one_takes_and_closes() {
    for round in 0..50 {
        let mailbox = Arc::new(Mailbox::new());
        let pushers: Vec<_> = (0..4_u64)
            .map(|pusher| {
                let mailbox = Arc::clone(&mailbox);
                std::thread::spawn(move || {
                    (0..500).filter(|n| mailbox.push(node((pusher, Box::new(*n)))).is_ok()).count()
                })
            })
            .collect();
        let mut seen = Vec::new();
        while seen.len() < 900 {
            seen.extend(values(mailbox.take()));
        }
        seen.extend(values(mailbox.close()));
        let pushed: usize = pushers.into_iter().map(|p| p.join().unwrap()).sum();
        assert_eq!(seen.len(), pushed, "round {round}");
        for pusher in 0..4 {
            let of_pusher: Vec<_> = seen.iter().filter(|(p, _)| *p == pusher).map(|(_, n)| **n).collect();
            assert_eq!(of_pusher, (0..of_pusher.len()).collect::<Vec<_>>(), "round {round}");
        }
    }
}
