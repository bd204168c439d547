use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use tiebeam_world::lock;

use crate::batch::Batch;
use crate::delivery_queue::{Delivery, DeliveryQueue};
use crate::dispatcher::{Subscriber, SubscriptionId};
use crate::outlet::Outlet;
use crate::subscription::{Demand, OnUpstreamEnd, Subscription};
use crate::wake::Wake;

/// The events that one worker is to handle, and where they come from. Outlives the worker, so that a crash loses
/// nothing.
pub(crate) struct Inlet<T> {
    state: Mutex<State<T>>,
    queue: Arc<DeliveryQueue<T>>,
    /// There will be no more events. Those that are here may still wait.
    has_ended: AtomicBool,
    worker: Arc<Wake>,
}

struct State<T> {
    links: Vec<Link<T>>,
    /// The worker keeps running without any subscription.
    stays_open: bool,
}

/// One subscription to a worker of another stage.
struct Link<T> {
    id: SubscriptionId,
    /// The number of the subscribing worker within its stage.
    worker: usize,
    outlet: Arc<Outlet<T>>,
    demand: Demand,
    /// How many events were handled since the last time that this worker asked for more.
    handled: usize,
}

/// The result of [`Inlet::next`].
pub(crate) enum Next<T> {
    Delivery(Delivery<T>),
    /// Nothing can be handled now. The worker is woken when that changes.
    Nothing,
    /// All subscriptions have ended, and all events are handled.
    Finished,
}

static LAST_ID: AtomicU64 = AtomicU64::new(0);

impl<T: Send + Sync + 'static> Inlet<T> {
    pub(crate) fn new(worker: Arc<Wake>) -> Self {
        let state = State { links: Vec::new(), stays_open: false };
        let queue = Arc::new(DeliveryQueue::new(Arc::clone(&worker)));
        Self { state: Mutex::new(state), queue, has_ended: AtomicBool::new(false), worker }
    }

    /// Subscribes worker number `worker` of `workers` to `outlet`, and asks for the first events.
    pub(crate) fn subscribe(
        self: &Arc<Self>,
        outlet: &Arc<Outlet<T>>,
        (worker, workers): (usize, usize),
        subscription: &Subscription<T>,
    ) {
        let id = LAST_ID.fetch_add(1, Ordering::Relaxed) + 1;
        let demand = subscription.demand;
        let mut state = lock(&self.state);
        state.links.push(Link { id, worker, outlet: Arc::clone(outlet), demand, handled: 0 });
        state.stays_open |= subscription.upstream_end == OnUpstreamEnd::Continue;
        self.update_has_ended(&state);
        drop(state);
        let subscriber = Subscriber { id, worker, workers, selector: subscription.selector.clone() };
        outlet.subscribe(subscriber, self, demand.events_per_request());
        if let Demand::Automatic { max, .. } = demand {
            outlet.ask(id, max, Vec::new());
        }
    }

    /// Asks for more events on all subscriptions with manual demand.
    pub(crate) fn ask(&self, events: usize) {
        let state = lock(&self.state);
        let manual = state.links.iter().filter(|link| matches!(link.demand, Demand::Manual));
        let manual: Vec<_> = manual.map(|link| (link.id, Arc::clone(&link.outlet))).collect();
        drop(state);
        for (id, outlet) in manual {
            outlet.ask(id, events, Vec::new());
        }
    }

    pub(crate) const fn queue(&self) -> &Arc<DeliveryQueue<T>> {
        &self.queue
    }

    /// Records that a subscription has ended after its last event.
    pub(crate) fn close(&self, id: SubscriptionId) {
        let mut state = lock(&self.state);
        state.links.retain(|link| link.id != id);
        self.update_has_ended(&state);
        drop(state);
        self.worker.wake();
    }

    /// Ends all subscriptions. Events that aren't handled go back to where they came from.
    pub(crate) fn cancel_all(&self) {
        let mut state = lock(&self.state);
        let links = std::mem::take(&mut state.links);
        state.stays_open = false;
        self.update_has_ended(&state);
        drop(state);
        let mut unhandled: Vec<(SubscriptionId, Batch<T>)> =
            self.queue.take_all().into_iter().map(Delivery::into_rest).collect();
        for link in links {
            let (of_link, rest) = unhandled.into_iter().partition(|(id, _)| *id == link.id);
            unhandled = rest;
            let of_link: Vec<(SubscriptionId, Batch<T>)> = of_link;
            link.outlet.cancel(link.id, link.worker, of_link.into_iter().map(|(_, batch)| batch).collect());
        }
        self.worker.wake();
    }

    fn update_has_ended(&self, state: &State<T>) {
        self.has_ended.store(state.links.is_empty() && !state.stays_open, Ordering::Release);
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// Returns whether a stage before this worker may not emit, for example because another subscriber is slow.
    pub(crate) fn is_held_back(&self) -> bool {
        lock(&self.state).links.iter().any(|link| link.outlet.wanted() == 0)
    }

    /// Returns what the worker is to do next. `can_emit` says whether there is demand for what it will emit.
    pub(crate) fn next(&self, can_emit: bool) -> Next<T> {
        // Read first: a subscription ends after its last delivery.
        let has_ended = self.has_ended();
        if can_emit && let Some(delivery) = self.queue.pop() {
            return Next::Delivery(delivery);
        }
        // Any change after this check wakes the worker again.
        if has_ended && self.queue.is_empty() { Next::Finished } else { Next::Nothing }
    }

    /// Records that `events` of a subscription are handled, and asks for more once they are enough.
    pub(crate) fn handled(&self, id: SubscriptionId, events: usize) {
        let mut state = lock(&self.state);
        let Some(link) = state.links.iter_mut().find(|link| link.id == id) else { return };
        link.handled += events;
        if matches!(link.demand, Demand::Automatic { .. }) && link.handled >= link.demand.events_per_request() {
            let events = std::mem::take(&mut link.handled);
            let outlet = Arc::clone(&link.outlet);
            drop(state);
            outlet.ask(id, events, Vec::new());
        }
    }

    /// Returns where the events of a subscription come from; `None` if it has ended.
    pub(crate) fn outlet(&self, id: SubscriptionId) -> Option<Arc<Outlet<T>>> {
        lock(&self.state).links.iter().find(|link| link.id == id).map(|link| Arc::clone(&link.outlet))
    }
}

impl<T> fmt::Debug for Inlet<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inlet").finish_non_exhaustive()
    }
}
