//! Refuses new instances while the leader's node is overloaded. All other commands pass, so that instances can end.

use std::fmt;
use std::sync::Arc;

use tiebeam_wire::ClusterVersion;

use crate::command::{Command, Fork, Refusal, Reply, StartInstance};
use crate::query::Status;

/// Returns why the node refuses new work. It isn't replicated, so it is ignored when states are compared.
#[derive(Clone, Default)]
pub(super) struct OverloadCheck(Option<Arc<dyn Fn() -> Option<String> + Send + Sync>>);

impl fmt::Debug for OverloadCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OverloadCheck")
    }
}

impl PartialEq for OverloadCheck {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for OverloadCheck {}

impl OverloadCheck {
    pub(super) fn new(check: impl Fn() -> Option<String> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(check)))
    }

    /// Answers `command` instead of the log if it starts an instance on an overloaded node. Programs before version 3
    /// can't decode that answer. `status` finds an instance by its id.
    pub(super) fn admit(
        &self,
        command: &Command,
        version: ClusterVersion,
        status: impl Fn(&str) -> Option<Status>,
    ) -> Result<(), Reply> {
        let check = self.0.as_ref().filter(|_| version >= ClusterVersion::V3);
        let Some(why) = check.and_then(|check| check()) else { return Ok(()) };
        let is_new = |command: &Command| started_id(command).is_some_and(|id| status(id).is_none());
        // A refusal would make the caller take an instance that exists for one that didn't start.
        let answer = |command: &Command| match started_id(command).and_then(&status) {
            Some(status) => Reply::AlreadyStarted { status },
            None => Reply::Refused(Refusal::Overloaded(why.clone())),
        };
        match command {
            Command::Batch(commands) if commands.iter().any(is_new) => {
                Err(Reply::Batch(commands.iter().map(answer).collect()))
            }
            command if is_new(command) => Err(answer(command)),
            _ => Ok(()),
        }
    }
}

fn started_id(command: &Command) -> Option<&str> {
    match command {
        Command::Start { id, .. }
        | Command::StartInstance(StartInstance { id, .. })
        | Command::Fork(Fork { start: StartInstance { id, .. }, .. }) => Some(id),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tiebeam_log::StateMachine;

    use super::*;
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
        let (refused, status) = (Reply::Refused(refusal), partition.status("old").unwrap());
        assert_eq!(answer(start("new"), ClusterVersion::V3), Some(refused.clone()));
        let both = Reply::Batch(vec![Reply::AlreadyStarted { status }, refused]);
        assert_eq!(answer(Command::Batch(vec![start("old"), start("new")]), ClusterVersion::V3), Some(both));
        assert_eq!(answer(start("old"), ClusterVersion::V3), None);
        assert_eq!(answer(Command::Forget { ids: vec!["old".to_owned()] }, ClusterVersion::V3), None);
        assert_eq!(answer(start("new"), ClusterVersion::V2), None);
    }
}
