//! The ends of attempts in containers. The shim knows only the exit of the engine, so the first process of
//! the container records that of the program.

use crate::container::detect::one_line;
use crate::container::program::Record;
use crate::run::prepare::Preparer;
use crate::secrets::masking::Masking;
use crate::shim::client::{AttemptDirs, Exit, ExitStatus};
use muster_model::jobs::attempt::{EXIT_SAVED, Outcome};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::cause_kind::Unstarted;
use std::io::{Read, Seek, SeekFrom};

/// The part of the log of an engine that is searched for the reason of its failure.
const TEXT_MAX: i64 = 4_096;
/// Exit codes of engines for their own failures. Podman exits with 127 if its `conmon` was killed.
const ENGINE_CODES: [i32; 3] = [ENGINE_FAILED, 126, 127];
const ENGINE_FAILED: i32 = 125;

/// The exit of the program instead of that of its engine. Also returns the outcome if the engine did not
/// start the program, which is not charged.
pub(super) fn recorded(preparer: &Preparer, exit: Exit) -> (Exit, Option<Outcome>) {
    let dirs = preparer.dirs.of(exit.token);
    let Some(record) = Record::of(&dirs.root) else { return (exit, None) };
    // What an engine leaves after its own end are containers that it could not remove.
    if exit.stopped || exit.fenced || !is_engine_done(exit.status, record.status) {
        preparer.uncontain(exit.token);
    }
    let is_ordered = exit.stopped || exit.fenced || exit.oom;
    if !record.has_started && !is_ordered {
        if let Some(containers) = &preparer.containers {
            containers.images.forget();
        }
        let (kind, program) = record.kind.unwrap_or((CauseKind::Launch, None));
        let own = record.failure.map(|detail| Unstarted { program, ..kind.because(detail) });
        let reason = own.unwrap_or_else(|| CauseKind::Engine.because(failure(&dirs, exit.status)));
        return (exit, Some(Outcome::Launch(reason)));
    }
    (merged(exit, &record), None)
}

/// Whether the engine has ended normally, which includes the removal of its container. It then passes on
/// the exit code of the first process.
fn is_engine_done(engine: ExitStatus, program: Option<ExitStatus>) -> bool {
    let code = match program {
        Some(ExitStatus::Code(code)) => code,
        Some(ExitStatus::Signal(signal)) => signal.saturating_add(128),
        None => return false,
    };
    engine == ExitStatus::Code(code) && !ENGINE_CODES.contains(&code)
}

fn merged(exit: Exit, record: &Record) -> Exit {
    // Docker exits with its own code if it loses its service, while the container still runs.
    let is_cut_off = exit.status == ExitStatus::Code(ENGINE_FAILED);
    let is_engine_killed =
        (is_cut_off || matches!(exit.status, ExitStatus::Signal(_))) && !exit.stopped && !exit.fenced;
    let status = match record.status {
        // The shim has then sent SIGTERM to the program, which may exit with 0 before its work is done.
        _ if is_engine_killed => exit.status,
        // The shim knows that a stop has cut the script.
        Some(ExitStatus::Code(0)) if exit.status == ExitStatus::Code(EXIT_SAVED) => exit.status,
        Some(status) => status,
        None => killed(exit.status),
    };
    let (max_rss_bytes, cpu_usec) = record.usage.unwrap_or((exit.max_rss_bytes, exit.cpu_usec));
    Exit { status, oom: exit.oom || record.oom, max_rss_bytes, cpu_usec, ..exit }
}

/// The end of a container without a record: a signal has killed its first process.
fn killed(status: ExitStatus) -> ExitStatus {
    match status {
        ExitStatus::Code(code) if code > 128 => ExitStatus::Signal(code - 128),
        status => status,
    }
}

/// Why the engine has not started the program: the last line that it has printed.
fn failure(dirs: &AttemptDirs, status: ExitStatus) -> String {
    let read = || {
        let mut file = std::fs::File::open(dirs.stderr()).ok()?;
        let _ = file.seek(SeekFrom::End(-TEXT_MAX));
        let mut text = Vec::new();
        file.read_to_end(&mut text).ok()?;
        Some(Masking::of(&dirs.root).quote(one_line(&String::from_utf8_lossy(&text))))
    };
    let text =
        read().filter(|text| !text.is_empty()).unwrap_or_else(|| format!("the engine ended with {status}"));
    format!("cannot start the container: {}", text.strip_prefix("Error: ").unwrap_or(&text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exit(status: ExitStatus) -> Exit {
        Exit {
            token: 7,
            status,
            oom: false,
            fenced: false,
            stopped: false,
            started_boot_ms: 0,
            ended_boot_ms: 0,
            started_wall_ms: 0,
            ended_wall_ms: 0,
            max_rss_bytes: 1,
            cpu_usec: 1,
        }
    }

    #[test]
    fn exit_of_a_contained_program_replaces_that_of_its_engine() {
        use ExitStatus::{Code, Signal};
        for (engine, program, expected) in [
            (Code(3), Some(Code(3)), Code(3)),
            (Code(125), Some(Code(125)), Code(125)),
            (Code(125), Some(Code(0)), Code(125)),
            (Code(127), Some(Code(0)), Code(0)),
            (Code(143), Some(Signal(15)), Signal(15)),
            (Code(143), Some(Code(143)), Code(143)),
            (Code(EXIT_SAVED), Some(Code(0)), Code(EXIT_SAVED)),
            (Code(137), None, Signal(9)),
            (Signal(9), None, Signal(9)),
            (Signal(9), Some(Code(0)), Signal(9)),
        ] {
            let record = Record { has_started: true, status: program, ..Record::default() };
            assert_eq!(merged(exit(engine), &record).status, expected, "{engine:?} {program:?}");
        }
        // An ordered stop can kill the engine after the program has ended.
        let record = Record { has_started: true, status: Some(Code(0)), ..Record::default() };
        assert_eq!(merged(Exit { stopped: true, ..exit(Signal(9)) }, &record).status, Code(0));
        let record = Record { oom: true, usage: Some((4_096, 7)), ..Record::default() };
        let merged = merged(exit(Code(137)), &record);
        assert_eq!((merged.oom, merged.max_rss_bytes, merged.cpu_usec), (true, 4_096, 7));
    }

    #[test]
    fn engine_that_did_not_end_normally_may_have_left_its_container() {
        use ExitStatus::{Code, Signal};
        for (engine, program, expected) in [
            (Code(0), Some(Code(0)), true),
            (Code(3), Some(Code(3)), true),
            (Code(143), Some(Signal(15)), true),
            (Code(127), Some(Code(0)), false),
            (Code(127), Some(Code(127)), false),
            (Signal(9), Some(Code(0)), false),
            (Code(137), None, false),
        ] {
            assert_eq!(is_engine_done(engine, program), expected, "{engine:?} {program:?}");
        }
    }

    #[test]
    fn failure_of_an_engine_is_its_last_line() {
        let top = tempfile::tempdir().unwrap();
        let dirs = AttemptDirs::below(top.path(), 7);
        let of = || failure(&dirs, ExitStatus::Code(125));
        assert_eq!(of(), "cannot start the container: the engine ended with exit(125)");
        std::fs::create_dir(&dirs.root).unwrap();
        std::fs::write(dirs.stderr(), "warning\nError: statfs /x: no such file\n\n").unwrap();
        assert_eq!(of(), "cannot start the container: statfs /x: no such file");
    }
}
