//! `muster audit export`: all entries as JSON Lines, with a signature at the end.

use super::filter::{Filter, page};
use super::verify;
use muster_client::failure::{DONE, Done, REFUSED};
use muster_client::global::Global;
use muster_client::{Client, output};
use serde::Serialize;

/// Prints all matching entries of the audit log, oldest first, with one JSON object on each line.
///
/// Each entry has the hash of all entries up to it. The last line is the signature of the cluster for the last
/// hash, with which `muster audit verify` finds later changes. To continue an export, use the `number` of
/// its last line with --after. The exit code is 1 if an entry is missing or was changed.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster audit export > audit.jsonl\n  muster audit export --after 1200 >> audit.jsonl"
)]
pub struct Args {
    #[command(flatten)]
    filter: Filter,
    /// Only entries after the one with this number.
    #[arg(long, value_name = "N", default_value_t = 0)]
    after: u64,
}

impl Args {
    /// # Errors
    /// A time is invalid, the caller is no admin, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let mut request = self.filter.request(0)?;
        request.after = Some(self.after);
        let mut client = Client::new(global)?;
        let verified = verify::ask(&mut client, &[]).await?;
        if let Some(fault) = &verified.fault {
            output::talk(&format!(
                "warning: the export has no signature, because the log is damaged: {fault}"
            ));
        }
        // Entries that are written meanwhile would follow the signed one.
        let until = verified.last;
        loop {
            let (_, doc) = page(&mut client, &request).await?;
            let entries = doc.entries.iter().filter(|entry| entry.number <= until);
            let lines: String = entries.map(line).collect();
            if !lines.is_empty() {
                output::data(&lines)?;
            }
            if doc.read >= until || Some(doc.read) == request.after {
                break;
            }
            request.after = Some(doc.read);
        }
        if let Some(head) = &verified.head {
            output::data(&line(head))?;
        }
        Ok(if verified.fault.is_none() { DONE } else { REFUSED })
    }
}

fn line(object: &impl Serialize) -> String {
    serde_json::to_string(object).unwrap_or_default() + "\n"
}
