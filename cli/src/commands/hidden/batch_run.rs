//! `muster batch-run`: a hidden verb, with which this program runs the script of a batch job.

use std::ffi::OsString;
use std::process::ExitCode;

/// Runs the script in `args`, and returns its exit code.
pub fn run(args: impl Iterator<Item = OsString>) -> ExitCode {
    let code = muster_worker::batch::run(args);
    ExitCode::from(u8::try_from(code).unwrap_or(muster_client::failure::REFUSED))
}
