//! The lifetime of a pool's machines that follows from the settings of its driver.

use muster_drivers::DriverConfig;
use muster_job_file::slurm::tools::limit_seconds;

/// The walltime of a Slurm pool, from `time` or else from `args`, ms. The limit of a partition is not known.
pub(super) fn of(driver: &DriverConfig) -> Option<u64> {
    let DriverConfig::Slurm(config) = driver else { return None };
    let of_args = || {
        let text =
            config.args.iter().rev().find_map(|arg| arg.strip_prefix("--time=").or(arg.strip_prefix("-t")));
        Some(limit_seconds(text?).ok()??.saturating_mul(1_000))
    };
    // Slurm counts whole minutes.
    Some(config.time.map(|time| time.0).or_else(of_args)?.div_ceil(60_000).saturating_mul(60_000))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_drivers::SlurmConfig;
    use muster_model::values::duration::Millis;

    #[test]
    fn walltime_is_read_from_the_key_or_the_options_of_sbatch() {
        for (time, args, minutes) in [
            (Some(Millis::from_secs(90)), "--time=5", Some(2)),
            (None, "--time=5 --time=1:00:00 --time-min=7", Some(60)),
            (None, "-t30", Some(30)),
            (None, "--time=UNLIMITED", None),
            (None, "--exclusive", None),
        ] {
            let config = SlurmConfig {
                time,
                args: args.split(' ').map(str::to_owned).collect(),
                ..SlurmConfig::default()
            };
            assert_eq!(of(&DriverConfig::Slurm(Box::new(config))), minutes.map(|it| it * 60_000), "{args}");
        }
    }
}
