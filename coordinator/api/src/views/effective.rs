//! The document of a training's effective time, from the attempts of one index.

use super::attempts::{Listed, removed};
use super::convert::time;
use super::untimed::UntimedWork;
use muster_documents::{EffectiveTimeDoc, InterruptionDoc, TimePartDoc};
use muster_model::ids::{IndexRef, TaskNo};
use muster_model::jobs::attempt::{Attempt, Cause, StopReason};
use muster_model::jobs::job::IndexState;
use muster_model::jobs::placement::Seat;
use muster_model::time::{Stamp, Tick};
use muster_model::training::timesheet::{Split, Stint, Timesheet, splits};
use muster_model::workers::lease::LEADER_LEASE_MS;
use muster_model::workers::spot::interval_ms;
use muster_model::workers::worker::{Worker, WorkerState};
use muster_state::{History, Job, State};

/// Maximum number of attempts in the timeline, and of listed interruptions.
const SHOWN_MAX: usize = 100;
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
    is_retried: bool,
    /// Time until the next attempt was placed.
    wait_ms: u64,
    split: Split,
    untimed: UntimedWork,
    /// The price of the seats on workers that were not lost, in millionths of a USD per hour.
    price_of_rest: u64,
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
            is_retried: false,
            wait_ms: 0,
            split: Split::default(),
            untimed: UntimedWork::default(),
            price_of_rest: 0,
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

    fn ended(state: &State, ended: &'a History) -> Option<Self> {
        let (stored, step) = (ended.timesheet.as_deref().copied(), ended.committed.or(ended.resumed));
        let silent = ended.verdicts.silent_since.filter(|_| ended.cause != Cause::Exit(0));
        let stint = Stint {
            silent_since: silent.map(|since| since.tick),
            is_live: false,
            placed: ended.placed.tick,
            started: ended.started.map(|started| started.tick),
            until: ended.ended.tick,
            is_whole: ended.cause == Cause::Exit(0) || super::attempts::was_pruned(state, ended),
            verdicts: &ended.verdicts,
            sheet: sheet(state, ended.at, &ended.seats, stored, step)?,
        };
        let row = Self::new(ended.number, &ended.seats, stint);
        let cut = match (&ended.cause, &row.cut) {
            (Cause::Exit(0), _) => None,
            (Cause::Cancelled, stall) => stall.clone(),
            (cause, stall) => {
                let times = stall.as_ref().map(|stall| stall.0).into_iter().chain(silent);
                Some((times.min_by_key(|at| at.tick).unwrap_or(ended.ended), cause.clone()))
            }
        };
        let is_of_checkpoint =
            ended.verdicts.is_failed_load || matches!(ended.cause, Cause::BadCheckpoint { .. });
        let has_no_culprit = is_of_checkpoint || ended.cause.server_outage().is_some();
        // A preemption has no culprit. A requeue is the user's answer to a stall.
        let culprit = match ended.cause {
            Cause::Evicted(reason) => row.culprit.filter(|_| reason == StopReason::Hold),
            _ => ended.failed_rank.or(row.culprit).filter(|_| !has_no_culprit),
        };
        let untimed = UntimedWork::of(ended, stint.is_whole);
        Some(Self { cut, culprit, untimed, names: &ended.worker_names, is_retried: ended.retried, ..row })
    }

    fn usd(&self, ms: u64) -> Option<f64> {
        self.stint.sheet.price.map(|micro| micro as f64 / 1e6 * seconds(ms) / 3_600.0)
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
        Some(silence_usd(self.split.unreachable, self.stint.sheet.price?, self.price_of_rest))
    }

    fn parts(&self) -> impl Iterator<Item = TimePartDoc> {
        let Split { start, effective, saving, lost, stall, unreachable, finish, .. } = self.split;
        let held = [
            ("start", start, self.usd(start)),
            ("effective", effective, self.usd(effective)),
            ("saving", saving, self.usd(saving)),
            ("lost_work", lost, self.usd(lost)),
            ("stall", stall, self.usd(stall)),
            ("unreachable", unreachable, self.unreachable_usd()),
            ("finish", finish, self.usd(finish)),
        ];
        let held = held.map(|(kind, ms, usd)| part(kind, ms, usd));
        held.into_iter().chain([part(WAITING, self.wait_ms, None)]).flatten()
    }

    /// Whether it ended unexpectedly.
    fn is_fault(&self) -> bool {
        match self.cut.as_ref().map(|(_, cause)| cause) {
            Some(Cause::Evicted(reason)) => *reason == StopReason::Notice,
            None | Some(Cause::Saved | Cause::Timeout | Cause::BadCheckpoint { .. }) => false,
            Some(_) => self.stint.started.is_some() && !self.stint.is_whole,
        }
    }

    fn worker_name(&self, state: &State, rank: usize) -> Option<String> {
        let id = self.seats.get(rank)?.worker;
        let kept = self.names.get(rank).filter(|name| !name.is_empty());
        let name = kept.or_else(|| state.worker(id).map(|worker| &worker.spec.name));
        Some(name.cloned().unwrap_or_else(|| removed(id)))
    }

    fn interruption(&self, state: &State, next: Option<&Self>) -> Option<InterruptionDoc> {
        let (at, cause) = self.cut.as_ref()?;
        let rank = self.culprit.filter(|_| self.seats.len() > 1);
        let is_alone = self.seats.len() == 1
            && self.is_fault()
            && !self.stint.verdicts.is_failed_load
            && !matches!(cause, Cause::Evicted(_));
        let worker = rank.or(is_alone.then_some(0)).and_then(|rank| self.worker_name(state, rank as usize));
        let own_ms = self.split.lost + self.split.stall + self.split.unreachable;
        let heard_usd = self.usd(self.split.lost + self.split.stall);
        let own_usd = heard_usd.zip(self.unreachable_usd()).map(|(heard, silent)| heard + silent);
        let (start_ms, start_usd) =
            next.map_or((0, Some(0.0)), |it| (it.split.start, it.usd(it.split.start)));
        Some(InterruptionDoc {
            time: time(*at),
            attempt: self.number,
            cause: cause.to_string(),
            rank,
            worker,
            seconds: seconds(own_ms + self.wait_ms + start_ms),
            usd: own_usd.zip(start_usd).map(|(own, start)| rounded(own + start)),
        })
    }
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

fn rounded(value: f64) -> f64 {
    (value * 1e6).round() / 1e6
}

fn part(kind: &str, ms: u64, usd: Option<f64>) -> Option<TimePartDoc> {
    (ms > 0).then(|| TimePartDoc { kind: kind.to_owned(), seconds: seconds(ms), usd: usd.map(rounded) })
}

fn interrupts_gang(ranks: usize, cause: &Cause) -> bool {
    ranks > 1 && !matches!(cause, Cause::Exit(0) | Cause::Cancelled)
}

/// The newest attempts of a training without a gap, oldest first. Empty for any other task.
fn rows<'a>(state: &'a State, at: IndexRef, listed: &'a Listed, now: Tick) -> Vec<Row<'a>> {
    let live = state.live_of_task(at.job, at.task).find(|attempt| attempt.at == at);
    let ended = || listed.iter().filter(|it| it.at == at && live.is_none_or(|live| it.number < live.number));
    let is_replica = state.job(at.job).is_some_and(|job| job.spec.replica.is_some());
    let counts =
        |it: &History| it.timesheet.is_some() || (!is_replica && interrupts_gang(it.seats.len(), &it.cause));
    if live.and_then(|live| state.timesheet(live)).is_none() && !ended().any(counts) {
        return Vec::new();
    }
    let mut rows: Vec<Row<'a>> = ended().filter_map(|ended| Row::ended(state, ended)).collect();
    rows.extend(live.and_then(|live| Row::live(state, live, now)));
    rows.sort_by_key(|row| row.number);
    let gap = rows.windows(2).rposition(|pair| pair[0].number + 1 != pair[1].number);
    rows.split_off(gap.map_or(0, |gap| gap + 1))
}

/// The document of a task, or of the `wanted` index of an array. `None` if it is no training.
pub(super) fn of_task(
    state: &State,
    job: &Job,
    no: TaskNo,
    (listed, wanted): (&Listed, Option<IndexRef>),
    now: Tick,
) -> Option<Box<EffectiveTimeDoc>> {
    let task = job.spec.task(no)?;
    let at = match task.array() {
        Some(_) => wanted.filter(|at| at.task == no)?,
        None => IndexRef::new(job.id, no, 0),
    };
    let mut rows = rows(state, at, listed, now);
    let first = rows.first()?;
    // The time of the tasks before it is not its own.
    let was_ready = first.number == 1 && task.needs.is_empty();
    let queued_ms = if was_ready { first.stint.placed.since(job.submitted.tick) } else { 0 };
    let is_watched = job.common(no).checkpoint.as_ref().is_some_and(|spec| spec.is_watched());
    let stints: Vec<Stint<'_>> = rows.iter().map(|row| row.stint).collect();
    let mut next = (job.task(no).indices.state(at.index) == Some(IndexState::Pending)).then_some(now);
    for (row, split) in rows.iter_mut().zip(splits(&stints, !is_watched)).rev() {
        row.split = split;
        row.split.effective += row.untimed.kept_ms;
        row.split.lost += row.untimed.lost_ms;
        row.price_of_rest = row.find_price_of_rest(state, job.common(no).resources.cpu_milli).unwrap_or(0);
        row.wait_ms = next.filter(|_| row.is_retried).map_or(0, |next| next.since(row.stint.until));
        next = Some(row.stint.placed);
    }
    Some(Box::new(document(state, &rows, queued_ms)))
}

fn document(state: &State, rows: &[Row<'_>], queued_ms: u64) -> EffectiveTimeDoc {
    let parts_from = |first: usize| -> Vec<TimePartDoc> {
        let queued = part(WAITING, queued_ms, None).filter(|_| first == 0);
        queued.into_iter().chain(rows[first..].iter().flat_map(|row| row.parts())).collect()
    };
    let all = parts_from(0);
    let parts = KINDS.into_iter().filter_map(|kind| {
        all.iter().filter(|part| part.kind == kind).cloned().reduce(|sum, part| TimePartDoc {
            seconds: rounded(sum.seconds + part.seconds),
            usd: sum.usd.zip(part.usd).map(|(sum, usd)| rounded(sum + usd)),
            ..sum
        })
    });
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
    let between_ms = worked_ms.checked_div(sum(|row| u64::from(row.is_fault())));
    let mut interruptions: Vec<InterruptionDoc> =
        rows.iter().enumerate().filter_map(|(at, row)| row.interruption(state, rows.get(at + 1))).collect();
    let omitted = interruptions.len().saturating_sub(SHOWN_MAX);
    EffectiveTimeDoc {
        percent: rounded(100.0 * effective_ms as f64 / total_ms.max(1) as f64),
        effective_seconds: seconds(effective_ms),
        total_seconds: seconds(total_ms),
        first_attempt: rows.first().map_or(1, |row| row.number),
        parts: parts.collect(),
        timeline: parts_from(rows.len().saturating_sub(SHOWN_MAX)),
        interruptions: interruptions.split_off(omitted),
        interruptions_omitted: omitted as u64,
        without_steps: lacks_steps,
        attempts_without_steps: sum(|row| u64::from(row.split.lacks_steps && row.split.effective > 0)),
        save_is_pause: pause_ms.is_some(),
        save_seconds: save_ms.map(seconds),
        between_faults_seconds: between_ms.map(seconds),
        best_interval_seconds: save_ms
            .zip(between_ms)
            .map(|(save, between)| seconds(interval_ms(save.max(1), between))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
