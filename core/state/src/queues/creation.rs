//! Whether a job may create its queue. A member decides that at the submission, because its own setting
//! `queues.create` counts too. Below, that setting is `configured`.

use crate::State;
use muster_model::cost::budget::Scope;
use muster_model::queues::queue::{ALL_QUEUES, QueueFault, QueueSpec};
use std::collections::BTreeSet;

impl State {
    /// Whether an admin or an operator has set up a queue. Jobs create the others.
    #[must_use]
    pub fn is_set_up(&self, queue: &str) -> bool {
        self.has_settings(queue) || self.ledger.budgets().contains_key(&Scope::Queue(queue.to_owned()))
    }

    fn has_settings(&self, queue: &str) -> bool {
        queue == "default"
            || self.queues.specs().contains_key(queue)
            || self.access.namespaces().contains_key(queue)
    }

    /// The queues with settings whose `submitters` do not exclude a user, in all namespaces.
    #[must_use]
    pub fn queues_open_to(&self, user: &str) -> BTreeSet<&str> {
        let specs = self.queues.specs();
        let admits = |spec: &QueueSpec| (!spec.submitters.is_empty()).then(|| spec.submitters.contains(user));
        let all = specs.keys().chain(self.access.namespaces().keys()).map(String::as_str).chain(["default"]);
        all.filter(|queue| *queue != ALL_QUEUES && specs.inherited(queue, admits) != Some(false)).collect()
    }

    /// Whether a queue is set up, or has jobs or a service.
    #[must_use]
    pub fn has_queue(&self, queue: &str) -> bool {
        self.is_set_up(queue)
            || self.queues().contains_key(queue)
            || self.services.templates.values().any(|job| job.queue == queue)
    }

    /// Whether a queue or a namespace has a budget or a quota, which a job in a new queue could escape. Its limits
    /// count as quotas.
    #[must_use]
    pub fn has_budget_or_quota(&self) -> bool {
        let specs = self.queues.specs();
        self.ledger.monthly_budgets().next().is_some()
            || specs.iter().any(|(_, spec)| !spec.quota.is_empty())
            || specs.iter().any(|(name, spec)| name != ALL_QUEUES && !spec.user_limits.is_empty())
            || specs.namespaces.specs.values().any(|spec| !spec.limits.is_empty())
    }

    fn chosen_creation(&self, configured: Option<bool>) -> Option<bool> {
        self.queues.specs().get(ALL_QUEUES).and_then(|all| all.create).or(configured)
    }

    /// Whether a job can name a queue that does not exist.
    #[must_use]
    pub fn jobs_create_queues(&self, configured: Option<bool>) -> bool {
        self.chosen_creation(configured).unwrap_or_else(|| !self.has_budget_or_quota())
    }

    /// Checks that a job can name this queue.
    ///
    /// # Errors
    /// The job would have to create it, and may not.
    pub fn check_created(&self, queue: &str, configured: Option<bool>) -> Result<(), QueueFault> {
        let is_allowed = match self.chosen_creation(configured) {
            Some(creates) => creates || self.has_settings(queue),
            // One team's first budget must not close the queues that other teams use.
            None => self.has_queue(queue) || !self.has_budget_or_quota(),
        };
        if is_allowed { Ok(()) } else { Err(QueueFault::NotCreated(queue.to_owned())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestJob, TestState};
    use muster_model::command::Command;
    use muster_model::cost::budget::{Budget, OnExceed};
    use muster_model::queues::queue::{Counted, QueueChange, QueueSetting};

    fn set(test: &mut TestState, queue: &str, setting: QueueSetting) {
        let change = Box::new(QueueChange::Set { queue: queue.to_owned(), settings: vec![setting] });
        let request = test.request();
        test.apply(Command::ChangeQueue { request, change });
    }

    /// A cluster whose queue `used` has a job with a budget of its own.
    fn cluster() -> TestState {
        let mut test = TestState::new();
        test.submit(&TestJob::new().queue("used").task(&[]).budget(5, OnExceed::Hold));
        test
    }

    fn allowed(test: &TestState, configured: Option<bool>) -> [bool; 4] {
        ["default", "lab", "used", "new"].map(|queue| test.state.check_created(queue, configured).is_ok())
    }

    #[test]
    fn queue_creation_ends_with_a_budget_of_a_queue() {
        let mut test = cluster();
        assert_eq!(allowed(&test, None), [true; 4]);
        let request = test.request();
        let budget = Some(Budget::new(5, OnExceed::Hold));
        test.apply(Command::SetBudget { request, scope: Scope::Queue("lab".to_owned()), budget });
        assert_eq!(allowed(&test, None), [true, true, true, false]);
    }

    #[test]
    fn queue_creation_ends_with_a_quota_unless_an_admin_has_decided() {
        let mut test = cluster();
        set(&mut test, "lab", QueueSetting::Nominal(Counted::Gpus, Some(1_000)));
        assert_eq!(allowed(&test, None), [true, true, true, false]);
        assert_eq!(allowed(&test, Some(true)), [true; 4]);
        assert_eq!(allowed(&test, Some(false)), [true, true, false, false]);
        set(&mut test, ALL_QUEUES, QueueSetting::Create(Some(true)));
        assert_eq!(allowed(&test, Some(false)), [true; 4]);
    }
}
