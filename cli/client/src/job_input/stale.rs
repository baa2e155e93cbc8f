//! The warnings about shipped files that would pass for the job's own checkpoint or results.

use super::ignored::PatternPlace;
use crate::output::visible::visible;
use muster_blobs::Workdir;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::values::shell::in_quotes;
use std::collections::BTreeSet;
use std::path::Path;

/// One text for each `checkpoint.dir` and each folder of an output that has shipped files.
#[must_use]
pub fn warnings(spec: &JobSpec, workdir: &Workdir<'_>, place: PatternPlace) -> Vec<String> {
    let saves: BTreeSet<&str> =
        spec.tasks.iter().filter_map(|task| spec.common(task).checkpoint.as_ref()?.dir.as_deref()).collect();
    let outputs = spec.tasks.iter().flat_map(|task| task.outputs().iter().map(|output| &*output.path));
    let results: BTreeSet<&str> = outputs.filter(|path| !saves.contains(path)).collect();
    let warning = |folder: &str| {
        // Shipping fails with the same error.
        let file = workdir.first_shipped_in(Path::new(folder)).ok()??;
        let (what, effect) = if saves.contains(folder) {
            ("`checkpoint.dir`", "the program may resume from them instead of starting over")
        } else {
            ("the output", "if the program writes there, they are stored with its results")
        };
        let pattern = format!("/{}/*", folder.trim_end_matches('/'));
        let next = match place {
            PatternPlace::JobFile => format!("add {} to `ignore`", serde_json::Value::from(pattern)),
            PatternPlace::Options => format!("add --ignore {}", in_quotes(&pattern)),
        };
        Some(visible(&format!(
            "{what} {folder} has local files that are shipped, such as {}: {effect}; to leave them out, {next}",
            file.display()
        )))
    };
    saves.iter().chain(&results).copied().filter_map(warning).collect()
}
