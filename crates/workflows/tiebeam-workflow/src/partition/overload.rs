//! Refuses new instances while the leader's node is overloaded. All other commands pass, so that instances can end.

use std::fmt;
use std::sync::Arc;

use crate::command::{Refusal, Reply};
use crate::query::Status;

/// Returns why the node refuses new work. It isn't replicated.
#[derive(Clone, Default)]
pub(super) struct OverloadCheck(Option<Arc<dyn Fn() -> Option<String> + Send + Sync>>);

impl fmt::Debug for OverloadCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OverloadCheck")
    }
}

impl OverloadCheck {
    pub(super) fn new(check: impl Fn() -> Option<String> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(check)))
    }

    /// Returns the replies to the commands of an entry, instead of the log, if one of them starts an instance on an
    /// overloaded node. `started` has for each command the id that it starts. `status` finds an instance by its id.
    pub(super) fn refuse(
        &self,
        started: &[Option<&str>],
        status: impl Fn(&str) -> Option<Status>,
    ) -> Option<Vec<Reply>> {
        let why = self.0.as_ref()?()?;
        // A refusal would make the caller take an instance that exists for one that didn't start.
        let answer = |id: &Option<&str>| match id.and_then(&status) {
            Some(status) => Reply::AlreadyStarted { status },
            None => Reply::Refused(Refusal::Overloaded(why.clone())),
        };
        started.iter().flatten().any(|id| status(id).is_none()).then(|| started.iter().map(answer).collect())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tiebeam_log::StateMachine;
    use tiebeam_wire::ClusterVersion;

    use super::*;
    use crate::command::Command;
    use crate::partition::Partition;

    #[test]
    fn overloaded_leader_refuses_only_new_instances_also_after_a_snapshot() {
        let start = |id: &str| Command::Start { id: id.to_owned(), definition: "d".to_owned(), input: Bytes::new() };
        let mut partition = Partition::new().with_overload_check(|| Some("no".to_owned()));
        assert_eq!(partition.execute(start("old")), Reply::Started, "a committed command is applied");
        partition.restore(&partition.snapshot()).unwrap();
        let answer = |command: Command, version| {
            partition.admit(&command.encode(), version).err().map(|reply| Reply::decode(&reply).unwrap())
        };
        let refusal = Refusal::Overloaded("no".to_owned());
        assert_eq!(tiebeam_wire::codec::encode(1, &refusal), [1, 11, 2, b'n', b'o'], "the bytes are golden");
        let refused = Reply::Refused(refusal);
        let status = partition.status("old").unwrap();
        assert_eq!(answer(start("new"), ClusterVersion::V3), Some(refused.clone()));
        let both = Reply::Batch(vec![Reply::AlreadyStarted { status }, refused]);
        assert_eq!(answer(Command::Batch(vec![start("old"), start("new")]), ClusterVersion::V3), Some(both));
        assert_eq!(answer(start("old"), ClusterVersion::V3), None);
        assert_eq!(answer(Command::Forget { ids: vec!["old".to_owned()] }, ClusterVersion::V3), None);
        assert_eq!(answer(start("new"), ClusterVersion::V2), None);
    }
}
