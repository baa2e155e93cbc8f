//! `muster slurm-step`: a hidden verb, with which this program is `srun` in the tasks of jobs for Slurm.

use std::ffi::OsString;
use std::process::ExitCode;

/// Runs a step with these arguments, and returns its exit code.
pub fn run(args: impl Iterator<Item = OsString>) -> ExitCode {
    let code = muster_srun::run(args);
    ExitCode::from(u8::try_from(code).unwrap_or(muster_client::failure::REFUSED))
}
