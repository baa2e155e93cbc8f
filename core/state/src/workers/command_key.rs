//! The key under which circuit breakers count the failures of one command.

use muster_model::ids::TaskNo;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::workers::breaker::BreakerKey;

/// The breaker of a command. Jobs share it if they have the same queue, name, command and working
/// directory. Replicas also need the same revision, because revisions may differ only in their model.
#[must_use]
pub fn command_key(spec: &JobSpec, no: TaskNo) -> BreakerKey {
    let run = spec.task(no).map(|task| &task.run);
    let mut bytes = muster_format::stored::hashed(&(&spec.queue, &spec.name, run, &spec.workdir));
    bytes.extend(spec.replica.as_deref().into_iter().flat_map(|of| of.revision.to_be_bytes()));
    let digest = blake3::hash(&bytes);
    let mut first = [0; 8];
    first.copy_from_slice(&digest.as_bytes()[..8]);
    BreakerKey::Command(u64::from_be_bytes(first))
}
