//! Draws what happens to one attempt, and does the part of its agent: it passes on the requests and the exit of the
//! program, and turns a notice into the events of a stop.

use super::program::Reaction;
use super::run::{Run, SAVE, Step};
use crate::rng::Rng;
use crate::saves::driver::{Attempt, Rank};
use crate::saves::programs::between;
use crate::saves::scanner::Stop;
use muster_grading::Manner;
use muster_saving::{Event, Request, RequestId};

/// The agent learns within this time what the program has done.
const POLL_MS: i64 = 20;
/// `muster checkpoint commit` gives up after this time, so it does not outlast each outage.
const REQUEST_MS: u64 = 10_000;
const GRACE_MS: i64 = 1_000;
/// No attempt takes longer, also with an outage and a slow store.
const ATTEMPT_MS: i64 = 600_000;

/// A time from the start of the attempt on, and a length.
#[derive(Debug, Clone, Copy)]
pub struct Period {
    from_ms: i64,
    for_ms: i64,
}

#[derive(Debug, Clone, Copy)]
pub enum Interruption {
    /// The machine is gone after this time.
    Notice(i64),
    Kill,
    LostMachine,
}

#[derive(Debug, Clone, Copy)]
pub struct Incidents {
    outage: Option<Period>,
    /// A notice that is withdrawn before its signal.
    withdrawn: Option<Period>,
    /// With its time. `None` if the attempt runs to its end.
    interruption: Option<(i64, Interruption)>,
}

impl Incidents {
    pub fn draw(rng: &mut Rng, run_ms: i64, is_last: bool) -> Self {
        let at_ms = between(rng, 0, run_ms * 2 / 3);
        let notice = Interruption::Notice(rng.pick(&[500, 3_000, 30_000, 120_000]));
        let interruption = rng.pick(&[notice, notice, Interruption::Kill, Interruption::LostMachine]);
        let outage =
            Period { from_ms: between(rng, 0, at_ms + 500), for_ms: rng.pick(&[500, 3_000, 20_000]) };
        let withdrawn = Period { from_ms: between(rng, 0, at_ms), for_ms: between(rng, 0, 1_500) };
        Self {
            outage: rng.chance(300).then_some(outage),
            withdrawn: rng.chance(200).then_some(withdrawn),
            interruption: (!is_last).then_some((at_ms, interruption)),
        }
    }

    /// Runs the attempt until its worker has left it. Returns whether that worker has stored all that it could.
    pub fn play(self, attempt: &mut Attempt<Run<'_>>, reaction: Reaction) -> Result<bool, String> {
        let start_ms = attempt.now_ms;
        let is_fatal = reaction == Reaction::Dies;
        if let Some(Period { from_ms, for_ms }) = self.outage {
            attempt.store.outage_ms = start_ms + from_ms..start_ms + from_ms + for_ms;
        }
        if let Some(Period { from_ms, for_ms }) = self.withdrawn {
            run(attempt, start_ms + from_ms, |_| false);
            announce(attempt, 3_000, is_fatal);
            run(attempt, start_ms + from_ms + for_ms, |_| false);
            attempt.send(0, Event::Deadline(None));
        }
        let mut gone_ms = None;
        if let Some((at_ms, interruption)) = self.interruption {
            run(attempt, start_ms + at_ms, |_| false);
            gone_ms = interrupt(attempt, interruption, reaction);
        }
        run(attempt, gone_ms.unwrap_or(start_ms + ATTEMPT_MS), |_| false);
        if attempt.has_left() {
            return Ok(true);
        }
        if gone_ms.is_none() {
            return Err(format!(
                "the attempt never ends; its program is at {:?}",
                attempt.ranks[0].process.step
            ));
        }
        attempt.interrupt(0, Stop::LostWorker);
        Ok(false)
    }
}

/// Returns when the machine is gone. `None` if it stays.
fn interrupt(attempt: &mut Attempt<Run<'_>>, interruption: Interruption, reaction: Reaction) -> Option<i64> {
    let now_ms = attempt.now_ms;
    match interruption {
        Interruption::Kill => {
            attempt.interrupt(0, Stop::Kill);
            None
        }
        Interruption::LostMachine => Some(now_ms),
        Interruption::Notice(length_ms) => {
            evict(attempt, length_ms, reaction);
            Some(now_ms + length_ms)
        }
    }
}

fn announce(attempt: &mut Attempt<Run<'_>>, length_ms: i64, is_fatal: bool) {
    let now_ms = attempt.now_ms;
    let after = |ms: i64| (now_ms + ms).unsigned_abs();
    attempt.ranks[0].may_signal_ms = None;
    attempt.send(0, Event::Deadline(Some(after(length_ms))));
    attempt.send(
        0,
        Event::StopWanted { until_ms: after(length_ms / 4), latest_ms: after(length_ms / 2), is_fatal },
    );
}

/// Ends the program within the first three quarters of a notice.
fn evict(attempt: &mut Attempt<Run<'_>>, length_ms: i64, reaction: Reaction) {
    let latest_ms = attempt.now_ms + length_ms * 3 / 4;
    announce(attempt, length_ms, reaction == Reaction::Dies);
    run(attempt, latest_ms, |rank| rank.may_signal_ms.is_some());
    attempt.signal(0);
    if reaction != Reaction::Dies {
        attempt.ranks[0].process.is_stopping = reaction == Reaction::Saves;
        let until_ms = latest_ms.min(attempt.now_ms + GRACE_MS).unsigned_abs();
        attempt.send(0, Event::Grace { until_ms, latest_ms: latest_ms.unsigned_abs() });
        run(attempt, latest_ms, |rank| rank.is_grace_over);
    }
    attempt.interrupt(0, Stop::Kill);
}

fn run(attempt: &mut Attempt<Run<'_>>, until_ms: i64, is_over: impl Fn(&Rank<Run<'_>>) -> bool) {
    while attempt.now_ms < until_ms && !attempt.has_left() && !is_over(&attempt.ranks[0]) {
        attempt.run_until(until_ms.min(attempt.now_ms + POLL_MS));
        if attempt.ranks[0].has_exited {
            continue;
        }
        attempt.advance_process(0);
        let process = &mut attempt.ranks[0].process;
        match process.step {
            Step::Asking => {
                process.step = Step::Waiting;
                let step = process.item;
                let path = SAVE.to_owned();
                let request =
                    Request { id: RequestId(step), path, step, is_single: false, timeout_ms: REQUEST_MS };
                attempt.send(0, Event::Requested(request));
            }
            Step::Stopped => attempt.exit(0, Manner::Finished, false),
            Step::Done => attempt.exit(0, Manner::Finished, true),
            _ => {}
        }
    }
}
