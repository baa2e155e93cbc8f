//! muster: the single binary, with the daemons, the verbs for users and operators, and the shim.
//!
//! Code map: `args` the command line · `commands` one file for each verb, by subject · `config` settings of
//! daemons from file, environment and flags · `data_dir` who uses a data directory · `watch` the option
//! `--watch` · `usage_errors` mistakes on the command line · `allocator` the memory of daemons ·
//! `client_only` the program without the feature `server`.
//!
//! Architecture invariant: this crate makes no decisions about scheduling or state. Local checks
//! use the server's code.

// Doc comments of verbs are their `--help`, so brackets in them are text, not links.
#![allow(rustdoc::broken_intra_doc_links, rustdoc::invalid_html_tags)]
// The whole program uses the rest.
#![cfg_attr(not(feature = "server"), allow(dead_code, unused_imports))]

#[cfg(feature = "server")]
mod allocator;
mod args;
#[cfg(not(feature = "server"))]
mod client_only;
mod commands;
#[cfg(feature = "server")]
mod config;
#[cfg(feature = "server")]
mod daemon_failure;
#[cfg(feature = "server")]
mod data_dir;
mod help;
#[cfg(all(test, feature = "server"))]
mod hints_test;
#[cfg(all(test, feature = "server"))]
mod released_test;
mod usage_errors;
mod watch;

use muster_client::{failure, output};
use std::process::ExitCode;

fn main() -> ExitCode {
    let raw: Vec<std::ffi::OsString> = std::env::args_os().collect();
    output::screen::adapt_to_terminal();
    // Before the first thread starts, because a test may end this process anywhere.
    match muster_failpoint::arm_from_environment() {
        Ok(None) => {}
        Ok(Some(spec)) => output::talk(&format!("warning: {} is set: {spec}", muster_failpoint::VARIABLE)),
        Err(error) => {
            output::talk(&format!("error: {}: {error}", muster_failpoint::VARIABLE));
            return ExitCode::from(failure::USAGE);
        }
    }
    if let Some(code) = muster_slurm::run(&raw) {
        end(code);
    }
    // The shim forks, so it must run before any runtime, thread or parser starts.
    #[cfg(feature = "server")]
    {
        if raw.get(1).is_some_and(|verb| verb == "shim") {
            return commands::hidden::shim::run(raw.into_iter().skip(2));
        }
        if raw.get(1).is_some_and(|verb| verb == muster_worker::container::VERB) {
            return commands::hidden::container_init::run(raw.into_iter().skip(2));
        }
        if raw.get(1).is_some_and(|verb| verb == muster_worker::batch::VERB) {
            return commands::hidden::batch_run::run(raw.into_iter().skip(2));
        }
        if raw.get(1).is_some_and(|verb| verb == muster_worker::contract::VERB) {
            return commands::hidden::contract_run::run(raw.into_iter().skip(2));
        }
        if raw.get(1).is_some_and(|verb| verb == muster_host::checked_shell::VERB) {
            return ExitCode::from(muster_host::checked_shell::run(&raw[2..]));
        }
        if raw.get(1).is_some_and(|verb| verb == muster_portable::score::VERB) {
            let args: Vec<String> = raw[2..].iter().map(|arg| arg.to_string_lossy().into_owned()).collect();
            return ExitCode::from(muster_portable::score::run(&args));
        }
        if let Some(code) = commands::jobs::enter::hidden(&raw) {
            return code;
        }
        if raw.get(1).is_some_and(|verb| verb == muster_srun::VERB) {
            return commands::hidden::slurm_step::run(raw.into_iter().skip(2));
        }
        if raw.get(1).is_some_and(|verb| verb == commands::daemon::death::VERB) {
            let mut raw = raw.into_iter();
            let name = raw.next().unwrap_or_default();
            return commands::daemon::death::stay_dead(name, raw.skip(1));
        }
    }
    let json = output::json_wanted(&raw);
    end(match args::parse(&raw, json).and_then(commands::run) {
        Ok(code) => code,
        Err(failure) => failure.report(json),
    })
}

/// Ends the process without running C++ destructors. Threads of RocksDB may still be working and
/// would find their locks destroyed ("pthread lock: Invalid argument"), so a clean stop would end
/// with SIGABRT. All durable data is already on disk.
fn end(code: u8) -> ! {
    use std::io::Write;
    let _ = std::io::stdout().flush();
    // SAFETY: `_exit` ends the process, so no code runs afterwards.
    unsafe { libc::_exit(i32::from(code)) }
}
