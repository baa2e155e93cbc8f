//! `muster topology import FILE`: replaces the tree.

use super::text::{mismatches, summary};
use muster_calls::queues::DryRun;
use muster_calls::workers::{ImportTopology, TopologyImport, TopologyLeaf};
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, fabric_file};
use muster_model::fabric::{FabricPlace, FabricTree};
use std::path::PathBuf;

/// Replaces the tree with that of a file. No running task moves.
///
/// The hosts of the file match the names of workers, or else of their machines, also for workers that join later.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster topology import topology.conf --dry-run\n  muster topology import ibnetdiscover.out"
)]
pub struct Args {
    /// Slurm's topology.conf with switches or blocks, or the output of ibnetdiscover; - reads stdin.
    file: PathBuf,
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
        let file = fabric_file::read(&self.file)?;
        for warning in &file.warnings {
            output::talk(&format!("warning: {warning}"));
        }
        let call = ImportTopology { query: DryRun { dry_run: Some(self.dry_run) }, body: body(&file.tree) };
        let (json, doc) = Client::new(global)?.ask(call).await?;
        let outcome = match (doc.changed, doc.dry_run) {
            (false, _) => "nothing changed: the tree has",
            (true, true) => "dry run: would import",
            (true, false) => "imported",
        };
        self.output
            .show(&json, || format!("{outcome} {}\n{}", summary(&doc.topology), mismatches(&doc.topology)))?;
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
    TopologyImport { leaves, blocks: Some(tree.has_blocks()) }
}
