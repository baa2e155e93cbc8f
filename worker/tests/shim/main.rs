//! Tests of the shim as a real process with real tasks: its guarantees when the agent is stopped,
//! killed or missing.
//!
//! This program is also the shim, the agent and the task of its cases, selected by the first
//! argument. A case that needs cgroups prints why it is skipped if the machine has none. No case
//! waits for a fixed time: each waits for an event, a file or the end of a process.

#[path = "../support/bus.rs"]
mod bus;
mod cases;
mod cgroups;
mod cost;
mod directories;
mod isolated;
mod programs;
mod roles;
mod scope;
mod stops;
mod support;
mod too_old;

use std::process::ExitCode;

fn main() -> ExitCode {
    let mut args = std::env::args_os().skip(1);
    match args.next().as_deref().and_then(|role| role.to_str()) {
        Some("shim") => return roles::shim(args),
        Some("shim-without-clone3") => return roles::shim_without_clone3(args),
        Some("client") => return roles::client(args),
        Some("hold") => return roles::hold(args),
        Some("hog") => return roles::hog(),
        Some("escape") => return roles::escape(args),
        Some("old-shim") => return too_old::old_shim(args),
        Some("--version") => return too_old::print_version(),
        _ => {}
    }
    let args = libtest_mimic::Arguments::from_args();
    let mut trials = cases::all();
    trials.push(cost::trial());
    libtest_mimic::run(&args, trials).exit_code()
}
