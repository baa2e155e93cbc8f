//! Sends the signals of a stop to the processes of an attempt.
//!
//! A signal must reach the program that saves, wherever it is in the process tree, and must not
//! disturb it meanwhile:
//!
//! - Programs such as `timeout` and `setsid` give their child a process group of its own, so each
//!   process is signalled on its own.
//! - The helpers of a program that handles the signal, such as the workers of a data loader, do not get
//!   it. Without them, the program could not save.
//! - Launchers such as `mpirun` do not get it while a program below them handles it. They would kill
//!   that program shortly after.
//! - What only reads the output of such a program, such as `tee`, does not get it either. A script that
//!   reads it gets the signal when the program has ended. Without a reader, the program would fail
//!   at its next output.

use std::collections::HashSet;

use super::process_tree::{PYTHON_WORKERS, Tree, command_line, is_suspended, readers};

/// Whether every process must expect this signal. Other signals are only for programs that have a
/// handler for them.
#[must_use]
pub fn is_general(signal: i32) -> bool {
    matches!(signal, libc::SIGTERM | libc::SIGINT | libc::SIGKILL)
}

/// Sends a signal to the programs that handle it, while the others continue.
pub fn ask(pids: &[i32], signal: i32) {
    send(&asked(pids, &Tree::read(pids, signal)), signal);
}

/// Sends a user's signal. If programs handle it, the shells around them must not die of it. Otherwise
/// the user wants its default action, which for SIGCONT a handler does not replace.
pub fn deliver(pids: &[i32], signal: i32) {
    if signal != libc::SIGCONT && any_is_asked(pids, signal) {
        ask(pids, signal);
    } else {
        end_all(pids, signal);
    }
}

/// Whether [`ask`] would reach a program.
#[must_use]
pub fn any_is_asked(pids: &[i32], signal: i32) -> bool {
    !asked(pids, &Tree::read(pids, signal)).is_empty()
}

/// Sends a signal to the programs that handle it, and ends the shells around them. Otherwise, these
/// would continue with the next line of their script when the program has saved and ended, and publish
/// an unfinished result. Returns false if no program handles the signal.
pub fn ask_to_end(pids: &[i32], signal: i32) -> bool {
    let tree = Tree::read(pids, signal);
    let asked = asked(pids, &tree);
    let readers = readers(pids, &tree);
    let is_around = |pid: &i32| {
        tree.is_shell(*pid) && !tree.handles(*pid) && tree.is_above_program(*pid) && !readers.contains(pid)
    };
    // First the shells, because a program may end at once.
    send(&pids.iter().copied().filter(is_around).collect::<Vec<_>>(), libc::SIGTERM);
    send(&asked, signal);
    !asked.is_empty()
}

fn asked(pids: &[i32], tree: &Tree) -> Vec<i32> {
    let is_asked = |pid: &i32| tree.handles(*pid) && !tree.is_helper(*pid) && !tree.is_launcher(*pid);
    pids.iter().copied().filter(is_asked).collect()
}

/// Sends a signal to all processes that do not have it yet, except to those that a program needs while
/// it handles the signal. `done` has the processes that got it, and those that end by themselves
/// after the program. Call this again when a process has ended: helpers without their program get
/// the signal then. Returns the processes that the signal has killed.
pub fn end(pids: &[i32], signal: i32, done: &mut HashSet<i32>) -> Vec<i32> {
    let tree = Tree::read(pids, signal);
    // What a shell with a trap has started since it got the signal is part of its trap, which may save.
    let trapped: HashSet<i32> = done.iter().copied().filter(|pid| tree.is_trapped(*pid)).collect();
    let launchers = pids.iter().copied().filter(|pid| tree.is_launcher(*pid) && tree.is_above_program(*pid));
    let (scripts, readers): (HashSet<i32>, HashSet<i32>) =
        readers(pids, &tree).into_iter().partition(|pid| tree.is_above_handler(*pid));
    done.extend(launchers.chain(readers));
    let is_in_trap = |pid: i32| tree.ancestors(pid).any(|ancestor| trapped.contains(&ancestor));
    let is_due = |pid: &i32| {
        !done.contains(pid) && !scripts.contains(pid) && !tree.is_helper(*pid) && !is_in_trap(*pid)
    };
    let ended: Vec<i32> = pids.iter().copied().filter(is_due).collect();
    send(&ended, signal);
    done.extend(&ended);
    ended.into_iter().filter(|pid| tree.is_killed(*pid)).collect()
}

/// Whether a general signal would kill the process at once.
#[must_use]
pub fn kills(pid: i32, signal: i32) -> bool {
    Tree::read(&[pid], signal).is_killed(pid)
}

/// Sends a signal to all processes.
pub fn end_all(pids: &[i32], signal: i32) {
    send(pids, signal);
}

/// Continues the processes that SIGSTOP or a terminal has stopped. They would not handle any signal.
/// The others do not get SIGCONT, because they may have a handler for it.
pub fn wake(pids: &[i32]) {
    send(&pids.iter().copied().filter(|pid| is_suspended(*pid)).collect::<Vec<_>>(), libc::SIGCONT);
}

/// Whether `signal` stops a program in the middle of a script. The script runs in a shell that is the
/// `first` process, or that has only shells and launchers above it.
#[must_use]
pub fn cuts_script(pids: &[i32], first: i32, signal: i32) -> bool {
    let tree = Tree::read(pids, signal);
    pids.iter().any(|pid| tree.is_stopped(*pid, signal) && tree.is_in_script(*pid, first))
}

/// Whether a process that handles `signal` is among them.
#[must_use]
pub fn any_handles(pids: &[i32], signal: i32) -> bool {
    let tree = Tree::read(pids, signal);
    pids.iter().any(|pid| tree.handles(*pid))
}

/// The processes that handle `signal`, without their helpers. The stop continues when one of them has
/// ended.
#[must_use]
pub fn receivers(pids: &[i32], signal: i32) -> Vec<i32> {
    let tree = Tree::read(pids, signal);
    pids.iter().copied().filter(|pid| tree.handles(*pid) && !tree.is_helper(*pid)).collect()
}

/// Whether one of the `programs` of an attempt handles one of the signals, so that it can
/// save before it ends. The workers of a data loader do not count: they only end. Blocks.
#[must_use]
pub fn can_save(programs: &[i32], signals: [i32; 2]) -> bool {
    let members = muster_isolation::guest::visitors::without(programs);
    let is_worker = |pid: i32, tree: &Tree| {
        let line = command_line(pid);
        PYTHON_WORKERS.iter().any(|part| line.contains(part))
            // A shell's own `( … )` has the same command line, and a trap in it can save.
            || !tree.is_shell(pid)
                && tree.parent(pid).is_some_and(|parent| command_line(parent) == line)
    };
    signals.into_iter().any(|signal| {
        let tree = Tree::read(&members, signal);
        members.iter().any(|pid| tree.handles(*pid) && !is_worker(*pid, &tree))
    })
}

fn send(pids: &[i32], signal: i32) {
    for pid in pids.iter().filter(|pid| **pid > 0) {
        // SAFETY: kill has no preconditions. The kernel gives an ID again only after it has used
        // all others, so the ID still belongs to the listed process or to none.
        unsafe { libc::kill(*pid, signal) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trap_in_a_subshell_can_save() {
        use std::io::{BufRead, BufReader};
        use std::process::{Command, Stdio};

        let script = "(trap 'exit 0' TERM; echo ready; while :; do sleep 0.01; done); true";
        let mut shell = Command::new("sh").args(["-c", script]).stdout(Stdio::piped()).spawn().unwrap();
        let mut ready = String::new();
        BufReader::new(shell.stdout.take().unwrap()).read_line(&mut ready).unwrap();
        let programs = muster_host::attempt_processes::AttemptProcesses::of(shell.id()).visible().programs;
        let can = can_save(&programs, [libc::SIGTERM, libc::SIGUSR1]);
        send(&programs, libc::SIGKILL);
        shell.kill().unwrap();
        shell.wait().unwrap();
        assert!(can);
    }
}
