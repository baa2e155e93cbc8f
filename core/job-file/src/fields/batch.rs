//! What a batch job gets from the call of `sbatch` and from the machine of its submitter.

use crate::error::SpecError;
use crate::slurm::options::SBATCH;

/// Variables that stand for options. They override the script, and the command line overrides them.
const VARIABLES: [(&str, &str); 23] = [
    ("SBATCH_ACCOUNT", "account"),
    ("SBATCH_ARRAY_INX", "array"),
    ("SBATCH_CONSTRAINT", "constraint"),
    ("SBATCH_CPUS_PER_GPU", "cpus-per-gpu"),
    ("SBATCH_ERROR", "error"),
    ("SBATCH_EXCLUSIVE", "exclusive"),
    ("SBATCH_EXPORT", "export"),
    ("SBATCH_GPUS", "gpus"),
    ("SBATCH_GPUS_PER_NODE", "gpus-per-node"),
    ("SBATCH_GPUS_PER_TASK", "gpus-per-task"),
    ("SBATCH_GRES", "gres"),
    ("SBATCH_INPUT", "input"),
    ("SBATCH_JOB_NAME", "job-name"),
    ("SBATCH_MEM_PER_CPU", "mem-per-cpu"),
    ("SBATCH_MEM_PER_GPU", "mem-per-gpu"),
    ("SBATCH_MEM_PER_NODE", "mem"),
    ("SBATCH_NO_REQUEUE", "no-requeue"),
    ("SBATCH_OPEN_MODE", "open-mode"),
    ("SBATCH_OUTPUT", "output"),
    ("SBATCH_PARTITION", "partition"),
    ("SBATCH_QOS", "qos"),
    ("SBATCH_SIGNAL", "signal"),
    ("SBATCH_TIMELIMIT", "time"),
];

/// The words after `sbatch`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandLine {
    /// The options that concern the job.
    pub options: Vec<String>,
    /// The path of the script. `None` for `--wrap`, or for stdin.
    pub script: Option<String>,
    pub arguments: Vec<String>,
    pub wrap: Option<String>,
    pub parsable: bool,
    pub quiet: bool,
    pub wait: bool,
    pub test_only: bool,
}

impl CommandLine {
    /// Reads the words. The values of options are checked with those of the script.
    ///
    /// # Errors
    /// An option is unknown or lacks its value, or there is a script and `--wrap`.
    pub fn read(words: &[String]) -> Result<Self, SpecError> {
        let mut line = Self::default();
        let end = SBATCH.read(words, |option, value| {
            match option.name {
                "wrap" => line.wrap = Some(value),
                "parsable" => line.parsable = true,
                "quiet" => line.quiet = true,
                "wait" => line.wait = true,
                "test-only" => line.test_only = true,
                name => line.options.push(option_text(name, &value, option.needs_value())),
            }
            Ok(())
        })?;
        if let Some((script, arguments)) = words.get(end..).and_then(<[String]>::split_first) {
            (line.script, line.arguments) = (Some(script.clone()), arguments.to_vec());
        }
        if line.wrap.is_some() && line.script.is_some() {
            let error = crate::slurm::values::fault("a job has a script or --wrap, not both");
            return Err(error.hint("write the whole command in quotes: --wrap 'python3 a.py'"));
        }
        Ok(line)
    }
}

fn option_text(name: &str, value: &str, needs_value: bool) -> String {
    if value.is_empty() && !needs_value { format!("--{name}") } else { format!("--{name}={value}") }
}

/// The options in the variables `SBATCH_*`.
pub fn options_in(variable: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let option = |(name, option): (&str, &str)| {
        let value = variable(name)?;
        Some(if matches!(option, "exclusive" | "no-requeue") {
            format!("--{option}")
        } else {
            format!("--{option}={value}")
        })
    };
    VARIABLES.into_iter().filter_map(option).collect()
}

/// The surroundings of a submission.
#[derive(Clone, Debug, Default)]
pub struct Submitter {
    /// The current directory. `None` if the job starts in a shipped workdir.
    pub directory: Option<String>,
    pub host: String,
    /// Options of `sbatch` that override those of the script.
    pub options: Vec<String>,
    /// Seconds since 1970.
    pub now: i64,
    /// The offset of the local time from UTC at a time, in seconds. `None` for UTC.
    pub offset_at: Option<fn(i64) -> i64>,
}

/// The variables that a batch job gets from the shell of its submitter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Export {
    pub all: bool,
    pub names: Vec<String>,
    /// Variables with values of their own.
    pub values: Vec<(String, String)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sbatch_command_line_ends_its_options_at_the_script() {
        let read = |text: &str| CommandLine::read(&text.split(' ').map(str::to_owned).collect::<Vec<_>>());
        let line = read("--parsable -HN2 --exclusive --mem 1G job.sh --wait x").unwrap();
        assert_eq!(line.options, ["--hold", "--nodes=2", "--exclusive", "--mem=1G"]);
        assert_eq!((line.script.as_deref(), line.parsable, line.wait), (Some("job.sh"), true, false));
        assert_eq!(line.arguments, ["--wait", "x"]);
        assert!(read("--wrap python3 a.py").is_err() && read("--nodez=2").is_err());
    }
}
