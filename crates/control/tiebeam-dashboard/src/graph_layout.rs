//! Arranges boxes in layers, so that lines lead down and cross little.
//!
//! The steps are those of Sugiyama's method: leave out lines that lead back, give each box the layer below all that
//! lead to it, have long lines pass each layer as a narrow box, sort layers by the mean position of their neighbours,
//! and move boxes towards these.

use std::fmt::Write as _;

/// How often layers are sorted and boxes moved. More changes little.
const SWEEPS: usize = 8;

const GAP_X: f64 = 28.0;
const GAP_Y: f64 = 38.0;
const ARROW: f64 = 5.0;
/// How far a line that leads back passes beside the boxes.
const BACK_EDGE_MARGIN: f64 = 22.0;

/// The extent of a box or a drawing.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Size {
    /// In pixels.
    pub width: f64,
    /// In pixels.
    pub height: f64,
}

impl Size {
    /// Makes a size in pixels.
    #[must_use]
    pub const fn new(width: f64, height: f64) -> Self {
        Self { width, height }
    }
}

/// An arrow between two boxes, as paths of SVG.
#[derive(Debug)]
#[non_exhaustive]
pub struct Edge {
    /// Path of the line.
    pub line: String,
    /// Path of its arrowhead.
    pub arrow: String,
    /// Whether only an error leads this way.
    pub is_catch: bool,
}

/// Where boxes and arrows are drawn.
#[derive(Debug)]
#[non_exhaustive]
pub struct Layout {
    /// The extent of the whole drawing.
    pub size: Size,
    /// The upper left corner of each box.
    pub positions: Vec<(f64, f64)>,
    /// The arrows, in the order in which they were given.
    pub edges: Vec<Edge>,
}

/// A connection between two boxes, by their indexes.
#[derive(Clone, Copy, Debug)]
struct Link {
    from: usize,
    to: usize,
    is_catch: bool,
}

/// The vertical extent of a layer.
struct Band {
    top: f64,
    height: f64,
}

/// A box, or the point where a long line passes a layer.
#[derive(Clone, Debug)]
struct Item {
    size: Size,
    layer: usize,
    /// The x coordinate of the centre.
    x: f64,
    above: Vec<usize>,
    below: Vec<usize>,
}

impl Item {
    fn new(size: Size, layer: usize) -> Self {
        Self { size, layer, x: 0.0, above: Vec::new(), below: Vec::new() }
    }
}

/// Rounds a coordinate to one decimal, which keeps a drawing short.
pub fn round(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

/// Arranges boxes. Edges are `(from, to, is_catch)`.
pub fn compute_layout(sizes: &[Size], edges: &[(usize, usize, bool)], start: usize) -> Layout {
    let edges: Vec<Link> = edges.iter().map(|&(from, to, is_catch)| Link { from, to, is_catch }).collect();
    let (layers, back) = ranks(sizes.len(), &edges, start);

    let mut items: Vec<Item> = sizes.iter().zip(&layers).map(|(size, layer)| Item::new(*size, *layer)).collect();
    let mut routes = Vec::new();
    for (edge, is_back) in edges.iter().zip(&back) {
        let route = if *is_back { vec![edge.from, edge.to] } else { route_down(&mut items, *edge) };
        routes.push(route);
    }

    let mut rows: Vec<Vec<usize>> = vec![Vec::new(); items.iter().map(|item| item.layer + 1).max().unwrap_or(0)];
    for (number, item) in items.iter().enumerate() {
        rows[item.layer].push(number);
    }

    sort(&mut rows, &items);
    align(&rows, &mut items);
    draw_layout(&rows, &items, sizes.len(), &edges, &back, &routes)
}

/// Adds an item to each layer that `edge` crosses. Returns all items on its way, which are now neighbours.
fn route_down(items: &mut Vec<Item>, edge: Link) -> Vec<usize> {
    let mut route = vec![edge.from];
    let crossed = items[edge.from].layer + 1..items[edge.to].layer;
    for layer in crossed {
        route.push(items.len());
        items.push(Item::new(Size::default(), layer));
    }
    route.push(edge.to);

    for pair in route.windows(2) {
        items[pair[0]].below.push(pair[1]);
        items[pair[1]].above.push(pair[0]);
    }
    route
}

/// Returns the layer of each box, and which edges lead back.
fn ranks(count: usize, edges: &[Link], start: usize) -> (Vec<usize>, Vec<bool>) {
    let mut outgoing: Vec<Vec<usize>> = vec![Vec::new(); count];
    for (number, edge) in edges.iter().enumerate() {
        outgoing[edge.from].push(number);
    }

    // A depth-first search: an edge leads back if its target is on the present path.
    let mut is_open = vec![false; count];
    let mut is_seen = vec![false; count];
    let mut back = vec![false; edges.len()];
    let mut order = Vec::new();
    for root in std::iter::once(start).chain(0..count).filter(|root| *root < count) {
        if std::mem::replace(&mut is_seen[root], true) {
            continue;
        }

        is_open[root] = true;
        let mut path = vec![(root, 0)];
        while let Some((at, next)) = path.last_mut() {
            let Some(edge) = outgoing[*at].get(*next) else {
                is_open[*at] = false;
                order.push(*at);
                path.pop();
                continue;
            };

            *next += 1;
            let to = edges[*edge].to;
            back[*edge] = is_open[to];
            if !std::mem::replace(&mut is_seen[to], true) {
                is_open[to] = true;
                path.push((to, 0));
            }
        }
    }

    let mut layers = vec![0; count];
    for from in order.into_iter().rev() {
        for edge in outgoing[from].iter().filter(|edge| !back[**edge]) {
            let to = edges[*edge].to;
            layers[to] = layers[to].max(layers[from] + 1);
        }
    }
    (layers, back)
}

/// Sorts each layer by the mean position of its neighbours, alternately those above and below.
fn sort(rows: &mut [Vec<usize>], items: &[Item]) {
    let mut positions = vec![0.0; items.len()];
    let remember = |row: &[usize], positions: &mut [f64]| {
        for (position, number) in (0_u32..).zip(row) {
            positions[*number] = f64::from(position) / row.len() as f64;
        }
    };
    for row in &*rows {
        remember(row, &mut positions);
    }

    for sweep in 0..SWEEPS {
        let is_down = sweep % 2 == 0;
        let count = rows.len();
        for step in 0..count {
            let row = &mut rows[if is_down { step } else { count - 1 - step }];
            let mean = |number: &usize| {
                let neighbours = if is_down { &items[*number].above } else { &items[*number].below };
                mean(neighbours.iter().map(|neighbour| positions[*neighbour])).unwrap_or(positions[*number])
            };
            row.sort_by(|a, b| mean(a).total_cmp(&mean(b)));
            remember(row, &mut positions);
        }
    }
}

fn mean(values: impl Iterator<Item = f64>) -> Option<f64> {
    let (count, sum) = values.fold((0.0, 0.0), |(count, sum), value| (count + 1.0, sum + value));
    (count > 0.0).then(|| sum / count)
}

/// Moves boxes towards their neighbours without changing their order.
fn align(rows: &[Vec<usize>], items: &mut [Item]) {
    for sweep in 0..SWEEPS {
        let is_down = sweep % 2 == 0;
        for step in 0..rows.len() {
            let row = &rows[if is_down { step } else { rows.len() - 1 - step }];
            let target_x = |number: &usize| {
                let item = &items[*number];
                let neighbours = if is_down { &item.above } else { &item.below };
                mean(neighbours.iter().map(|neighbour| items[*neighbour].x)).unwrap_or(item.x)
            };
            let targets: Vec<f64> = row.iter().map(target_x).collect();
            let distance = |left: usize, right: usize| (items[left].size.width + items[right].size.width) / 2.0 + GAP_X;

            let mut from_left = targets.clone();
            let mut from_right = targets;
            for at in 1..row.len() {
                from_left[at] = from_left[at].max(from_left[at - 1] + distance(row[at - 1], row[at]));
            }
            for at in (1..row.len()).rev() {
                from_right[at - 1] = from_right[at - 1].min(from_right[at] - distance(row[at - 1], row[at]));
            }

            // Both keep the distances, and so does their mean.
            for (at, number) in row.iter().enumerate() {
                items[*number].x = f64::midpoint(from_left[at], from_right[at]);
            }
        }
    }
}

/// Computes the positions of the boxes, the lines of the edges and the size of the drawing from the placed `items`.
///
/// The first `box_count` items are boxes, and the others are points through which edges pass. `is_back` and `routes`
/// have an entry for each edge.
fn draw_layout(
    rows: &[Vec<usize>],
    items: &[Item],
    box_count: usize,
    edges: &[Link],
    is_back: &[bool],
    routes: &[Vec<usize>],
) -> Layout {
    let left = items.iter().map(|item| item.x - item.size.width / 2.0).fold(f64::MAX, f64::min).min(f64::MAX / 2.0);
    let right = items.iter().map(|item| item.x + item.size.width / 2.0).fold(0.0, f64::max);

    let mut bands = Vec::new();
    let mut y = 0.0;
    for row in rows {
        let height = row.iter().map(|number| items[*number].size.height).fold(0.0, f64::max);
        bands.push(Band { top: y, height });
        y += height + GAP_Y;
    }

    let band = |number: usize| &bands[items[number].layer];
    let top = |number: usize| band(number).top;
    let bottom =
        |number: usize| top(number) + if number < box_count { items[number].size.height } else { band(number).height };

    let side = right - left + BACK_EDGE_MARGIN;
    let line = |edge_number: usize| {
        let edge = &edges[edge_number];
        let route = &routes[edge_number];
        if is_back[edge_number] {
            let middle = |number: usize| top(number) + items[number].size.height / 2.0;
            let edge_x = |number: usize| items[number].x - left + items[number].size.width / 2.0;
            return back_line(
                (edge_x(edge.from), middle(edge.from) + ARROW),
                (edge_x(edge.to), middle(edge.to) - ARROW),
                side,
                edge.is_catch,
            );
        }

        let mut points: Vec<(f64, f64)> = vec![(items[edge.from].x - left, bottom(edge.from))];
        for number in &route[1..route.len() - 1] {
            points.extend([(items[*number].x - left, top(*number)), (items[*number].x - left, bottom(*number))]);
        }
        points.push((items[edge.to].x - left, top(edge.to)));
        down_line(&points, edge.is_catch)
    };

    let has_back = is_back.contains(&true);
    let size =
        Size { width: right - left + if has_back { BACK_EDGE_MARGIN } else { 0.0 }, height: (y - GAP_Y).max(0.0) };
    let positions =
        items[..box_count].iter().map(|item| (item.x - item.size.width / 2.0 - left, bands[item.layer].top)).collect();
    Layout { size, positions, edges: (0..edges.len()).map(line).collect() }
}

fn down_line(points: &[(f64, f64)], is_catch: bool) -> Edge {
    let (x, y) = points[0];
    let mut line = format!("M{x:.0} {y:.0}");
    for pair in points.windows(2) {
        let [(from_x, from_y), (to_x, to_y)] = [pair[0], pair[1]];
        let middle = f64::midpoint(from_y, to_y);
        // Writing into a string never fails.
        let _ = write!(line, "C{from_x:.0} {middle:.0} {to_x:.0} {middle:.0} {to_x:.0} {to_y:.0}");
    }
    let (x, y) = points[points.len() - 1];
    let arrow = format!("M{x:.0} {y:.0}l-{ARROW} -{0}h{0}z", 2.0 * ARROW);
    Edge { line, arrow, is_catch }
}

fn back_line((from_x, from_y): (f64, f64), (to_x, to_y): (f64, f64), side: f64, is_catch: bool) -> Edge {
    let line = format!("M{from_x:.0} {from_y:.0}C{side:.0} {from_y:.0} {side:.0} {to_y:.0} {to_x:.0} {to_y:.0}");
    let arrow = format!("M{to_x:.0} {to_y:.0}l{0} -{ARROW}v{0}z", 2.0 * ARROW);
    Edge { line, arrow, is_catch }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOX: Size = Size { width: 100.0, height: 40.0 };

    fn arranged(count: usize, edges: &[(usize, usize)]) -> Layout {
        let edges: Vec<_> = edges.iter().map(|(from, to)| (*from, *to, false)).collect();
        compute_layout(&vec![BOX; count], &edges, 0)
    }

    /// Fails if two boxes overlap, or if a forward edge points up.
    #[test]
    fn boxes_do_not_overlap_and_forward_edges_point_down() {
        let edges = [(0, 1), (0, 2), (0, 3), (1, 4), (2, 4), (3, 5), (4, 5), (0, 5), (5, 1), (2, 2)];
        let layout = arranged(7, &edges);
        for (a, (ax, ay)) in layout.positions.iter().enumerate() {
            assert!(*ax >= 0.0 && ax + BOX.width <= layout.size.width && ay + BOX.height <= layout.size.height);
            for (bx, by) in &layout.positions[a + 1..] {
                assert!((ax - bx).abs() >= BOX.width || (ay - by).abs() >= BOX.height, "{:?}", layout.positions);
            }
        }
        for (from, to) in &edges[..8] {
            assert!(layout.positions[*from].1 < layout.positions[*to].1);
        }
        assert_eq!(layout.edges.len(), edges.len());
    }

    #[test]
    fn chain_is_straight_and_empty_graph_has_no_boxes() {
        let layout = arranged(3, &[(0, 1), (1, 2)]);
        assert!(layout.positions.iter().all(|(x, _)| x.abs() < 0.01), "{:?}", layout.positions);
        assert_eq!(arranged(0, &[]).positions, []);
    }
}
