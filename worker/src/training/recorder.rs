//! Decides which tasks get the flight recorder of `PyTorch`, and where its files are.

use crate::shim::client::{HostEnv, TaskEnv};
use muster_stacks::recorder::switch_on;
use std::path::PathBuf;

/// The start of the names of dumps and pipes in the directory of an attempt.
pub(crate) const FILE_PREFIX: &str = "flight-recorder-";

/// Switches the recorder on for a gang or a task with several GPUs. `is_confined`: it has a user of its own
/// or a container, and may not be able to write to the directory of its attempt.
pub fn with_recorder(mut task: TaskEnv, host: &HostEnv, is_confined: bool) -> TaskEnv {
    if task.gang.is_some() || task.gpus.len() > 1 {
        // `PyTorch` aborts if it cannot create its pipe, and `srun` passes variables on to other workers.
        let prefix = if is_confined {
            Some(PathBuf::from(format!("/tmp/muster-flight-recorder-{}-", task.token)))
        } else {
            task.slurm.is_none().then(|| task.dirs.root.join(FILE_PREFIX))
        };
        switch_on(&mut task.user, &host.passed, prefix.as_deref());
    }
    task
}
