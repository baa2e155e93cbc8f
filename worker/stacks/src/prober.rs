//! Keeps the [`Probe`] of a rank up to date.
//!
//! A healthy rank may never print, so silence starts nothing but a look at `/proc` with each sample. While a
//! main thread stands still, stacks and dumps are taken of all processes. They are dropped when it moves.

use super::look::{self, Backend, Doing, Look};
use super::place::{Motion, is_exiting, place};
use super::roster::{self, Member, Roster};
use super::{recorder, spy};
use futures::future::join_all;
use muster_documents::FrameDoc;
use muster_model::training::collectives::Trace;
use muster_model::training::evidence::{Place, Probe, ProcessName, ProcessProbe};
use std::collections::BTreeMap;
use tokio::sync::oneshot::{self, error::TryRecvError};

/// Stacks are taken once in this time on average, and `BURST` times in a row, ms.
const EVERY_MS: u64 = 20_000;
const BURST: u64 = 8;
/// A standstill of this length gets its first stacks in any case, ms.
const OVERDUE_MS: u64 = 4_000;
/// The shortest and the longest time between two stacks of one standstill, ms.
const AGAIN_MS: (u64, u64) = (3_000, 30_000);
/// A dump takes the lock of the interpreter and prints lines. It is taken after a standstill of this
/// length, which doubles with each one that has ended, ms.
const DUMP_AFTER_MS: u64 = 4_000;
const DOUBLINGS_MAX: u32 = 5;
/// How often the working processes are searched: until all have collectives, and afterwards, ms.
const SEARCH_MS: (u64, u64) = (2_000, 15_000);
/// A thread that checks something and waits again begins at most this many waits in a sample.
const WAKES_MAX: u64 = 5;
/// It does so again within this time. A `DataLoader` waits for 5 s, ms.
const WAKES_AGAIN_MS: u64 = 6_500;
/// The CPU time in a sample of a process that only waits, and of all processes of such a rank, in 10 ms.
const WAITING_TICKS: u64 = 5;
const IDLE_TICKS: u64 = 15;

/// A working process in the last sample.
#[derive(Debug)]
struct Seen {
    member: Member,
    look: Look,
    ticks: u64,
    /// In how many samples in a row it has begun a new wait.
    moves: u32,
    moved_at: u64,
    /// When it last left a long wait only to begin the same one again. `None` if it has worked since.
    woke_at: Option<u64>,
}

impl Seen {
    /// Also returns whether it stands still.
    fn after(before: Option<&Self>, member: Member, look: Look, now: u64) -> (Self, Option<Still>) {
        let ticks = look::cpu_ticks(member.pid);
        let Some(before) = before else {
            return (Self { member, look, ticks, moves: 1, moved_at: now, woke_at: None }, None);
        };
        let waits = look.waits.saturating_sub(before.look.waits);
        let is_light = ticks.saturating_sub(before.ticks) <= WAITING_TICKS;
        let stays =
            look.doing == before.look.doing && waits <= WAKES_MAX && (is_light || look.doing == Doing::Runs);
        // A rendezvous, NCCL and JAX can poll. Gloo never does in a collective, so a stack would add nothing.
        let polls = is_light && member.backend != Backend::Gloo;
        let waits_for_xla = member.backend == Backend::Xla && look.doing == Doing::Locks;
        let still = match waits == 0 || stays {
            // The pauses between the attempts to connect grow, and the standstill stays the same.
            true if !(polls && (look.doing == Doing::Sleeps || waits_for_xla)) => Some(Still::In(look.doing)),
            _ => polls.then_some(Still::Polls),
        };
        let seen = if waits == 0 {
            Self { member, look, ticks, moves: 0, ..*before }
        } else {
            let woke_at = (stays && before.moves == 0).then_some(now);
            Self { member, look, ticks, moves: before.moves.saturating_add(1), moved_at: now, woke_at }
        };
        (seen, still)
    }

    fn motion(&self, now: u64) -> Motion {
        match self.moves {
            _ if self.woke_at.is_some_and(|at| now < at + WAKES_AGAIN_MS) => Motion::Wakes,
            0 => Motion::Rests,
            1 | 2 => Motion::Starts,
            _ => Motion::Moves,
        }
    }
}

/// How a process stands still.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Still {
    In(Doing),
    Polls,
}

#[derive(Debug, Default)]
struct Taken {
    stacks: BTreeMap<u32, Vec<FrameDoc>>,
    /// The answer of each process that was asked for a dump.
    dumps: BTreeMap<u32, Option<Trace>>,
}

/// A time in which the same processes stand still in the same way. Times are boot times in ms.
#[derive(Debug, Default)]
struct Standstill {
    pids: BTreeMap<u32, Still>,
    since: u64,
    take_at: u64,
    taken: Option<Taken>,
    pending: Option<oneshot::Receiver<Taken>>,
}

#[derive(Debug, Default)]
pub struct Prober {
    roster: Roster,
    /// The processes among which it was found.
    pids: Vec<u32>,
    search_at: u64,
    seen: Vec<Seen>,
    still: Standstill,
    /// The time up to which the budget of stacks is used.
    spent_until: u64,
    doublings: u32,
    /// The CPU time of all processes in the last sample, and when it last grew by much.
    ticks: u64,
    busy_at: u64,
}

impl Prober {
    /// Takes a sample of the processes `pids`. Blocks only for `/proc`, and needs a runtime.
    pub fn sample(&mut self, pids: &[u32], has_stepped: bool, now: u64) -> Option<Probe> {
        let still = self.look(pids, now);
        if has_stepped || still != self.still.pids {
            let has_dumped = self.still.taken.iter().flat_map(|it| it.dumps.values()).any(Option::is_some);
            self.doublings = (self.doublings + u32::from(has_dumped)).min(DOUBLINGS_MAX);
            self.still = Standstill { pids: still, since: now, ..Standstill::default() };
        }
        if has_stepped {
            self.busy_at = now;
            return None;
        }
        let ticks: u64 = pids.iter().copied().map(look::cpu_ticks).sum();
        if self.busy_at == 0 || ticks.abs_diff(self.ticks) > IDLE_TICKS {
            self.busy_at = now;
        }
        self.ticks = ticks;
        match self.still.pending.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => {}
            Some(taken) => (self.still.taken, self.still.pending) = (Some(taken.unwrap_or_default()), None),
            None => self.take_if_due(now),
        }
        Some(self.probe(now))
    }

    /// The processes that are known to take part in the training.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        if self.roster.is_vague { &[] } else { &self.roster.members }
    }

    #[must_use]
    pub fn name_of(&self, pid: u32) -> ProcessName {
        roster::name_of(pid, &self.roster)
    }

    /// Returns the processes that stand still.
    fn look(&mut self, pids: &[u32], now: u64) -> BTreeMap<u32, Still> {
        if self.search_at <= now || self.pids != pids || self.seen.len() < self.roster.members.len() {
            self.roster = Roster::of(pids);
            self.pids = pids.to_vec();
            let have_joined = self.roster.members.iter().all(|it| it.backend > Backend::Transport);
            self.search_at = now + if have_joined { SEARCH_MS.1 } else { SEARCH_MS.0 };
        }
        let (earlier, mut all_still) = (std::mem::take(&mut self.seen), BTreeMap::new());
        for &member in &self.roster.members {
            let Some(look) = Look::at(member.pid) else { continue };
            let before = earlier.iter().find(|seen| seen.member.pid == member.pid);
            let (seen, still) = Seen::after(before, member, look, now);
            all_still.extend(still.map(|still| (member.pid, still)));
            self.seen.push(seen);
        }
        all_still
    }

    fn take_if_due(&mut self, now: u64) {
        let lasted = now.saturating_sub(self.still.since);
        // The start of a program, and short waits of a healthy one, can use up the budget.
        let is_overdue = self.still.taken.is_none() && lasted >= OVERDUE_MS;
        let is_long = lasted >= DUMP_AFTER_MS << self.doublings;
        let lacks_dumps = is_long && self.still.taken.as_ref().is_some_and(|it| it.dumps.is_empty());
        let has_budget = self.spent_until < now + BURST * EVERY_MS;
        if self.still.pids.is_empty()
            || now < self.still.take_at
            || !(has_budget || is_overdue || lacks_dumps)
        {
            return;
        }
        if has_budget {
            self.spent_until = self.spent_until.max(now) + EVERY_MS;
        }
        self.still.take_at = now + lasted.clamp(AGAIN_MS.0, AGAIN_MS.1);
        let pids: Vec<u32> = self.roster.members.iter().map(|member| member.pid).collect();
        let dumped = if is_long { pids.clone() } else { Vec::new() };
        let (sender, receiver) = oneshot::channel();
        self.still.pending = Some(receiver);
        let stacks: Vec<_> = pids.iter().copied().map(spy::frames).collect();
        tokio::spawn(async move {
            let stacks = join_all(stacks).await;
            let dumps =
                tokio::task::spawn_blocking(move || recorder::dumps(&dumped)).await.unwrap_or_default();
            let stacks = pids.into_iter().zip(stacks.into_iter().map(Result::unwrap_or_default)).collect();
            let _ = sender.send(Taken { stacks, dumps });
        });
    }

    fn process(&self, seen: &Seen, now: u64) -> ProcessProbe {
        let Member { pid, backend, name, .. } = seen.member;
        let taken = self.still.taken.as_ref();
        // The stack of a process that moves is outdated.
        let frames = taken.filter(|_| self.still.pids.contains_key(&pid)).and_then(|it| it.stacks.get(&pid));
        let frames = frames.map(Vec::as_slice).unwrap_or_default();
        let dump = taken.and_then(|it| it.dumps.get(&pid));
        let has_open = dump.and_then(Option::as_ref).is_some_and(|trace| trace.open > 0);
        ProcessProbe {
            name,
            place: if has_open {
                Place::Collective
            } else {
                place(backend, seen.look.doing, seen.motion(now), frames)
            },
            frame: frames.first().map(ToString::to_string).unwrap_or_default(),
            still_ms: now.saturating_sub(seen.moved_at),
            is_suspended: seen.look.doing == Doing::Suspended,
            is_exiting: is_exiting(frames),
            lacks_dump: backend == Backend::Nccl && dump.is_some_and(Option::is_none),
        }
    }

    fn probe(&self, now: u64) -> Probe {
        use Place::{Apart, Asleep, Blocked, Collective, Locked, Outside, Socket, Unknown};
        let mut processes: Vec<ProcessProbe> = self.seen.iter().map(|seen| self.process(seen, now)).collect();
        // A process that sleeps or reads a pipe may be a helper beside the one that waits.
        let order: &[Place] = if self.roster.is_vague {
            &[Collective, Socket, Outside, Locked, Asleep, Unknown, Apart]
        } else {
            &[Apart, Outside, Asleep, Locked, Unknown, Socket, Blocked, Collective]
        };
        let first = order.iter().find_map(|wanted| processes.iter().find(|it| it.place == *wanted));
        let summary = first.cloned().unwrap_or_default();
        if self.roster.is_vague && processes.len() > 1 {
            processes = vec![ProcessProbe {
                name: ProcessName::default(),
                still_ms: processes.iter().map(|it| it.still_ms).min().unwrap_or(0),
                is_suspended: processes.iter().all(|it| it.is_suspended),
                ..summary.clone()
            }];
        }
        Probe {
            place: if summary.place == Apart { Outside } else { summary.place },
            frame: summary.frame,
            traces: self.still.taken.iter().flat_map(|it| it.dumps.values()).flatten().cloned().collect(),
            processes,
            idle_ms: now.saturating_sub(self.busy_at),
            is_incomplete: !self.still.pids.is_empty() && self.still.taken.is_none(),
            ..Probe::default()
        }
    }
}
