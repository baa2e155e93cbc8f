//! Warnings for a step that gets other GPUs than it names. It still runs, as in earlier releases.

use crate::Env;
use muster_job_file::slurm::srun::{GpuBind, StepOptions};

/// For a `--gpus` that cannot be divided among the `workers` of the step.
pub(crate) fn rounded(options: &StepOptions, workers: u32) -> Option<String> {
    let asked = options.all_gpus.filter(|_| options.gpus.is_none())?;
    let given = asked.checked_next_multiple_of(workers).filter(|given| *given != asked)?;
    Some(format!("--gpus={asked} gives the step {given} GPUs, because each worker gets the same number"))
}

/// For a binding of `tasks` processes that goes beyond the `gpus` of the step on their worker.
pub(crate) fn wrapped(options: &StepOptions, tasks: u32, gpus: u32) -> Option<String> {
    let needed = match options.gpu_bind.as_ref()? {
        GpuBind::All | GpuBind::Single(_) => return None,
        GpuBind::PerTask(each) => each.saturating_mul(tasks),
        GpuBind::Lists(lists) => lists.iter().take(tasks as usize).flatten().max()?.saturating_add(1),
    };
    (gpus > 0 && needed > gpus).then(|| {
        format!(
            "--gpu-bind needs {needed} GPUs on a worker, but the step has {gpus}; it continues with the first \
             one, so processes may share GPUs"
        )
    })
}

/// For a variable that names other GPUs than the job has: `gpus` on each of its `workers`.
pub(crate) fn unread(env: &Env, workers: usize, gpus: u32) -> Option<String> {
    let workers = u32::try_from(workers).ok()?.max(1);
    [("SLURM_GRES", "gres"), ("SLURM_GPUS", "gpus")].into_iter().find_map(|(name, option)| {
        let word = format!("--{option}={}", env.get(name)?);
        let named = StepOptions::read(&[word.clone(), "true".to_owned()]).ok()?;
        let each = named.gpus.or(named.all_gpus.map(|all| all.div_ceil(workers)))?;
        (each != gpus).then(|| format!("{name} does not select the GPUs of a step; write `srun {word}`"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env_of;

    #[test]
    fn srun_warns_if_a_step_gets_other_gpus_than_it_names() {
        for (word, warns) in [
            ("--gpus=3", true),
            ("--gpus=4", false),
            ("--gpu-bind=map_gpu:4", true),
            ("--gpu-bind=map_gpu:0,3,7", false),
            ("--gpu-bind=per_task:3", true),
            ("--gpu-bind=per_task:2", false),
        ] {
            let options = StepOptions::read(&[word, "true"].map(str::to_owned)).expect(word);
            assert_eq!(rounded(&options, 2).is_some() || wrapped(&options, 2, 4).is_some(), warns, "{word}");
        }
        for (name, value, warns) in
            [("SLURM_GPUS", "2", true), ("SLURM_GPUS", "8", false), ("SLURM_GRES", "none", true)]
        {
            assert_eq!(unread(&env_of(&[(name, value)]), 2, 4).is_some(), warns, "{name}={value}");
        }
    }
}
