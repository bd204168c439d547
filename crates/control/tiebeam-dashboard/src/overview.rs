//! Lets subsystems add to the first page.

use maud::Html;
use tiebeam_api::GroupHealth;

use crate::history::History;
use crate::report::Report;

/// A function that renders a subsystem's part of the first page.
pub type RenderOverview = fn(&Report, &History) -> Overview;

/// What a subsystem shows on the first page. Anyone may open that page, so it must have no users' data.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Overview {
    /// [Tiles](crate::elements::tile) that follow the number of nodes, under the heading "Cluster".
    pub cluster_tiles: Html,
    /// A heading of the subsystem's own, with the tiles under it.
    pub section: Option<(&'static str, Html)>,
    /// [Charts](crate::chart::draw) of the last minutes.
    pub charts: Html,
    /// The list of the subsystem's Raft groups.
    pub raft_groups: Option<GroupList>,
}

/// A folded list of Raft groups on the first page. Groups that no list takes are shown as those of keys and settings.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct GroupList {
    pub(crate) key: &'static str,
    pub(crate) title: &'static str,
    pub(crate) position: u8,
    pub(crate) takes: fn(&GroupHealth) -> bool,
    pub(crate) link: fn(&GroupHealth) -> Option<String>,
}

impl GroupList {
    /// Declares a list. Lists are shown in the order of `position`, and a group is in the first one that `takes` it.
    pub fn new(key: &'static str, title: &'static str, position: u8, takes: fn(&GroupHealth) -> bool) -> Self {
        Self { key, title, position, takes, link: |_| None }
    }

    /// Links the name of each group to the address that `link` returns.
    pub fn linked(self, link: fn(&GroupHealth) -> Option<String>) -> Self {
        Self { link, ..self }
    }
}
