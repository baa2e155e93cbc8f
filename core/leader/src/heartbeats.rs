//! Answers to heartbeats. A heartbeat is acknowledged only after a majority has confirmed the leadership at
//! or after its receipt, because another member may lead already.

use crate::io::Output;
use crate::leases::Heartbeat;
use crate::preemption;
use crate::step::Leader;
use muster_model::workers::instruction::Instruction;
use muster_model::workers::worker::WorkerState;

impl Leader {
    /// The part of a tick that leases need: the next leadership check, and the waiting instructions. It
    /// decides nothing, so it is short also when a plan takes long.
    pub fn serve_leases(&mut self) -> Vec<Output> {
        let mut outputs = Vec::new();
        if self.leads() {
            self.leases.merge_heartbeats();
            self.check_leadership(&mut outputs);
            self.sessions.flush(&mut self.view, &mut outputs);
        }
        outputs
    }

    /// Asks for a leadership check if a heartbeat or an order to a provider waits for one.
    pub(crate) fn check_leadership(&mut self, outputs: &mut Vec<Output>) {
        if let Some(batch) = self.leases.start_check(self.scaling.needs_check()) {
            self.scaling.on_check_started(self.clock);
            outputs.push(Output::Confirm { batch });
        }
    }

    /// A leadership check ended; `ok` if this member still leads. Its heartbeats renew the leases of their
    /// workers.
    pub(crate) fn on_confirmed(&mut self, now: u64, batch: u64, ok: bool) {
        let Some(heartbeats) = self.leases.on_checked(batch) else { return };
        self.scaling.on_checked(now, ok);
        let Some(term) = self.term.filter(|_| ok) else { return };
        for heartbeat in heartbeats {
            self.on_heartbeat_confirmed(now, term, &heartbeat);
        }
    }

    fn on_heartbeat_confirmed(&mut self, now: u64, term: u64, heartbeat: &Heartbeat) {
        let Heartbeat { session: id, seq, received, ref held } = *heartbeat;
        let Some(session) = self.sessions.get(id) else { return };
        let worker = session.worker;
        if self.leases.is_losing(worker, &session.incarnation) {
            // Its attempts may end in the log at any moment. What is renewed or started now would run beside
            // its successor.
            return;
        }
        let lost = self.view.workers.get(&worker).is_none_or(|w| {
            w.worker.state == WorkerState::Lost || w.worker.incarnation != session.incarnation
        });
        if lost {
            // The worker has to register again before its heartbeats count.
            self.sessions.close(id);
            return;
        }
        let tick = self.tick(now);
        let is_first = self.sessions.acknowledge(id, seq);
        self.leases.renew(worker, received);
        self.must_plan |= self.silences.on_heartbeat(&mut self.view, worker, received);
        self.sessions.send(id, Instruction::Renewed { seq, term });
        let connected = self.view.workers.get(&worker).is_some_and(|w| w.connected);
        if is_first {
            self.view.successors.on_new_session(worker);
            preemption::send_current(&self.view, &mut self.sessions, id, worker, tick);
        }
        if is_first || !connected || self.sessions.of_worker(worker) != Some(id) {
            self.sessions.switch_to(&mut self.view, id, worker);
            self.must_plan = true;
        }
        self.reconcile(now, id, worker, held);
        self.send_repair_order(worker, held, term, tick);
        self.gpu_health.on_heartbeat(&self.view, &mut self.sessions, id, worker, now, tick);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::{Input, SessionId};
    use crate::leader_test::Rig;

    #[test]
    fn renewal_needs_no_tick_and_answers_only_the_newest_heartbeat() {
        let mut rig = Rig::new();
        rig.open_of(1, 1, "a");
        for seq in 1..=3 {
            rig.leader.step(0, Input::Heartbeat { session: SessionId(1), seq, held: Vec::new() });
        }
        let asked = rig.leader.serve_leases();
        let [Output::Confirm { batch }] = asked[..] else { panic!("no check") };
        rig.leader.step(0, Input::Confirmed { batch, ok: true });
        let sent = rig.leader.serve_leases();
        let [Output::Instruct { instructions, .. }] = &sent[..] else { panic!("no answer") };
        let is_renewed = |seq| instructions.contains(&Instruction::Renewed { seq, term: 1 });
        assert_eq!([1, 2, 3].map(is_renewed), [false, false, true]);
    }
}
