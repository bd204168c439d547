use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use tiebeam_wire::{Incarnation, NodeId};

/// Identifies an actor within the cluster, from its start to its end. Pids are never reused: a restarted actor has a
/// new one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Pid {
    /// The node that runs the actor.
    pub node: NodeId,
    /// The start of that node. A pid from an earlier start of the node refers to no process.
    pub incarnation: Incarnation,
    /// Counts the processes of the node from 1. 0 stands for code that is not an actor.
    pub serial: u64,
}

impl fmt::Display for Pid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<{}.{}.{}>", self.node, self.incarnation, self.serial)
    }
}

/// The text is not a pid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a pid: expected node, incarnation and serial, as in n1.i3.42")]
pub struct ParsePidError(String);

/// Parses the output of [`Pid`]'s `Display`, with or without the angle brackets, which shells interpret.
impl FromStr for Pid {
    type Err = ParsePidError;

    fn from_str(text: &str) -> Result<Self, ParsePidError> {
        let bare = text.strip_prefix('<').and_then(|rest| rest.strip_suffix('>')).unwrap_or(text);
        let read = || {
            let mut parts = bare.split('.');
            let mut part = |letter: &str| parts.next()?.strip_prefix(letter)?.parse().ok();
            let node = NodeId(part("n")?);
            let incarnation = Incarnation(part("i")?);
            let serial = part("")?;
            parts.next().is_none().then_some(Self { node, incarnation, serial })
        };
        read().ok_or_else(|| ParsePidError(text.to_owned()))
    }
}

impl fmt::Debug for Pid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Identifies a monitor or a call. The node of the watcher or of the caller creates it. Never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ref {
    /// The node that created it.
    pub node: NodeId,
    /// The start of that node.
    pub incarnation: Incarnation,
    /// Counts the references of the node from 1.
    pub serial: u64,
}

impl fmt::Display for Ref {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}.{}.{}", self.node, self.incarnation, self.serial)
    }
}

impl fmt::Debug for Ref {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pid_text_has_node_incarnation_and_serial() {
        let pid = Pid { node: NodeId(1), incarnation: Incarnation(3), serial: 42 };
        assert_eq!(pid.to_string(), "<n1.i3.42>");
    }

    #[test]
    fn pid_parses_only_its_own_text() {
        let pid = Pid { node: NodeId(1), incarnation: Incarnation(3), serial: 42 };
        assert_eq!(["<n1.i3.42>", "n1.i3.42"].map(|text| text.parse()), [Ok(pid), Ok(pid)]);
        for text in ["", "n1.i3", "n1.i3.42.5", "<n1.i3.42", "1.3.42", "n1.i3.x", "n1.i3.99999999999999999999"] {
            assert_eq!(text.parse::<Pid>(), Err(ParsePidError(text.to_owned())));
        }
    }
}
