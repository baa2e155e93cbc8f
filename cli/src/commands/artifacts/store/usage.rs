//! `muster store usage`: the size of the store by kind and by job.

use super::kinds;
use muster_client::Client;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::jobs::store_wait;
use muster_client::output::table::Table;
use muster_client::output::{self, OutputArgs, time};
use muster_documents::{StoreJobDoc, StoreUsageDoc};
use muster_proto::api::ListRequest;

/// Shows what the object store contains, by kind and by job, the largest jobs first.
///
/// Also checks that the store works, and how fast. The command lists all objects, which takes minutes
/// if there are millions.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster store usage\n  muster store usage --jobs 100 --output json")]
pub struct Args {
    /// Maximum number of jobs in the table.
    #[arg(long, value_name = "N", default_value_t = 20)]
    jobs: usize,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The store cannot be used, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        let asked = client.document::<StoreUsageDoc>(async |api| api.store_usage(ListRequest {}).await);
        let (json, doc) = store_wait::answer(asked).await?;
        if self.output.is_json() {
            output::document(&json)?;
            return Ok(DONE);
        }
        let free = doc.free.map(|bytes| format!(", {} free", time::size(bytes))).unwrap_or_default();
        let state = if doc.full { "is full" } else { "works" };
        output::talk(&format!("{}: {state}, checked in {:.2} s{free}", doc.url, doc.check_seconds));
        output::data(&kinds(&doc.kinds))?;
        let shown = &doc.jobs[..doc.jobs.len().min(self.jobs)];
        if !shown.is_empty() {
            output::data(&format!("\n{}", jobs(shown)))?;
        }
        let rest = doc.omitted + (doc.jobs.len() - shown.len()) as u64;
        if rest > 0 {
            output::talk(&format!("{rest} more jobs; --jobs N shows more"));
        }
        Ok(DONE)
    }
}

fn jobs(rows: &[StoreJobDoc]) -> String {
    let mut table = Table::new(&["JOB", "NAME", "*STATE", ">CHECKPOINTS", ">ARTIFACTS", ">LOGS"]);
    for row in rows {
        table.row([
            row.job.to_string(),
            row.name.clone().unwrap_or_default(),
            row.state.clone().unwrap_or_else(|| "forgotten".to_owned()),
            time::size_cell(row.checkpoints),
            time::size_cell(row.artifacts),
            time::size_cell(row.logs),
        ]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_table_has_one_line_for_each_job() {
        let row = |job, name: Option<&str>, logs| StoreJobDoc {
            job,
            name: name.map(str::to_owned),
            state: name.map(|_| "succeeded".to_owned()),
            logs,
            ..StoreJobDoc::default()
        };
        let expected = "\
JOB  NAME   STATE      CHECKPOINTS  ARTIFACTS    LOGS
 42  train  succeeded           0B         0B  1.5KiB
  7  -      forgotten           0B         0B      3B
";
        let table = jobs(&[row(42, Some("train"), 1_536), row(7, None, 3)]);
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(words(&table), words(expected));
    }
}
