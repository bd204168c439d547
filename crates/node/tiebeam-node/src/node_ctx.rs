//! Leads from an actor's context to its node.

use tiebeam_actor::{Actor, Ctx};

use crate::handle::Handle;

/// Gives an actor the [`Handle`] of the node on which it runs, as `ctx.node()`. The prelude has this trait.
pub trait NodeCtx {
    /// Returns the handle of the actor's node.
    ///
    /// # Panics
    /// If the actor runs in a `System` without a node, or has outlived its node. That ends only this actor.
    #[must_use]
    #[track_caller]
    fn node(&self) -> Handle {
        self.try_node().expect("the actor has no node; hint: start it in `node.handle().system()` while the node runs")
    }

    /// Returns the handle of the actor's node, or `None` where [`NodeCtx::node`] would panic.
    #[must_use]
    fn try_node(&self) -> Option<Handle>;
}

impl<A: Actor> NodeCtx for Ctx<A> {
    fn try_node(&self) -> Option<Handle> {
        tiebeam_actor::owner_of::<Handle>(self.system()).map(|handle| Handle::clone(&handle))
    }
}
