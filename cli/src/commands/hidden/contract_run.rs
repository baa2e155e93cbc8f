//! `muster contract-run`: a hidden verb, with which this program runs a task and then checks its outputs.

use std::ffi::OsString;
use std::process::ExitCode;

/// Runs the program in `args`, and returns its exit code.
pub fn run(args: impl Iterator<Item = OsString>) -> ExitCode {
    let code = muster_worker::contract::run(args);
    ExitCode::from(u8::try_from(code).unwrap_or(muster_client::failure::REFUSED))
}
