//! The syntax of `topology.yaml`, and the choice among its topologies. Out of scope: how switches relate.

use super::statements::{Statements, widths};
use super::{CODE, Failure, SLURM_BYTES_MAX, at_line, listed, quoted, slurm};
use muster_model::fabric::FabricTree;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_saphyr::Spanned;

const FORM: &str =
    "write a list as in Slurm's topology.yaml(5): `- topology: NAME`, and `tree`, `block` or `flat`";
/// Enough for 50,000 switches.
const NODES_MAX: usize = 250_000;
/// Maximum number of characters of the parser's message, which can quote a key.
const MESSAGE_MAX: usize = 300;

/// One topology. Other keys are the kinds of later versions of Slurm, which matter only if it is chosen.
#[derive(Deserialize)]
struct TopologyEntry {
    topology: Spanned<String>,
    cluster_default: Option<bool>,
    tree: Option<TreeEntry>,
    block: Option<BlocksEntry>,
    flat: Option<FlatEntry>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum FlatEntry {
    Flag(bool),
    Options(IgnoredAny),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TreeEntry {
    switches: Option<Vec<SwitchEntry>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SwitchEntry {
    switch: Spanned<String>,
    children: Option<String>,
    nodes: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BlocksEntry {
    block_sizes: Option<Vec<String>>,
    blocks: Option<Vec<BlockEntry>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BlockEntry {
    block: Spanned<String>,
    nodes: Option<String>,
}

/// Whether the first line with content begins a YAML document, a list or a table.
pub(super) fn is_yaml(text: &str) -> bool {
    let first = text.lines().map(str::trim_start).find(|line| !line.is_empty() && !line.starts_with('#'));
    first.is_some_and(|line| line.starts_with(['-', '[', '%']) || line.starts_with("topology:"))
}

/// The tree of the topology `name`, or of the default one. It is empty for a flat topology.
pub(super) fn fabric(
    text: &str,
    name: Option<&str>,
    warnings: &mut Vec<String>,
) -> Result<FabricTree, Failure> {
    let mut all = entries(text)?;
    let chosen = all.remove(position(&all, name)?);
    let shown = quoted(&chosen.topology.value);
    let line = line_of(&chosen.topology);
    let is_flat = chosen.flat.is_some_and(|flat| !matches!(flat, FlatEntry::Flag(false)));
    let tree = match (chosen.tree, chosen.block, is_flat) {
        (Some(tree), None, false) => slurm::fabric(switches(tree)?, warnings)?,
        (None, Some(block), false) => slurm::fabric(blocks(line, block)?, warnings)?,
        (None, None, true) => FabricTree::none(),
        _ => {
            let message = format!("the topology {shown} needs exactly one of `tree`, `block` and `flat`");
            let hint =
                "rings and tori are not supported: write each as a block, or choose a topology with `--name`";
            return Err(at_line(line, message).hint(hint));
        }
    };
    if name.is_none() && !all.is_empty() {
        let others = names(&all);
        warnings
            .insert(0, format!("only the default topology {shown} counts; `--name` chooses one of {others}"));
    }
    Ok(tree)
}

fn entries(text: &str) -> Result<Vec<TopologyEntry>, Failure> {
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_events: 2 * NODES_MAX,
            max_nodes: NODES_MAX,
            // It also counts the copies that aliases make.
            max_total_scalar_bytes: SLURM_BYTES_MAX,
            // The parser is recursive.
            max_depth: 16,
        },
        alias_limits: serde_saphyr::alias_limits! {
            max_total_replayed_events: NODES_MAX,
        },
        coerce_quoted_scalars: true,
        emit_comments: false,
        with_snippet: false,
    };
    serde_saphyr::from_str_with_options(text, options).map_err(|error| {
        let message: String = error.without_snippet().to_string().chars().take(MESSAGE_MAX).collect();
        Failure::new(CODE, format!("invalid `topology.yaml`: {message}")).hint(FORM)
    })
}

/// Slurm uses the first topology with `cluster_default`, or else the first of all.
fn position(all: &[TopologyEntry], name: Option<&str>) -> Result<usize, Failure> {
    if all.is_empty() {
        return Err(Failure::new(CODE, "the file has no topology").hint(FORM));
    }
    let Some(name) = name else {
        return Ok(all.iter().position(|it| it.cluster_default == Some(true)).unwrap_or(0));
    };
    all.iter().position(|it| it.topology.value == name).ok_or_else(|| {
        Failure::new(CODE, format!("the file has no topology {}", quoted(name)))
            .hint(format!("choose one of {}", names(all)))
    })
}

fn names(all: &[TopologyEntry]) -> String {
    listed(all.iter().map(|it| quoted(&it.topology.value)))
}

fn line_of(name: &Spanned<String>) -> usize {
    name.referenced.line() as usize
}

fn switches(tree: TreeEntry) -> Result<Statements, Failure> {
    let mut all = Statements::default();
    for SwitchEntry { switch, children, nodes } in tree.switches.unwrap_or_default() {
        all.add_switch(
            line_of(&switch),
            switch.value,
            &nodes.unwrap_or_default(),
            &children.unwrap_or_default(),
        )?;
    }
    Ok(all)
}

fn blocks(line: usize, entry: BlocksEntry) -> Result<Statements, Failure> {
    let mut all = Statements::default();
    let sizes = entry.block_sizes.unwrap_or_default();
    if !sizes.is_empty() {
        all.widths = Some(widths(line, &sizes.join(","))?);
    }
    for BlockEntry { block, nodes } in entry.blocks.unwrap_or_default() {
        all.add_block(line_of(&block), block.value, &nodes.unwrap_or_default())?;
    }
    Ok(all)
}
