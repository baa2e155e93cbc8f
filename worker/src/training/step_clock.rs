//! Finds the [`Pace`] of an attempt from the times of its steps. No I/O. All times are in ms, on one clock.

use muster_format::Stored;
use muster_model::training::pace::{Pace, SavePause};
use serde::{Deserialize, Serialize};

const EARLY_MAX: usize = 12;
const TIMES_MAX: usize = 9;
const PAUSES_MAX: usize = 48;
/// A shorter delay is noise.
const PAUSE_LEAST_MS: u64 = 200;
/// The longest time from the pause of a save to its commit.
const COMMITTED_WITHIN_MS: u64 = 120_000;
/// So many of the first reports can precede loading or compiling.
const WARMUP_MAX: usize = 2;
/// A program that ends sooner after its only report has written a final result.
const RESULT_TO_END_MS: u64 = 1_000;

/// Steps that have appeared together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored, Serialize, Deserialize)]
pub struct StepBatch {
    pub oldest: u64,
    pub newest: u64,
    /// The time of the newest.
    pub at: u64,
}

/// Two reports that were further apart than their steps explain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored, Serialize, Deserialize)]
struct Pause {
    from: u64,
    ms: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Stored, Serialize, Deserialize)]
pub struct StepClock {
    early: Vec<StepBatch>,
    highest: StepBatch,
    /// When any step last appeared, also a lower one.
    last_at: u64,
    is_cyclic: bool,
    /// The recent times for one step.
    times_us: Vec<u64>,
    pauses: Vec<Pause>,
    /// The time of the last pause that is no longer listed.
    forgotten: u64,
}

fn median(values: impl Iterator<Item = u64>) -> Option<u64> {
    let mut values: Vec<u64> = values.collect();
    values.sort_unstable();
    values.get(values.len().saturating_sub(1) / 2).copied()
}

/// The time for each step between two reports.
fn step_us(before: &StepBatch, after: &StepBatch) -> Option<u64> {
    let us = after.at.saturating_sub(before.at).saturating_mul(1_000);
    us.checked_div(after.newest.saturating_sub(before.newest))
}

fn duration_ms(steps: u64, step_us: u64) -> u64 {
    steps.saturating_mul(step_us) / 1_000
}

impl StepClock {
    pub fn add(&mut self, batch: StepBatch) {
        // Many programs report step 0 in each run, before they load anything.
        if batch.newest == 0 || batch.newest == self.highest.newest {
            return;
        }
        self.last_at = self.last_at.max(batch.at);
        if batch.newest < self.highest.newest {
            // Processes that share a file can be a step apart.
            self.is_cyclic |= self.highest.newest - batch.newest > 2;
            return;
        }
        let before = std::mem::replace(&mut self.highest, batch);
        if self.early.len() < EARLY_MAX {
            self.early.push(batch);
        }
        if before.newest == 0 {
            return;
        }
        self.times_us.extend(step_us(&before, &batch));
        self.times_us.drain(..self.times_us.len().saturating_sub(TIMES_MAX));
        let usual_us = median(self.times_us.iter().copied()).unwrap_or(0);
        let expected_ms = duration_ms(batch.newest - before.newest, usual_us);
        let ms = batch.at.saturating_sub(before.at).saturating_sub(expected_ms);
        if ms >= PAUSE_LEAST_MS.max(expected_ms / 10) && !self.is_cyclic {
            self.pauses.push(Pause { from: before.at, ms });
        }
        if self.pauses.len() > PAUSES_MAX {
            self.forgotten = self.pauses.remove(0).from;
        }
    }

    /// The reports from the first new step on.
    fn new_steps(&self, resumed: u64) -> &[StepBatch] {
        // A program may report the step of its checkpoint again. With more such steps, it counts in its own way.
        let old = self.early.iter().take_while(|batch| batch.newest <= resumed).count();
        let mut new = &self.early[if old <= WARMUP_MAX { old } else { 0 }..];
        let usual_us = median(new.windows(2).filter_map(|pair| step_us(&pair[0], &pair[1]))).unwrap_or(0);
        for _ in 0..WARMUP_MAX {
            let [first, second, _, ..] = new else { break };
            let expected_ms = duration_ms(second.newest - first.newest, usual_us);
            if second.at.saturating_sub(first.at) <= expected_ms.saturating_mul(3).saturating_add(1_000) {
                break;
            }
            new = &new[1..];
        }
        new
    }

    /// `None` until new steps have appeared at two times: one report may be a final result. `commits` has the
    /// times of the newest commits.
    pub fn pace(&self, started: u64, now: u64, resumed: u64, commits: &[u64]) -> Option<Pace> {
        let new = self.new_steps(resumed);
        let first = new.first()?;
        let early_us = median(new.windows(2).filter_map(|pair| step_us(&pair[0], &pair[1])))?;
        // A report stands for the steps since the one before it.
        let stride = median(new.windows(2).map(|pair| pair[1].oldest.saturating_sub(pair[0].newest)))?.max(1);
        let reported = first.oldest.min(first.newest).saturating_sub(stride);
        let from_step = if resumed < first.newest { reported.max(resumed) } else { reported };
        let begun = first.at.saturating_sub(duration_ms(first.newest - from_step, early_us)).max(started);
        let step_us = median(self.times_us.iter().copied())?;
        Some(Pace {
            ran_ms: now.saturating_sub(started),
            begun_ms: begun - started,
            from_step,
            last_step: self.highest.newest,
            last_ms: self.last_at.min(now).saturating_sub(started),
            step_us,
            is_cyclic: self.is_cyclic,
            pause: self.save_pause(first.at, duration_ms(stride, step_us), commits),
            is_final: false,
        })
    }

    /// The pace of a resumed attempt that has ended after one report. That shows no speed, but it ends the start,
    /// unless it is a final result: one that follows saves, or that skips steps and ends the program.
    pub fn pace_of_one_report(
        &self,
        started: u64,
        ran_ms: u64,
        resumed: u64,
        commits: &[u64],
    ) -> Option<Pace> {
        let [only] = self.new_steps(resumed) else { return None };
        let at_ms = only.at.saturating_sub(started).min(ran_ms);
        let is_next_step = only.oldest.checked_sub(resumed) == Some(1);
        let follows_saves = commits.iter().any(|at| *at < only.at);
        let is_result = follows_saves || (!is_next_step && ran_ms - at_ms < RESULT_TO_END_MS);
        // Several steps at once come from a buffer, so their time is not that of the first.
        let ends_start = resumed > 0 && only.oldest == only.newest && !is_result;
        ends_start.then(|| Pace {
            ran_ms,
            begun_ms: at_ms,
            // Otherwise the checkpoint may count in another unit.
            from_step: if is_next_step { resumed } else { 0 },
            last_step: only.newest,
            last_ms: at_ms,
            is_cyclic: self.is_cyclic,
            ..Pace::default()
        })
    }

    /// The pause of a save is the longest one since the commit before. `every_ms` is the time between reports.
    fn save_pause(&self, first_at: u64, every_ms: u64, commits: &[u64]) -> Option<SavePause> {
        let since = first_at.max(self.forgotten);
        let listed = || self.pauses.iter().filter(|pause| pause.from >= since);
        let mut before = since;
        let mut found = Vec::new();
        for commit in commits.iter().copied().filter(|at| since < *at && *at < self.last_at) {
            let window = before.max(commit.saturating_sub(COMMITTED_WITHIN_MS))..commit;
            // With fewer reports, a pause looks like slow steps.
            if commit.saturating_sub(before) >= every_ms.saturating_mul(2) {
                let within = listed().filter(|pause| window.contains(&pause.from));
                found.push(within.map(|pause| pause.ms).max().unwrap_or(0));
            }
            before = commit;
        }
        let each_ms = median(found.into_iter()).filter(|_| !self.is_cyclic)?;
        // Not each save is committed, so all pauses of about this length count.
        let alike = listed()
            .map(|pause| pause.ms)
            .filter(|ms| (each_ms / 2..=each_ms.saturating_mul(2)).contains(ms));
        let all_ms = alike.fold(0, u64::saturating_add);
        let permille = all_ms.saturating_mul(1_000) / self.last_at.saturating_sub(since).max(1);
        Some(SavePause { each_ms, permille: permille.min(1_000) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clock(reports: &[(u64, u64)]) -> StepClock {
        let mut clock = StepClock::default();
        for (step, at) in reports.iter().copied() {
            clock.add(StepBatch { oldest: step, newest: step, at });
        }
        clock
    }

    #[test]
    fn step_clock_begins_with_the_first_new_step() {
        let steps = [(510, 13_000), (520, 14_000), (530, 15_000), (540, 16_000)];
        for (case, before, resumed) in [
            ("nothing before", &[][..], 500),
            ("step 0", &[(0, 1_000)], 500),
            ("the step of the checkpoint", &[(500, 1_000)], 500),
            ("the checkpoint counts epochs", &[(500, 1_000)], 5),
            ("its own count", &[], 9_000),
        ] {
            let pace = clock(&[before, &steps[..]].concat()).pace(0, 17_000, resumed, &[]).unwrap();
            assert_eq!((pace.begun_ms, pace.from_step, pace.last_ms), (12_000, 500, 16_000), "{case}");
        }
        assert_eq!(clock(&[(1_000, 60_000)]).pace(0, 61_000, 0, &[]), None, "a final result");
    }

    #[test]
    fn step_clock_finds_the_pause_of_a_save() {
        let reports: Vec<_> =
            (1..=11).map(|step| (step, step * 1_000 + u64::from(step > 5) * 2_500)).collect();
        let pause = |commits: &[u64]| clock(&reports).pace(0, 14_000, 0, commits).unwrap().pause;
        assert_eq!(pause(&[9_000]), Some(SavePause { each_ms: 2_500, permille: 200 }));
        assert_eq!(pause(&[4_000]), Some(SavePause::default()), "it saves in the background");
        assert_eq!(pause(&[]), None);
    }

    #[test]
    fn step_clock_ends_the_start_of_a_resume_at_its_only_step() {
        for (case, step, ran_ms, resumed, commit, expected) in [
            ("the next step", 6, 10_100, 5, 10_050, Some(10_000)),
            ("each tenth step", 60, 12_000, 50, 11_000, Some(10_000)),
            ("a result at the end", 900, 10_100, 50, 10_050, None),
            ("a result after a save", 900, 12_000, 50, 4_000, None),
            ("the old step", 50, 12_000, 50, 11_000, None),
            ("no resume", 1, 12_000, 0, 11_000, None),
        ] {
            let pace = clock(&[(step, 10_000)]).pace_of_one_report(0, ran_ms, resumed, &[commit]);
            assert_eq!(pace.map(|pace| pace.begun_ms), expected, "{case}");
        }
    }
}
