//! Decides which idle leaders of a node keep their Raft core.
//!
//! A leader that has hibernated needs an election before it serves a request, and one that hasn't takes memory. So
//! those that were used last keep their cores, up to a limit.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use tiebeam_world::lock;
use tokio::sync::oneshot;

/// The core of an idle leader takes about 100 kB.
const DEFAULT_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct IdleLeaders {
    max: AtomicUsize,
    /// The oldest comes first. Dropping a place tells its leader to hibernate.
    places: Mutex<VecDeque<oneshot::Sender<()>>>,
}

impl Default for IdleLeaders {
    fn default() -> Self {
        Self { max: AtomicUsize::new(DEFAULT_MAX), places: Mutex::default() }
    }
}

impl IdleLeaders {
    pub(crate) fn set_max(&self, max: usize) {
        self.max.store(max, Ordering::Relaxed);
        self.displace_oldest();
    }

    /// Holds a place, and returns when later leaders need it. Dropping the future frees the place.
    pub(crate) async fn until_displaced(&self) {
        let (place, displaced) = oneshot::channel();
        lock(&self.places).push_back(place);
        self.displace_oldest();

        let _ = displaced.await;
    }

    fn displace_oldest(&self) {
        let mut places = lock(&self.places);
        places.retain(|place| !place.is_closed());

        let excess = places.len().saturating_sub(self.max.load(Ordering::Relaxed));
        places.drain(..excess);
    }
}
