//! The files of the checked shell, and its hidden verb. `muster_shell` decides what runs.

use muster_shell::{FAILURES_FILE, Failure, Purpose, Start, Starter};
use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

pub use muster_shell::VERB;

/// How the names of texts with their checks begin, in the scratch directory.
const SCRIPT: &str = ".muster-text";
/// A longer script is an installer with its archive, and runs as it is.
const SCRIPT_MAX: u64 = 1 << 20;
/// How much of the noted failures is read, from their end.
const NOTED_MAX: u64 = 256 << 10;

/// Writes the scripts of a command, and returns its words.
///
/// # Errors
/// Errors of the file system.
pub fn prepare(start: Start) -> io::Result<Vec<String>> {
    for (path, text) in start.scripts {
        fs::write(&path, text)?;
        // A script may start itself again as another user.
        fs::set_permissions(&path, Permissions::from_mode(0o755))?;
    }
    Ok(start.argv)
}

/// The words for a text that a process of a task starts. `start` chooses them.
///
/// # Errors
/// Errors of the file system.
pub fn in_task(
    purpose: Purpose,
    start: impl FnOnce(Starter<'_>) -> Option<Start>,
) -> io::Result<Option<Vec<String>>> {
    let own = if purpose == Purpose::Task { String::new() } else { format!("-{}", std::process::id()) };
    let script = scratch_dir().join(format!("{SCRIPT}{own}")).display().to_string();
    let muster = crate::own_program::file().ok().map(|path| path.display().to_string());
    start(Starter { purpose, muster: muster.as_deref(), script: &script }).map(prepare).transpose()
}

/// The scratch directory of the task to which this process belongs.
#[must_use]
pub fn scratch_dir() -> PathBuf {
    std::env::var_os("MUSTER_SCRATCH_DIR").map_or_else(std::env::temp_dir, PathBuf::from)
}

/// Where the text with this purpose has failed, if it has ended with `code`.
#[must_use]
pub fn failure(scratch: &Path, purpose: Purpose, code: i32) -> Option<Failure> {
    // The task can replace the file.
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let mut file = File::options().read(true).custom_flags(flags).open(scratch.join(FAILURES_FILE)).ok()?;
    let skipped = file.metadata().ok()?.len().saturating_sub(NOTED_MAX);
    io::Seek::seek(&mut file, io::SeekFrom::Start(skipped)).ok()?;
    let mut noted = Vec::new();
    file.take(NOTED_MAX).read_to_end(&mut noted).ok()?;
    Failure::find(&String::from_utf8_lossy(&noted), purpose, code)
}

/// Removes the files of the checked shell, which are no files of the user.
pub fn remove_files(scratch: &Path) {
    for entry in fs::read_dir(scratch).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(|name| name == FAILURES_FILE || name.starts_with(SCRIPT)) {
            // The task can have replaced it by a directory.
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// The text of a script. `None` if it has none; its shell then reports the reason.
fn script_in(path: &str) -> Option<String> {
    fs::metadata(path).ok().filter(|found| found.is_file() && found.len() <= SCRIPT_MAX)?;
    fs::read_to_string(path).ok().filter(|text| !text.contains('\0'))
}

/// Replaces this process by a `sh -c TEXT`, `sh <<END` or `sh FILE` with checks. The arguments are the name of a
/// purpose, and the command. Returns the exit code of a shell whose command cannot start.
#[must_use]
pub fn run(args: &[OsString]) -> u8 {
    let Err(error) = replace_process(args);
    let program = args.get(1).map(|name| name.to_string_lossy()).unwrap_or_default();
    let _ = writeln!(io::stderr(), "muster: cannot start {program:?}: {error}");
    if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 }
}

fn replace_process(args: &[OsString]) -> io::Result<std::convert::Infallible> {
    let [purpose, program, rest @ ..] = args else { return Err(io::ErrorKind::InvalidInput.into()) };
    let purpose = purpose.to_str().and_then(Purpose::of_name).ok_or(io::ErrorKind::InvalidInput)?;
    let words: Option<Vec<&str>> = args[1..].iter().map(|word| word.to_str()).collect();
    let mut unread = None;
    let read = |path: Option<&str>| match path {
        Some(path) => script_in(path),
        None => io::read_to_string(io::stdin()).map_err(|error| unread = Some(error)).ok(),
    };
    let checked = in_task(purpose, |starter| starter.in_task(&words?, read))?;
    // The input is used up, so a plain shell would succeed without its text.
    if let Some(error) = unread {
        return Err(error);
    }
    Err(match checked.as_deref() {
        Some([checked, rest @ ..]) => Command::new(checked).args(rest).exec(),
        // Its variables have made it another command, or it has no text.
        _ => Command::new(program).args(rest).exec(),
    })
}
