//! The matrix of the links between nodes.

use maud::{Html, html};
use tiebeam_api::links::{LinkMatrix, LinkStatus, LinkView};

use crate::elements::{Tone, state, unknown};
use crate::view::View;

pub(super) fn view(matrix: &LinkMatrix) -> View {
    let shown = matrix.nodes_shown();
    let content = html! {
        p.soft { "Each row shows how a node reaches the others. A node that is down has no links, and edges connect to each other on demand." }
        div.scroll { table.matrix {
            thead { tr { th { "From \\ to" } @for to in &shown { th scope="col" { (to) } } } }
            tbody { @for from in &shown {
                tr { th scope="row" { (from) } @for to in &shown { td { (matrix.link(from, to).map_or_else(unknown, cell)) } } }
            } }
        } }
        @if shown.len() < matrix.nodes.len() {
            p { "The matrix shows " (shown.len()) " of " (matrix.nodes.len()) " nodes. Links that aren't direct: " (matrix.impaired().count()) "." }
            ul { @for link in matrix.impaired() { li { (link.from) " → " (link.to) " " (cell(link)) } } }
        }
    };
    View::new("links", "Links").part("links", content)
}

fn cell(link: &LinkView) -> Html {
    let tone = match link.state {
        LinkStatus::Direct if link.is_lossy => Tone::Warning,
        LinkStatus::Direct => Tone::Good,
        LinkStatus::Relayed => Tone::Warning,
        _ => Tone::Bad,
    };
    state(tone, &link.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broken_link_that_the_matrix_has_no_room_for_is_listed() {
        let nodes: Vec<_> = (1..=100).map(|id| format!("n{id}")).collect();
        let links = nodes[1..].iter().map(|from| LinkView::new(from, "n1", LinkStatus::Broken)).collect();
        let html = view(&LinkMatrix::new(nodes, links)).html();
        let (matrix, list) = html.split_once("12 of 100 nodes").expect("the page says what it leaves out");
        assert_eq!(matrix.matches("broken").count(), 11);
        assert_eq!(list.matches("broken").count(), 99);
    }
}
