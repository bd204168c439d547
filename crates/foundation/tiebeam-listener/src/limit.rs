//! Counts the open connections of a listener, and admits new ones up to a limit.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

use tiebeam_world::lock;

/// Identifies a connection of one listener. Later connections have greater ids, and no id is used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId(u64);

/// A listener's rule for which connection makes room for a new one. Its methods run under the lock of the limit.
pub trait Eviction {
    /// What the listener keeps for each open connection.
    type Connection;

    /// Chooses one of the `open` connections. Returns none if all must stay.
    fn choose(&mut self, open: &BTreeMap<ConnectionId, Self::Connection>) -> Option<ConnectionId>;

    /// Tells the chosen connection to end. It no longer counts against the limit.
    fn close(connection: Self::Connection);
}

/// The rule of a listener that refuses new connections at its limit, and never closes an old one for them.
#[derive(Debug)]
#[non_exhaustive]
pub struct NoEviction;

impl Eviction for NoEviction {
    type Connection = ();

    fn choose(&mut self, _: &BTreeMap<ConnectionId, ()>) -> Option<ConnectionId> {
        None
    }

    fn close((): ()) {}
}

/// Limits the number of a listener's open connections.
pub struct ConnectionLimit<E: Eviction = NoEviction> {
    max: usize,
    open: Arc<Mutex<OpenConnections<E>>>,
}

/// The connections that count against a [`ConnectionLimit`].
pub struct OpenConnections<E: Eviction> {
    /// The listener's rule, whose state shares the lock of the connections.
    pub eviction: E,
    connections: BTreeMap<ConnectionId, E::Connection>,
    last_id: u64,
}

/// The place of a connection within a [`ConnectionLimit`]. Dropping it frees the place.
pub struct Slot<E: Eviction = NoEviction> {
    id: ConnectionId,
    open: Arc<Mutex<OpenConnections<E>>>,
}

impl ConnectionLimit<NoEviction> {
    /// Returns a limit that refuses new connections while `max` are open.
    #[must_use]
    pub fn without_eviction(max: usize) -> Self {
        Self::new(max, NoEviction)
    }
}

impl<E: Eviction> ConnectionLimit<E> {
    /// Returns a limit of `max` connections, at which `eviction` may make room for new ones.
    #[must_use]
    pub fn new(max: usize, eviction: E) -> Self {
        let open = OpenConnections { eviction, connections: BTreeMap::new(), last_id: 0 };
        Self { max, open: Arc::new(Mutex::new(open)) }
    }

    /// Returns how many connections may be open at once.
    #[must_use]
    pub const fn max(&self) -> usize {
        self.max
    }

    /// Returns how many connections are open. Evicted ones don't count, even if they are still closing.
    #[must_use]
    pub fn count(&self) -> usize {
        self.lock().connections.len()
    }

    /// Adds a connection, at the limit in place of an evicted one. Returns none if all
    /// others must stay.
    pub fn admit(&self, connection: E::Connection) -> Option<Slot<E>> {
        let mut open = self.lock();
        if open.connections.len() >= self.max && !open.evict() {
            return None;
        }

        open.last_id += 1;
        let id = ConnectionId(open.last_id);
        open.connections.insert(id, connection);
        Some(Slot { id, open: Arc::clone(&self.open) })
    }

    /// Locks the connections. Dropping a [`Slot`] takes the same lock.
    pub fn lock(&self) -> MutexGuard<'_, OpenConnections<E>> {
        lock(&self.open)
    }
}

impl<E: Eviction> OpenConnections<E> {
    /// Closes the connection that the listener's rule chooses. Returns whether there was one.
    pub fn evict(&mut self) -> bool {
        let Some(id) = self.eviction.choose(&self.connections) else { return false };
        let Some(connection) = self.connections.remove(&id) else { return false };
        E::close(connection);
        true
    }

    /// Returns all connections, the oldest first.
    pub fn connections_mut(&mut self) -> impl Iterator<Item = (ConnectionId, &mut E::Connection)> {
        self.connections.iter_mut().map(|(id, connection)| (*id, connection))
    }
}

impl<E: Eviction> Slot<E> {
    /// Returns the id by which [`OpenConnections`] finds the connection.
    #[must_use]
    pub const fn id(&self) -> ConnectionId {
        self.id
    }
}

impl<E: Eviction> Drop for Slot<E> {
    fn drop(&mut self) {
        lock(&self.open).connections.remove(&self.id);
    }
}

impl<E: Eviction> fmt::Debug for ConnectionLimit<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionLimit").field("max", &self.max).finish_non_exhaustive()
    }
}

impl<E: Eviction> fmt::Debug for OpenConnections<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenConnections").field("count", &self.connections.len()).finish_non_exhaustive()
    }
}

impl<E: Eviction> fmt::Debug for Slot<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Slot").field("id", &self.id).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use super::*;

    #[derive(Default)]
    struct Client {
        is_busy: Cell<bool>,
        is_closed: Cell<bool>,
    }

    struct OldestIdle;

    impl Eviction for OldestIdle {
        type Connection = Rc<Client>;

        fn choose(&mut self, open: &BTreeMap<ConnectionId, Rc<Client>>) -> Option<ConnectionId> {
            open.iter().find(|(_, client)| !client.is_busy.get()).map(|(id, _)| *id)
        }

        fn close(client: Rc<Client>) {
            client.is_closed.set(true);
        }
    }

    fn connect(limit: &ConnectionLimit<OldestIdle>) -> Option<(Rc<Client>, Slot<OldestIdle>)> {
        let client = Rc::new(Client::default());
        let slot = limit.admit(Rc::clone(&client))?;
        Some((client, slot))
    }

    #[test]
    fn full_limit_refuses_until_a_slot_is_dropped() {
        let limit = ConnectionLimit::without_eviction(2);
        let first = limit.admit(()).unwrap();
        let _second = limit.admit(()).unwrap();
        assert!(limit.admit(()).is_none());
        assert_eq!(limit.count(), 2);

        drop(first);
        assert_eq!(limit.count(), 1);
        assert!(limit.admit(()).is_some());
    }

    #[test]
    fn only_the_chosen_connection_is_evicted_and_only_at_the_limit() {
        let limit = ConnectionLimit::new(2, OldestIdle);
        let (busy, _busy_slot) = connect(&limit).unwrap();
        let (idle, _idle_slot) = connect(&limit).unwrap();
        busy.is_busy.set(true);

        let (new, _new_slot) = connect(&limit).unwrap();
        assert_eq!([&busy, &idle, &new].map(|client| client.is_closed.get()), [false, true, false]);

        new.is_busy.set(true);
        assert!(connect(&limit).is_none());
    }

    #[test]
    fn slot_of_an_evicted_connection_frees_no_second_place() {
        let limit = ConnectionLimit::new(1, OldestIdle);
        let (_, evicted) = connect(&limit).unwrap();
        let (_, successor) = connect(&limit).unwrap();
        assert!(limit.lock().connections_mut().all(|(id, _)| id != evicted.id()));

        drop(evicted);
        let open: Vec<ConnectionId> = limit.lock().connections_mut().map(|(id, _)| id).collect();
        assert_eq!(open, [successor.id()]);
    }
}
