//! The document of a training's effective time, from the attempts of one index.

use crate::peer_work::PeerWork;
use crate::untimed::UntimedWork;
use muster_documents::{EffectiveTimeDoc, InterruptionDoc, TimePartDoc, removed_worker, time};
use muster_model::ids::{IndexRef, TaskNo, Token};
use muster_model::jobs::attempt::{Attempt, Cause, StopReason};
use muster_model::jobs::job::IndexState;
use muster_model::jobs::placement::Seat;
use muster_model::time::{Stamp, Tick};
use muster_model::training::timesheet::{Split, Stint, Timesheet, splits};
use muster_model::workers::lease::LEADER_LEASE_MS;
use muster_model::workers::spot::interval_ms;
use muster_model::workers::worker::{Worker, WorkerState};
use muster_scheduler::shortened_interval;
use muster_state::{History, Job, State};
use std::collections::BTreeMap;
use std::ops::Range;

/// Maximum number of attempts in the timeline, and of listed interruptions.
pub(super) const SHOWN_MAX: usize = 100;
/// A single fault says nothing about the time until the next one.
const ADVICE_FAULTS_MIN: u64 = 2;
const WAITING: &str = "waiting";
const KINDS: [&str; 8] =
    ["effective", WAITING, "start", "stall", "unreachable", "lost_work", "saving", "finish"];

/// An attempt, live or ended.
struct Row<'a> {
    number: u32,
    stint: Stint<'a>,
    seats: &'a [Seat],
    /// The names of its workers, once it has ended.
    names: &'a [String],
    /// When and why its progress ended, unless it has succeeded or was cancelled.
    cut: Option<(Stamp, Cause)>,
    culprit: Option<u32>,
    /// The UUID of the GPU whose fault has ended it.
    gpu: Option<String>,
    is_retried: bool,
    /// Only of an ended attempt: the ticks have stood still while it lived.
    lacks_outage: bool,
    /// Time until the next attempt was placed.
    wait_ms: u64,
    split: Split,
    untimed: UntimedWork,
    /// The price of the seats on workers that were not lost, in millionths of a USD per hour.
    price_of_rest: u64,
    /// Only in a group: the part of its stall time after which it made steps again, ms. It has then waited for
    /// peers, whose interruptions have that time already.
    paused_ms: u64,
    /// Only of a replaced attempt: the heir whose end has lost its work later.
    lost_by: Option<Token>,
    /// The part of its lost work that belongs to the interruption of that heir, ms.
    passed_ms: u64,
    /// Only in a group.
    unbilled: Vec<UnbilledSeat>,
}

/// A seat on a worker that was lost and has returned. The ledger does not bill that time.
struct UnbilledSeat {
    during: Range<Tick>,
    /// In millionths of a USD per hour.
    price: u64,
}

/// Work that a replaced attempt has passed on, and that the end of an heir has lost.
pub(super) struct PassedLoss {
    pub heir: Token,
    pub ms: u64,
    pub usd: Option<f64>,
}

impl<'a> Row<'a> {
    fn new(number: u32, seats: &'a [Seat], stint: Stint<'a>) -> Self {
        let stall = stint.verdicts.stall.as_ref();
        let cut = stall.map(|stall| (stall.since, Cause::Stalled));
        let culprit = stall.and_then(|stall| stall.culprit()).map(|suspect| suspect.rank);
        Self {
            number,
            stint,
            seats,
            names: &[],
            cut,
            culprit,
            gpu: None,
            is_retried: false,
            lacks_outage: false,
            wait_ms: 0,
            split: Split::default(),
            untimed: UntimedWork::default(),
            price_of_rest: 0,
            paused_ms: 0,
            lost_by: None,
            passed_ms: 0,
            unbilled: Vec::new(),
        }
    }

    fn live(state: &State, attempt: &'a Attempt, now: Tick) -> Option<Self> {
        // A single task may work on without its coordinator, but that only counts when its worker returns.
        let is_lost = attempt.failed.as_ref().is_some_and(Cause::is_lost);
        let lacks_rank = is_lost || state.is_unreachable(attempt);
        let silent = attempt.verdicts.silent_since.filter(|_| lacks_rank);
        let stint = Stint {
            placed: attempt.placed.tick,
            started: attempt.started.map(|started| started.tick),
            until: now,
            is_whole: !lacks_rank,
            silent_since: silent.map(|since| since.tick),
            is_live: true,
            verdicts: &attempt.verdicts,
            sheet: sheet(
                state,
                attempt.at,
                &attempt.seats,
                state.timesheet(attempt),
                attempt.progress.step(),
            )?,
        };
        let row = Self::new(attempt.number, &attempt.seats, stint);
        let Some(since) = silent else { return Some(row) };
        let gone = (0..).zip(&attempt.seats).find(|(_, seat)| state.is_unreachable_on(attempt, seat.worker));
        let culprit = gone.map(|(rank, _)| rank).or_else(|| attempt.failed_rank());
        Some(Self { cut: Some((since, Cause::Lost)), culprit, ..row })
    }

    /// `is_kept`: its group has kept its unsaved work.
    fn ended(state: &State, ended: &'a History, is_kept: bool) -> Option<Self> {
        let is_success = matches!(ended.cause, Cause::Exit(0) | Cause::GroupEnded);
        let (stored, step) = (ended.timesheet.as_deref().copied(), ended.committed.or(ended.resumed));
        let silent = ended.verdicts.silent_since.filter(|_| !is_success);
        let stint = Stint {
            silent_since: silent.map(|since| since.tick),
            is_live: false,
            placed: ended.placed.tick,
            started: ended.started.map(|started| started.tick),
            until: ended.ended.tick,
            is_whole: is_success || is_kept || was_pruned(state, ended),
            verdicts: &ended.verdicts,
            sheet: sheet(state, ended.at, &ended.seats, stored, step)?,
        };
        let row = Self::new(ended.number, &ended.seats, stint);
        let cut = match (&ended.cause, &row.cut) {
            (Cause::Exit(0) | Cause::GroupEnded, _) => None,
            (Cause::Cancelled, stall) => stall.clone(),
            (cause, stall) => {
                let times = stall.as_ref().map(|stall| stall.0).into_iter().chain(silent);
                Some((times.min_by_key(|at| at.tick).unwrap_or(ended.ended), cause.clone()))
            }
        };
        // No worker is blamed for a preemption. A requeue is the user's answer to a stall.
        let is_preempted = matches!(ended.cause, Cause::Evicted(reason) if reason != StopReason::Hold);
        let verdict = ended.culprit().filter(|_| !is_preempted);
        let culprit = verdict.as_ref().map(|it| it.rank);
        let gpu = verdict.and_then(|it| it.gpu);
        let untimed = UntimedWork::of(ended, stint.is_whole);
        Some(Self {
            cut,
            culprit,
            gpu,
            untimed,
            names: &ended.worker_names,
            is_retried: ended.retried,
            lacks_outage: ended.ended.uncounted_ms_since(ended.placed) > 0,
            ..row
        })
    }

    /// Sets the division of its time. `is_peer`: it is in a group.
    fn set_split(&mut self, split: Split, peers: &PeerWork, is_peer: bool) {
        let waited_ms = peers.waited_ms(&self.stint, &split);
        self.split = split;
        self.split.effective = split.effective - waited_ms + self.untimed.kept_ms;
        self.split.stall += waited_ms;
        self.split.lost += self.untimed.lost_ms;
        if is_peer {
            self.paused_ms = waited_ms + self.stint.verdicts.stalled_ms.min(split.stall);
        }
    }

    /// Leaves its lost work to the interruption of the heir that has lost it.
    fn pass_on_loss(&mut self) {
        if self.lost_by.is_none() {
            return;
        }
        // A hang after its last step was part of its own interruption while its work was kept, and remains so.
        let kept = splits(&[Stint { is_whole: true, ..self.stint }], false);
        let hung_ms = kept.first().filter(|_| self.stint.verdicts.stall.is_none()).map_or(0, |it| it.finish);
        self.passed_ms = self.split.lost.saturating_sub(hung_ms);
    }

    /// Sets the wait until `next`. `is_undecided`: its index has failed, which its group may still excuse.
    fn set_wait(&mut self, next: Option<Tick>, peers: &PeerWork, is_undecided: bool) {
        // The history is written before the group excuses a crash, so `is_retried` misses that restart. Another
        // attempt alone is no evidence: the time until a `muster rerun` does not count.
        let waits =
            |next: &Tick| self.is_retried || is_undecided || peers.has_restarted(self.stint.placed, *next);
        self.wait_ms = next.filter(waits).map_or(0, |next| next.since(self.stint.until));
    }

    fn usd(&self, ms: u64) -> Option<f64> {
        self.stint.sheet.price.map(|micro| micro as f64 / 1e6 * seconds(ms) / 3_600.0)
    }

    fn find_unbilled(&self, state: &State, peers: &PeerWork, cpu_milli: u64) -> Vec<UnbilledSeat> {
        let share = self.stint.sheet.price.unwrap_or(0) / self.seats.len().max(1) as u64;
        let mut all = Vec::new();
        for (rank, seat) in self.seats.iter().enumerate() {
            let Some(worker) = self.worker_name(state, rank) else { continue };
            all.extend(peers.silences.of(&worker).iter().map(|it| UnbilledSeat {
                during: it.lost.tick..it.returned,
                price: state.price_of_seats(std::slice::from_ref(seat), cpu_milli).unwrap_or(share),
            }));
        }
        all
    }

    /// The billed cost of `ms` that end `later_ms` before its program does.
    fn billed_usd(&self, ms: u64, later_ms: u64) -> Option<f64> {
        let end = Tick(self.stint.ran_until().0.saturating_sub(later_ms));
        let start = Tick(end.0.saturating_sub(ms));
        let mut usd = self.usd(ms)?;
        for seat in &self.unbilled {
            let free_ms = seat.during.end.min(end).since(seat.during.start.max(start));
            usd -= seat.price as f64 / 1e6 * seconds(free_ms) / 3_600.0;
        }
        Some(usd.max(0.0))
    }

    fn start_usd(&self) -> Option<f64> {
        self.billed_usd(
            self.split.start,
            self.stint.ran_until().since(self.stint.placed.plus(self.split.start)),
        )
    }

    fn passed_usd(&self) -> Option<f64> {
        let Split { lost, stall, unreachable, finish, .. } = self.split;
        self.billed_usd(self.passed_ms, lost - self.passed_ms + stall + unreachable + finish)
    }

    /// See the field. A worker that has since returned or was removed is only known as the culprit.
    fn find_price_of_rest(&self, state: &State, cpu_milli: u64) -> Option<u64> {
        let (since, price) = (self.stint.silent_since?, self.stint.sheet.price?);
        let is_lost = |it: &Worker| {
            it.state == WorkerState::Lost && (since..=self.stint.until).contains(&it.changed.tick)
        };
        let mut rest = self.seats.to_vec();
        rest.retain(|seat| !state.worker(seat.worker).is_some_and(is_lost));
        if rest.len() == self.seats.len() {
            let culprit = self.seats.get(self.culprit.unwrap_or(0) as usize)?.worker;
            rest.retain(|seat| seat.worker != culprit);
        }
        let share = price / self.seats.len().max(1) as u64 * rest.len() as u64;
        Some(state.price_of_seats(&rest, cpu_milli).unwrap_or(share).min(price))
    }

    fn unreachable_usd(&self) -> Option<f64> {
        let held_ms = self.split.unreachable.saturating_sub(self.stint.until.since(self.stint.ran_until()));
        Some(silence_usd(held_ms, self.stint.sheet.price?, self.price_of_rest))
    }

    fn parts(&self) -> impl Iterator<Item = TimePartDoc> {
        let Split { start, effective, saving, lost, stall, unreachable, finish, storing, .. } = self.split;
        // The split has only sums, so its parts are priced as if they came in this order.
        let tail_ms = stall + unreachable + finish;
        let held = [
            ("start", start, self.start_usd()),
            ("effective", effective, self.billed_usd(effective, saving + lost + tail_ms)),
            ("saving", saving, self.billed_usd(saving, lost + tail_ms)),
            ("lost_work", lost, self.billed_usd(lost, tail_ms)),
            ("stall", stall, self.billed_usd(stall, unreachable + finish)),
            ("unreachable", unreachable, self.unreachable_usd()),
            ("finish", finish + storing, self.billed_usd(finish, 0)),
        ];
        let held = held.map(|(kind, ms, usd)| part(kind, ms, usd));
        held.into_iter().chain([part(WAITING, self.wait_ms, None)]).flatten()
    }

    /// Whether it ended unexpectedly.
    fn is_fault(&self) -> bool {
        match self.cut.as_ref().map(|(_, cause)| cause) {
            Some(Cause::Evicted(reason)) => *reason == StopReason::Notice,
            None | Some(Cause::Saved | Cause::Timeout | Cause::BadCheckpoint { .. }) => false,
            Some(_) => {
                self.stint.started.is_some() && (!self.stint.is_whole || self.stint.verdicts.heir.is_some())
            }
        }
    }

    fn worker_name(&self, state: &State, rank: usize) -> Option<String> {
        let id = self.seats.get(rank)?.worker;
        let kept = self.names.get(rank).filter(|name| !name.is_empty());
        let name = kept.or_else(|| state.worker(id).map(|worker| &worker.spec.name));
        Some(name.cloned().unwrap_or_else(|| removed_worker(id)))
    }

    /// The cost that the ledger has booked, if `next` has come with a move.
    fn cost_of_move(&self, next: &Self) -> Option<InterruptionCost> {
        let arrival = next.stint.verdicts.moves.as_ref()?.arrival?;
        let own_ms = arrival.stop_ms + arrival.repeated_ms;
        let usd = self.billed_usd(own_ms, 0).zip(next.usd(arrival.start_ms)).map(|(own, start)| own + start);
        Some(InterruptionCost { ms: own_ms + arrival.start_ms, usd })
    }

    fn cost_of_end(&self, next: Option<&Self>) -> InterruptionCost {
        let heard_ms = self.split.lost - self.passed_ms + self.split.stall.saturating_sub(self.paused_ms);
        let own_ms = heard_ms + self.split.unreachable + self.split.storing;
        let heard_usd = self.billed_usd(heard_ms, self.split.unreachable + self.split.finish);
        let own_usd = heard_usd.zip(self.unreachable_usd()).map(|(heard, silent)| heard + silent);
        let (start_ms, start_usd) = next.map_or((0, Some(0.0)), |it| (it.split.start, it.start_usd()));
        let usd = own_usd.zip(start_usd).map(|(own, start)| own + start);
        InterruptionCost { ms: own_ms + self.wait_ms + start_ms, usd }
    }

    fn interruption(&self, state: &State, next: Option<&Self>) -> Option<InterruptionDoc> {
        let (at, cause) = self.cut.as_ref()?;
        let rank = self.culprit.filter(|_| self.seats.len() > 1);
        let is_alone = self.seats.len() == 1
            && self.is_fault()
            && !self.stint.verdicts.is_failed_load
            && !matches!(cause, Cause::Evicted(_));
        let worker = rank.or(is_alone.then_some(0)).and_then(|rank| self.worker_name(state, rank as usize));
        let cost = next.and_then(|next| self.cost_of_move(next)).unwrap_or_else(|| self.cost_of_end(next));
        Some(InterruptionDoc {
            time: time(*at),
            task: None,
            attempt: self.number,
            cause: cause.to_string(),
            rank,
            worker,
            gpu: self.gpu.clone(),
            seconds: seconds(cost.ms),
            usd: cost.usd.map(rounded),
            lacks_outage: self.lacks_outage,
        })
    }
}

struct InterruptionCost {
    ms: u64,
    /// `None` if a worker has no price.
    usd: Option<f64>,
}

/// An attempt that was not known as a training has no timesheet, and has saved nothing. `None` for one with
/// a checkpoint from before the upgrade.
fn sheet(
    state: &State,
    at: IndexRef,
    seats: &[Seat],
    own: Option<Timesheet>,
    step: Option<u64>,
) -> Option<Timesheet> {
    let price = || state.price_of_seats(seats, state.job(at.job)?.common(at.task).resources.cpu_milli);
    own.or_else(|| step.is_none().then(|| Timesheet { price: price(), ..Timesheet::default() }))
}

/// The cost of `ms` without a worker. The ledger charges that worker only until it is found lost, which takes
/// one lease. Prices are in millionths of a USD per hour.
fn silence_usd(ms: u64, price: u64, price_of_rest: u64) -> f64 {
    let unnoticed = ms.min(LEADER_LEASE_MS);
    (price as f64 * seconds(unnoticed) + price_of_rest as f64 * seconds(ms - unnoticed)) / 1e6 / 3_600.0
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1e3
}

pub(super) fn rounded(value: f64) -> f64 {
    (value * 1e6).round() / 1e6
}

fn part(kind: &str, ms: u64, usd: Option<f64>) -> Option<TimePartDoc> {
    (ms > 0).then(|| TimePartDoc { kind: kind.to_owned(), seconds: seconds(ms), usd: usd.map(rounded) })
}

fn interrupts_gang(ranks: usize, cause: &Cause) -> bool {
    ranks > 1 && !matches!(cause, Cause::Exit(0) | Cause::Cancelled)
}

/// Whether `stop_early` has ended the attempt, whose work then counts as whole.
pub fn was_pruned(state: &State, ended: &History) -> bool {
    state.job(ended.at.job).is_some_and(|job| job.has_pruned(ended.at, ended.number, &ended.cause))
}

/// The document of a task outside of groups, or of the `wanted` index of an array. `None` if it is no training.
pub fn of_task<'a>(
    state: &'a State,
    job: &Job,
    no: TaskNo,
    ended: impl Iterator<Item = &'a History>,
    wanted: Option<IndexRef>,
    now: Tick,
) -> Option<Box<EffectiveTimeDoc>> {
    let at = match job.spec.task(no)?.array() {
        Some(_) => wanted.filter(|at| at.task == no)?,
        None => IndexRef::new(job.id, no, 0),
    };
    let index = IndexAttempts::new(state, at, ended);
    let is_replica = job.spec.replica.is_some();
    let counts =
        |it: &&History| it.timesheet.is_some() || (!is_replica && interrupts_gang(it.seats.len(), &it.cause));
    if index.live.and_then(|live| state.timesheet(live)).is_none() && !index.ended.iter().any(counts) {
        return None;
    }
    index.document(state, job, &PeerWork::default(), now).map(Box::new)
}

/// The attempts of one index.
pub(super) struct IndexAttempts<'a> {
    pub at: IndexRef,
    pub ended: Vec<&'a History>,
    live: Option<&'a Attempt>,
}

impl<'a> IndexAttempts<'a> {
    pub fn new(state: &'a State, at: IndexRef, ended: impl Iterator<Item = &'a History>) -> Self {
        let live = state.attempt_of(at);
        let ended = ended.filter(|it| it.at == at && live.is_none_or(|live| it.number < live.number));
        Self { at, ended: ended.collect(), live }
    }

    pub fn is_live(&self) -> bool {
        self.live.is_some()
    }

    pub fn has_saves(&self) -> bool {
        self.live.is_some_and(|it| it.progress.step().is_some())
            || self.ended.iter().any(|it| it.committed.is_some())
    }

    pub fn has_steps(&self) -> bool {
        self.live.is_some_and(|it| it.verdicts.pace.is_some())
            || self.ended.iter().any(|it| it.verdicts.pace.is_some())
    }

    /// The newest attempts without a gap, oldest first.
    fn rows(&self, state: &State, job: &Job, peers: &PeerWork, now: Tick) -> Vec<Row<'a>> {
        let no = self.at.task;
        let index_state = job.task(no).indices.state(self.at.index);
        // A crash after the end of `ends_with` is no interruption.
        let is_done = job.spec.group_of(no).is_some() && index_state == Some(IndexState::Succeeded);
        let last = self.ended.iter().map(|it| it.number).max().filter(|_| is_done);
        let ended = self.ended.iter().copied().filter_map(|it| {
            let is_final = Some(it.number) == last && it.verdicts.heir.is_none();
            let mut row = Row::ended(state, it, is_final || peers.keeps(it))?;
            row.cut.take_if(|_| is_final);
            // An attempt that stops its group has caused the loss itself.
            row.lost_by = peers.lost_by(it).filter(|_| it.retried && !job.common(no).restarts_group());
            Some(row)
        });
        let mut rows: Vec<Row<'a>> =
            ended.chain(self.live.and_then(|live| Row::live(state, live, now))).collect();
        rows.sort_by_key(|row| row.number);
        let gap = rows.windows(2).rposition(|pair| pair[0].number + 1 != pair[1].number);
        rows.drain(..gap.map_or(0, |gap| gap + 1));
        let is_watched = job.common(no).checkpoint.as_ref().is_some_and(|spec| spec.is_watched());
        let serves_others = job.spec.is_auxiliary(no) && !self.has_saves();
        let stints: Vec<Stint<'_>> = rows.iter().map(|row| row.stint).collect();
        let mut next = match index_state {
            Some(IndexState::Pending) => Some(now),
            // A replacement that never got room has waited until the end of its group.
            Some(IndexState::Succeeded | IndexState::Skipped) => peers.last_end,
            // The time of a failed index runs on with that of its group.
            Some(IndexState::Failed) if peers.is_live => Some(now),
            Some(IndexState::Failed) => peers.last_end,
            _ => None,
        };
        let failed = rows.last().map(|row| row.number).filter(|_| index_state == Some(IndexState::Failed));
        for (row, split) in rows.iter_mut().zip(splits(&stints, !is_watched)).rev() {
            row.set_split(split, peers, job.spec.group_of(no).is_some());
            if row.stint.verdicts.heir.is_some() {
                // It has not finished after its last step, but hung. A verdict has counted that time already.
                let tail_ms = std::mem::take(&mut row.split.finish);
                match row.stint.verdicts.stall {
                    Some(_) => row.split.effective += tail_ms,
                    None => row.split.stall += tail_ms,
                }
            }
            if serves_others {
                let saved_ms = row
                    .split
                    .lost
                    .saturating_sub(row.stint.ran_until().since(peers.saved_during(&row.stint)));
                row.split.lost -= saved_ms;
                row.split.effective += saved_ms;
            }
            row.price_of_rest =
                row.find_price_of_rest(state, job.common(no).resources.cpu_milli).unwrap_or(0);
            if job.spec.group_of(no).is_some() {
                row.unbilled = row.find_unbilled(state, peers, job.common(no).resources.cpu_milli);
            }
            row.pass_on_loss();
            row.set_wait(next, peers, Some(row.number) == failed);
            next = Some(row.stint.placed);
        }
        rows
    }

    /// The lost work of each attempt by its number, ms.
    pub fn lost_ms(&self, state: &State, job: &Job, peers: &PeerWork, now: Tick) -> BTreeMap<u32, u64> {
        self.rows(state, job, peers, now).iter().map(|row| (row.number, row.split.lost)).collect()
    }

    /// The lost work that its own interruptions leave out.
    pub fn passed_losses(&self, state: &State, job: &Job, peers: &PeerWork, now: Tick) -> Vec<PassedLoss> {
        let loss = |row: &Row<'_>| {
            row.lost_by.map(|heir| PassedLoss { heir, ms: row.passed_ms, usd: row.passed_usd() })
        };
        self.rows(state, job, peers, now).iter().filter_map(loss).collect()
    }

    /// The times from the last step before each interruption to the first step after it.
    pub fn outages(&self, state: &State, job: &Job, now: Tick) -> Vec<Range<Tick>> {
        let rows = self.rows(state, job, &PeerWork::default(), now);
        let outage = |(place, row): (usize, &Row<'_>)| {
            let cut = row.cut.as_ref()?.0.tick;
            let pace = row.stint.verdicts.pace.as_deref().filter(|pace| pace.is_final);
            let start = row.stint.started.zip(pace).map_or(cut, |(started, pace)| started.plus(pace.last_ms));
            let next = rows.get(place + 1).map(|next| next.stint.placed.plus(next.split.start));
            Some(start..next.unwrap_or(row.stint.until.plus(row.wait_ms)))
        };
        rows.iter().enumerate().filter_map(outage).collect()
    }

    /// `None` before the first attempt.
    pub fn document(
        &self,
        state: &State,
        job: &Job,
        peers: &PeerWork,
        now: Tick,
    ) -> Option<EffectiveTimeDoc> {
        let rows = self.rows(state, job, peers, now);
        let first = rows.first()?;
        // The time of the tasks before it, or before its group, is not its own.
        let has_parents = peers.has_parents || !job.spec.tasks[self.at.task.0 as usize].needs.is_empty();
        let was_ready = first.number == 1 && !has_parents;
        let queued_ms = if was_ready { first.stint.placed.since(job.submitted.tick) } else { 0 };
        let mut doc = document(state, &rows, queued_ms);
        // The task's notes have the interval that Muster requests, and a second one would contradict it.
        if doc.interval_is_advised && shortened_interval(state, job, self.at.task, state.tick()).is_some() {
            doc.interval_is_advised = false;
        }
        Some(doc)
    }
}

/// The sum of each kind of time that occurs.
pub(super) fn sums(all: &[TimePartDoc]) -> Vec<TimePartDoc> {
    let parts = KINDS.into_iter().filter_map(|kind| {
        all.iter().filter(|part| part.kind == kind).cloned().reduce(|sum, part| TimePartDoc {
            seconds: rounded(sum.seconds + part.seconds),
            usd: sum.usd.zip(part.usd).map(|(sum, usd)| rounded(sum + usd)),
            ..sum
        })
    });
    parts.collect()
}

fn document(state: &State, rows: &[Row<'_>], queued_ms: u64) -> EffectiveTimeDoc {
    let parts_from = |first: usize| -> Vec<TimePartDoc> {
        let queued = part(WAITING, queued_ms, None).filter(|_| first == 0);
        queued.into_iter().chain(rows[first..].iter().flat_map(|row| row.parts())).collect()
    };
    let sum = |of: fn(&Row<'_>) -> u64| rows.iter().map(of).fold(0, u64::saturating_add);
    let untimed_ms = sum(|row| row.untimed.kept_ms + row.untimed.lost_ms);
    let total_ms = queued_ms + untimed_ms + sum(|row| row.stint.until.since(row.stint.placed) + row.wait_ms);
    let effective_ms = sum(|row| row.split.effective);
    let commit_ms = sum(|row| row.stint.sheet.saving_ms).checked_div(sum(|row| row.stint.sheet.saves));
    let pauses =
        rows.iter().filter_map(|row| Some((row.stint.sheet.saves, row.stint.verdicts.pace.as_ref()?.pause?)));
    let pause_ms = pauses.max_by_key(|(saves, _)| *saves).map(|(_, pause)| pause.each_ms);
    let save_ms = pause_ms.or(commit_ms);
    let lacks_steps = rows.iter().all(|row| row.split.lacks_steps);
    let worked_ms = effective_ms + sum(|row| row.split.lost + row.split.saving);
    let faults = sum(|row| u64::from(row.is_fault()));
    let between_ms = worked_ms.checked_div(faults);
    let mut interruptions: Vec<InterruptionDoc> =
        rows.iter().enumerate().filter_map(|(at, row)| row.interruption(state, rows.get(at + 1))).collect();
    let omitted = interruptions.len().saturating_sub(SHOWN_MAX);
    EffectiveTimeDoc {
        percent: rounded(100.0 * effective_ms as f64 / total_ms.max(1) as f64),
        effective_seconds: seconds(effective_ms),
        total_seconds: seconds(total_ms),
        first_attempt: rows.first().map_or(1, |row| row.number),
        parts: sums(&parts_from(0)),
        timeline: parts_from(rows.len().saturating_sub(SHOWN_MAX)),
        interruptions: interruptions.split_off(omitted),
        interruptions_omitted: omitted as u64,
        without_steps: lacks_steps,
        attempts_without_steps: sum(|row| u64::from(row.split.lacks_steps && row.split.effective > 0)),
        save_is_pause: pause_ms.is_some(),
        delay_seconds: seconds(sum(|row| row.stint.verdicts.delay_ms().min(row.split.saving))),
        save_seconds: save_ms.map(seconds),
        between_faults_seconds: between_ms.map(seconds),
        interval_is_advised: save_ms.is_some() && faults >= ADVICE_FAULTS_MIN,
        best_interval_seconds: save_ms
            .zip(between_ms)
            .map(|(save, between)| seconds(interval_ms(save.max(1), between))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::training::pace::Pace;
    use muster_model::training::stall::AttemptFacts;

    #[test]
    fn group_interruption_leaves_out_earlier_pauses_for_peers() {
        // 76 steps of one second in 100 s. A peer was down meanwhile, and 4 s of the pause were a stall.
        let pace = Pace { last_step: 76, last_ms: 100_000, step_us: 1_000_000, ..Pace::default() };
        let verdicts =
            AttemptFacts { pace: Some(Box::new(pace)), stalled_ms: 4_000, ..AttemptFacts::default() };
        let stint = Stint {
            placed: Tick(0),
            started: Some(Tick(0)),
            until: Tick(100_000),
            is_whole: true,
            verdicts: &verdicts,
            sheet: Timesheet::default(),
            silent_since: None,
            is_live: false,
        };
        let mut peers = PeerWork::default();
        peers.set_outages(vec![Tick(10_000)..Tick(30_000), Tick(40_000)..Tick(60_000)]);
        let mut row = Row::new(1, &[], stint);
        row.cut = Some((Stamp::default(), Cause::Exit(1)));
        row.wait_ms = 81_000;
        row.set_split(Split { effective: 96_000, stall: 4_000, ..Split::default() }, &peers, true);
        let doc = row.interruption(&State::new(), None).expect("interrupted");
        assert_eq!(row.split.stall, 24_000);
        assert!((doc.seconds - 81.0).abs() < 1e-6, "{doc:?}");
    }

    /// An attempt that crashes after 30 s, with all its work lost.
    fn crashed(verdicts: &AttemptFacts) -> Row<'_> {
        let stint = Stint {
            placed: Tick(0),
            started: Some(Tick(0)),
            until: Tick(30_000),
            is_whole: false,
            verdicts,
            sheet: Timesheet::default(),
            silent_since: None,
            is_live: false,
        };
        let cut = Some((Stamp::default(), Cause::Exit(1)));
        Row { cut, split: Split { lost: 30_000, ..Split::default() }, ..Row::new(1, &[], stint) }
    }

    #[test]
    fn group_interruption_leaves_out_work_that_an_heir_has_lost() {
        let verdicts = AttemptFacts::default();
        for (lost_by, expected) in [(None, 38.0), (Some(Token(9)), 8.0)] {
            let mut row = Row { lost_by, wait_ms: 8_000, ..crashed(&verdicts) };
            row.pass_on_loss();
            let doc = document(&State::new(), &[row], 0);
            let parts: f64 = doc.parts.iter().map(|it| it.seconds).sum();
            assert!((doc.interruptions[0].seconds - expected).abs() < 1e-6, "{doc:?}");
            assert!((parts - 38.0).abs() < 1e-6 && (doc.total_seconds - 38.0).abs() < 1e-6, "{doc:?}");
        }
    }

    #[test]
    fn group_total_includes_the_wait_after_an_excused_crash() {
        let verdicts = AttemptFacts::default();
        // A restart at 0 precedes the attempt, so the next attempt is a rerun.
        let cases = [(90_000, false, 100.0), (0, true, 100.0), (0, false, 30.0)];
        for (restart, is_undecided, expected) in cases {
            let mut peers = PeerWork::default();
            peers.restarts.insert(Tick(restart));
            let mut row = crashed(&verdicts);
            row.set_wait(Some(Tick(100_000)), &peers, is_undecided);
            let doc = document(&State::new(), &[row], 0);
            assert!((doc.total_seconds - expected).abs() < 1e-6, "{doc:?}");
        }
    }

    #[test]
    fn lost_worker_costs_only_until_it_is_found_lost() {
        let usd_per_second = 3_600_000_000;
        let usd = silence_usd(LEADER_LEASE_MS + 50_000, 2 * usd_per_second, usd_per_second);
        assert!((usd - (2.0 * seconds(LEADER_LEASE_MS) + 50.0)).abs() < 1e-6, "{usd}");
    }

    #[test]
    fn any_interrupted_gang_is_a_training() {
        let ends = [(2, Cause::Exit(1)), (1, Cause::Exit(1)), (2, Cause::Exit(0)), (2, Cause::Cancelled)];
        assert_eq!(ends.map(|(ranks, cause)| interrupts_gang(ranks, &cause)), [true, false, false, false]);
    }

    #[test]
    fn group_interruption_does_not_price_the_time_of_a_lost_worker() {
        let verdicts = AttemptFacts::default();
        let price = 3_600_000_000;
        let mut row = crashed(&verdicts);
        row.stint.sheet.price = Some(price);
        row.unbilled.push(UnbilledSeat { during: Tick(10_000)..Tick(29_000), price });
        let doc = document(&State::new(), &[row], 0);
        assert_eq!((doc.interruptions[0].usd, doc.parts[0].usd), (Some(11.0), Some(11.0)));
    }

    #[test]
    fn checkpoint_interval_is_not_advised_after_a_single_fault() {
        let verdicts = AttemptFacts::default();
        let mut rows = [crashed(&verdicts), crashed(&verdicts)];
        rows[0].stint.sheet.saves = 1;
        let advice = |count: usize| document(&State::new(), &rows[..count], 0).interval(|it| it.to_string());
        assert!(advice(1).is_none() && advice(2).is_some());
    }
}
