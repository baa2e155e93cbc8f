//! The input of `sbatch`: options and the script of the job.

use super::SlurmConfig;
use std::fmt::Write as _;

/// Placeholder for the job ID in words of `worker` and `command`, as in Slurm's own file names.
const JOB: &str = "%j";

/// Options of every job, except for its comment. The last option with the same name applies. The
/// `args` of the configuration can thus change the first ones, but not those that the driver
/// depends on.
pub fn args(config: &SlurmConfig, job_name: &str) -> Vec<String> {
    // A worker writes its own logs. The current directory may not exist on the node, and the job
    // would fail.
    let mut args: Vec<String> =
        ["--output=/dev/null", "--chdir=/", "--nodes=1"].iter().map(|&word| word.to_owned()).collect();
    // Slurm announces the end of the walltime with SIGTERM to the batch process, which is the
    // worker.
    args.push(format!("--signal=B:TERM@{}", config.notice.0.div_ceil(1000)));
    args.extend(config.args.iter().cloned());
    for (option, value) in
        [("partition", &config.partition), ("account", &config.account), ("qos", &config.qos)]
    {
        if !value.is_empty() {
            args.push(format!("--{option}={value}"));
        }
    }
    if let Some(time) = config.time {
        args.push(format!("--time={}", time.0.div_ceil(60_000)));
    }
    args.push(format!("--job-name={job_name}"));
    // One job ID is one worker. A requeued job would return with the ID of a worker that is gone.
    args.push("--no-requeue".to_owned());
    // Passes on the environment of sbatch, which is already clean.
    args.push("--export=ALL".to_owned());
    args.push("--parsable".to_owned());
    args
}

/// The script that starts the worker. `exec` replaces the shell, so that the worker receives the
/// signals to the batch process.
pub fn script(config: &SlurmConfig, pool: &str) -> String {
    let mut words = config.command.clone();
    if words.is_empty() {
        words = vec![config.muster.clone(), "worker".to_owned()];
        words.extend(config.worker.iter().cloned());
        let named = |word: &String| word == "--name" || word.starts_with("--name=");
        if !config.worker.iter().any(named) {
            words.extend(["--name".to_owned(), format!("{pool}-{JOB}")]);
        }
        words.extend(["--pool", pool, "--label"].map(str::to_owned));
        words.push(format!("instance_id={JOB}"));
    }
    let mut script = "#!/bin/sh\nexec".to_owned();
    for word in &words {
        let _ = write!(script, " {}", quoted(word));
    }
    script.push('\n');
    script
}

/// Quotes a word for the shell. Only the job ID is expanded.
fn quoted(word: &str) -> String {
    let word = word.replace('\'', r"'\''").replace(JOB, r#"'"$SLURM_JOB_ID"'"#);
    format!("'{word}'")
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::values::duration::Millis;

    #[test]
    fn slurm_script_labels_the_worker_with_its_job_id() {
        let config = SlurmConfig {
            worker: ["--config", "/etc/muster/it's.toml"].map(str::to_owned).to_vec(),
            ..SlurmConfig::default()
        };
        let expected = r#"#!/bin/sh
exec 'muster' 'worker' '--config' '/etc/muster/it'\''s.toml' '--name' 'spot-'"$SLURM_JOB_ID"'' '--pool' 'spot' '--label' 'instance_id='"$SLURM_JOB_ID"''
"#;
        assert_eq!(script(&config, "spot"), expected);
    }

    #[test]
    fn slurm_script_runs_a_custom_command_unchanged() {
        let config = SlurmConfig {
            command: ["/bin/echo", "$HOME", "a b", "%j"].map(str::to_owned).to_vec(),
            ..SlurmConfig::default()
        };
        let expected = "#!/bin/sh\nexec '/bin/echo' '$HOME' 'a b' ''\"$SLURM_JOB_ID\"''\n";
        assert_eq!(script(&config, "spot"), expected);
    }

    #[test]
    fn sbatch_options_of_the_driver_override_configured_ones() {
        let config = SlurmConfig {
            partition: "gpu".to_owned(),
            time: Some(Millis::from_secs(3601)),
            args: vec!["--job-name=other".to_owned(), "--chdir=/scratch".to_owned()],
            ..SlurmConfig::default()
        };
        let expected = [
            "--output=/dev/null",
            "--chdir=/",
            "--nodes=1",
            "--signal=B:TERM@60",
            "--job-name=other",
            "--chdir=/scratch",
            "--partition=gpu",
            "--time=61",
            "--job-name=muster-spot",
            "--no-requeue",
            "--export=ALL",
            "--parsable",
        ];
        assert_eq!(args(&config, "muster-spot"), expected);
    }
}
