//! The part of the state that decides whether a job is accepted, for `muster plan`.

use crate::store::State;

impl State {
    /// A state without jobs and workers that accepts and rejects the same submissions as this one: it has
    /// the queues, their namespaces, the numbers of unfinished jobs, and the budgets.
    #[must_use]
    pub fn for_admission(&self) -> Self {
        let mut copy = Self {
            version: self.version.clone(),
            access: self.access.clone(),
            queues: self.queues.clone(),
            unfinished: self.unfinished.clone(),
            ..Self::default()
        };
        copy.ledger.budgets.clone_from(&self.ledger.budgets);
        copy
    }
}

#[cfg(test)]
mod tests {
    use crate::test_state::{TestJob, TestState};
    use muster_model::command::Command;
    use muster_model::queues::queue::{QueueChange, QueueFault, QueueSetting};
    use muster_model::reply::{Rejection, Reply};

    #[test]
    fn admission_has_the_rules_of_the_queues() {
        let mut test = TestState::new();
        let settings = vec![QueueSetting::Priorities(Some((10, 40)))];
        let change = Box::new(QueueChange::Set { queue: "night".to_owned(), settings });
        let request = test.request();
        test.apply(Command::ChangeQueue { request, change });
        test.state = test.state.for_admission();
        let mut submit = |priority| {
            let (request, spec) =
                (test.request(), TestJob::new().task(&[]).queue("night").priority(priority).bytes());
            test.apply_unchecked(&Command::Submit { request, spec, parts: 0, forecast_micro_usd: None }).reply
        };
        assert!(matches!(submit(50), Reply::Rejected(Rejection::Queue(QueueFault::Priority { .. }))));
        assert!(matches!(submit(40), Reply::Submitted { .. }));
    }
}
