//! The next step after a failure, where its cause alone decides it.

use super::interpreter;
use std::path::Path;

/// Commands that only a shell has. Some systems also have a program with the name, which then runs.
const SHELL_COMMANDS: [&str; 28] = [
    ".", "[[", "alias", "bg", "break", "case", "cd", "command", "declare", "eval", "exec", "exit", "export",
    "fg", "for", "if", "local", "read", "return", "set", "shift", "source", "trap", "ulimit", "umask",
    "unset", "until", "while",
];

/// What to change after this cause. `None` if the output of the program tells more.
pub(crate) fn remedy(cause: &str, worker: &str) -> Option<String> {
    let program = |end: &str| cause.strip_prefix("launch(program \"")?.strip_suffix(end);
    if is_shell_command(cause) {
        return Some("the command is executed without a shell; use `sh -c '…'`".to_owned());
    }
    if let Some(builtin) = program("\" not found)").filter(|program| SHELL_COMMANDS.contains(program)) {
        return Some(format!("`{builtin}` is a command of the shell; use `sh -c '{builtin} …'`"));
    }
    if let Some(hint) = program("\" not found)").and_then(misplaced) {
        return Some(hint);
    }
    if program("\" not found)").is_some_and(|program| program.contains('/') && !program.starts_with('/')) {
        return Some(
            "the command starts in an empty directory; `--workdir .` (`workdir: .` in a job file) sends your \
             files"
                .to_owned(),
        );
    }
    if program("\" not found)").is_some() {
        let worker = if worker.is_empty() { "the worker" } else { worker };
        let path = if searched_program(cause).is_some() { " and the task's PATH" } else { "" };
        return Some(format!("check the spelling{path}, or install the program on {worker}"));
    }
    if let Some(program) = program("\" is not executable)") {
        return Some(not_executable(program));
    }
    if let Some(program) = program("\" is not executable in the container)") {
        let interpreter = interpreter::of(program);
        return Some(format!(
            "make it executable in the image or mount, or name its interpreter, as in `{interpreter} {program}`"
        ));
    }
    // An output that was written but not stored has a reason after its name.
    let output = cause.strip_prefix("contract(output: ").and_then(|text| text.strip_suffix(')'));
    if output.is_some_and(|output| !output.contains(": ")) {
        return Some("write the file to $MUSTER_OUTPUT_DIR, not to the current directory".to_owned());
    }
    match cause {
        "oom" => Some("raise its memory (`--memory` or `resources.memory`)".to_owned()),
        "timeout" => Some("raise its time limit (`--time` or `timeout`)".to_owned()),
        _ => None,
    }
}

/// The next step if the first word of a command is an option or sets a variable.
fn misplaced(word: &str) -> Option<String> {
    if word.starts_with('-') {
        return Some(format!("`{word}` is taken as the program; options of `muster run` come before `--`"));
    }
    let (name, _) = word.split_once('=')?;
    let is_variable = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    is_variable.then(|| format!("set the variable {name} with `--env` (`env` in a job file)"))
}

/// The next step for a program that is not executable. A worker reports a directory in the same words, so
/// the same path on this machine decides.
fn not_executable(program: &str) -> String {
    if !program.contains('/') {
        return format!(
            "check that `{program}` in the task's PATH is an executable file and no directory, and that the \
             task can read each directory of PATH"
        );
    }
    let (path, interpreter) = (Path::new(program), interpreter::of(program));
    if path.is_dir() {
        return format!("`{program}` is a directory; name a program in it");
    }
    let doubt = if path.exists() { "" } else { "; if it is a directory, name a program in it" };
    format!("run `chmod +x {program}`, or name its interpreter, as in `{interpreter} {program}`{doubt}")
}

/// The hint for a job that replaces `PATH`, and whose program is not in it.
pub(crate) fn own_path_hint(cause: &str) -> Option<String> {
    let program = searched_program(cause)?;
    Some(format!(
        "hint: `{program}` is not in the PATH of --env, which replaces that of the worker; add its \
         directory, or give its whole path"
    ))
}

/// The hint for a job with a `workdir` whose program was searched only in `PATH`. The files of the job are
/// not known here.
pub(crate) fn shipped_program_hint(cause: &str) -> Option<String> {
    let program = searched_program(cause)?;
    Some(format!("hint: if `{program}` is a file in the working directory, write `./{program}`"))
}

/// The program that was searched in `PATH` and not found.
fn searched_program(cause: &str) -> Option<&str> {
    let program = cause.strip_prefix("launch(program \"")?.strip_suffix("\" not found)")?;
    let is_name = !program.contains('/') && !is_shell_command(cause) && !SHELL_COMMANDS.contains(&program);
    is_name.then_some(program)
}

/// Whether the cause is a program that was not found because its name is a command for a shell.
fn is_shell_command(cause: &str) -> bool {
    let program = cause.strip_prefix("launch(program \"").and_then(|text| text.strip_suffix("\" not found)"));
    program.is_some_and(|program| program.contains([' ', ';', '|', '&', '<', '>', '$']))
}
