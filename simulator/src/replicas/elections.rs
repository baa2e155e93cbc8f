//! Elections, handovers, and the end of a deposed leader's term.

use super::member::{Origin, Proposal, Term};
use crate::event::Event;
use crate::options::MEMBERS;
use crate::world::World;
use muster_leader::Input;
use std::collections::{BTreeSet, VecDeque};

impl World {
    /// Whether `m` can reach a majority, including itself.
    pub(crate) fn has_majority(&self, m: usize) -> bool {
        let hears = |o: &usize| {
            *o == m || (self.members[*o].up && !self.members[*o].paused && !self.network.is_cut(m, *o))
        };
        self.members[m].up && 2 * (0..MEMBERS).filter(hears).count() > MEMBERS
    }

    pub(super) fn true_term(&self, m: usize, term: u64) -> bool {
        self.cluster.leader == Some(m) && self.cluster.term == term
    }

    /// Schedules an election after a change that may cost the leader its majority.
    pub(crate) fn watch_election(&mut self) {
        if !self.cluster.election_due {
            self.cluster.election_due = true;
            let wait = self.cluster.rng.range(900, 2_000);
            self.at(wait, Event::ElectionDue);
        }
    }

    pub(crate) fn election_due(&mut self) {
        self.cluster.election_due = false;
        if self.cluster.leader.is_some_and(|m| !self.members[m].paused && self.has_majority(m)) {
            return;
        }
        self.elect();
    }

    /// A member with a majority takes over, even from a healthy leader.
    pub(crate) fn elect(&mut self) {
        let able: Vec<usize> =
            (0..MEMBERS).filter(|m| !self.members[*m].paused && self.has_majority(*m)).collect();
        if able.is_empty() {
            self.watch_election();
            return;
        }
        let winner = self.cluster.rng.pick(&able);
        self.take_over(winner);
    }

    /// The leader hands over to a healthy member before it stops.
    pub(crate) fn hand_over(&mut self, from: usize) {
        self.hand_over_to(from, |_| true);
    }

    /// The leader hands over to a healthy member that `accepts` allows, if there is one.
    pub(crate) fn hand_over_to(&mut self, from: usize, accepts: impl Fn(usize) -> bool) {
        let able = |m: &usize| *m != from && accepts(*m) && !self.members[*m].paused && self.has_majority(*m);
        let to = (0..MEMBERS).filter(able).max_by_key(|m| (self.members[*m].applied, *m));
        if let Some(to) = to.filter(|_| self.cluster.leader == Some(from)) {
            self.take_over(to);
        }
    }

    fn take_over(&mut self, winner: usize) {
        let old = self.cluster.leader.filter(|old| *old != winner);
        // 1. A prefix of the entries that the old leader had begun to send survives, but their
        //   callers get no answer.
        let queue = match self.cluster.leader.and_then(|old| self.members[old].led.as_ref()) {
            Some(led) => led.queue.clone(),
            None => std::mem::take(&mut self.cluster.remains),
        };
        self.cluster.remains.clear();
        let kept = self.cluster.rng.index(queue.len() + 1);
        let survivors = queue.into_iter().take_while(|p| p.sent).take(kept);
        let survivors: VecDeque<Proposal> =
            survivors.map(|p| Proposal { origin: Origin::NoCaller, ..p }).collect();
        // 2. The new term begins.
        if self.members[winner].led.is_some() {
            let term = self.cluster.term;
            self.depose(winner, term + 1);
        }
        self.cluster.term += 1;
        self.cluster.leader = Some(winner);
        self.stats.elections += 1;
        let term = self.cluster.term;
        self.plant_at_election(winner);
        self.catch_up_to(winner, self.cluster.log.len() as u64);
        let tick = self.members[winner].state.tick();
        let led = Term {
            term,
            queue: survivors,
            clock: (tick, self.now),
            is_ready: false,
            sessions: BTreeSet::new(),
            burst: false,
        };
        self.members[winner].led = Some(led);
        // 3. The leader proposes its first entry. It may send instructions once that entry is
        //   committed.
        self.propose(winner, Vec::new(), Origin::NoCaller);
        if let Some(old) = old {
            let delay = self.cluster.rng.range(1, 400);
            self.at(delay, Event::Depose { member: old, term });
        }
    }

    /// A member learns of a newer term.
    pub(crate) fn depose(&mut self, m: usize, newer: u64) {
        let Some(led) = self.members[m].led.as_ref().filter(|l| l.term < newer) else { return };
        let lead_by = self.cluster.leader.filter(|l| *l != m);
        if lead_by.is_some_and(|l| self.network.is_cut(m, l)) && self.cluster.term >= newer {
            // The member learns of it when the partition heals.
            let _ = led;
            self.at(1_000, Event::Depose { member: m, term: newer });
            return;
        }
        let Some(led) = self.members[m].led.take() else { return };
        let boot = self.members[m].boot + self.now;
        self.members[m].leader.step(boot, Input::Deposed);
        self.give_up(led, m);
    }

    pub(super) fn give_up(&mut self, led: Term, m: usize) {
        for proposal in led.queue {
            if let Origin::Session(session) = proposal.origin {
                self.break_session(session, false);
            }
        }
        for session in led.sessions {
            self.break_session(session, false);
        }
        let _ = m;
    }

    /// Whether a majority confirms now that this member leads.
    pub(crate) fn is_confirmed(&self, m: usize, term: u64) -> bool {
        self.true_term(m, term) && !self.members[m].paused && self.has_majority(m)
    }
}
