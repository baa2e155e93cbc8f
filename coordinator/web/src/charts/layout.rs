//! The positions of the nodes and edges of a graph, from left to right. The library orders each column so
//! that few edges cross. An edge over several columns gets a point in each, so it passes between the nodes.

use muster_model::sort::Order as _;
use parking_lot::Mutex;
use rust_sugiyama::configure::Config;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub const NODE_HEIGHT: f64 = 52.0;
const GAP: f64 = 14.0;
/// Maximum number of nodes and points. The time of a layout grows faster than their number.
const POINTS_MAX: usize = 250;
/// Number of layouts that are kept. With them, an update of a page costs little and moves no node.
const KEPT_MAX: usize = 256;

pub type Edges = BTreeSet<(usize, usize)>;

/// A column, and the distance of the centre from the top.
pub type Point = (usize, f64);

#[derive(Debug)]
pub struct Layout {
    pub nodes: Vec<Point>,
    /// The points of each edge, with both of its nodes.
    pub edges: Vec<Vec<Point>>,
    pub height: f64,
}

type Kept = BTreeMap<(usize, Edges), Arc<Layout>>;
static KEPT: Mutex<Kept> = Mutex::new(BTreeMap::new());

/// The column of each node: one after its last parent. A cycle, which groups of tasks can have, is cut.
fn columns(nodes: usize, edges: &Edges) -> Vec<usize> {
    let mut found: Vec<Option<usize>> = vec![None; nodes];
    for _ in 0..nodes {
        let parents = |node: usize| edges.iter().filter(move |(_, to)| *to == node).map(|(from, _)| *from);
        let open: Vec<usize> = (0..nodes).filter(|node| found[*node].is_none()).collect();
        let ready = open.iter().find(|node| parents(**node).all(|parent| found[parent].is_some()));
        if let Some(&node) = ready.or(open.first()) {
            let last = parents(node).filter_map(|parent| found[parent]).max();
            found[node] = Some(last.map_or(0, |column| column + 1));
        }
    }
    found.into_iter().map(Option::unwrap_or_default).collect()
}

fn compute(nodes: usize, edges: &Edges) -> Option<Layout> {
    // 1. Split the edges, so that each one ends in the next column.
    let mut columns = columns(nodes, edges);
    let mut paths: Vec<Vec<usize>> = Vec::new();
    for &(from, to) in edges {
        let (first, last) = (columns[from], columns[to]);
        if first < last {
            let begin = columns.len();
            columns.extend(first + 1..last);
            paths.push([from].into_iter().chain(begin..columns.len()).chain([to]).collect());
        }
        if columns.len() > POINTS_MAX {
            return None;
        }
    }
    // 2. Order the columns. For the library, they are rows.
    let size = |point: usize| if point < nodes { NODE_HEIGHT } else { 2.0 };
    let points: Vec<(u32, (f64, f64))> =
        (0..columns.len()).map(|point| (point as u32, (size(point), 1.0))).collect();
    let steps: Vec<(u32, u32)> =
        paths.iter().flat_map(|path| path.windows(2)).map(|step| (step[0] as u32, step[1] as u32)).collect();
    let config = Config { vertex_spacing: GAP, transpose: points.len() <= 60, ..Config::default() };
    let mut parts =
        std::panic::catch_unwind(|| rust_sugiyama::from_vertices_and_edges(&points, &steps, &config)).ok()?;
    // 3. Put unconnected parts below each other, in the order of the job file.
    parts.order_by_key(|(part, ..)| part.iter().map(|(point, _)| *point).min());
    let (mut centres, mut top) = (vec![0.0; columns.len()], 0.0);
    for (part, ..) in parts {
        let first = part.iter().map(|(point, (at, _))| at - size(*point) / 2.0).fold(f64::INFINITY, f64::min);
        let last = part.iter().map(|(point, (at, _))| at + size(*point) / 2.0).fold(first, f64::max);
        for (point, (at, _)) in part {
            *centres.get_mut(point)? = top + at - first;
        }
        top += last - first + GAP;
    }
    let place = |point: usize| (columns[point], centres[point]);
    Some(Layout {
        nodes: (0..nodes).map(place).collect(),
        edges: paths.into_iter().map(|path| path.into_iter().map(place).collect()).collect(),
        height: top - GAP,
    })
}

/// The layout of nodes with these edges. `None` if the graph is too large for a picture.
pub fn of(nodes: usize, edges: Edges) -> Option<Arc<Layout>> {
    let key = (nodes, edges);
    if let Some(layout) = KEPT.lock().get(&key) {
        return Some(layout.clone());
    }
    let layout = Arc::new(compute(nodes, &key.1)?);
    let mut kept = KEPT.lock();
    if kept.len() >= KEPT_MAX {
        kept.clear();
    }
    kept.insert(key, layout.clone());
    Some(layout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dashboard_graph_has_no_overlapping_nodes() {
        let layout = of(6, Edges::from([(0, 1), (0, 2), (1, 3), (2, 3), (0, 3), (3, 4)])).expect("a layout");
        assert_eq!(layout.nodes.iter().map(|node| node.0).collect::<Vec<_>>(), [0, 1, 1, 2, 3, 0]);
        for (position, one) in layout.nodes.iter().enumerate() {
            let is_apart = |other: &Point| one.0 != other.0 || (one.1 - other.1).abs() >= NODE_HEIGHT;
            assert!(layout.nodes[..position].iter().all(is_apart), "{layout:?}");
        }
        assert_eq!(layout.edges.iter().filter(|edge| edge.len() == 3).count(), 1);
    }

    #[test]
    fn dashboard_graph_cuts_a_cycle_of_groups() {
        let layout = of(2, Edges::from([(0, 1), (1, 0)])).expect("a layout");
        assert_eq!(layout.edges.len(), 1);
    }
}
