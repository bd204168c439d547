//! Locks that ignore poisoning.
//!
//! Supervisors restart code that has panicked, so a poisoned lock would turn one panic into a panic of every later
//! user. Use these functions only for values that are consistent wherever a panic can interrupt their update.

use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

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
}
