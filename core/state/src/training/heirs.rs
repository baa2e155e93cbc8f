//! Whose work continues in a group. A replacement gets the state of the other indices, so the work since the last
//! checkpoint is lost only when the last of them is.

use crate::State;
use muster_model::ids::{TaskNo, Token};
use muster_model::jobs::attempt::Attempt;

impl State {
    /// The attempt that has the results of this one's work: another index of a task in `replace`, or for an
    /// auxiliary task one of `ends_with`.
    pub(crate) fn heir_of(&self, attempt: &Attempt) -> Option<Token> {
        let at = attempt.at;
        let job = self.job(at.job)?;
        let group = job.spec.group_of(at.task)?;
        let oldest = |no: TaskNo| {
            let others = self.live_of_task(at.job, no).filter(|it| it.at != at && it.started.is_some());
            others.min_by_key(|it| (it.is_cut(), it.token)).map(|it| it.token)
        };
        let serves = job.spec.is_auxiliary(at.task) && attempt.progress.step().is_none();
        let own = Some(at.task).filter(|no| !job.common(*no).restarts_group());
        group.ends_with.filter(|_| serves).into_iter().chain(own).find_map(oldest)
    }

    /// Whether the attempt has joined peers that have its state. After a restart of all, only checkpoints do.
    pub(crate) fn has_joined_peers(&self, attempt: &Attempt) -> bool {
        let peer = self.heir_of(attempt).and_then(|token| self.attempt(token));
        peer.is_some_and(|peer| peer.placed.tick < attempt.placed.tick)
    }

    /// Whether the attempt's group has succeeded, however the attempt ends.
    pub(crate) fn is_group_done(&self, attempt: &Attempt) -> bool {
        self.job(attempt.at.job)
            .and_then(|job| job.succeeded_last(job.spec.group_of(attempt.at.task)?))
            .is_some()
    }

    /// The attempts without checkpoints whose work is saved when this one commits.
    pub(crate) fn saved_with(&self, token: Token) -> Vec<Token> {
        let Some(at) = self.attempt(token).map(|attempt| attempt.at) else { return Vec::new() };
        let Some(job) = self.job(at.job) else { return Vec::new() };
        let tasks = job.spec.group_of(at.task).into_iter().flat_map(|group| &group.tasks);
        let serving = tasks.filter(|no| **no != at.task && job.spec.is_auxiliary(**no));
        let live = serving.flat_map(|no| self.live_of_task(at.job, *no));
        live.filter(|it| it.progress.step().is_none()).map(|it| it.token).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::test_state::{TestJob, TestState, at, stored};
    use muster_model::command::{Command, Placement};
    use muster_model::cost::accounting::Class;
    use muster_model::ids::{JobId, WorkerId};
    use muster_model::jobs::attempt::Outcome;
    use muster_model::jobs::placement::Seat;

    #[test]
    fn group_loses_the_work_of_a_replica_only_with_the_last_one() {
        for (saves, expected) in [(false, 120), (true, 0)] {
            let mut test = TestState::with_worker(2);
            test.submit(&TestJob::new().task(&[]).gpus(1).array(2, None).retry(5, 0).group(&[0], None, &[0]));
            let place = |i: u16| Placement::single(at(1, 0, i.into()), Seat::whole(WorkerId(1), &[i]));
            test.apply(Command::ApplyPlan { placements: vec![place(0), place(1)] });
            let [first, second] = [0, 1].map(|i| test.state.attempt_of(at(1, 0, i)).expect("live").token.0);
            test.start(1, first, at(1, 0, 0));
            test.start(1, second, at(1, 0, 1));
            test.tick += 60_000;
            let lost_seconds =
                |test: &TestState| test.state.ledger().job(JobId(1)).of(Class::Lost).time / 1_000_000;
            test.end(first, at(1, 0, 0), Outcome::Exit(1));
            assert_eq!(lost_seconds(&test), 0);
            assert!(!saves || test.save(1, second, 0, at(1, 0, 1), stored(5, 1)));
            test.end(second, at(1, 0, 1), Outcome::Exit(1));
            assert_eq!(lost_seconds(&test), expected);
        }
    }
}
