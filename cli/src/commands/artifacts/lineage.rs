//! `muster lineage NAME`: what an artifact or a job was made from, and what was made from it.

use clap::builder::NonEmptyStringValueParser;
use muster_client::failure::Done;
use muster_client::global::Global;
use muster_client::output::OutputArgs;
use muster_client::output::visible::visible;
use muster_client::view;
use muster_documents::{LineageDoc, LineageNodeDoc};
use muster_model::sort::Order;
use muster_proto::api::ArtifactRequest;
use std::collections::{BTreeMap, BTreeSet};

/// Deeper lines are not indented further, so that a long chain still fits the screen.
const INDENTS_MAX: usize = 20;

/// Shows what an artifact or a job was made from, and what was made from it.
///
/// Below each line are its sources (upstream) or its results (downstream), indented.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster lineage models/digits@prod\n  muster lineage 42")]
pub struct Args {
    /// A version, as in models/digits@prod; a job, a task or an output, as in 42, 42.train or
    /// 42.train.model; or the URL of an input.
    #[arg(value_name = "ARTIFACT|JOB")]
    name: String,
    /// Namespace of the collection [default: your only one, else `default`].
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The name does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let name = super::numbered(global, &self.name).await?;
        let request = ArtifactRequest { name, namespace: self.namespace };
        view::print(global, self.output, async |api| api.artifacts.lineage(request.clone()).await, text).await
    }
}

fn text(doc: &LineageDoc) -> String {
    let mut lines = Vec::new();
    let mut has_tree = false;
    for (heading, is_upstream) in [("upstream", true), ("downstream", false)] {
        let tree = tree(doc, is_upstream);
        if tree.is_empty() {
            lines.push(format!("{heading} of {}: nothing", visible(&doc.root)));
        } else {
            lines.push(format!("{heading} of {}:", visible(&doc.root)));
            lines.extend(tree);
            has_tree = true;
        }
    }
    if doc.truncated && has_tree {
        lines
            .push("more distant parts are left out; ask for the lineage of one of the last lines".to_owned());
    } else if doc.truncated {
        // Without an edge, only the tasks of a job can exceed the limit.
        let job = visible(&doc.root);
        lines.push(format!("this covers only the first tasks; `muster lineage {job}.TASK` shows any other"));
    }
    lines.join("\n") + "\n"
}

/// One direction as an indented tree. A node that is reached again is not expanded again.
fn tree(doc: &LineageDoc, is_upstream: bool) -> Vec<String> {
    let nodes: BTreeMap<&str, &LineageNodeDoc> = doc.nodes.iter().map(|node| (&*node.id, node)).collect();
    let roots: Vec<&str> = doc.nodes.iter().filter(|node| node.depth == 0).map(|node| &*node.id).collect();
    let mut next: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for edge in &doc.edges {
        let (from, to) = if is_upstream { (&*edge.to, &*edge.from) } else { (&*edge.from, &*edge.to) };
        // The flow inside of a job is shown once, downstream.
        if !is_upstream || nodes.get(to).is_some_and(|node| node.depth < 0) {
            next.entry(from).or_default().push(to);
        }
    }
    // The first tasks of a job come first.
    let reached: BTreeSet<&str> = next.values().flatten().copied().collect();
    let mut work: Vec<(&str, usize)> = roots.iter().rev().map(|id| (*id, 1)).collect();
    work.retain(|(id, _)| next.contains_key(id));
    work.order_by_key(|(id, _)| !reached.contains(id));
    let (mut lines, mut seen) = (Vec::new(), BTreeSet::new());
    while let Some((id, level)) = work.pop() {
        let (Some(node), is_new) = (nodes.get(id), seen.insert(id)) else { continue };
        if !is_new && level == 1 {
            continue;
        }
        let further = next.get(id).map_or(&[][..], Vec::as_slice);
        let again = if is_new || further.is_empty() { "" } else { "  (see above)" };
        lines.push(format!("{}{}{again}", "  ".repeat(level.min(INDENTS_MAX)), visible(&line(node))));
        if is_new {
            work.extend(further.iter().rev().map(|id| (*id, level + 1)));
        }
    }
    lines
}

fn line(node: &LineageNodeDoc) -> String {
    let mut notes = node.aliases.clone();
    if node.kind == "task" {
        notes
            .push(node.job_name.as_ref().map_or_else(|| "task".to_owned(), |name| format!("task of {name}")));
    }
    notes.extend(node.state.clone());
    if notes.is_empty() { node.id.clone() } else { format!("{}  ({})", node.id, notes.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::LineageEdgeDoc;

    #[test]
    fn lineage_is_printed_as_two_trees_without_repeating_a_branch() {
        let node = |id: &str, depth| LineageNodeDoc { id: id.into(), depth, ..LineageNodeDoc::default() };
        let edge = |from: &str, to: &str| LineageEdgeDoc { from: from.into(), to: to.into() };
        let doc = LineageDoc {
            root: "m".into(),
            nodes: vec![node("s", -3), node("d", -2), node("a", -1), node("b", -1), node("m", 0)],
            edges: vec![edge("a", "m"), edge("b", "m"), edge("d", "a"), edge("d", "b"), edge("s", "d")],
            ..LineageDoc::default()
        };
        let expected = "upstream of m:\n  m\n    a\n      d\n        s\n    b\n      d  (see above)\n\
            downstream of m: nothing\n";
        assert_eq!(text(&doc), expected);
    }

    #[test]
    fn lineage_that_is_cut_and_has_no_lines_points_to_the_tasks() {
        let doc = LineageDoc { root: "8".into(), truncated: true, ..LineageDoc::default() };
        let expected = "upstream of 8: nothing\ndownstream of 8: nothing\n\
            this covers only the first tasks; `muster lineage 8.TASK` shows any other\n";
        assert_eq!(text(&doc), expected);
    }
}
