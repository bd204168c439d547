use std::fmt;

use serde::{Deserialize, Serialize};
use tiebeam_topics::settings::{Storage, TopicSettings};

/// Where a node keeps records. The order of the variants is part of the format in which cores report their room.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Volume {
    /// The node's data directory, which also has the log.
    Data,
    /// The memory for topics.
    Memory,
    /// The configured directory with this name.
    Directory(String),
}

impl Volume {
    /// Returns the volume of a topic's segments.
    pub(crate) fn of(settings: &TopicSettings) -> Self {
        match (settings.storage, &settings.directory) {
            (Storage::Memory, _) => Self::Memory,
            (_, Some(name)) => Self::Directory(name.clone()),
            (_, None) => Self::Data,
        }
    }

    /// Returns the name of a configured directory.
    pub(crate) fn name(&self) -> Option<&str> {
        if let Self::Directory(name) = self { Some(name) } else { None }
    }

    /// Returns the volumes that an append to a partition on this one writes to.
    pub(crate) fn written(&self) -> impl Iterator<Item = &Self> {
        [self].into_iter().chain(self.name().map(|_| &Self::Data))
    }
}

impl fmt::Display for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Data => f.write_str("disk"),
            Self::Memory => f.write_str("memory for topics"),
            Self::Directory(name) => write!(f, "directory {name:?}"),
        }
    }
}
