//! The time for the save of an attempt that is asked to stop. The worker extends the grace period by itself, and
//! stores the save for as long as its machine lives. The leader only ends either when others need that.

use crate::io::SessionId;
use crate::preemption::deadline_of;
use crate::step::Leader;
use crate::timeouts::timeout_of;
use muster_model::ids::Token;
use muster_model::jobs::attempt::{Attempt, StopReason};
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::time::Tick;
use muster_model::training::last_save::GraceLimit;
use muster_model::workers::instruction::Instruction;
use muster_scheduler::{RoomForNext, View};

/// How long after the deadline a last save keeps the next attempt from free workers, ms. The leader's own check
/// finds an outage of the store within 10 s.
const OVERDUE_MS: u64 = 15_000;
/// The same if the next attempt would have to wait for its turn, or if the task can only end, ms.
const OVERDUE_MAX_MS: u64 = 600_000;

/// Whether the grace period of the task goes on while it writes a save.
pub(crate) fn extends_grace(view: &View, spec: &JobSpec, common: &TaskCommon) -> bool {
    view.version.rules().saves_get_their_time() && spec.replica.is_none() && !common.has_own_grace()
}

/// The instruction that limits the extension of the grace period. `None` if only the worker's own limits hold.
pub(crate) fn limit_of_grace(view: &View, attempt: &Attempt, now: Tick) -> Option<Instruction> {
    let spec = &view.job(attempt.at.job)?.spec;
    let common = spec.common(spec.task(attempt.at.task)?);
    if !extends_grace(view, spec, common) || attempt.is_storing() {
        return None;
    }
    // Without a stop, another rank has failed.
    let is_useless = attempt.is_outdated()
        || matches!(attempt.stop, None | Some(StopReason::Device(_) | StopReason::GroupEnd));
    let (end, limit) = if is_useless && attempt.may_save(common) {
        (now, GraceLimit::Useless)
    } else {
        view.grace_limit(attempt, timeout_of(view, attempt.token))?
    };
    Some(Instruction::LimitGrace { token: attempt.token, within_ms: end.since(now), limit })
}

impl Leader {
    /// Tells a worker that has outlived its deadline to give up the last save, if the task is better off without it.
    pub(crate) fn end_overdue_save(&mut self, session: SessionId, token: Token) {
        if self.is_save_overdue(token) {
            self.sessions.send(session, Instruction::GiveUpSave { token });
        }
    }

    fn is_save_overdue(&self, token: Token) -> bool {
        let Some(live) = self.view.live.get(&token) else { return false };
        let attempt = &live.attempt;
        // A cancel waits for the save without a limit.
        let is_interrupted = attempt.is_cut() && attempt.stop != Some(StopReason::Cancel);
        if !attempt.is_storing() || !is_interrupted || !self.view.version.rules().saves_get_their_time() {
            return false;
        }
        let Some(deadline) = deadline_of(&self.view, attempt) else { return false };
        let late_ms = self.tick(self.clock).since(deadline);
        // Without the store, no other attempt could get its files.
        if late_ms < OVERDUE_MS || self.lacks_store {
            return false;
        }
        let room =
            if live.is_stopped_for_good { RoomForNext::Taken } else { self.view.room_for_next(attempt) };
        match room {
            RoomForNext::Free => true,
            RoomForNext::Taken => late_ms >= OVERDUE_MAX_MS,
            RoomForNext::Missing => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Input;
    use crate::leader_test::Rig;
    use muster_model::command::{Command, Report, ReportKind};
    use muster_model::ids::WorkerId;
    use muster_model::queues::queue::{QueueChange, QueueSetting};
    use muster_model::workers::notice::{Notice, NoticeKind, NoticeSource};
    use muster_model::workers::worker::Incarnation;
    use muster_state::test_state::{TestJob, at, worker_spec};

    fn report(rig: &mut Rig, token: u64, kind: ReportKind) {
        let report = Report { token: Token(token), rank: 0, at: at(1, 0, 0), kind };
        rig.step(Input::Reports { session: SessionId(1), reports: vec![report] });
    }

    /// Starts a task with the default grace on worker 1, and returns its token.
    fn run(rig: &mut Rig, job: &TestJob) -> u64 {
        rig.open_of(1, 1, "a");
        rig.beat(1, &[]);
        let spec = job.bytes();
        let request = rig.test.request();
        rig.apply(Command::Submit { request, spec, parts: 0, forecast_micro_usd: None });
        let token = rig.test.state.attempt_of(at(1, 0, 0)).expect("placed").token.0;
        report(rig, token, ReportKind::Running);
        token
    }

    fn notice(rig: &mut Rig, kind: NoticeKind, in_ms: Option<u64>) {
        let notice =
            Notice { source: NoticeSource::Operator, kind, in_ms, detail: String::new(), drill: false };
        let request = Some(rig.test.request());
        rig.apply(Command::Notice { request, worker: WorkerId(1), incarnation: None, notice });
    }

    #[test]
    fn last_save_is_given_up_after_the_deadline_only_for_an_attempt_that_can_start() {
        for (has_other, is_usable, is_withdrawn, expected) in [
            (true, true, false, Some(20_000)),
            (false, true, false, None),
            (true, false, false, None),
            (true, true, true, None),
        ] {
            let mut rig = Rig::new();
            let token = run(&mut rig, &TestJob::new().task(&[]).dir());
            if has_other {
                let spec = Box::new(worker_spec("other", 8, 0));
                rig.apply(Command::Register {
                    spec,
                    incarnation: Incarnation("b".to_owned()),
                    held: Vec::new(),
                });
                rig.open_of(2, 2, "b");
            }
            rig.step(Input::Store { is_usable });
            notice(&mut rig, NoticeKind::Preemption, Some(5_000));
            report(&mut rig, token, ReportKind::Storing);
            if is_withdrawn {
                notice(&mut rig, NoticeKind::Withdrawn, None);
            }

            let given_up = (0..=40_000).step_by(1_000).find(|&ms| {
                (rig.now, rig.test.tick) = (ms, ms);
                if has_other {
                    rig.beat(2, &[]);
                }
                rig.beat(1, &[token]);
                rig.told.iter().any(|(_, it)| matches!(it, Instruction::GiveUpSave { .. }))
            });

            assert_eq!(given_up, expected, "{has_other} {is_usable} {is_withdrawn}");
        }
    }

    #[test]
    fn max_grace_limits_the_time_for_a_save_after_the_time_limit() {
        let mut rig = Rig::new();
        let settings = vec![QueueSetting::MaxGrace(Some(40_000))];
        let change = Box::new(QueueChange::Set { queue: "default".to_owned(), settings });
        let request = rig.test.request();
        rig.apply(Command::ChangeQueue { request, change });
        let token = run(&mut rig, &TestJob::new().task(&[]).dir().timeout(2_000));

        for ms in [1_000, 2_000] {
            (rig.now, rig.test.tick) = (ms, ms);
            rig.beat(1, &[token]);
        }

        let limit =
            Instruction::LimitGrace { token: Token(token), within_ms: 40_000, limit: GraceLimit::MaxGrace };
        assert!(rig.told.iter().any(|(_, it)| *it == limit), "{:?}", rig.told);
    }
}
