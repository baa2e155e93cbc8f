//! `muster job show` and `muster schedule show`: one definition with its versions, or with its runs.

use super::{Named, when};
use muster_client::failure::Done;
use muster_client::global::Global;
use muster_client::output::table::Table;
use muster_client::output::{self, OutputArgs, zone};
use muster_client::view;
use muster_documents::DefinitionDetailsDoc;
use muster_proto::api::GetDefinitionRequest;
use std::fmt::Write;

/// Number of runs in the table. `--output json` has all.
const RUNS_SHOWN: usize = 40;
/// Number of waiting runs in the table.
const WAITING_SHOWN: usize = 10;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    named: Named,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    pub(super) async fn run(self, global: &Global, text: fn(&DefinitionDetailsDoc) -> String) -> Done {
        let (name, namespace) = self.named.fields();
        let id = name.parse::<u64>().ok();
        let request = GetDefinitionRequest { name, namespace };
        let shown =
            view::print(global, self.output, async |api| api.definitions.get(request.clone()).await, text);
        shown.await.map_err(|failure| match id {
            Some(id) if failure.code == "DEFINITION_NOT_FOUND" => {
                failure.hint(format!("to show job {id}: muster show {id}"))
            }
            _ => failure,
        })
    }
}

fn head(details: &DefinitionDetailsDoc) -> String {
    let doc = &details.definition;
    doc.warnings.iter().for_each(|warning| output::talk(&format!("warning: {warning}")));
    let paused = if doc.paused { ", paused" } else { "" };
    let owner = doc.owner.escape_debug();
    let mut out =
        format!("{}@{}: namespace {}, owner {owner}{paused}\n", doc.name, details.version, doc.namespace);
    if doc.schedule.is_some() || !doc.triggers.is_empty() {
        let _ = writeln!(out, "runs on: {}", when(doc));
    }
    out
}

pub(super) fn versions(details: &DefinitionDetailsDoc) -> String {
    let mut table = Table::new(&[">VERSION", "STORED", "USER", "WORKDIR"]);
    for doc in &details.versions {
        let workdir = doc.workdir.iter().flat_map(|id| id.chars().take(12)).collect();
        table.row([doc.version.to_string(), zone::stamp(&doc.created), doc.user.clone(), workdir]);
    }
    format!("{}\n{}\n{}", head(details), table.render(), output::pretty(&details.file))
}

pub(super) fn runs(details: &DefinitionDetailsDoc) -> String {
    let (doc, mut out) = (&details.definition, head(details));
    if let Some(schedule) = &doc.schedule {
        let _ = writeln!(out, "overlap: {}, catch_up: {}", schedule.overlap, schedule.catch_up);
    }
    if !details.upcoming.is_empty() {
        let _ = writeln!(out, "next: {}", details.upcoming[..details.upcoming.len().min(3)].join(", "));
    }
    let _ = writeln!(out, "runs: {} waiting, {} submitted and not ended", doc.waiting, doc.running);
    if details.runs.is_empty() && details.waiting_runs.is_empty() {
        return out;
    }
    let mut table = Table::new(&["TIME", "TRIGGER", ">JOB", "STATE"]);
    let mut reasons = String::new();
    let waiting = details.waiting_runs.iter().take(WAITING_SHOWN);
    let unlisted = doc.waiting.saturating_sub(waiting.len() as u64);
    // The whole table has the newest run first.
    for run in waiting.rev().chain(details.runs.iter().take(RUNS_SHOWN)) {
        let first = details.runs.iter().rfind(|other| run.job.is_some() && other.job == run.job);
        let trigger = match &run.event {
            Some(event) => format!("{} {event}", run.trigger),
            None if first.is_some_and(|first| !std::ptr::eq(first, run)) => "rerun".to_owned(),
            None => run.trigger.clone(),
        };
        table.row([
            run.time.clone(),
            trigger,
            run.job.map(|job| job.to_string()).unwrap_or_default(),
            run.state.clone(),
        ]);
        // A table would cut the reasons off. Each is printed for its newest run.
        if let Some(reason) = run.reason.as_ref().filter(|reason| !reasons.contains(reason.as_str())) {
            let _ =
                write!(reasons, "\n{} {}: {}", run.time, run.state, reason.replace(char::is_control, " "));
        }
    }
    let _ = write!(out, "\n{}", table.render());
    if unlisted > 0 {
        let _ = writeln!(out, "and {unlisted} more waiting");
    }
    if details.runs.len() > RUNS_SHOWN {
        let _ =
            writeln!(out, "and {} older runs, which --output json lists", details.runs.len() - RUNS_SHOWN);
    }
    out + &reasons
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::{DefinitionDoc, DefinitionRunDoc};

    #[test]
    fn schedule_show_names_the_second_run_of_a_job_a_rerun() {
        let run = DefinitionRunDoc { trigger: "manual".into(), job: Some(7), ..DefinitionRunDoc::default() };
        let text = runs(&DefinitionDetailsDoc { runs: vec![run; 2], ..DefinitionDetailsDoc::default() });
        assert!(text.split_once("rerun").is_some_and(|(_, older)| older.contains("manual")), "{text}");
    }

    #[test]
    fn schedule_show_lists_the_next_waiting_runs() {
        let run = |day: u32| DefinitionRunDoc {
            time: format!("2026-03-{day:02}"),
            trigger: "backfill".into(),
            state: "waiting".into(),
            ..DefinitionRunDoc::default()
        };
        let details = DefinitionDetailsDoc {
            definition: DefinitionDoc { waiting: 12, ..DefinitionDoc::default() },
            waiting_runs: (1..=12).map(run).collect(),
            ..DefinitionDetailsDoc::default()
        };
        let text = runs(&details);
        let rows: Vec<&str> = text.lines().filter(|line| line.contains("backfill")).collect();
        assert_eq!(rows.len(), WAITING_SHOWN, "{text}");
        assert!(rows[0].contains("2026-03-10") && rows[9].contains("2026-03-01"), "{text}");
        assert!(text.ends_with("and 2 more waiting\n"), "{text}");
    }
}
