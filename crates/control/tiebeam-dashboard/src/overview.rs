//! Lets subsystems add to the first page.

use maud::Markup;

use crate::history::History;
use crate::report::Report;

/// A function that renders a subsystem's part of the first page.
pub type RenderOverview = fn(&Report, &History) -> Overview;

/// What a subsystem shows on the first page. Anyone may open that page, so it must have no users' data.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Overview {
    /// [Tiles](crate::elements::tile) that follow the number of nodes, under the heading "Cluster".
    pub cluster_tiles: Markup,
    /// A heading of the subsystem's own, with the tiles under it.
    pub section: Option<(&'static str, Markup)>,
    /// [Charts](crate::chart::draw) of the last minutes.
    pub charts: Markup,
}
