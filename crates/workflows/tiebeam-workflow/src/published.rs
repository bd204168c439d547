//! Finds the deployed version that a published version or an alias of the Step Functions API stands for.

use std::fmt;

use futures::future::BoxFuture;

use crate::search::Attributes;

/// Knows the published versions and the aliases of state machines.
pub trait PublishedVersions: fmt::Debug + Send + Sync + 'static {
    /// Returns the deployed version for the version or alias `qualifier` of the state machine `name`, and the
    /// attributes of an instance that is started through it. `random` chooses the route of an alias. Tries until there
    /// is an answer.
    fn select<'a>(&'a self, name: &'a str, qualifier: &'a str, random: u64)
    -> BoxFuture<'a, Result<Selection, String>>;
}

/// The version with which an instance starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// The version of the deployed definition; none for the newest.
    pub version: Option<u32>,
    /// The attributes that name the published version and the alias.
    pub attributes: Attributes,
}
