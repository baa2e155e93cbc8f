//! `muster contract-run`: runs the program of a task and, if it succeeds, the checks of its outputs.
//!
//! The shim signals each process of an attempt itself. This one ignores signals while the program runs, and
//! ends as the program did, so a contract changes neither a stop nor an exit code.

use super::output::{Stamps, check};
use super::{ContractResult, Promised, one_line};
use crate::artifacts::places::is_in_start;
use crate::shim::protocol::{CONTRACTS_FILE, LaunchFailure, VERDICT_FILE};
use anstream::adapter::strip_str;
use muster_contract::Schema;
use muster_host::checked_shell::{failure, in_task, scratch_dir};
use muster_host::file_clock::{FileClock, changed_at};
use muster_host::supervising::{command, end_as, set_signals};
use muster_model::jobs::process::EXIT_ZERO_VARIABLE;
use muster_model::jobs::process::ExitZero;
use muster_portable::schema::schema_in;
use muster_shell::{Failure, Purpose};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::Duration;

/// Exit code if the files of the agent cannot be used.
const UNUSABLE: i32 = 125;
/// How long the output of a check is read after its end. A process that it has left may keep the pipe open.
const OUTPUT_WITHIN: Duration = Duration::from_secs(1);

/// Runs with these arguments: the directory of the attempt, then the program. Returns the exit code.
pub fn run(mut args: impl Iterator<Item = OsString>) -> i32 {
    // SAFETY: the call only has numbers and a text as arguments.
    unsafe { libc::prctl(libc::PR_SET_NAME, c"muster-contract".as_ptr()) };
    let root = PathBuf::from(args.next().unwrap_or_default());
    supervise(&root, &args.collect::<Vec<_>>()).unwrap_or_else(|error| {
        let _ = writeln!(io::stderr(), "muster: cannot check the contracts in {}: {error}", root.display());
        UNUSABLE
    })
}

fn supervise(root: &Path, argv: &[OsString]) -> io::Result<i32> {
    let mut plan: Vec<Promised> = serde_json::from_slice(&std::fs::read(root.join(CONTRACTS_FILE))?)?;
    let mut file = File::options().write(true).open(root.join(VERDICT_FILE))?;
    // Before the program, which may change the files of the workdir.
    let workdir = PathBuf::from(std::env::var_os("MUSTER_WORKDIR").unwrap_or_default());
    let start = std::env::current_dir()?;
    let schemas: Vec<_> = plan
        .iter()
        .map(|one| one.contract.schema.as_ref().map(|source| schema_in(&workdir, source)))
        .collect();
    set_signals(libc::SIG_IGN);
    let verdict = match program(argv) {
        Err(failure) => ContractResult::Unstarted(failure),
        Ok(status) if !status.success() => return Ok(end_as(status)),
        Ok(_) => {
            // If 0 is a success after a stop too, the checks may use the grace period.
            if !std::env::var(EXIT_ZERO_VARIABLE).is_ok_and(|value| value == ExitZero::Done.name()) {
                for signal in [libc::SIGTERM, libc::SIGINT] {
                    // SAFETY: the call only changes this process.
                    unsafe { libc::signal(signal, libc::SIG_DFL) };
                }
            }
            for one in &mut plan {
                if let Some(below) =
                    one.below.as_ref().filter(|below| is_in_start(root, &one.path, &start, below))
                {
                    one.path = start.join(below);
                }
            }
            // The check of one output can change another, so all are compared at the end.
            let stamps: Vec<Stamps> = plan.iter().map(|one| Stamps::of(&one.path, &one.contract)).collect();
            await_coarse_tick(&stamps);
            let changes = plan.iter().zip(&stamps).filter_map(|(one, before)| {
                let violation = one_line(&before.change(&one.path, &one.contract)?);
                Some(ContractResult::Violated { output: one.name.clone(), violation })
            });
            let verdicts = plan.iter().zip(schemas).map(|(one, schema)| verdict(one, schema));
            let fault = verdicts.chain(changes).find(|verdict| *verdict != ContractResult::Holds);
            for (one, stamps) in plan.iter_mut().zip(&stamps) {
                one.seal = Some(super::seal::of(root, stamps));
            }
            let mut sealed = File::options().write(true).truncate(true).open(root.join(CONTRACTS_FILE))?;
            sealed.write_all(&serde_json::to_vec(&plan)?)?;
            fault.unwrap_or(ContractResult::Holds)
        }
    };
    file.write_all(&serde_json::to_vec(&verdict)?)?;
    Ok(0)
}

/// Waits until a write would change the stamps, on a file system with whole seconds.
fn await_coarse_tick(stamps: &[Stamps]) {
    let files = stamps.iter().filter_map(|stamps| stamps.0.keys().next()?.metadata().ok());
    if let Some(clock) = files.map(|found| FileClock::like(changed_at(&found))).find(|it| it.is_coarse()) {
        std::thread::sleep(clock.trusted_after());
    }
}

fn program(argv: &[OsString]) -> Result<ExitStatus, LaunchFailure> {
    let (name, arguments) = argv.split_first().ok_or(LaunchFailure::Empty)?;
    command(name).args(arguments).status().map_err(|error| {
        let program = name.to_string_lossy().into_owned();
        match error.raw_os_error() {
            Some(libc::EACCES | libc::EPERM | libc::EISDIR) => LaunchFailure::NotExecutable { program },
            Some(libc::ENOENT) if program.contains('/') && Path::new(name).is_file() => {
                LaunchFailure::NoInterpreter { program }
            }
            Some(libc::ENOENT | libc::ENOTDIR) => LaunchFailure::NotFound { program },
            _ => LaunchFailure::System { step: "executing the program".into(), error: error.to_string() },
        }
    })
}

fn verdict(promised: &Promised, schema: Option<Result<Schema, String>>) -> ContractResult {
    let Promised { name, path, contract, is_strict, .. } = promised;
    if !path.exists() {
        return ContractResult::Missing(name.clone());
    }
    let checked = schema.transpose().and_then(|schema| check(path, contract, schema.as_ref()));
    match checked
        .and_then(|()| contract.check.as_ref().map_or(Ok(()), |text| run_check(text, path, *is_strict)))
    {
        Ok(()) => ContractResult::Holds,
        Err(violation) => ContractResult::Violated { output: name.clone(), violation: one_line(&violation) },
    }
}

/// Runs the command of a contract. The violation has the last line that it printed.
fn run_check(text: &str, output: &Path, is_strict: bool) -> Result<(), String> {
    let failed = |error: io::Error| format!("cannot run the check: {error}");
    let checked = if is_strict { in_task(Purpose::Check, |starter| starter.text(text)) } else { Ok(None) };
    let argv = checked.map_err(failed)?.unwrap_or_else(|| ["/bin/sh", "-c", text].map(str::to_owned).into());
    let mut shell = command(&argv[0].as_str().into());
    shell.args(&argv[1..]).env("MUSTER_OUTPUT", output);
    let mut child = shell.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(failed)?;
    let errors = child.stderr.take().map(|pipe| copy(pipe, io::stderr()));
    let others = child.stdout.take().map(|pipe| copy(pipe, io::stdout()));
    let status = child.wait().map_err(failed)?;
    let lines = [errors, others].map(|last| last.and_then(|last| last.recv_timeout(OUTPUT_WITHIN).ok()));
    let end = match (status.code(), status.signal()) {
        (Some(0), _) => return Ok(()),
        (Some(code), _) => match failure(&scratch_dir(), Purpose::Check, code) {
            Some(Failure { line, .. }) => format!("exited with code {code} in line {line}"),
            None => format!("exited with code {code}"),
        },
        (None, signal) => format!("was ended by signal {}", signal.unwrap_or_default()),
    };
    let said = lines.into_iter().flatten().find(|line| !line.is_empty());
    Err(format!("the check {end}{}", said.map_or_else(String::new, |line| format!(": {line}"))))
}

/// Copies the output of a check to the log. The channel gets its last line with text.
fn copy(pipe: impl Read + Send + 'static, mut log: impl Write + Send + 'static) -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel();
    // Unsupervised: it copies the output of one check.
    std::thread::spawn(move || {
        let mut pipe = BufReader::new(pipe);
        let mut line = Vec::new();
        let mut last = String::new();
        while pipe.by_ref().take(64 << 10).read_until(b'\n', &mut line).is_ok_and(|count| count > 0) {
            let _ = log.write_all(&line).and_then(|()| log.flush());
            let text = strip_str(&String::from_utf8_lossy(&line)).to_string();
            if !text.trim().is_empty() {
                last = text;
            }
            line.clear();
        }
        let _ = sender.send(last.trim().to_owned());
    });
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_is_quoted_by_its_last_visible_line() {
        let printed = &b"\x1b[31mFAILED\x1b[0m 3 rows\n\x1b[?25h\x1b[0m\n"[..];
        assert_eq!(copy(printed, io::sink()).recv().as_deref(), Ok("FAILED 3 rows"));
    }
}
