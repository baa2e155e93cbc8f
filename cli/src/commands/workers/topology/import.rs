//! `muster topology import FILE`: replaces the tree.

use super::text::{mismatches, summary};
use muster_calls::queues::DryRun;
use muster_calls::workers::{GetTopology, ImportTopology, RemoveTopology, TopologyImport, TopologyLeaf};
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, fabric_file};
use muster_documents::TopologyImportDoc;
use muster_model::fabric::{FabricPlace, FabricTree};
use std::path::PathBuf;

/// Replaces the tree with that of a file. No running task moves.
///
/// The hosts of the file match the names of workers, or else of their machines, also for workers that join later.
/// If the switches of a file for Slurm have no common root, no gang spans two of its trees.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster topology import topology.conf --dry-run\n  muster topology import ibnetdiscover.out"
)]
pub struct Args {
    /// Slurm's topology.conf or topology.yaml, or the output of ibnetdiscover; - reads stdin.
    file: PathBuf,
    /// The topology of a topology.yaml to import, in place of its default.
    #[arg(long)]
    name: Option<String>,
    /// Only report what the import would give.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The file describes no tree, or the cluster refuses it.
    pub async fn run(self, global: &Global) -> Done {
        let file = fabric_file::read(&self.file, self.name.as_deref())?;
        for warning in &file.warnings {
            output::talk(&format!("warning: {warning}"));
        }
        let mut client = Client::new(global)?;
        let tree = file.tree;
        if tree.is_empty() {
            return self.import_flat(&mut client).await;
        }
        let call = ImportTopology { query: DryRun { dry_run: Some(self.dry_run) }, body: body(&tree) };
        let (json, doc) = client.ask(call).await?;
        let outcome = match (doc.changed, doc.dry_run) {
            (false, _) => "nothing changed: the tree has",
            (true, true) => "dry run: would import",
            (true, false) => "imported",
        };
        self.output
            .show(&json, || format!("{outcome} {}\n{}", summary(&doc.topology), mismatches(&doc.topology)))?;
        Ok(DONE)
    }

    /// A flat topology is no tree.
    async fn import_flat(&self, client: &mut Client) -> Done {
        let changed = if self.dry_run {
            client.ask(GetTopology {}).await?.1.hosts > 0
        } else {
            client.ask(RemoveTopology {}).await?.1.changed > 0
        };
        let outcome = match (changed, self.dry_run) {
            (false, _) => "nothing changed: the topology is flat, and the cluster has no tree",
            (true, true) => "dry run: the topology is flat, so the import would remove the tree",
            (true, false) => "imported a flat topology: the tree is removed",
        };
        let doc = TopologyImportDoc { changed, dry_run: self.dry_run, ..TopologyImportDoc::default() };
        self.output.show(&serde_json::json!(doc).to_string(), || format!("{outcome}\n"))?;
        Ok(DONE)
    }
}

fn body(tree: &FabricTree) -> TopologyImport {
    let leaf = |place: FabricPlace| TopologyLeaf {
        path: tree.path(place).into_iter().map(str::to_owned).collect(),
        hosts: Vec::new(),
    };
    let mut leaves: Vec<TopologyLeaf> = tree.places().map(leaf).collect();
    for (host, place) in tree.hosts() {
        leaves[place.leaf.0 as usize].hosts.push(host.to_owned());
    }
    let separate_trees = tree.has_separate_trees().then_some(true);
    TopologyImport { leaves, blocks: Some(tree.has_blocks()), separate_trees }
}
