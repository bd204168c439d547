//! The mailbox of a process: a queue with many producers and one consumer.
//!
//! It is a stack of nodes. The consumer takes the whole stack at once and reverses it, which restores the order of the
//! pushes. One atomic pointer holds the entire state: empty, empty with a parked consumer, closed, or the newest node.
//! So a push that races with a close either reaches the closing thread or fails.
//!
//! Invariants: from a successful push until it is taken, a node belongs to the stack alone. The `next` pointer of a
//! node is written before the node is published, and read after it is taken.

use std::marker::PhantomData;
use std::mem::ManuallyDrop;
use std::ptr::{self, NonNull};

use super::sync::{AtomicPtr, Ordering};

/// The list pointer with which each node begins.
#[repr(C)]
pub(crate) struct NodeLink {
    next: *mut Self,
}

impl NodeLink {
    pub(crate) const fn new() -> Self {
        Self { next: ptr::null_mut() }
    }
}

/// An owned node that begins with a [`NodeLink`].
///
/// # Safety
/// The pointer stays valid until it is converted back, and its alignment exceeds the marker values below.
pub(crate) unsafe trait ListNode: Sized + Send {
    fn into_node(self) -> NonNull<NodeLink>;

    /// # Safety
    /// `link` came from `into_node` and is converted back once.
    unsafe fn from_node(link: NonNull<NodeLink>) -> Self;
}

/// The mailbox of one process.
pub(crate) struct Mailbox<T: ListNode> {
    head: AtomicPtr<NodeLink>,
    values: PhantomData<T>,
}

/// Values taken from a mailbox, oldest first. Processes also keep their pending messages in such queues.
pub(crate) struct Queue<T: ListNode> {
    first: *mut NodeLink,
    last: *mut NodeLink,
    values: PhantomData<T>,
}

// SAFETY: the mailbox owns its nodes and passes each to one thread; all changes of `head` are atomic.
unsafe impl<T: ListNode> Send for Mailbox<T> {}
// SAFETY: as above.
unsafe impl<T: ListNode> Sync for Mailbox<T> {}
// SAFETY: a queue is the only owner of its nodes.
unsafe impl<T: ListNode> Send for Queue<T> {}
// SAFETY: a shared reference reveals only whether the queue is empty.
unsafe impl<T: ListNode> Sync for Queue<T> {}

/// Empty, and the next push must wake the consumer. No node has this address, because nodes are aligned.
const PARKED: *mut NodeLink = ptr::without_provenance_mut(1);

/// Closed permanently.
const CLOSED: *mut NodeLink = ptr::without_provenance_mut(2);

fn is_node(head: *mut NodeLink) -> bool {
    head.addr() > CLOSED.addr()
}

/// Says whether the caller of a push must wake the consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Pushed {
    ConsumerAwake,
    ConsumerParked,
}

impl<T: ListNode> Mailbox<T> {
    pub(crate) fn new() -> Self {
        Self { head: AtomicPtr::new(ptr::null_mut()), values: PhantomData }
    }

    /// Appends `value`. Returns it if the mailbox is closed.
    #[inline]
    pub(crate) fn push(&self, value: T) -> Result<Pushed, T> {
        let node = value.into_node();
        let mut head = self.head.load(Ordering::Relaxed);
        loop {
            if head == CLOSED {
                // SAFETY: created above and never published.
                return Err(unsafe { T::from_node(node) });
            }
            let next = if is_node(head) { head } else { ptr::null_mut() };
            // SAFETY: the node is not published yet, so no other thread accesses it.
            unsafe { (*node.as_ptr()).next = next };
            match self.head.compare_exchange_weak(head, node.as_ptr(), Ordering::Release, Ordering::Relaxed) {
                Ok(_) if head == PARKED => return Ok(Pushed::ConsumerParked),
                Ok(_) => return Ok(Pushed::ConsumerAwake),
                Err(changed) => head = changed,
            }
        }
    }

    /// Returns whether there is anything to take.
    #[inline]
    pub(crate) fn has_arrivals(&self) -> bool {
        is_node(self.head.load(Ordering::Relaxed))
    }

    /// Takes all values.
    #[inline]
    pub(crate) fn take(&self) -> Queue<T> {
        let head = self.head.load(Ordering::Relaxed);
        if !is_node(head) {
            return Queue::default();
        }
        // Only the consumer replaces a node by something else, so the swap returns a node.
        into_queue(self.head.swap(ptr::null_mut(), Ordering::Acquire))
    }

    /// Makes the next push report that the consumer is parked. Returns `false` if there is something to take, or if the
    /// mailbox is closed.
    #[inline]
    pub(crate) fn park(&self) -> bool {
        match self.head.compare_exchange(ptr::null_mut(), PARKED, Ordering::Relaxed, Ordering::Relaxed) {
            Ok(_) => true,
            Err(head) => head == PARKED,
        }
    }

    /// Closes the mailbox and takes all values. Later pushes fail.
    pub(crate) fn close(&self) -> Queue<T> {
        into_queue(self.head.swap(CLOSED, Ordering::AcqRel))
    }
}

/// Reverses the list that begins with `newest`.
fn into_queue<T: ListNode>(newest: *mut NodeLink) -> Queue<T> {
    let mut from = newest;
    let mut first = ptr::null_mut();
    let last = if is_node(newest) { newest } else { ptr::null_mut() };
    while is_node(from) {
        // SAFETY: the nodes were taken off the stack and belong to this function alone.
        let next = unsafe { std::mem::replace(&mut (*from).next, first) };
        first = from;
        from = next;
    }
    Queue { first, last, values: PhantomData }
}

impl<T: ListNode> Queue<T> {
    pub(crate) const fn is_empty(&self) -> bool {
        self.first.is_null()
    }

    pub(crate) fn push(&mut self, value: T) {
        let node = value.into_node().as_ptr();
        // SAFETY: the node was just handed to this queue.
        unsafe { (*node).next = ptr::null_mut() };
        if self.first.is_null() {
            self.first = node;
        } else {
            // SAFETY: if there is a first node, `last` is a node of this queue.
            unsafe { (*self.last).next = node };
        }
        self.last = node;
    }
}

impl<T: ListNode> Queue<T> {
    /// Removes and returns the first value that satisfies `predicate`. The others keep their order.
    pub(crate) fn remove_first(&mut self, predicate: impl Fn(&T) -> bool) -> Option<T> {
        let mut before = Self::default();
        let mut found = None;
        for value in self.by_ref() {
            if predicate(&value) {
                found = Some(value);
                break;
            }
            before.push(value);
        }
        before.append(std::mem::take(self));
        *self = before;
        found
    }

    /// Moves the values at the front of `other` to this queue, up to the first one that doesn't satisfy `predicate`.
    pub(crate) fn take_prefix(&mut self, other: &mut Self, predicate: impl Fn(&T) -> bool) {
        let mut last = ptr::null_mut();
        let mut rest = other.first;
        while let Some(node) = NonNull::new(rest) {
            // SAFETY: a node of `other`. It is only inspected and stays there.
            let value = ManuallyDrop::new(unsafe { T::from_node(node) });
            if !predicate(&value) {
                break;
            }
            last = rest;
            // SAFETY: as above.
            rest = unsafe { (*node.as_ptr()).next };
        }

        if last.is_null() {
            return;
        }

        // SAFETY: `last` is the last node to move.
        unsafe { (*last).next = ptr::null_mut() };
        let front = Self { first: other.first, last, values: PhantomData };
        other.first = rest;
        self.append(front);
    }

    fn append(&mut self, other: Self) {
        if other.first.is_null() {
            return;
        }
        let other = ManuallyDrop::new(other);
        if self.first.is_null() {
            self.first = other.first;
        } else {
            // SAFETY: if there is a first node, `last` is a node of this queue. The nodes of `other` become nodes of
            // this queue.
            unsafe { (*self.last).next = other.first };
        }
        self.last = other.last;
    }
}

impl<T: ListNode> Default for Queue<T> {
    fn default() -> Self {
        Self { first: ptr::null_mut(), last: ptr::null_mut(), values: PhantomData }
    }
}

impl<T: ListNode> Iterator for Queue<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        let node = NonNull::new(self.first)?;
        // SAFETY: a node of this queue, which is removed from it here.
        unsafe {
            self.first = (*node.as_ptr()).next;
            Some(T::from_node(node))
        }
    }
}

impl<T: ListNode> Drop for Queue<T> {
    fn drop(&mut self) {
        self.for_each(drop);
    }
}

impl<T: ListNode> Drop for Mailbox<T> {
    fn drop(&mut self) {
        drop(self.close());
    }
}
