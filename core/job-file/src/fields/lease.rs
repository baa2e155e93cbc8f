//! `lease:` of a job file: how long a task continues without a connection to the coordinators.

use super::faults::Faults;
use crate::error::SpecCode;
use crate::file::{DefaultsFile, TaskFile};
use muster_model::values::duration::Millis;
use muster_model::workers::lease::{LEASE_MAX_MS, LEASE_MS, within_limits};

/// The lease that the task asks for, ms. `None` if its pool decides.
pub(crate) fn resolve(task: &TaskFile, defaults: &DefaultsFile, faults: &mut Faults) -> Option<u64> {
    let lease = task.lease.or(defaults.lease)?;
    let lease_ms = within_limits(lease.get());
    if lease_ms != lease.get() {
        let (min, max) = (Millis(LEASE_MS), Millis(LEASE_MAX_MS));
        let message = format!("the lease is {lease}; allowed are {min} to {max}");
        let hint = "a short lease restarts the task sooner after the loss of its worker; a long one lets it \
                    continue through a longer outage of the coordinators";
        faults.push_with(SpecCode::InvalidValue, "lease", message, hint);
    }
    Some(lease_ms)
}

#[cfg(test)]
mod tests {
    use crate::{Format, SpecErrors, load};

    fn leases(text: &str) -> Result<Vec<Option<u64>>, SpecErrors> {
        let (_, checked) = load(text.as_bytes(), Format::Yaml, "job.yaml", &[] as &[&str])?;
        let spec = checked.spec;
        Ok(spec.tasks.iter().map(|task| spec.common(task).lease_ms).collect())
    }

    #[test]
    fn lease_of_a_task_comes_before_the_default() {
        let text = "name: x\ndefaults: {lease: 10m}\ntasks: {a: {run: x}, b: {run: x, lease: 24h}}";
        assert_eq!(leases(text).expect("a job"), [Some(600_000), Some(86_400_000)]);
        assert_eq!(leases("name: x\ntasks: {a: {run: x}}").expect("a job"), [None]);
    }

    #[test]
    fn lease_outside_of_the_limits_is_rejected() {
        for lease in ["9s", "25h"] {
            let text = format!("name: x\ntasks: {{a: {{run: x, lease: {lease}}}}}");
            let errors = leases(&text).expect_err(lease).to_string();
            assert!(errors.contains(&format!("the lease is {lease}; allowed are 10s to 1d")), "{errors}");
        }
    }
}
