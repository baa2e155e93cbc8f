//! `muster shim`: a hidden verb that agents start. It runs before any other code of this program.

use std::ffi::OsString;
use std::process::ExitCode;

/// Runs this process as the shim of a worker.
pub fn run(args: impl Iterator<Item = OsString>) -> ExitCode {
    let outcome =
        muster_worker::shim::Options::parse(args).and_then(|options| muster_worker::shim::run(&options));
    outcome.unwrap_or_else(|error| {
        muster_client::output::talk(&format!("error: {error}"));
        ExitCode::from(muster_client::failure::REFUSED)
    })
}
