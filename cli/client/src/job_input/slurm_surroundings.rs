//! What a script for Slurm finds where it was submitted, and a task of Muster does not: the files of the current
//! directory, and the variables of the shell. Without them, it could succeed with an empty result.

use crate::failure::Failure;
use muster_model::jobs::job_spec::{JobSpec, TaskSpec};
use muster_model::jobs::warning::SpecWarning;
use std::path::Path;

/// Maximum number of words that are searched, and of variables in a warning.
const WORDS_MAX: usize = 10_000;
const NAMES_MAX: usize = 10;
/// The directory of submission, as scripts write it.
const HERE: [&str; 7] =
    ["./", "$PWD/", "${PWD}/", "$SLURM_SUBMIT_DIR/", "${SLURM_SUBMIT_DIR}/", "`pwd`/", "$(pwd)/"];
/// Variables that each task has, or that only describe the shell.
const KNOWN: [&str; 19] = [
    "PATH",
    "HOME",
    "USER",
    "LOGNAME",
    "SHELL",
    "LANG",
    "TZ",
    "TERM",
    "PWD",
    "OLDPWD",
    "SHLVL",
    "HOSTNAME",
    "TMPDIR",
    "IFS",
    "_",
    "MASTER_ADDR",
    "MASTER_PORT",
    "CUDA_VISIBLE_DEVICES",
    "OMP_NUM_THREADS",
];
const KNOWN_BEGINNINGS: [&str; 4] = ["MUSTER_", "SLURM", "SBATCH_", "BASH"];

fn field(task: &TaskSpec) -> String {
    format!("tasks.{}.run", task.name)
}

/// The warning for a script without a directory, of which `here` is the current one.
///
/// # Errors
/// The script uses files of this directory.
pub fn directory(spec: &JobSpec, here: &Path) -> Result<Option<SpecWarning>, Failure> {
    let Some(task) = spec.tasks.first() else { return Ok(None) };
    let command = task.run.typed();
    let command = without_comments(&command);
    if leaves(&command) {
        return Ok(None);
    }
    if let Some(name) = file_here(&command, here) {
        let message = format!(
            "the script uses {name} of the current directory, but no files are sent, and it would start in an empty \
             directory"
        );
        return Err(Failure::new("FILES_NOT_SENT", message).hint(
            "add `--workdir .` before the script; if the directory is on a shared file system, begin the script with \
             `cd` and its path instead",
        ));
    }
    // The check of the job has a warning for this variable, with its line.
    let is_named = command.contains("SLURM_SUBMIT_DIR");
    let message = "the script starts in an empty directory, and not in the current one as on Slurm: add `--workdir .` \
                   before the script to send your files, or `cd` to a shared directory in the script. \
                   Files that it writes there are kept";
    Ok((!is_named).then(|| SpecWarning { field: field(task), message: message.to_owned() }))
}

fn without_comments(command: &str) -> String {
    let lines = command.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.map(|line| format!("{line}\n")).collect()
}

fn words(command: &str) -> impl Iterator<Item = &str> {
    let is_end = |c: char| c.is_whitespace() || "\"';|&<>=,".contains(c);
    command.split(is_end).filter(|word| !word.is_empty()).take(WORDS_MAX)
}

/// Whether the script goes to a directory of its own.
fn leaves(command: &str) -> bool {
    let mut words = words(command);
    while let Some(word) = words.next() {
        if word != "cd" {
            continue;
        }
        let to = words.next().unwrap_or("~");
        let stays = ["PWD", "SLURM_SUBMIT_DIR"].into_iter().any(|name| to.contains(name));
        if !stays && to.starts_with(['/', '~', '$']) {
            return true;
        }
    }
    false
}

/// The first word that is a relative path to something in `here`, also with wildcards.
fn file_here(command: &str, here: &Path) -> Option<String> {
    words(command).find(|word| is_here(word, here)).map(str::to_owned)
}

fn is_here(word: &str, here: &Path) -> bool {
    let relative = HERE.iter().find_map(|start| word.strip_prefix(start));
    let path = relative.unwrap_or(word).trim_end_matches(['`', ')', '}']);
    let is_path = relative.is_some() || path.contains(['.', '/', '*']);
    if !is_path || path.is_empty() || path.starts_with(['-', '/', '~', '$', '.']) {
        return false;
    }
    match path.find(['*', '?', '[', '$', '{']) {
        None => here.join(path).exists(),
        Some(at) => {
            // The part with wildcards is compared only up to the first one.
            let (dir, name) = path[..at].rsplit_once('/').unwrap_or(("", &path[..at]));
            let end = path.rsplit(['*', '?', ']', '}']).next().filter(|end| !end.contains(['/', '$']));
            let entries = std::fs::read_dir(here.join(dir)).into_iter().flatten().flatten();
            let mut names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
            names.any(|found| {
                !found.starts_with('.') && found.starts_with(name) && found.ends_with(end.unwrap_or_default())
            })
        }
    }
}

/// The warning about variables of this shell that a script reads and does not set. `names`: those that the
/// shell has. Values are never read.
pub fn variables(spec: &JobSpec, names: impl Iterator<Item = String>) -> Option<SpecWarning> {
    let task = spec.tasks.first()?;
    let command = task.run.typed();
    let command = without_comments(&command);
    let is_known = |name: &str| {
        KNOWN.contains(&name) || KNOWN_BEGINNINGS.iter().any(|beginning| name.starts_with(beginning))
    };
    let is_set =
        |name: &str| [&spec.env, &spec.common(task).env].into_iter().any(|env| env.contains_key(name));
    let mut read: Vec<String> =
        names.filter(|name| !is_known(name) && !is_set(name) && reads(&command, name)).collect();
    read.sort_unstable();
    if read.is_empty() {
        return None;
    }
    let options: Vec<String> = read.iter().take(NAMES_MAX).map(|name| format!("--env {name}")).collect();
    let message = format!(
        "the script reads variables of this shell, which Slurm would pass on: add `{}` before the script",
        options.join(" ")
    );
    Some(SpecWarning { field: field(task), message })
}

/// Whether a command reads a variable before it sets it.
fn reads(command: &str, name: &str) -> bool {
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    for (at, _) in command.match_indices(name) {
        let (before, after) = (&command[..at], &command[at + name.len()..]);
        if before.ends_with(is_part) || after.starts_with(is_part) {
            continue;
        }
        let in_program = before.trim_end_matches(['"', '\'', ' ']);
        let is_read = before.ends_with(['$', '{'])
            || ["environ[", "getenv(", "environ.get(", "ENV["].iter().any(|call| in_program.ends_with(call));
        if is_read {
            return true;
        }
        // In `A=$A:x`, the old value is read first.
        let value =
            after.strip_prefix('=').map(|value| value.split([' ', ';', '\n']).next().unwrap_or_default());
        let last = before.split_whitespace().next_back().unwrap_or_default();
        if value.is_some_and(|value| !reads(value, name)) || ["for", "read", "-r"].contains(&last) {
            return false;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::script::parse_script;
    use muster_job_file::{RunOptions, check};

    fn spec(script: &str) -> JobSpec {
        let text = format!("#!/bin/bash\n#SBATCH -c 2\n{script}\n");
        let script = parse_script(text.as_bytes(), "x.sh", true, &RunOptions::default()).unwrap();
        check(&script.job, None).unwrap().spec
    }

    #[test]
    fn slurm_script_that_uses_files_here_is_refused_without_a_workdir() {
        let here = std::env::temp_dir().join(format!("muster-here-{}", std::process::id()));
        std::fs::create_dir_all(here.join("data")).unwrap();
        std::fs::create_dir_all(here.join("masks")).unwrap();
        std::fs::write(here.join("data/a.csv"), "").unwrap();
        std::fs::write(here.join("train.py"), "").unwrap();
        for (script, name) in [
            ("cat data/*.csv | wc -l", Some("data/*.csv")),
            ("python3 sum.py --in \"$PWD/masks\"", Some("$PWD/masks")),
            ("cd $SLURM_SUBMIT_DIR\npython3 train.py", Some("train.py")),
            ("cd data && cat ./a$N.csv; ./train.py", Some("./train.py")),
            ("cat data/part-$SLURM_ARRAY_TASK_ID.csv", None),
            ("cat *.txt other.csv; echo masks", None),
            ("cd /shared/x && python3 train.py", None),
            ("cd ~/x\npython3 train.py", None),
            ("# python3 train.py\ntrue", None),
        ] {
            let found = directory(&spec(script), &here);
            match name {
                Some(name) => {
                    let failure = found.unwrap_err();
                    assert!(failure.message.contains(&format!("uses {name} of")), "{failure:?}");
                    assert!(failure.hint.unwrap().contains("`--workdir .`"), "{script}");
                }
                None => assert_eq!(found.unwrap().is_some(), !script.starts_with("cd"), "{script}"),
            }
        }
        std::fs::remove_dir_all(here).unwrap();
    }

    #[test]
    fn slurm_script_that_reads_variables_of_the_shell_gets_their_options() {
        let found = |script: &str| {
            let names = ["DATA", "MODEL", "PATH", "MODE", "LIBS", "SEED"].map(str::to_owned);
            variables(&spec(script), names.into_iter()).map(|warning| warning.message)
        };
        let message = found("python3 a.py $DATA ${MODEL:-x} $PATH").unwrap();
        assert!(message.contains("add `--env DATA --env MODEL` before"), "{message}");
        assert!(found("export LIBS=$LIBS:/x\necho $LIBS").unwrap().contains("`--env LIBS`"));
        assert!(found("python3 -c 'import os; os.environ[\"SEED\"]'").unwrap().contains("`--env SEED`"));
        for script in
            ["MODE=1\necho $MODE", "for SEED in 1 2; do echo $SEED; done", "# $DATA", "echo DATA $MODELS"]
        {
            assert_eq!(found(script), None, "{script}");
        }
    }
}
