//! `muster checkpoint list ID`: one line for each committed checkpoint that is kept.

use muster_client::Client;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::jobs::job_name::resolve;
use muster_client::jobs::mutate::target;
use muster_client::output::table::Table;
use muster_client::output::{OutputArgs, time};
use muster_documents::{CheckpointDoc, CheckpointsDoc};
use muster_proto::api::GetRequest;

/// Lists the committed checkpoints of a job, a task or an index.
///
/// The next attempt resumes from the last one that is not doubtful.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster checkpoint list 42\n  muster checkpoint list 42.train[7] --output json"
)]
pub struct Args {
    /// Job (42), task (42.train) or index (42.train[7]). A job can also be named; `last` is your
    /// newest job.
    #[arg(value_name = "ID")]
    id: String,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The ID does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        let id = resolve(&mut client, &self.id).await?;
        target(&id)?;
        let request = GetRequest { id };
        let (json, found) = client
            .document::<CheckpointsDoc>(async |api| api.list_checkpoints(request.clone()).await)
            .await?;
        self.output.show(&json, || table(&found.checkpoints, time::now_ms()))?;
        Ok(DONE)
    }
}

fn table(rows: &[CheckpointDoc], now_ms: i64) -> String {
    let has_local = rows.iter().any(|row| row.local_only || row.copies > 0);
    let mut headings = vec!["ATTEMPT", ">STEP", ">SIZE", ">FILES", ">RANKS", ">TOOK", ">AGE", "RESUMED BY"];
    // Otherwise, JOB.TASK@STEP names each checkpoint.
    let has_repeats = rows.iter().any(|row| row.shadowed);
    headings.extend(has_repeats.then_some("NAME"));
    headings.extend(has_local.then_some("WHERE"));
    let has_names = rows.iter().any(|row| row.name.is_some());
    headings.extend(has_names.then_some("SAVE"));
    let has_remarks = rows.iter().any(|row| !row.remarks().is_empty());
    headings.extend(has_remarks.then_some("NOTE"));
    let mut table = Table::new(&headings);
    for row in rows {
        let index = row.index.map(|index| format!("[{index}]")).unwrap_or_default();
        let cells = [
            format!("{}.{}{index}#{}", row.job, row.task, row.attempt),
            row.step.to_string(),
            time::size_cell(row.size),
            row.files.to_string(),
            row.ranks.to_string(),
            format!("{:.1}s", row.took_seconds),
            time::ago_cell(&row.committed, now_ms),
            resumed_by(row),
        ];
        let place = has_local.then(|| row.place().to_owned());
        let name = has_names.then(|| row.name.clone().unwrap_or_default());
        let cells = cells.into_iter().chain(has_repeats.then(|| row.full_name()));
        table.row(cells.chain(place).chain(name).chain(has_remarks.then(|| row.remarks())));
    }
    table.render()
}

/// The attempts that resumed from a checkpoint.
fn resumed_by(row: &CheckpointDoc) -> String {
    let name =
        |number| format!("#{number}{}", if row.restored_for.contains(number) { " (restored)" } else { "" });
    row.resumed_by_all.iter().map(name).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_table_has_one_line_for_each_checkpoint() {
        let json = r#"{"checkpoints": [
            {"job": 42, "task": "train", "index": 7, "step": 500, "attempt": 2, "token": 99, "size": 1572864, "files": 3,
             "ranks": 1, "committed": "1970-01-01T00:01:00Z", "took_seconds": 1.25, "resumed_by": 3, "resumed_by_all": [3]},
            {"job": 42, "task": "train", "index": null, "step": 550, "attempt": 2, "token": 99, "size": 0, "files": 0,
             "ranks": 4, "committed": "1970-01-01T00:02:00Z", "took_seconds": 0.0, "resumed_by": 4, "resumed_by_all": [3, 4]},
            {"job": 42, "task": "train", "index": null, "step": 600, "attempt": 3, "token": 100, "size": 0, "files": 0,
             "ranks": 4, "committed": "1970-01-01T00:02:00Z", "took_seconds": 0.0, "resumed_by": null}], "omitted": 0}"#;
        let found: CheckpointsDoc = serde_json::from_str(json).unwrap();
        let expected = "\
ATTEMPT        STEP    SIZE  FILES  RANKS  TOOK  AGE  RESUMED BY
42.train[7]#2   500  1.5MiB      3      1  1.2s   2m  #3
42.train#2      550      0B      0      4  0.0s   1m  #3, #4
42.train#3      600      0B      0      4  0.0s   1m  -
";
        assert_eq!(table(&found.checkpoints, 180_000), expected);
    }

    #[test]
    fn checkpoint_table_names_doubts_and_foreign_steps_last() {
        let row = CheckpointDoc {
            job: 1,
            task: "t".to_owned(),
            attempt: 1,
            step: 900,
            doubt: Some("\"a\" lacks its end".to_owned()),
            step_source: Some("counter".to_owned()),
            resumed_by_all: vec![2],
            restored_for: vec![2],
            ..CheckpointDoc::default()
        };
        let text = table(&[row], 0);
        let end = "#2 (restored)  doubtful, because \"a\" lacks its end; step counted by Muster\n";
        assert!(text.contains("\n1.t#1     900  ") && text.ends_with(end), "{text}");
    }

    #[test]
    fn checkpoint_table_names_each_save_if_a_step_has_two() {
        let row = |attempt, shadowed| CheckpointDoc {
            job: 1,
            task: "t".to_owned(),
            step: 30,
            attempt,
            shadowed,
            ..CheckpointDoc::default()
        };
        let text = table(&[row(1, false), row(3, true)], 0);
        assert!(text.contains("  1.t#1@30\n") && text.ends_with("  1.t#3@30\n"), "{text}");
    }

    #[test]
    fn checkpoint_table_marks_a_save_after_a_nan() {
        let row = CheckpointDoc { not_finite: true, pinned: true, ..CheckpointDoc::default() };
        let text = table(&[row], 0);
        assert!(text.ends_with("  NaN or infinite metric; pinned\n"), "{text}");
    }
}
