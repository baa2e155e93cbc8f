//! `muster topology show`: the tree, with the GPUs of each domain.

use super::text::{mismatches, summary, table};
use muster_calls::workers::GetTopology;
use muster_client::Client;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};

/// Maximum number of domains in the text without `--all`. A cluster of 1,000 machines has fewer.
const ROWS_MAX: usize = 200;

/// Shows the tree, with the free and total GPUs of each part.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster topology show")]
pub struct Args {
    /// List each domain of a large tree.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// No coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let (json, doc) = Client::new(global)?.ask(GetTopology {}).await?;
        if doc.domains.is_empty() && !self.output.is_json() {
            output::talk("the cluster has no tree; an operator adds one with `muster topology import FILE`");
            return Ok(DONE);
        }
        let rows = if self.all { usize::MAX } else { ROWS_MAX };
        self.output
            .show(&json, || format!("{}\n\n{}{}", summary(&doc), table(&doc, rows), mismatches(&doc)))?;
        Ok(DONE)
    }
}
