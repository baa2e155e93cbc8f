//! The phases of a run, and the dispatch of each due event.

use crate::event::{Event, Who};
use crate::invariants;
use crate::options::{LIVENESS_MS, MEMBERS, SCALED_IN_MS};
use crate::world::World;
use std::cmp::Reverse;

impl World {
    /// Runs all phases.
    pub fn run(&mut self) {
        // 1. Safety: faults may happen.
        self.run_until(self.options.safety_ms, |_| false);
        // 2. Heal: no new faults, stopped components restart, held jobs are released.
        self.heal();
        // 3. Liveness: services settle and are deleted, every call is answered, and every job ends.
        if self.options.serving {
            self.end_services();
        }
        self.run_until(self.now + LIVENESS_MS, Self::is_finished);
        if self.options.mixed && crate::groups::is_any_starved(self) {
            self.run_until(self.now + crate::harm::PROTECTED_DEADLOCK_MS, Self::is_finished);
        }
        if invariants::i11_liveness::advances(self) || invariants::i11_liveness::awaits_reboot(self) {
            self.run_until(self.now + LIVENESS_MS, Self::is_finished);
        }
        invariants::i11_liveness::check(self);
        // 4. Scale-in: unused machines of pools are removed.
        if self.cloud.is_there() {
            self.run_until(self.now + SCALED_IN_MS, Self::is_at_min);
            invariants::i13_scale_in::check(self);
        }
        // 5. Quiet: workers release ended attempts.
        self.run_until(self.now + self.options.quiet_ms, |_| false);
        (0..MEMBERS).for_each(|m| self.catch_up(m));
        invariants::at_the_end(self);
        self.stats.virtual_ms = self.now;
        self.stats.entries = self.cluster.log.len() as u64;
        self.stats.commands = self.cluster.log.iter().map(|b| b.commands.len() as u64).sum();
        self.stats.calls = (self.clients.ops.len() + self.reads.all.len()) as u64;
    }

    pub(crate) fn run_until(&mut self, end: u64, done: impl Fn(&Self) -> bool) {
        while let Some(Reverse((time, number))) = self.heap.peek().copied() {
            if time > end || !self.violations.is_empty() {
                break;
            }
            self.heap.pop();
            self.now = time;
            let Some(event) = self.due.remove(&number) else { continue };
            self.stats.events += 1;
            match self.stopped(&event) {
                Who::Member(m) => self.members[m].stalled.push(event),
                Who::Agent(w) => self.machines[w].stalled.push(event),
                Who::NoProcess => self.happen(event),
            }
            if self.stats.events.is_multiple_of(64) && done(self) {
                return;
            }
        }
        if self.violations.is_empty() {
            self.now = self.now.max(end.min(self.now + self.options.quiet_ms));
        }
    }

    /// The stopped process that would have to handle the event.
    fn stopped(&self, event: &Event) -> Who {
        let member = |m: usize| if self.members[m].paused { Who::Member(m) } else { Who::NoProcess };
        let agent = |w: usize| if self.machines[w].paused { Who::Agent(w) } else { Who::NoProcess };
        match event {
            Event::CommitDue { member: m, .. }
            | Event::CatchUp { member: m }
            | Event::Depose { member: m, .. }
            | Event::Offered { member: m, .. }
            | Event::Burst { member: m, .. }
            | Event::Timer { member: m, .. }
            | Event::Confirmed { member: m, .. }
            | Event::Answered { member: m, .. }
            | Event::Register { via: m, .. }
            | Event::LookAt { via: m, .. }
            | Event::Configured { member: m, .. }
            | Event::GroupAsked { member: m, .. }
            | Event::GroupTold { member: m, .. }
            | Event::IndexAsked { leader: m, .. }
            | Event::IndexConfirmed { leader: m, .. }
            | Event::Serve { via: m, .. }
            | Event::CallAll { via: m, .. }
            | Event::Call { via: m, .. } => member(*m),
            Event::OrderDue(errand) if !errand.under_way => member(errand.member),
            Event::Up { session, .. } | Event::ClosedAtLeader { session } => {
                self.network.sessions.get(session).and_then(|s| s.leader).map_or(Who::NoProcess, member)
            }
            Event::Opened { session }
            | Event::ClosedAtWorker { session }
            | Event::Silence { session }
            | Event::Down { session, .. } => {
                let Some(session) = self.network.sessions.get(session) else { return Who::NoProcess };
                match (event, member(session.via)) {
                    (Event::Down { .. } | Event::Opened { .. }, Who::Member(m)) => Who::Member(m),
                    _ => agent(session.worker),
                }
            }
            Event::Wake { worker, .. }
            | Event::Prepared { worker, .. }
            | Event::Noticed { worker, .. }
            | Event::Saver { worker, .. }
            | Event::Connect { worker, .. } => agent(*worker),
            _ => Who::NoProcess,
        }
    }

    fn happen(&mut self, event: Event) {
        let (what, a, b) = event.digest();
        self.trace.note(self.now, what, a, b, || format!("{event:?}"));
        match event {
            Event::CommitDue { member, term } => self.commit_due(member, term),
            Event::CatchUp { member } => self.catch_up(member),
            Event::ElectionDue => self.election_due(),
            Event::Depose { member, term } => self.depose(member, term),
            Event::Offered { member, life, term, id, commands } => {
                self.offered(member, life, term, id, commands);
            }
            Event::Burst { member, term } => self.burst(member, term),
            Event::Timer { member, term } => self.timer(member, term),
            Event::QuorumAsked { member, term, batch } => self.quorum_asked(member, term, batch),
            Event::Confirmed { member, term, batch, ok } => self.confirmed(member, term, batch, ok),
            Event::Answered { member, term, id, replies } => self.answered(member, term, id, replies),
            Event::Connect { worker, agent } => self.connect(worker, agent),
            Event::Register { session, via } => self.register(session, via),
            Event::Opened { session } => self.opened(session),
            Event::Silence { session } => self.silence(session),
            Event::Up { session, up } => self.up(session, up),
            Event::Down { session, instructions } => self.down(session, instructions),
            Event::ClosedAtLeader { session } => self.closed_at_leader(session),
            Event::ClosedAtWorker { session } => self.closed_at_worker(session),
            Event::Wake { worker, agent } => self.wake(worker, agent),
            Event::Prepared { worker, agent, token } => self.prepared(worker, agent, token),
            Event::Noticed { worker, agent, token, notice } => self.noticed(worker, agent, token, notice),
            Event::ProcessEnds { worker, boot, token, killed } => {
                self.process_ends(worker, boot, token, killed)
            }
            Event::Fence { worker, boot, token } => self.fence(worker, boot, token),
            Event::Gone { worker, boot, token } => self.gone(worker, boot, token),
            Event::SaveDue { worker, boot, token } => self.save_due(worker, boot, token),
            Event::Saver { worker, agent, token, due } => self.saver_due(worker, agent, token, due),
            Event::TendCopy { worker, part } => self.tend_copy(worker, part),
            Event::Decay { number } => self.decay(number),
            Event::Look { read } => self.look(read),
            Event::LookAt { read, via } => self.look_at(read, via),
            Event::IndexAsked { read, via, leader } => self.index_asked(read, via, leader),
            Event::IndexConfirmed { read, via, leader, term, index } => {
                self.index_confirmed(read, via, leader, term, index);
            }
            Event::Serve { read, via, index } => self.serve(read, via, index),
            Event::Seen { read, answer } => self.seen(read, answer),
            Event::CloudMoves => self.cloud_moves(),
            Event::Configured { member, number } => self.configured(member, number),
            Event::GroupAsked { member, term, pool, goes_on } => {
                self.group_asked(member, term, &pool, goes_on);
            }
            Event::GroupTold { member, term, pool, told } => self.group_told(member, term, pool, told),
            Event::OrderDue(errand) => self.order_due(&errand),
            Event::Automate => self.automate(),
            Event::Traffic => self.pass_traffic(),
            Event::Retire => self.retire(),
            Event::Roll { step } => self.roll(step),
            Event::Ask { op } => self.ask(op),
            Event::Call { op, via } => self.call(op, via),
            Event::AskAll { ops } => self.ask_all(ops),
            Event::CallAll { ops, via } => self.call_all(&ops, via),
            Event::Answer { op, reply } => self.answer(op, reply),
            Event::Impatient { op, tries } => self.impatient(op, tries),
            Event::NextFault => self.next_fault(),
            Event::TendRepairs => self.tend_repairs(),
            Event::CheckDisks => self.check_disks(),
            Event::Break(fault) => self.break_it(fault),
            Event::Repair(fault) => self.repair(fault),
            Event::ReleaseHeld => self.release_held(),
            Event::WatchHarm => self.watch_harm(),
            Event::LookAtGpus => self.look_at_gpus(),
        }
    }

    fn is_finished(&self) -> bool {
        let longest = &self.members[self.most_applied()].state;
        self.clients.all_answered()
            && self.reads.all_answered()
            && self.definitions_are_done()
            && longest.services().next().is_none()
            && longest.jobs().all(|job| job.state().is_terminal())
    }
}
