//! What the shim knows about guests: how one is started, and which are visitors.
//!
//! Visitors are guests, with their descendants, that are not part of the task. A shell must not take the signal that
//! asks the task to save, and must not delay a stop. Visitors are recognised by the name of the guest, so that
//! the shim and the first process of a container need no list of them.

use muster_host::processes::stat;
use std::collections::HashMap;
use std::ffi::CStr;

use muster_host::environ::Environ;

/// The hidden verb of `muster` that is a guest. Its socket is its standard output.
pub const VERB: &str = "guest";
/// A guest gets the variables of the task with this prefix. Otherwise `LD_PRELOAD` and the like would apply to it.
pub const PREFIX: &str = "TASK_";
const VISITOR: &CStr = c"muster-guest";
const STEP: &CStr = c"muster-step";

/// The environment of a guest in a task with these variables.
#[must_use]
pub fn environment(task: &Environ) -> Environ {
    task.iter().map(|(name, value)| (format!("{PREFIX}{name}"), value)).collect()
}

fn set_name(name: &CStr) {
    // SAFETY: the call only has a number and a text as arguments.
    unsafe { libc::prctl(libc::PR_SET_NAME, name.as_ptr()) };
}

/// Makes this process a visitor. Call it in the main thread.
pub fn be_visitor() {
    set_name(VISITOR);
}

/// Makes this process a part of the task. Call it in the main thread.
pub fn be_step() {
    set_name(STEP);
}

/// The parent of a process, and whether the process is the guest of a visitor. `None` if it has ended.
fn read(pid: i32) -> Option<(i32, bool)> {
    let stat = stat(pid.cast_unsigned())?;
    Some((stat.ppid, stat.comm.as_bytes() == VISITOR.to_bytes()))
}

/// The processes among `pids` that are not visitors.
#[must_use]
pub fn without(pids: &[i32]) -> Vec<i32> {
    let all: HashMap<i32, (i32, bool)> = pids.iter().filter_map(|pid| Some((*pid, read(*pid)?))).collect();
    let is_visitor = |pid: i32| {
        let mut at = pid;
        // A reused ID could make a cycle.
        for _ in 0..=all.len() {
            match all.get(&at) {
                Some((_, true)) => return true,
                Some((parent, false)) => at = *parent,
                None => break,
            }
        }
        read(at).is_some_and(|(_, is_guest)| is_guest)
    };
    pids.iter().copied().filter(|pid| !is_visitor(*pid)).collect()
}

/// Asks the guests to end if `pids` are only visitors. Returns whether they are.
#[must_use]
pub fn dismiss(pids: &[i32]) -> bool {
    let are_alone = without(pids).is_empty();
    for pid in pids.iter().filter(|pid| are_alone && read(**pid).is_some_and(|(_, is_guest)| is_guest)) {
        // SAFETY: kill has no preconditions, and the process has just been read.
        unsafe { libc::kill(*pid, libc::SIGTERM) };
    }
    are_alone
}
