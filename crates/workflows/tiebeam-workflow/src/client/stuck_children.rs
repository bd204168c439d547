//! Tells whether an instance waits for a stuck child, so that it can't end before an operator acts.
//!
//! The parent's [`STUCK_CHILD_ATTRIBUTE`] is only a pointer, and the status of the child decides. So nobody has to
//! remove it in time when the child is retried, resolved or replaced.

use super::{OperateError, Workflows, WorkflowsError};
use crate::query::Status;
use crate::search::{Attributes, STUCK_CHILD_ATTRIBUTE};

/// How many generations of children are followed. Children with chosen names may wait for each other.
const GENERATIONS_MAX: usize = 32;

impl Workflows {
    /// Returns whether an instance is stuck, or waits for a child of which that holds.
    ///
    /// # Errors
    /// [`WorkflowsError`]
    #[doc(hidden)]
    pub async fn needs_operator(&self, id: &str) -> Result<bool, WorkflowsError> {
        let mut id = id.to_owned();
        for _ in 0..GENERATIONS_MAX {
            match self.status(&id).await?.map(|instance| instance.status) {
                Some(Status::Stuck) => return Ok(true),
                Some(status) if !status.is_finished() => {}
                _ => return Ok(false),
            }

            let Some(child) = self.stuck_child(&id).await? else { return Ok(false) };
            id = child;
        }
        Ok(false)
    }

    /// Lets `parent` point to `child` if that needs an operator, unless it points to another child that does.
    pub(crate) async fn note_stuck_child(&self, parent: &str, child: &str) {
        let note = async {
            if self.needs_operator(child).await? && !self.needs_operator(parent).await? {
                tracing::debug!(parent, child, "parent waits for a stuck child");
                self.set_stuck_child(parent, child).await?;
            }
            Ok::<_, OperateError>(())
        };
        if let Err(error) = note.await {
            tracing::debug!(parent, child, %error, "stuck child not noted; the next look at it tries again");
        }
    }

    /// Removes the pointer of a parent that goes on although its child is still stuck.
    pub(crate) async fn forget_stuck_child(&self, parent: &str) {
        if let Err(error) = self.set_stuck_child(parent, "").await {
            tracing::debug!(parent, %error, "stuck child not forgotten");
        }
    }

    async fn stuck_child(&self, parent: &str) -> Result<Option<String>, WorkflowsError> {
        Ok(self.attributes(parent).await?.and_then(|mut attributes| attributes.remove(STUCK_CHILD_ATTRIBUTE)))
    }

    async fn set_stuck_child(&self, parent: &str, child: &str) -> Result<(), OperateError> {
        self.set_attributes(parent, Attributes::from([(STUCK_CHILD_ATTRIBUTE.to_owned(), child.to_owned())])).await
    }
}
