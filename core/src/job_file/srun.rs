//! The options of `srun` in a job for Slurm. Names, short forms and values are those of the manual page srun(1).
//! Options that only matter on the machines of Slurm have no effect. Out of scope: starting the processes, which
//! `srun` on the worker does.

use super::error::SpecError;
use super::slurm_options::Argument::{No, Optional, Required};
use super::slurm_options::Handling::{Refused, Served, Silent};
use super::slurm_options::{Handling, Program, SlurmOption, option};
use super::slurm_values::{self as values, fault};

const NO_HOOKS: Handling = Refused("Muster runs no other program for it", "call it in the script");
const NO_PARTS: Handling =
    Refused("a job has one kind of worker", "write the parts of the job as tasks of a job file");

/// The options that `sbatch` does not have, or that mean something else there.
static OWN: [SlurmOption; 32] = [
    option("accel-bind", "", Required, Silent),
    option("bcast", "", Optional, Silent),
    option("compress", "", Optional, Silent),
    option("cpu-bind", "", Required, Silent),
    option("disable-status", "X", No, Silent),
    option("epilog", "", Required, NO_HOOKS),
    option("exact", "", No, Silent),
    option("het-group", "", Required, NO_PARTS),
    option("immediate", "I", Optional, Silent),
    option("interactive", "", No, Silent),
    option("jobid", "", Required, Silent),
    option("kill-on-bad-exit", "K", Optional, Served),
    option("label", "l", No, Served),
    option("mpi", "", Required, Served),
    option("msg-timeout", "", Required, Silent),
    option(
        "multi-prog",
        "",
        No,
        Refused(
            "Muster does not read its file",
            "start each program with `srun -n N PROGRAM &`, and write `wait` after them",
        ),
    ),
    option("overlap", "", No, Served),
    option("pack-group", "", Required, NO_PARTS),
    option("preserve-env", "E", No, Silent),
    option("prolog", "", Required, NO_HOOKS),
    option("pty", "", Optional, Refused("a task has no terminal", "remove the option")),
    option("quit-on-interrupt", "", No, Silent),
    option("relative", "r", Required, Served),
    option("resv-ports", "", Optional, Silent),
    option("send-libs", "", Optional, Silent),
    option("slurmd-debug", "", Required, Silent),
    option("task-epilog", "", Required, NO_HOOKS),
    option("task-prolog", "", Required, NO_HOOKS),
    option("threads", "T", Required, Silent),
    option("unbuffered", "u", No, Silent),
    option("wait", "W", Required, Silent),
    option("x11", "", Optional, Silent),
];

pub(super) static SRUN: Program = Program {
    name: "srun",
    own: &OWN,
    aliases: &[("share", "oversubscribe"), ("tasks-per-node", "ntasks-per-node")],
    runs_command: true,
};

/// What a call of `srun` requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StepOptions {
    /// Number of processes.
    pub tasks: Option<u32>,
    pub tasks_per_node: Option<u32>,
    /// Number of workers.
    pub nodes: Option<u32>,
    pub cpus_per_task: Option<u32>,
    /// GPUs on each worker.
    pub gpus: Option<u32>,
    pub gpus_per_task: Option<u32>,
    /// The option that selects workers by name or number.
    pub selects: Option<&'static str>,
    /// Time limit in milliseconds.
    pub time_ms: Option<u64>,
    /// How the processes of MPI find each other, as in `pmix`.
    pub mpi: Option<String>,
    /// Whether the other processes are stopped when one fails.
    pub stops_all: Option<bool>,
    /// Whether output lines begin with the rank.
    pub labels: bool,
    /// Whether the processes use the CPUs of other steps.
    pub overlaps: bool,
    /// Files for input, output and errors.
    pub input: Option<String>,
    pub output: Option<String>,
    pub error: Option<String>,
    /// Whether output files are extended.
    pub appends: bool,
    pub directory: Option<String>,
    /// Variables to set.
    pub env: Vec<(String, String)>,
    /// The program and its arguments.
    pub command: Vec<String>,
}

impl StepOptions {
    /// Reads the words after `srun`.
    ///
    /// # Errors
    /// An option is unknown, invalid or not supported, or there is no command.
    pub fn read(words: &[String]) -> Result<Self, SpecError> {
        let mut found = Self::default();
        let end = SRUN.read(words, |option, value| {
            refuse(option)?;
            found.take(option.name, &value)
        })?;
        found.command = words.get(end..).unwrap_or_default().to_vec();
        if found.command.is_empty() {
            return Err(fault("there is no command").hint("write srun -n 4 COMMAND"));
        }
        Ok(found)
    }

    fn take(&mut self, name: &str, value: &str) -> Result<(), SpecError> {
        let text = || Some(value.to_owned());
        match name {
            "ntasks" => self.tasks = Some(values::count(value)?),
            "ntasks-per-node" => self.tasks_per_node = Some(values::count(value)?),
            "nodes" => self.nodes = Some(values::nodes(value)?.0),
            "cpus-per-task" => self.cpus_per_task = Some(values::count(value)?),
            "gpus" | "gpus-per-node" => self.gpus = Some(values::gpus(value)?.count),
            "gres" => self.gpus = values::gres(value)?.0.map(|gpus| gpus.count),
            "gpus-per-task" => self.gpus_per_task = Some(values::gpus(value)?.count),
            "time" => self.time_ms = values::time(value)?.map(|time| time.get()),
            "nodelist" => self.selects = Some("nodelist"),
            "exclude" => self.selects = Some("exclude"),
            "relative" => self.selects = Some("relative"),
            "mpi" => self.mpi = text().filter(|value| value != "none"),
            "kill-on-bad-exit" => self.stops_all = Some(value != "0"),
            "label" => self.labels = true,
            "overlap" => self.overlaps = true,
            "input" => self.input = text(),
            "output" => self.output = text(),
            "error" => self.error = text(),
            "open-mode" => self.appends = value.starts_with('a'),
            "chdir" => self.directory = text(),
            "export" => {
                // The processes keep all other variables.
                let pairs = value.split(',').filter_map(|part| part.split_once('='));
                self.env.extend(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
            }
            _ => {}
        }
        Ok(())
    }
}

/// Why `srun` will reject these words, which can contain variables of a shell. `has_workers`: the job has
/// several workers.
pub(super) fn refusal(words: &[String], has_workers: bool) -> Option<SpecError> {
    let read = SRUN.read(words, |option, value| {
        refuse(option)?;
        match option.name {
            name @ ("nodelist" | "exclude" | "relative") if has_workers => Err(selected(name)),
            "mpi" if has_workers && value != "none" => Err(mpi_on_workers()),
            _ => Ok(()),
        }
    });
    read.err()
}

fn refuse(option: &SlurmOption) -> Result<(), SpecError> {
    let Refused(why, hint) = option.handling else { return Ok(()) };
    Err(fault(format!("`--{}` is not supported: {why}", option.name)).hint(hint))
}

/// The error for an option that selects some workers of a job.
#[must_use]
pub fn selected(option: &str) -> SpecError {
    let message = format!("`--{option}` cannot select workers of the job");
    fault(message).hint(
        "$MASTER_ADDR has the address of the first worker; write `if [ $SLURM_NODEID = 1 ]` for a command on \
         another one",
    )
}

/// The error for an MPI program on several workers.
#[must_use]
pub fn mpi_on_workers() -> SpecError {
    fault("`srun` does not start MPI programs on several workers").hint(
        "write `[ $SLURM_NODEID = 0 ] || exit 0`, and then `mpirun --hostfile $MUSTER_HOSTFILE PROGRAM`; it needs \
         SSH between the workers",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<StepOptions, SpecError> {
        StepOptions::read(&line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn srun_options_are_those_before_the_command() {
        let found =
            read("-n 8 -N2 --cpu_bind=no --exclusive -lu -c 4 --gres=gpu:2 -- ./sim -n 3").expect("a step");
        assert_eq!((found.tasks, found.nodes, found.cpus_per_task), (Some(8), Some(2), Some(4)));
        assert_eq!((found.gpus, found.labels, found.mpi), (Some(2), true, None));
        assert_eq!(found.command, ["./sim", "-n", "3"]);
        let found =
            read("--mpi=pmix --kill-on-bad-exit=1 --export=ALL,A=1 -W 60 -t 1 hostname").expect("a step");
        assert_eq!(
            (found.mpi.as_deref(), found.stops_all, found.time_ms),
            (Some("pmix"), Some(true), Some(60_000))
        );
        assert_eq!((found.env, found.command), (vec![("A".into(), "1".into())], vec!["hostname".to_owned()]));
    }

    #[test]
    fn srun_option_that_would_change_the_run_is_rejected() {
        for (line, message) in [
            ("--multi-prog run.conf", "`--multi-prog` is not supported: Muster does not read its file"),
            ("--het-group=0 a", "`--het-group` is not supported"),
            ("--pty bash", "`--pty` is not supported"),
            ("-n four a", "invalid number \"four\""),
            ("-n 4", "there is no command"),
            ("--ntask-count=4 a", "\"--ntask-count\" is not an option of srun"),
        ] {
            let error = read(line).expect_err(line);
            assert!(error.message.starts_with(message) && error.hint.is_some(), "{line}: {error}");
        }
    }

    #[test]
    fn srun_line_of_a_script_is_checked_without_its_variables() {
        let refused = |line: &str, has_workers| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            refusal(&words, has_workers).map(|error| error.message)
        };
        assert_eq!(refused("-n $SLURM_NTASKS --mpi=pmix ./x", false), None);
        assert_eq!(refused("$OPTIONS --pty ./x", false), None);
        assert!(refused("-N $N --task-prolog=a.sh ./x", false).is_some());
        assert!(refused("-n $SLURM_NTASKS --mpi=pmix ./x", true).is_some());
        assert!(refused("-N1 -n1 -w $head hostname", true).is_some());
        assert_eq!(refused("-N1 -n1 -w $head hostname", false), None);
    }

    #[test]
    fn srun_options_have_unique_letters() {
        assert!(OWN.is_sorted_by(|one, next| one.name < next.name));
        let mut letters: Vec<&str> = OWN.iter().map(|option| option.short).collect();
        letters.retain(|letter| !letter.is_empty());
        letters.sort_unstable();
        assert!(letters.is_sorted_by(|one, next| one < next), "{letters:?}");
    }
}
