//! Sends the signal with which a move asks for a save. Out of scope: all other steps of a move, which the scheduler
//! and apply take.

use crate::step::Leader;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::Attempt;
use muster_model::jobs::batch_change::Reach;
use muster_model::training::moves::SaveWay;
use muster_model::workers::instruction::Instruction;

/// Whether a stopping attempt has saved on the signal of its move, and has run on. It would do the same after a
/// second signal, and lose the work of its whole grace period.
pub(crate) fn has_saved_for_move(attempt: &Attempt) -> bool {
    attempt.current_move().is_some_and(|current| current.way == SaveWay::Asked)
}

impl Leader {
    /// Each leader repeats the request after each heartbeat. The worker knows it by its number, and signals once.
    pub(crate) fn request_save(&mut self, token: Token, worker: WorkerId) {
        if !self.view.moves.is_empty()
            && let Some(mover) = self.view.mover(token)
            && let Some(request) = mover.attempt.open_save_request()
        {
            let signal = mover.common.stop.signal;
            self.sessions.send_to(
                worker,
                Instruction::SignalPart { token, signal, number: request.number, reach: Reach::Handlers },
            );
        }
    }

    /// A move has begun. All ranks get the signal together, so that they save the same step.
    pub(crate) fn request_save_of_all_ranks(&mut self, token: Token) {
        let Some(live) = self.view.live.get(&token).cloned() else { return };
        live.attempt.seats.iter().for_each(|seat| self.request_save(token, seat.worker));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Input;
    use crate::leader_test::Rig;
    use muster_model::command::Command;
    use muster_model::jobs::placement::Seat;
    use muster_model::queues::queue::{QueueChange, QueueSetting};
    use muster_model::training::moves::{MoveStep, PlannedMove, Room};
    use muster_model::workers::worker::Incarnation;
    use muster_state::test_state::{TestJob, at, stored, whole, worker_spec};

    /// A new leader that has asked job 1 to save for job 2, and the token of that attempt.
    fn asking_leader() -> (Rig, u64) {
        let mut rig = Rig::new();
        let test = &mut rig.test;
        let spec = worker_spec("w2", 8, 1);
        let incarnation = Incarnation("a".to_owned());
        test.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
        let small = at(test.submit(&TestJob::new().task(&[]).cpus(4_000).saves_on_signal()), 0, 0);
        let large = at(test.submit(&TestJob::new().task(&[]).cpus(8_000).gpus(1)), 0, 0);
        let settings = vec![QueueSetting::Moves(Some(true)), QueueSetting::MinRun(Some(0))];
        let change = Box::new(QueueChange::Set { queue: "default".to_owned(), settings });
        let request = test.request();
        test.apply(Command::ChangeQueue { request, change });
        let token = test.place_on(2, small, &[]).expect("placed");
        test.save(2, token, 0, small, stored(1, 1));
        let moves = vec![PlannedMove { token: Token(token), target: vec![Seat::whole(WorkerId(1), &[])] }];
        let room = Some(Room { at: large, workers: vec![WorkerId(2)] });
        test.apply(Command::Move(Box::new(MoveStep::Begin { moves, room })));

        rig.step(Input::Elected { term: 2, state: Box::new(rig.test.state.full_delta()) });
        rig.open_of(2, 1, "a");
        rig.beat(1, &[token]);
        let asked =
            Instruction::SignalPart { token: Token(token), signal: 10, number: 1, reach: Reach::Handlers };
        assert!(rig.told.contains(&(1, asked)), "{:?}", rig.told);
        (rig, token)
    }

    #[test]
    fn move_lets_its_target_prepare() {
        let (rig, _) = asking_leader();
        assert_eq!(rig.leader.preparing_workers(at(1, 0, 0).job)[0].workers, [WorkerId(1)]);
    }

    #[test]
    fn move_sends_sigterm_after_the_requested_save() {
        let (mut rig, token) = asking_leader();
        rig.test.save(2, token, 0, at(1, 0, 0), stored(2, 2));
        rig.step(Input::Elected { term: 3, state: Box::new(rig.test.state.full_delta()) });
        rig.open_of(2, 2, "a");
        rig.beat(2, &[token]);
        let is_ended = rig.told.iter().any(|(_, it)| matches!(it, Instruction::Stop { signal: 15, .. }));
        assert!(is_ended, "{:?}", rig.told);
    }

    #[test]
    fn move_is_continued_by_a_new_leader_until_the_waiting_job_is_cancelled() {
        let (mut rig, _) = asking_leader();
        let request = rig.test.request();
        rig.apply(Command::Cancel { request, target: whole(2) });
        assert_eq!(rig.test.state.live_moves().count(), 0);
    }
}
