//! `gpu_speeds:` of a job file: how fast a task runs on each GPU model.

use super::faults::Faults;
use crate::error::SpecCode;
use crate::file::TaskFile;
use muster_model::queues::queue::Counted;

/// Maximum number of models.
const MODELS_MAX: usize = 64;
const SPEEDS: std::ops::RangeInclusive<f64> = 0.001..=1_000_000.0;

/// The speeds in thousandths. `None` if the task states none.
pub(crate) fn resolve(task: &TaskFile, faults: &mut Faults) -> Option<Vec<(String, u64)>> {
    let speeds = task.gpu_speeds.as_ref().filter(|speeds| !speeds.is_empty())?;
    let mut wrong = |message: String| {
        let hint = "write relative speeds, as in `gpu_speeds: {H100: 2.5, A100: 1}`";
        faults.push_with(SpecCode::InvalidValue, "gpu_speeds", message, hint);
    };
    if speeds.len() > MODELS_MAX {
        wrong(format!("{} models have a speed; the maximum is {MODELS_MAX}", speeds.len()));
        return None;
    }
    for (model, speed) in speeds {
        if !matches!(Counted::parse(model), Ok(Counted::Model(_))) {
            wrong(format!("{model:?} is no GPU model"));
        } else if !SPEEDS.contains(speed) {
            wrong(format!("the speed of {model} is {speed}; allowed are 0.001 to 1000000"));
        }
    }
    Some(
        speeds
            .iter()
            .map(|(model, speed)| (model.trim().to_owned(), (speed * 1_000.0).round() as u64))
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use crate::{Format, SpecErrors, load};
    use muster_model::jobs::job_spec::TaskCommon;
    use muster_model::queues::queue_order::{stated_run_ms, stated_speeds};

    fn common(fields: &str) -> Result<TaskCommon, SpecErrors> {
        let text = format!("name: x\ntasks: {{a: {{run: x, {fields}}}}}");
        let (_, checked) = load(text.as_bytes(), Format::Yaml, "job.yaml", &[] as &[&str])?;
        Ok(checked.spec.common(&checked.spec.tasks[0]).clone())
    }

    #[test]
    fn gpu_speeds_and_expected_reach_the_scheduler() {
        let common = common("gpu_speeds: {V100: 3.5, K80: 1}, expected: 2h").expect("a job");
        assert_eq!(stated_speeds(&common).collect::<Vec<_>>(), [("K80", 1_000), ("V100", 3_500)]);
        assert_eq!(stated_run_ms(&common), Some(7_200_000));
    }

    #[test]
    fn gpu_speeds_outside_of_the_limits_are_rejected() {
        for (speeds, part) in [("{V100: 0}", "the speed of V100 is 0"), ("{'a=b': 1}", "is no GPU model")] {
            let errors = common(&format!("gpu_speeds: {speeds}")).expect_err(speeds).to_string();
            assert!(errors.contains(part), "{errors}");
        }
    }
}
