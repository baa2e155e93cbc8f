//! Checks the files that `packages` names before a submission, and warns of those that a build does not read.

use crate::failure::Failure;
use crate::output;
use muster_job_file::JobFile;
use muster_model::jobs::packages::Kind;
use muster_portable::project::{Project, Refusal, decoded};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// `dir`: the workdir of the job.
///
/// # Errors
/// A file, an extra or a group does not exist, or the build would ignore a private index.
pub fn check(job: &JobFile, dir: Option<&Path>) -> Result<(), Failure> {
    let Some(dir) = dir else { return Ok(()) };
    let refused = |why: Refusal| Failure::new("WORKDIR", format!("packages: {}", why.message)).hint(why.hint);
    let mut projects = BTreeMap::new();
    for (_, packages) in job.packages() {
        let path = dir.join(&packages.file);
        if !path.is_file() {
            let failure = Failure::new("WORKDIR", format!("packages: there is no file {}", path.display()));
            return Err(failure.hint("the path is relative to the workdir"));
        }
        let Some(kind) = Kind::of(&packages.file) else { continue };
        let read = |name: &str| {
            let file = Some(path.with_file_name(name)).filter(|file| file.is_file())?;
            std::fs::read(file).ok().map(|bytes| decoded(&bytes))
        };
        let project =
            projects.entry(&packages.file).or_insert_with(|| Project::of(&packages.file, kind, read));
        let project = project.as_ref().map_err(|why| refused(why.clone()))?;
        project.check(&packages.selection().unwrap_or_default()).map_err(refused)?;
    }
    let warnings: BTreeSet<String> = projects.into_values().flatten().flat_map(|it| it.warnings).collect();
    for warning in warnings {
        output::talk(&format!("warning: packages: {warning}"));
    }
    Ok(())
}
