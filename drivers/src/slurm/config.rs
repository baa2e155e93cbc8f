//! `driver = { kind = "slurm", … }`, and the checks that are possible before the first call.

use muster_model::values::duration::Millis;
use serde::Deserialize;
use std::path::PathBuf;

/// Longest time between signal and end of a job that Slurm accepts: 16 bits of seconds.
const NOTICE_MAX: Millis = Millis::from_secs(65_535);
/// Maximum length of a job name, bytes.
const NAME_MAX: usize = 128;
/// Options of `sbatch` that would submit several jobs, no job or a different program.
const REFUSED: [&str; 6] = ["--array", "--wrap", "--test-only", "--wait", "--clusters", "--help"];
/// Short forms of these options. Their value is part of the same word.
const REFUSED_SHORT: [&str; 4] = ["-a", "-W", "-M", "-h"];

/// How workers are submitted as jobs. The jobs belong to the user that runs the coordinators.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SlurmConfig {
    /// Partition of the jobs. Default: that of the cluster.
    pub partition: String,
    /// Account of the jobs. Default: that of the user.
    pub account: String,
    /// Quality of service of the jobs. Default: that of the account.
    pub qos: String,
    /// Walltime, rounded up to whole minutes. Slurm ends the job then, and sends SIGTERM to the
    /// worker `notice` earlier. With `sigterm` in its `notice.sources`, the worker evicts its tasks
    /// at once, so that they can save and continue elsewhere. Without it, the work since their last
    /// checkpoint is lost. Default: that of the partition.
    pub time: Option<Millis>,
    /// Time between SIGTERM and the end of the walltime (`--signal=B:TERM@60`). Slurm may send the
    /// signal up to a minute earlier. Default: 60s.
    pub notice: Millis,
    /// Further options of sbatch, one word each: `--gres=gpu:8`, `--exclusive`,
    /// `--output=/var/log/muster/%j.log`.
    pub args: Vec<String>,
    /// Program `muster` on the nodes: an absolute path, or a name in the `PATH` of the job.
    /// Default: `muster`.
    pub muster: String,
    /// Arguments of `muster worker`, at least `--config FILE`. The driver adds `--name POOL-JOB`,
    /// `--pool` and `--label instance_id=JOB`. `%j` in a word is the job ID. Set either this or
    /// `command`.
    pub worker: Vec<String>,
    /// Complete command to use instead. It must start a worker in the pool `$MUSTER_POOL` with the
    /// label `instance_id=$SLURM_JOB_ID` and replace itself with it (`exec`), so that the worker
    /// receives the signals. `%j` in a word is the job ID.
    pub command: Vec<String>,
    /// Name of the jobs, by which the driver finds them. Muster clusters that submit as the same
    /// user need different names. Default: `muster-POOL`.
    pub job_name: String,
    /// Configuration file of Slurm. Default: `SLURM_CONF` in the coordinator's environment, else
    /// Slurm's own default.
    pub slurm_conf: Option<PathBuf>,
    /// Slurm's programs: absolute paths, or names in `PATH`.
    pub sbatch: PathBuf,
    pub squeue: PathBuf,
    pub scancel: PathBuf,
}

impl Default for SlurmConfig {
    fn default() -> Self {
        Self {
            partition: String::new(),
            account: String::new(),
            qos: String::new(),
            time: None,
            notice: Millis::from_secs(60),
            args: Vec::new(),
            muster: "muster".to_owned(),
            worker: Vec::new(),
            command: Vec::new(),
            job_name: String::new(),
            slurm_conf: None,
            sbatch: "sbatch".into(),
            squeue: "squeue".into(),
            scancel: "scancel".into(),
        }
    }
}

/// Settings with which no job can be submitted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ConfigError {
    #[error("give either worker (arguments of `muster worker`) or command")]
    Program,
    #[error("time is 0, so the job would end at once")]
    Time,
    #[error("notice is {0}; the maximum in Slurm is 65535s")]
    Notice(Millis),
    #[error("{0:?} in args does not begin with `-`: write `--option=value` as one word")]
    Word(String),
    #[error("{0:?} is not allowed in args: each call of sbatch must submit exactly one job")]
    Option(String),
    #[error("invalid job name {0:?}: use 1 to {NAME_MAX} characters from `A-Z a-z 0-9 . _ -`")]
    Name(String),
    #[error("{0} contains a NUL byte")]
    Control(&'static str),
    #[error("slurm_conf {0:?} is a relative path: write an absolute path")]
    Relative(PathBuf),
    #[error("slurm_conf {0:?} does not exist")]
    NoConf(PathBuf),
}

impl SlurmConfig {
    pub(super) fn job_name(&self, pool: &str) -> String {
        if self.job_name.is_empty() { format!("muster-{pool}") } else { self.job_name.clone() }
    }

    /// Identifies the jobs by their name. Pools with the same name would count each other's jobs.
    pub(crate) fn group_key(&self) -> Option<String> {
        (!self.job_name.is_empty()).then(|| format!("slurm/{}", self.job_name))
    }

    pub(super) fn check(&self) -> Result<(), ConfigError> {
        if self.worker.is_empty() == self.command.is_empty() {
            return Err(ConfigError::Program);
        }
        if self.time == Some(Millis(0)) {
            return Err(ConfigError::Time);
        }
        if self.notice > NOTICE_MAX {
            return Err(ConfigError::Notice(self.notice));
        }
        if !self.job_name.is_empty() && !is_name(&self.job_name) {
            return Err(ConfigError::Name(self.job_name.clone()));
        }
        let lists = [("args", &self.args), ("worker", &self.worker), ("command", &self.command)];
        for (what, words) in lists {
            if words.iter().any(|word| word.contains('\0')) {
                return Err(ConfigError::Control(what));
            }
        }
        for (what, word) in [
            ("muster", &self.muster),
            ("partition", &self.partition),
            ("account", &self.account),
            ("qos", &self.qos),
        ] {
            if word.contains('\0') {
                return Err(ConfigError::Control(what));
            }
        }
        for word in &self.args {
            // sbatch would treat a word without `-` as the script.
            if !word.starts_with('-') || word.trim_start_matches('-').is_empty() {
                return Err(ConfigError::Word(word.clone()));
            }
            let name = word.split('=').next().unwrap_or(word);
            // getopt accepts abbreviated option names.
            let long = name.len() > 3 && REFUSED.iter().any(|refused| refused.starts_with(name));
            if long || REFUSED_SHORT.iter().any(|refused| word.starts_with(refused)) {
                return Err(ConfigError::Option(word.clone()));
            }
        }
        match &self.slurm_conf {
            Some(path) if !path.is_absolute() => Err(ConfigError::Relative(path.clone())),
            Some(path) if !path.is_file() => Err(ConfigError::NoConf(path.clone())),
            _ => Ok(()),
        }
    }
}

fn is_name(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    (1..=NAME_MAX).contains(&name.len()) && !name.starts_with('-') && name.chars().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slurm_config_rejects_options_that_submit_no_single_job() {
        let good = SlurmConfig { command: vec!["/bin/true".to_owned()], ..SlurmConfig::default() };
        assert_eq!(good.check(), Ok(()));
        let args = |word: &str| SlurmConfig { args: vec![word.to_owned()], ..good.clone() };
        for word in ["--gres=gpu:8", "--exclusive", "-Ca100", "--account=x", "--chdir=/scratch"] {
            assert_eq!(args(word).check(), Ok(()), "{word}");
        }
        for word in ["--array=0-9", "--arr=0-9", "-a0-9", "--wrap=true", "--wait", "-W", "-Mother"] {
            assert_eq!(args(word).check(), Err(ConfigError::Option(word.to_owned())));
        }
        for word in ["gpu", "", "--", "-"] {
            assert_eq!(args(word).check(), Err(ConfigError::Word(word.to_owned())));
        }
        let both = SlurmConfig { worker: vec!["--config".to_owned()], ..good.clone() };
        assert_eq!(both.check(), Err(ConfigError::Program));
        assert_eq!(SlurmConfig::default().check(), Err(ConfigError::Program));
        let name = SlurmConfig { job_name: "a,b".to_owned(), ..good.clone() };
        assert_eq!(name.check(), Err(ConfigError::Name("a,b".to_owned())));
        let conf = SlurmConfig { slurm_conf: Some("slurm.conf".into()), ..good.clone() };
        assert_eq!(conf.check(), Err(ConfigError::Relative("slurm.conf".into())));
        let zero = SlurmConfig { worker: vec!["a\0b".to_owned()], ..SlurmConfig::default() };
        assert_eq!(zero.check(), Err(ConfigError::Control("worker")));
    }
}
