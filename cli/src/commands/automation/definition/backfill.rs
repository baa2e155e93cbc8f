//! `muster backfill NAME`: lets the cluster run past dates of a definition.

use super::put::parsed;
use super::{Named, result};
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::table::Table;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id, user};
use muster_documents::BackfillDoc;
use muster_model::automation::run_facts::RunFacts;
use muster_model::values::rfc3339::parse_rfc3339;
use muster_proto::api::BackfillRequest;

/// Runs past dates of a job definition: those of its schedule, or else each day.
///
/// The cluster submits the jobs, so the command returns at once.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster backfill nightly --from 2026-11-01 --to 2026-11-30 --dry-run\n  muster backfill nightly --from 2026-11-01 --reprocess failed --max-running 2"
)]
pub struct Args {
    #[command(flatten)]
    named: Named,
    /// First day in the time zone of the schedule, or a time in RFC 3339.
    #[arg(long, value_name = "DATE", required_unless_present = "cancel")]
    from: Option<String>,
    /// Last day or time [default: now].
    #[arg(long, value_name = "DATE")]
    to: Option<String>,
    /// Number of jobs that run at once [default: 4].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_running: Option<u32>,
    /// Run the newest date first.
    #[arg(long)]
    reverse: bool,
    /// Which dates that already have a job run again [default: none].
    #[arg(long, value_name = "WHICH", value_parser = ["none", "failed", "all"])]
    reprocess: Option<String>,
    /// List the dates, and run nothing.
    #[arg(long)]
    dry_run: bool,
    /// Drop the runs of backfills that still wait. Submitted jobs continue.
    #[arg(long, conflicts_with_all = ["from", "to", "max_running", "reverse", "reprocess", "dry_run"])]
    cancel: bool,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The definition does not exist, the range is invalid, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let Self {
            named,
            from,
            to,
            max_running,
            reverse,
            reprocess,
            dry_run,
            cancel,
            request_id: id,
            output: format,
        } = self;
        let ((name, namespace), request_id, user) = (named.fields(), request_id(id.as_deref()), user());
        let request = BackfillRequest {
            request_id,
            user,
            name,
            namespace,
            from,
            to,
            max_running,
            reverse,
            reprocess,
            dry_run,
            cancel,
        };
        let mut client = Client::new(global)?;
        let json = client.change(async |api| api.definitions.backfill(request.clone()).await).await?.json;
        let doc: BackfillDoc = parsed(&json)?;
        if format.is_json() {
            output::document(&json)?;
        } else if dry_run {
            output::data(&table(&doc))?;
        }
        let (name, runs, all) = (&named.name, doc.runs, doc.dates.len() as u64);
        output::talk(&match (cancel, dry_run) {
            (true, _) => format!("{name}: dropped {runs} waiting runs"),
            (_, true) => format!("{name}: would run {runs} of {all} dates"),
            _ => format!(
                "{name}: runs {runs} of {all} dates; `muster schedule show {name}` shows the progress"
            ),
        });
        if doc.in_order && !cancel {
            output::talk(
                "the dates run one after the other, because each reads the result of the one before it",
            );
            if max_running.is_some_and(|most| most > 1) {
                output::talk("warning: --max-running has no effect on these dates");
            }
        }
        if request.to.as_deref().is_some_and(|to| is_future(to, output::time::now_ms())) {
            output::talk("dates after now are left out: a backfill runs only the past");
        }
        if runs < all {
            output::talk(
                "the other dates wait, run or have run; --reprocess chooses the ended ones that run again",
            );
        }
        Ok(DONE)
    }
}

/// Whether a day or a time begins after `now`, which is in ms since 1970.
fn is_future(to: &str, now: i64) -> bool {
    RunFacts::parse(to).and_then(|facts| parse_rfc3339(&facts.time).ok()).is_some_and(|time| time > now)
}

fn table(doc: &BackfillDoc) -> String {
    let mut table = Table::new(&["TIME", "RUNS", "EARLIER"]);
    for date in &doc.dates {
        let runs = if date.runs { "yes" } else { "no" };
        table.row([
            date.time.clone(),
            runs.to_owned(),
            date.earlier.as_ref().map(result).unwrap_or_default(),
        ]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backfill_notices_an_end_in_the_future() {
        assert_eq!(["1970-01-01", "1970-01-02"].map(|to| is_future(to, 1_000)), [false, true]);
    }
}
