//! Warnings about files beside the job file: those that a command needs although no directory is shipped, and
//! scripts with `#SBATCH` lines, which only a submission of the script itself reads.

use muster_model::jobs::job_spec::JobSpec;
use muster_model::jobs::warning::SpecWarning;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Maximum number of tasks and of words in a command that are searched.
const TASKS_MAX: usize = 100;
const WORDS_MAX: usize = 10_000;
/// Maximum number of bytes of a script that are searched for directives.
const HEAD_MAX: u64 = 64 << 10;
/// A file with a zero among this number of first bytes is no script.
const BINARY_WITHIN: usize = 128;

/// One warning for each task of a job without `workdir` that names a file in `dir`.
pub fn warnings(spec: &JobSpec, dir: &Path) -> Vec<SpecWarning> {
    let named = spec.tasks.iter().take(TASKS_MAX).filter_map(|task| {
        let file = file_in(&task.run.typed(), dir)?;
        let message = format!(
            "{file} is beside the job file and is not shipped: add `workdir: .`, in scripts `#MUSTER --workdir .`"
        );
        Some(SpecWarning { field: format!("tasks.{}.run", task.name), message })
    });
    named.collect()
}

/// One warning for each task that runs a script in `dir` with `#SBATCH` lines.
pub fn unread_directives(spec: &JobSpec, dir: &Path) -> Vec<SpecWarning> {
    let named = spec.tasks.iter().take(TASKS_MAX).filter_map(|task| {
        let message = of_directives(&script_in(&task.run.typed(), dir)?);
        Some(SpecWarning { field: format!("tasks.{}.run", task.name), message })
    });
    named.collect()
}

/// The warning about a script with `#SBATCH` lines.
pub fn of_directives(script: &str) -> String {
    format!(
        "the `#SBATCH` lines of {script} have no effect here: write its CPUs, GPUs and time limit for this task, or \
         submit the script itself with `muster submit --compat slurm --workdir . {script}`"
    )
}

/// The first word of a command that is a script in `dir` with `#SBATCH` lines.
pub fn script_in(command: &str, dir: &Path) -> Option<String> {
    let has_directives = |word: &&str| {
        let path = dir.join(word);
        // To open a named pipe would wait for its writer.
        if word.is_empty() || !path.is_file() {
            return false;
        }
        head_of_script(&path).is_some_and(|head| head.lines().any(|line| line.starts_with("#SBATCH")))
    };
    words(command).find(has_directives).map(str::to_owned)
}

/// The beginning of a file. `None` if it cannot be read, or is binary, as most programs are.
fn head_of_script(path: &Path) -> Option<String> {
    let mut file = File::open(path).ok()?.take(HEAD_MAX);
    let mut head = vec![0; BINARY_WITHIN];
    let length = file.read(&mut head).ok()?;
    head.truncate(length);
    if head.contains(&0) {
        return None;
    }
    file.read_to_end(&mut head).ok()?;
    Some(String::from_utf8_lossy(&head).into_owned())
}

fn words(command: &str) -> impl Iterator<Item = &str> + Clone {
    command.split(|c: char| c.is_whitespace() || "\"';|&()<>=".contains(c)).take(WORDS_MAX)
}

/// The first word of a command that is a file in `dir`. `None` if the command changes its directory.
pub fn file_in(command: &str, dir: &Path) -> Option<String> {
    let mut words = words(command);
    if words.clone().any(|word| word == "cd") {
        return None;
    }
    let is_path = |word: &&str| word.contains(['.', '/']) && !word.starts_with(['-', '/', '$', '~', '.']);
    let is_file = |word: &&str| {
        let word = word.trim_start_matches("./");
        is_path(&word) && dir.join(word).is_file()
    };
    words.find(is_file).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_that_runs_a_script_for_slurm_is_found() {
        let dir = std::env::temp_dir().join(format!("muster-directives-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(dir.join("split.sh"), "#!/bin/bash\n#SBATCH -n 8\nsrun a\n").unwrap();
        std::fs::write(dir.join("plain.sh"), "#!/bin/bash\necho '#SBATCH'\n").unwrap();
        std::fs::write(dir.join("late.sh"), format!("#{}\n#SBATCH -n 8\n", "-".repeat(500))).unwrap();
        std::fs::write(dir.join("program"), "ELF\0\n#SBATCH -n 8\n").unwrap();
        for (command, script) in [
            ("bash late.sh", Some("late.sh")),
            ("./program", None),
            ("bash split.sh 1", Some("split.sh")),
            ("cd . && ./split.sh", Some("./split.sh")),
            ("bash plain.sh", None),
            ("bash other.sh", None),
        ] {
            assert_eq!(script_in(command, &dir).as_deref(), script, "{command}");
        }
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn command_with_a_file_beside_the_job_file_is_found() {
        let dir = std::env::temp_dir().join(format!("muster-beside-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(dir.join("train.py"), "").unwrap();
        for (command, file) in [
            ("python3 train.py --lr 0.1", Some("train.py")),
            ("python3 ./train.py", Some("./train.py")),
            ("sh -c 'python3 \"train.py\"'", Some("train.py")),
            ("python3 other.py", None),
            ("cd /shared/x && python3 train.py", None),
            ("python3 /shared/train.py", None),
        ] {
            assert_eq!(file_in(command, &dir).as_deref(), file, "{command}");
        }
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
