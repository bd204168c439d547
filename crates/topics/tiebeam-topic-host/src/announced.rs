//! Records members of consumer groups that assign partitions among themselves, as Kafka's clients do.
//!
//! Their keys are beside those of other members. So operators see them, and nobody resets or deletes the offsets of a
//! group that is in use.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tiebeam_kv::{Keys, Kv, KvError, Lease, OPS_MAX, Op, Txn};
use tiebeam_topics::group::AnnouncedMember;

/// The prefix of the keys of all group members.
pub(crate) const MEMBERS: &str = "groups/members/";

/// How long a member that crashed keeps its key and its partitions.
pub(crate) const LEASE: Duration = Duration::from_secs(10);

/// Returns whether the last part of a key is that of such a member. The key of any other ends with its lease alone.
pub(crate) fn is_announced(member: &str) -> bool {
    member.contains('-')
}

/// The members that this node has recorded. Their keys expire with the node's lease.
#[derive(Default)]
pub(crate) struct Announced {
    lease: Option<Arc<Lease>>,
    written: BTreeSet<AnnouncedMember>,
}

impl Announced {
    /// Changes the recorded members to `members`.
    pub(crate) async fn replace(&mut self, kv: &Kv, members: BTreeSet<AnnouncedMember>) -> Result<(), KvError> {
        if self.lease.as_ref().is_some_and(|lease| lease.ended().now_or_never().is_some()) {
            *self = Self::default();
        }
        if members == self.written {
            return Ok(());
        }

        let lease = match &self.lease {
            Some(lease) => Arc::clone(lease),
            None => Arc::clone(self.lease.insert(Arc::new(kv.lease(LEASE).await?))),
        };

        let key = |member: &AnnouncedMember| {
            let AnnouncedMember { topic, group, member } = member;
            format!("{MEMBERS}{topic}/{group}/{:016x}-{member}", lease.id().0)
        };
        let gone = self.written.difference(&members).map(|member| Op::Delete(Keys::One(key(member))));
        let new = members.difference(&self.written).map(|member| Op::Put {
            key: key(member),
            value: member.member.clone().into(),
            lease: Some(lease.id()),
        });
        let ops: Vec<Op> = gone.chain(new).collect();

        for ops in ops.chunks(OPS_MAX) {
            if let Err(error) = kv.txn(&Txn::of(ops.to_vec())).await {
                // Some of the changes may have been applied. Dropping the lease deletes all keys.
                *self = Self::default();
                return Err(error);
            }
        }

        self.written = members;
        Ok(())
    }
}
