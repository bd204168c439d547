use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

use tiebeam_world::lock;

use crate::batch::Batch;
use crate::delivery_queue::DeliveryQueue;
use crate::direct_source::{DirectSource, Taken};
use crate::dispatcher::{Dispatch, Subscriber, SubscriptionId};
use crate::inlet::Inlet;
use crate::wake::Wake;

/// The events that one worker has emitted, and their subscribers. Outlives the worker, so that a crash loses
/// nothing.
pub(crate) struct Outlet<T> {
    state: Mutex<State<T>>,
    /// How many events the worker should emit now.
    wanted: AtomicUsize,
    worker: Arc<Wake>,
    /// Set if the stage is an iterator.
    pub(crate) direct_source: Option<DirectSource<T>>,
}

struct State<T> {
    dispatcher: Box<dyn Dispatch<T>>,
    subscribers: Vec<Target<T>>,
    /// The worker will emit no more events.
    is_finished: bool,
    /// Memory of events that a subscriber has handled, for the next ones. Saves small batches a large part of their
    /// cost.
    spare: Vec<T>,
}

/// Where the events of a subscription go.
struct Target<T> {
    id: SubscriptionId,
    queue: Arc<DeliveryQueue<T>>,
    /// After how many events the subscriber asks for more.
    events_per_request: usize,
    inlet: Weak<Inlet<T>>,
}

/// The most events that memory is kept for.
const SPARE_EVENTS_MAX: usize = 4096;

impl<T: Send + Sync + 'static> Outlet<T> {
    pub(crate) fn new(
        dispatcher: Box<dyn Dispatch<T>>,
        worker: Arc<Wake>,
        direct_source: Option<DirectSource<T>>,
    ) -> Self {
        let state = State { dispatcher, subscribers: Vec::new(), is_finished: false, spare: Vec::new() };
        Self { state: Mutex::new(state), wanted: AtomicUsize::new(0), worker, direct_source }
    }

    /// Returns how many events the worker should emit now.
    pub(crate) fn wanted(&self) -> usize {
        self.wanted.load(Ordering::Acquire)
    }

    /// Returns how many events wait for demand.
    pub(crate) fn waiting(&self) -> usize {
        lock(&self.state).dispatcher.waiting()
    }

    /// Passes on events that the worker emitted, as far as there is demand. The rest waits. Returns an empty vector for
    /// the next events.
    pub(crate) fn push(&self, batch: Batch<T>) -> Vec<T> {
        let mut state = lock(&self.state);
        let spare = std::mem::take(&mut state.spare);
        match state.dispatcher.pass(batch) {
            // Nothing else waits.
            Some((id, batch)) => {
                state.deliver_to(id, batch);
                self.wanted.store(state.dispatcher.wanted(), Ordering::Release);
            }
            None => self.deliver(&mut state),
        }
        spare
    }

    /// Records that the worker will emit no more events. Subscribers learn it after the last event.
    pub(crate) fn finish(&self) {
        let mut state = lock(&self.state);
        state.is_finished = true;
        self.deliver(&mut state);
    }

    pub(crate) fn subscribe(&self, subscriber: Subscriber<T>, inlet: &Arc<Inlet<T>>, events_per_request: usize) {
        let mut state = lock(&self.state);
        let queue = Arc::clone(inlet.queue());
        let inlet = Arc::downgrade(inlet);
        state.subscribers.push(Target { id: subscriber.id, queue, events_per_request, inlet });
        state.dispatcher.subscribe(subscriber);
        self.deliver(&mut state);
    }

    /// Raises the demand of a subscriber, which returns the memory of events that it has handled.
    pub(crate) fn ask(&self, id: SubscriptionId, events: usize, spent: Vec<T>) {
        let mut state = lock(&self.state);
        state.dispatcher.ask(id, events);
        self.deliver(&mut state);

        let wanted = self.wanted();
        if wanted > 0
            && let Some(source) = self.direct_source.as_ref().filter(|source| source.is_open())
        {
            drop(state);
            return self.take_directly(source, spent);
        }

        let unused = if (1..=SPARE_EVENTS_MAX).contains(&spent.capacity()) {
            std::mem::replace(&mut state.spare, spent)
        } else {
            spent
        };
        drop(state);
        drop(unused);

        if wanted > 0 {
            self.worker.wake();
        }
    }

    /// Meets the demand with items of the source, and leaves the rest to its worker.
    fn take_directly(&self, source: &DirectSource<T>, events: Vec<T>) {
        let Some(guard) = source.try_lock() else { return self.worker.wake() };
        let wanted = self.wanted();
        let mut batch = Batch { events, ack: None };
        let taken = if wanted > 0 { source.take(&guard, wanted, &mut batch) } else { Taken::MoreItems };
        if !batch.events.is_empty() {
            self.push(batch);
        }
        drop(guard);
        if taken == Taken::WorkerNeeded || self.wanted() > 0 || !source.is_open() {
            self.worker.wake();
        }
    }

    /// Ends a subscription. `unhandled` are its events that were delivered and not handled, in their order.
    pub(crate) fn cancel(&self, id: SubscriptionId, worker: usize, unhandled: Vec<Batch<T>>) {
        let mut state = lock(&self.state);
        state.dispatcher.cancel(id);
        state.subscribers.retain(|target| target.id != id);
        for batch in unhandled.into_iter().rev() {
            state.dispatcher.give_back(worker, batch);
        }
        self.deliver(&mut state);
        drop(state);
        self.worker.wake();
    }

    fn deliver(&self, state: &mut State<T>) {
        while let Some((id, batch)) = state.dispatcher.next() {
            state.deliver_to(id, batch);
        }
        if state.is_finished && state.dispatcher.waiting() == 0 {
            for Target { id, inlet, .. } in state.subscribers.drain(..) {
                if let Some(inlet) = inlet.upgrade() {
                    inlet.close(id);
                }
            }
        }
        self.wanted.store(state.dispatcher.wanted(), Ordering::Release);
    }
}

impl<T: Send + Sync + 'static> State<T> {
    fn deliver_to(&self, id: SubscriptionId, batch: Batch<T>) {
        if let Some(target) = self.subscribers.iter().find(|target| target.id == id) {
            target.queue.push(id, batch, target.events_per_request);
        }
    }
}

impl<T> fmt::Debug for Outlet<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outlet").field("wanted", &self.wanted).finish_non_exhaustive()
    }
}
