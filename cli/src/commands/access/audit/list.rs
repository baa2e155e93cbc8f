//! `muster audit list`: the newest entries of the audit log.

use super::filter::{Filter, page};
use muster_client::Client;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::table::Table;
use muster_client::output::zone::Zone;
use muster_client::output::{self, OutputArgs, time};
use muster_documents::AuditEntryDoc;
use muster_proto::api::ListAuditRequest;

/// Lists calls that changed something or were denied, oldest first.
///
/// USER is `admin/ann` if a person who is called ann used the token of admin. COUNT is the number of
/// changes, or of equal calls that were denied.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster audit list --user ann --since 2d\n  muster audit list --object 42\n  muster audit list --denied\n  muster audit list --reads --object 42"
)]
pub struct Args {
    #[command(flatten)]
    filter: Filter,
    /// List who read output, artifacts and secrets instead. Needs `audit.reads = true` on all members.
    #[arg(long, conflicts_with = "denied")]
    reads: bool,
    /// Maximum number of entries, the newest ones.
    #[arg(long, short = 'n', value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: u32,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// A time is invalid, the caller is no admin, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request = ListAuditRequest { reads: self.reads, ..self.filter.request(self.limit)? };
        let (json, doc) = page(&mut Client::new(global)?, &request).await?;
        if self.output.is_json() {
            output::document(&json)?;
        } else if doc.entries.is_empty() {
            output::talk("no entries match; `muster audit export` also searches the oldest ones");
        } else {
            output::data(&table(&doc.entries, Zone::at(time::now_ms())))?;
        }
        Ok(DONE)
    }
}

fn table(entries: &[AuditEntryDoc], zone: Zone) -> String {
    let mut table = Table::new(&["TIME", "USER", "=FROM", "CALL", "~OBJECT", "RESULT", ">COUNT"]);
    for entry in entries {
        table.row([
            zone.time(&entry.time),
            entry.user.clone(),
            entry.from.clone(),
            entry.call.clone(),
            entry.object.clone(),
            entry.result.clone(),
            entry.count.to_string(),
        ]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_table_names_user_call_and_result() {
        let entry = AuditEntryDoc {
            number: 7,
            time: "2026-12-21T14:03:07.000Z".into(),
            user: "bob".into(),
            from: "10.0.0.9".into(),
            call: "Api/Cancel".into(),
            object: "42.fit".into(),
            result: "FORBIDDEN".into(),
            count: 3,
            hash: String::new(),
        };
        let expected = "\
            TIME                 USER  FROM      CALL        OBJECT  RESULT     COUNT\n\
            2026-12-21 14:03:07  bob   10.0.0.9  Api/Cancel  42.fit  FORBIDDEN      3\n";
        assert_eq!(table(&[entry], Zone::of("")), expected);
    }
}
