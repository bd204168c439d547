//! Lets actors find the node that owns their system, whose type belongs to a higher layer.

use std::any::Any;
use std::sync::{Arc, OnceLock, Weak};

/// The owner of a system. The reference is weak, because the owner holds the system.
#[derive(Default)]
pub(super) struct Owner(OnceLock<Weak<dyn Any + Send + Sync>>);

impl Owner {
    pub(super) fn set<T: Any + Send + Sync>(&self, owner: &Arc<T>) {
        self.0.get_or_init(|| Arc::<T>::downgrade(owner));
    }

    pub(super) fn get<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        self.0.get()?.upgrade()?.downcast().ok()
    }
}
