//! Locks that ignore poisoning.
//!
//! Supervisors restart code that has panicked, so a poisoned lock would turn one panic into a panic of every later
//! user. Use these functions only for values that are consistent wherever a panic can interrupt their update.

use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crossbeam_utils::sync::ShardedLock;

/// Locks `mutex`, also after a thread has panicked while it held the lock.
pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Locks `lock` for reading, also after a thread has panicked while it held the lock.
pub fn read_lock<T: ?Sized>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

/// Locks `lock` for writing, also after a thread has panicked while it held the lock.
pub fn write_lock<T: ?Sized>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    lock.write().unwrap_or_else(PoisonError::into_inner)
}

/// A [`RwLock`] for a value that every operation reads and few change, such as the table of a node's connections.
///
/// The readers of a plain `RwLock` all write to its counter, so their processors wait for that cache line. Here the
/// threads are spread over eight locks, and a writer takes them all. It takes about 1 KiB, so don't use one for each
/// group or peer.
#[derive(Debug, Default)]
pub struct ReadMostly<T>(ShardedLock<T>);

impl<T> ReadMostly<T> {
    /// Puts `value` behind the lock.
    pub fn new(value: T) -> Self {
        Self(ShardedLock::new(value))
    }

    /// Locks for reading, also after a writer has panicked. A thread that locks twice may deadlock with a writer.
    pub fn read(&self) -> impl Deref<Target = T> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for all readers and locks for writing, also after a writer has panicked.
    pub fn write(&self) -> impl DerefMut<Target = T> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn poisoned_locks_keep_their_values() {
        let mutex = Mutex::new(0);
        let rw_lock = RwLock::new(0);
        let panicked = std::panic::catch_unwind(|| {
            let mut first = lock(&mutex);
            let mut second = write_lock(&rw_lock);
            *first = 1;
            *second = 2;
            panic!("intended");
        });
        assert!(panicked.is_err() && mutex.is_poisoned() && rw_lock.is_poisoned());
        *write_lock(&rw_lock) += 1;
        assert_eq!((*lock(&mutex), *read_lock(&rw_lock)), (1, 3));
    }

    #[test]
    fn read_mostly_value_survives_a_writer_that_panics() {
        let value = ReadMostly::new(0);
        let panicking = || {
            let mut written = value.write();
            *written = 1;
            panic!("poisons the lock");
        };
        assert!(std::thread::scope(|scope| scope.spawn(panicking).join()).is_err());

        *value.write() += 1;
        assert_eq!(*value.read(), 2);
    }
}
