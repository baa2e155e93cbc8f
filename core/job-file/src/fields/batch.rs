//! What a batch job gets from the call of `sbatch` and from the machine of its submitter.

use crate::error::SpecError;
use crate::slurm::components::SEPARATOR;
use crate::slurm::options::SBATCH;
use crate::slurm::srun::SRUN;
use crate::slurm::step_parts;

/// Options with a variable: its name after the prefix, unless that is the option in capitals, and `!` for
/// one without a value. Variables override the script, and the command line overrides them.
const OF_ALL: &str = "account acctg-freq clusters constraint core-spec cpus-per-gpu delay-boot exclusive! gpu-bind \
    gpu-freq gpus gpus-per-node gpus-per-task gres gres-flags hint mem-bind mem-per-cpu mem-per-gpu MEM_PER_NODE=mem \
    network no-kill! overcommit! partition power profile qos REQ_SWITCH=switches reservation signal spread-job! \
    thread-spec threads-per-core TIMELIMIT=time wckey";
const OF_SBATCH: &str = "ARRAY_INX=array batch container distribution error export get-user-env! ignore-pbs! input \
    job-name requeue! no-requeue! open-mode output SEGMENT_SIZE=segment wait!";
const OF_SALLOC: &str = "BURST_BUFFER=bb container immediate";
/// Those with which `srun` makes a job.
const OF_SRUN: &str = "BURST_BUFFER=bb dependency immediate job-name NNODES=nodes JOB_NUM_NODES=nodes NPROCS=ntasks \
    ntasks ntasks-per-gpu ntasks-per-node REMOTE_CWD=chdir WORKING_DIR=chdir";

/// The words after `sbatch`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandLine {
    /// The options that concern the job, with `:` between those of two components.
    pub options: Vec<String>,
    /// The path of the script. `None` for `--wrap`, or for stdin.
    pub script: Option<String>,
    pub arguments: Vec<String>,
    pub wrap: Option<String>,
    pub parsable: bool,
    pub quiet: bool,
    pub wait: bool,
    pub test_only: bool,
    pub verbose: bool,
}

/// The options of [`CommandLine`] that a script can have too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallFlags {
    pub parsable: bool,
    pub quiet: bool,
    pub wait: bool,
}

impl CommandLine {
    /// Reads the words. The values of options are checked with those of the script.
    ///
    /// # Errors
    /// An option is unknown or lacks its value, or there is a script and `--wrap`.
    pub fn read(words: &[String]) -> Result<Self, SpecError> {
        let mut line = Self::default();
        for (at, part) in step_parts::split(&SBATCH, words, true)?.into_iter().enumerate() {
            line.options.extend((at > 0).then(|| SEPARATOR.to_owned()));
            for (option, value) in part.options {
                match option.name {
                    "wrap" => line.wrap = Some(value),
                    "parsable" => line.parsable = true,
                    "quiet" => line.quiet = true,
                    "wait" => line.wait = true,
                    "test-only" => line.test_only = true,
                    "verbose" => line.verbose = true,
                    name => line.options.push(option_text(name, &value, option.needs_value())),
                }
            }
            if let Some((script, arguments)) = part.command.split_first() {
                (line.script, line.arguments) = (Some(script.clone()), arguments.to_vec());
            }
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

/// The options in the input variables of `sbatch`, `salloc`, or `srun` outside of a job.
pub fn options_in(program: &str, variable: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let (prefix, own) = match program {
        "salloc" => ("SALLOC", OF_SALLOC),
        "srun" => ("SLURM", OF_SRUN),
        _ => ("SBATCH", OF_SBATCH),
    };
    let option = |word: &str| {
        let bare = word.trim_end_matches('!');
        let (name, option) = bare.split_once('=').unwrap_or((bare, bare));
        let value = variable(&format!("{prefix}_{}", name.to_uppercase().replace('-', "_")))?;
        Some(if bare == word { format!("--{option}={value}") } else { format!("--{option}") })
    };
    let cpus = variable("SRUN_CPUS_PER_TASK").filter(|_| program == "srun");
    let segment = variable("SRUN_SEGMENT_SIZE").filter(|_| program == "srun");
    let all = OF_ALL.split_whitespace().chain(own.split_whitespace()).filter_map(option);
    let all = all.chain(segment.map(|size| format!("--segment={size}")));
    all.chain(cpus.map(|count| format!("--cpus-per-task={count}"))).collect()
}

/// The words after `program`, with `defaults` before the options of each component.
#[must_use]
pub fn with_defaults(program: &str, defaults: &[String], words: &[String]) -> Vec<String> {
    let table = if program == "sbatch" { &SBATCH } else { &SRUN };
    // The program reports an error itself.
    let Ok(parts) = step_parts::split(table, words, program != "srun") else {
        return [defaults, words].concat();
    };
    let parts: Vec<Vec<String>> =
        parts.iter().map(|part| [defaults, part.words, part.command].concat()).collect();
    parts.join(&SEPARATOR.to_owned())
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
    /// The limits of the submitter that the script gets. `None` for all.
    pub limits: Option<Vec<String>>,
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
        let line = read("-n1 : -n2 job.sh : x").unwrap();
        assert_eq!(
            (line.options.join(" "), line.arguments.join(" ")),
            ("--ntasks=1 : --ntasks=2".into(), ": x".into())
        );
        assert!(read("--wrap python3 a.py").is_err() && read("--nodez=2").is_err());
    }

    #[test]
    fn slurm_programs_read_only_their_own_variables() {
        let set = ["SBATCH_GRES", "SBATCH_WAIT", "SALLOC_TIMELIMIT", "SLURM_NTASKS"];
        let read =
            |program| options_in(program, |name| set.contains(&name).then(|| "2".to_owned())).join(" ");
        assert_eq!(["sbatch", "salloc", "srun"].map(read), ["--gres=2 --wait", "--time=2", "--ntasks=2"]);
        assert!(CommandLine::read(&options_in("sbatch", |_| Some("1".to_owned()))).is_ok());
    }
}
