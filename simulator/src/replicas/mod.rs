//! The modelled log and its three members. A commit needs a majority and takes some time. An
//! election keeps a prefix of the entries that the old leader had begun to send, so a proposal may
//! be lost, or committed after its caller gave up. Real code: `State`, its rows and their
//! restoration, `Leader`. Entries, rows and instructions pass through their bytes.

mod elections;
pub(crate) mod member;
mod thread;

use crate::event::Event;
use crate::invariants;
use crate::options::MEMBERS;
use crate::replicas::member::{Origin, Proposal};
use crate::rng::mix;
use crate::world::World;
use muster_format::{Decode, Encode, Kind};
use muster_leader::{Input, Leader};
use muster_model::command::{Batch, Command};
use muster_model::reply::{Replies, Reply};
use muster_model::row_key::Key;
use muster_model::time::{Stamp, Wall};
use muster_state::{Changes, Entry, State};
use serde::{Serialize, de::DeserializeOwned};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Number of entries between two writes of the rows to the modelled disk.
const FLUSH_EVERY: u64 = 40;
/// Number of entries between two comparisons of digests.
pub const DIGEST_EVERY: u64 = 100;

/// Time for which the error of a wall clock stays constant, ms.
const WALL_HOLDS_MS: u64 = 7_000;
/// The smaller error of a wall clock, ms.
const HOUR_MS: i64 = 3_600_000;
const YEAR_MS: i64 = 365 * 24 * HOUR_MS;

/// The value as its receiver reads it.
fn sent<T: Encode + Decode + Serialize + DeserializeOwned>(value: &T) -> T {
    muster_format::decode(Kind::Message, &muster_format::encode(value)).expect("what was just written")
}

impl World {
    /// The member's process dies. Rows that were not flushed are lost.
    pub(crate) fn kill_member(&mut self, m: usize) {
        let member = &mut self.members[m];
        member.up = false;
        member.life += 1;
        member.queue_free = 0;
        member.paused = false;
        member.stalled.clear();
        member.leader = Leader::new();
        member.dirty.clear();
        if let Some(led) = member.led.take() {
            if self.cluster.leader == Some(m) {
                self.cluster.remains = led.queue.clone();
            }
            self.give_up(led, m);
        }
        if self.cluster.leader == Some(m) {
            self.cluster.leader = None;
        }
        self.break_sessions_of(m, false);
        self.watch_election();
    }

    /// The member restarts from its rows and applies the rest of the log again.
    pub(crate) fn start_member(&mut self, m: usize) {
        if self.members[m].up {
            return;
        }
        let rows = self.members[m].disk.iter().map(|(k, r)| (k.clone(), r.clone()));
        match State::restore(rows) {
            Ok(state) => self.members[m].state = state,
            Err(error) => self.violate(format!("I15: member {m} cannot restore its rows: {error}")),
        }
        self.members[m].up = true;
        self.members[m].applied = self.members[m].disk_applied;
        self.at(50, Event::CatchUp { member: m });
        self.watch_election();
    }

    /// The wall clock of a member, ms. It is wrong by up to ten years in either direction and jumps
    /// every few seconds. Nothing may depend on it.
    fn wall(&self, m: usize) -> i64 {
        let jump = mix(self.options.seed ^ mix((self.now / WALL_HOLDS_MS) << 2 | m as u64));
        let wrong = match jump % 4 {
            _ if !self.options.wall_jumps || self.options.automated => 0,
            0 | 1 => 0,
            2 => (jump >> 8) as i64 % (2 * HOUR_MS) - HOUR_MS,
            _ => (jump >> 8) as i64 % (20 * YEAR_MS) - 10 * YEAR_MS,
        };
        self.now as i64 + wrong
    }

    /// A member that believes that it leads accepts a proposal.
    pub(crate) fn propose(&mut self, m: usize, commands: Vec<Command>, origin: Origin) {
        let is_sent = (0..MEMBERS)
            .any(|o| o != m && self.members[o].up && !self.members[o].paused && !self.network.is_cut(m, o));
        let ready = self.now + self.cluster.rng.range(1, 12);
        let now = self.now;
        let mut commands = self.plant_in_log(commands);
        self.plant_in_steps(m, &mut commands);
        let wall = self.wall(m);
        let Some(led) = self.members[m].led.as_ref() else { return };
        let tick = led.clock.0.plus(now - led.clock.1);
        let stamp = self.plant_in_stamp(Stamp { wall: Wall(wall), tick });
        let Some(led) = self.members[m].led.as_mut() else { return };
        let batch = Arc::new(sent(&Batch { stamp, commands }));
        led.queue.push_back(Proposal { batch, origin, ready, sent: is_sent });
        let term = led.term;
        self.at_time(ready, Event::CommitDue { member: m, term });
    }

    pub(crate) fn commit_due(&mut self, m: usize, term: u64) {
        if self.members[m].led.as_ref().is_none_or(|l| l.term != term) {
            return;
        }
        if !self.true_term(m, term) || !self.has_majority(m) {
            // The proposal waits for a majority, or until the member learns that it no longer
            // leads.
            let waits = self.members[m].led.as_ref().is_some_and(|l| !l.queue.is_empty());
            if waits {
                self.at(100, Event::CommitDue { member: m, term });
            }
            return;
        }
        let mut any = false;
        while let Some(led) = self.members[m].led.as_mut() {
            if led.queue.front().is_none_or(|p| p.ready > self.now) {
                break;
            }
            let Some(proposal) = led.queue.pop_front() else { break };
            self.cluster.log.push(proposal.batch.clone());
            any = true;
            let index = self.cluster.log.len() as u64;
            self.catch_up_to(m, index - 1);
            let (replies, changes) = self.apply(m, index);
            self.committed(m, proposal, replies, &changes);
        }
        if any {
            for other in (0..MEMBERS).filter(|o| *o != m) {
                let delay = self.cluster.rng.range(1, 60);
                self.at(delay, Event::CatchUp { member: other });
            }
        }
    }

    /// The leader has applied an entry of its own or of an earlier term. The leader's logic
    /// receives the delta before the callers receive their answers.
    fn committed(&mut self, m: usize, proposal: Proposal, replies: Replies, changes: &Changes) {
        let first_own = proposal.batch.commands.is_empty();
        let member = &mut self.members[m];
        let Some(led) = member.led.as_mut() else { return };
        let (term, is_ready) = (led.term, led.is_ready);
        if first_own && !is_ready {
            led.is_ready = true;
            led.clock = (member.state.tick(), self.now);
            let state = Box::new(member.state.full_delta());
            self.lead(m, Input::Elected { term, state });
            self.at(100, Event::Timer { member: m, term });
            self.lines_open(m, term);
        } else if is_ready {
            let delta = Box::new(member.state.delta(changes));
            self.lead(m, Input::Delta(delta));
        }
        // The first command may only tell the audit log about the call. Its reply is for no client.
        let announced = usize::from(matches!(proposal.batch.commands.first(), Some(Command::Audit(_))));
        match proposal.origin {
            Origin::Leader(id) => {
                let delay = self.cluster.rng.below(4);
                self.at(delay, Event::Answered { member: m, term, id, replies: Some(replies) });
            }
            Origin::Client { op, via } => {
                self.reply_to_client(op, m, via, replies.into_iter().nth(announced));
            }
            Origin::Clients { ops, via } => {
                for (op, reply) in ops.into_iter().zip(replies.into_iter().skip(announced)) {
                    self.reply_to_client(op, m, via, Some(reply));
                }
            }
            Origin::Session(session) => match replies.first() {
                Some(Reply::Registered { worker }) => self.registered(session, m, *worker),
                _ => self.break_session(session, false),
            },
            Origin::NoCaller => {}
        }
    }

    pub(crate) fn catch_up(&mut self, m: usize) {
        let reachable = self.cluster.leader.is_some_and(|l| l != m && !self.network.is_cut(m, l));
        if self.members[m].up && reachable {
            self.catch_up_to(m, self.cluster.log.len() as u64);
        }
    }

    fn catch_up_to(&mut self, m: usize, index: u64) {
        while self.members[m].applied < index {
            let next = self.members[m].applied + 1;
            self.apply(m, next);
        }
    }

    fn apply(&mut self, m: usize, index: u64) -> (Replies, Changes) {
        let batch = self.cluster.log[index as usize - 1].clone();
        invariants::i20_clock::on_entry(self, batch.stamp.tick.0);
        invariants::i15_replicas::on_entry(self, m, index, &batch);
        let mut replies = Vec::with_capacity(batch.commands.len());
        let mut changes = Changes::default();
        for command in &batch.commands {
            let (stamp, mut command) = self.plant_in_entry(m, batch.stamp, command);
            self.plant_in_catalog(m, &mut command);
            let entry = Entry { index, stamp, command: &command };
            self.plant_before_apply(m, entry);
            let is_first = index > self.oracle.applied;
            let retires = is_first && matches!(command, Command::Retire { .. });
            let before = retires.then(|| invariants::i1_submissions::before_retire(self, m));
            let applied = self.members[m].state.apply(entry);
            if is_first {
                self.learn(m, index, &command, &applied);
                self.plant_after_learning(m, &applied);
                self.plant_replacements(m, &applied);
            }
            self.plant_after_apply(m, &command, &applied);
            if is_first {
                invariants::i4_devices::on_stored(self, m, &command);
            }
            if let Some(before) = before {
                invariants::i1_submissions::after_retire(self, m, index, before);
            }
            replies.push(applied.reply);
            changes.merge(applied.changes);
        }
        changes.merge(std::mem::take(&mut self.planted_changes));
        self.plant_in_changes(m, &mut changes);
        let is_first = index > self.oracle.applied;
        self.oracle.applied = self.oracle.applied.max(index);
        let member = &mut self.members[m];
        member.applied = index;
        member.dirty.extend(changes.keys.iter().cloned());
        let unsaid = if is_first { member.unsaid_phase(&changes.keys) } else { None };
        if let Some(key) = unsaid {
            self.violate_unsaid(m, index, &key);
        }
        if index % FLUSH_EVERY == m as u64 {
            let left_out: BTreeSet<Key> =
                self.members[m].dirty.iter().filter(|k| self.plant_in_flush(k)).cloned().collect();
            self.members[m].flush(|key| left_out.contains(key));
        }
        if index.is_multiple_of(DIGEST_EVERY) {
            self.compare_digest(m, index);
        }
        (replies, changes)
    }

    fn violate_unsaid(&mut self, m: usize, index: u64, key: &Key) {
        self.violate(format!(
            "I15: row {key:?} of member {m} changed at index {index}, but the reported changes do not \
             contain it"
        ));
    }

    fn compare_digest(&mut self, m: usize, index: u64) {
        let digest = self.members[m].state.digest();
        let first = *self.cluster.digests.entry(index).or_insert(digest);
        if first != digest {
            self.violate(format!("I15: members differ at index {index} (seen on member {m})"));
        }
        if let Some(key) = self.members[m].unsaid() {
            self.violate_unsaid(m, index, &key);
        }
        invariants::i21_ledger::compare(self, m);
        if let Err(what) = self.members[m].state.check() {
            self.violate(format!("I15: state of member {m} at index {index}: {what}"));
        }
    }
}
