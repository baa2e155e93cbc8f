//! Outputs in the working directory that an earlier attempt wrote too. Only `checkpoint.dir` comes back after a
//! resume, so a file to which the program appends has lost its beginning. The state records the outputs that had
//! bytes at the save. This adds those that got them later, as when a program flushes its rows at its exit.
//! It applies only before cluster version 7, with which results travel with the save.

use muster_documents::{AttemptDoc, AttemptStateWord, FlawDoc, TaskDoc};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::job_spec::JobSpec;
use std::path::Path;

/// One flaw for each such output of a task, with its first index. Only the listed attempts are compared.
pub(super) fn flaws(spec: &JobSpec, doc: &TaskDoc) -> Vec<FlawDoc> {
    let has_resumed = |attempt: &&AttemptDoc| {
        attempt.state == AttemptStateWord::Succeeded && attempt.resumed_step.is_some()
    };
    let resumed: Vec<&AttemptDoc> = doc.attempts.iter().filter(has_resumed).collect();
    if resumed.is_empty() {
        return Vec::new();
    }
    let Some(task) = spec.tasks.iter().find(|task| *task.name == *doc.name) else {
        return Vec::new();
    };
    let checkpoint = spec.common(task).checkpoint.as_deref();
    let Some(dir) = checkpoint.and_then(|checkpoint| checkpoint.dir.as_deref()) else { return Vec::new() };
    let is_earlier = |attempt: &&AttemptDoc| {
        resumed.iter().any(|last| last.index == attempt.index && last.number > attempt.number)
    };
    let earlier: Vec<&AttemptDoc> = doc.attempts.iter().filter(is_earlier).collect();
    let flaws = task.outputs().iter().filter_map(|output| {
        let path = &*output.path;
        let attempt = earlier.iter().find(|it| it.kept.iter().any(|kept| names(&kept.files, path, dir)))?;
        let which = attempt.index.map_or_else(String::new, |index| format!("[{index}]"));
        let text = format!(
            "{}{which}: output \"{}\" lacks what attempt {} wrote to {path}, unless the program wrote all of \
             it again: only `checkpoint.dir` comes back after a resume, so save it in {dir}",
            doc.name, output.name, attempt.number
        );
        let kind = CauseKind::OutputAbandoned;
        Some(FlawDoc { task: doc.name.clone(), index: attempt.index, kind, subject: path.to_owned(), text })
    });
    flaws.collect()
}

/// Whether a list of kept files has one at `output` that is outside the checkpoint folder `dir`.
fn names(list: &str, output: &str, dir: &str) -> bool {
    let files = list.trim_end_matches(" and more").split(", ");
    let mut files = files.filter_map(|name| name.strip_prefix("workdir/")).map(Path::new);
    files.any(|file| file.starts_with(output) && !file.starts_with(dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_output_is_a_kept_file_outside_the_checkpoint_folder() {
        let list = "workdir/out/last.pkl, workdir/plots/a.png, workdir/history.csv and more";
        let found = ["history.csv", "plots", "plot", "out"].map(|output| names(list, output, "out"));
        assert_eq!(found, [true, true, false, false]);
    }
}
