//! Ensures that the stored files are the checked ones. Processes in the background outlive the checks, so the
//! checks record what they have seen, and the agent compares it after the last process has ended.

use super::Promised;
use super::output::Stamps;
use crate::artifacts::places::Places;
use crate::shim::protocol::CONTRACTS_FILE;
use muster_host::task_paths;
use muster_isolation::{ROOM, with_rights_of};
use muster_model::artifacts::blob::BlobId;
use muster_model::jobs::cause_kind::BadOutput;
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Maximum size of the plan in bytes. The contracts of a task have at most 100 KiB.
const PLAN_MAX: u64 = 1 << 20;

/// Identifies the state of the checked files in the attempt's directory `root`. In a sandbox or a container,
/// other paths mean other files than for the agent.
pub(super) fn of(root: &Path, stamps: &Stamps) -> String {
    let root = root.canonicalize().unwrap_or_default();
    let own = stamps.0.iter().filter_map(|(file, stamp)| {
        let real = task_paths::on_worker(&task_paths::canonicalize(file, &root).ok()?, &root);
        let below = real.strip_prefix(&root).ok().filter(|below| !below.starts_with(ROOM))?;
        Some((below.to_string_lossy().into_owned(), stamp))
    });
    BlobId::of(&serde_json::to_vec(&own.collect::<Vec<_>>()).unwrap_or_default()).to_string()
}

/// The violation, if an output has changed since its checks. Blocks.
pub(crate) fn changed_output(places: &Places) -> Option<BadOutput> {
    let out = &places.out;
    let root = out.parent()?;
    // The task can replace the file.
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let file =
        std::fs::File::options().read(true).custom_flags(flags).open(root.join(CONTRACTS_FILE)).ok()?;
    let plan: Vec<Promised> = serde_json::from_reader(std::io::BufReader::new(file.take(PLAN_MAX))).ok()?;
    let is_changed = |one: &&Promised| {
        let path = one.below.as_ref().map_or_else(|| one.path.clone(), |below| places.path(below));
        one.seal.as_ref().is_some_and(|seal| *seal != of(root, &Stamps::of(&path, &one.contract)))
    };
    let output = super::one_line(&with_rights_of(out, || plan.iter().find(is_changed))?.name);
    let violation = "its files changed after the checks; wait for background processes".to_owned();
    Some(BadOutput::Violated { output, violation })
}
