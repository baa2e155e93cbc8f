//! The arrivals: tasks of the openb trace at their recorded times. Several sections of the trace
//! are overlaid.
//!
//! Used are tasks with GPUs that were scheduled, ran between a minute and twelve hours, and ended
//! before the trace does. The run time is the time from scheduling to deletion. Out of scope: GPU
//! models (this variant of the trace has none) and quality of service (all tasks count as batch
//! tasks).

use crate::chance::Chance;
use crate::replay::{Pod, pod, text};
use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use muster_scheduler::Ask;
use std::collections::BTreeMap;
use std::path::Path;

const DAY_S: u64 = 86_400;
/// Number of overlaid sections. A single one keeps only seven GPUs busy, and the result for such a
/// small pool would depend on individual tasks.
const LANES: u64 = 4;
/// Allowed run times, s. Shorter tasks are failed starts, longer ones are services.
const RUN_S: std::ops::RangeInclusive<u64> = 60..=12 * 3_600;
/// The dense part of the trace, from day 115 (only a hundred tasks arrive before it) to the end, in
/// two halves.
const TUNING: std::ops::Range<u64> = 115 * DAY_S..132 * DAY_S;
const REPORTED: std::ops::Range<u64> = 132 * DAY_S..149 * DAY_S;

/// Part of the traces to replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// Days 115 to 132 of the arrivals, spot machines of us-east-2b. Constants were chosen on this
    /// part.
    Tuning,
    /// Days 132 to 149, us-west-2a and us-west-2c. Published figures are of this part.
    Reported,
}

/// One task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Job {
    pub arrives_s: u64,
    /// Work, as run time on its GPUs.
    pub runs_s: u64,
    /// Index of its request in [`Stream::asks`].
    pub ask: usize,
    /// Thousandths of GPUs that the task uses.
    pub milli: u64,
}

/// All arrivals with their requests.
#[derive(Debug, Clone, Default)]
pub struct Stream {
    /// Tasks, sorted by arrival.
    pub jobs: Vec<Job>,
    /// The distinct requests.
    pub asks: Vec<Ask>,
    /// End of the arrivals.
    pub ends_s: u64,
}

/// A task of the trace with its times.
#[derive(Debug, Clone)]
pub struct Timed {
    pod: Pod,
    created_s: u64,
    runs_s: u64,
}

/// Reads the usable tasks of the default list from `dir/alibaba-gpu-v2023`.
///
/// # Errors
/// A file is missing, or a line is not a task.
pub fn read(dir: &Path) -> Result<Vec<Timed>> {
    parse(&text(&dir.join("alibaba-gpu-v2023"), "openb_pod_list_default.csv")?)
}

/// Parses the text of the file, which starts with a header.
///
/// # Errors
/// A line is not a task.
pub fn parse(text: &str) -> Result<Vec<Timed>> {
    let lines: Vec<Vec<String>> =
        text.lines().skip(1).map(|line| line.split(',').map(|f| f.trim().to_owned()).collect()).collect();
    let deleted = |line: &[String]| line.get(9).and_then(|field| field.parse::<f64>().ok());
    // The trace records its own end as the end of all tasks that still run then.
    let end = lines.iter().filter_map(|line| deleted(line)).fold(0.0, f64::max);
    let mut timed = Vec::new();
    for line in &lines {
        let time = |at: usize| line.get(at).and_then(|field| field.parse::<f64>().ok());
        let created = time(8).with_context(|| format!("line `{}` has no creation time", line.join(",")))?;
        let (Some(scheduled), Some(deleted)) = (time(10), deleted(line)) else { continue };
        let (pod, runs_s) = (pod(line)?, (deleted - scheduled).max(0.0) as u64);
        if pod.devices > 0 && deleted < end && RUN_S.contains(&runs_s) {
            timed.push(Timed { pod, created_s: created as u64, runs_s });
        }
    }
    ensure!(!timed.is_empty(), "the trace has no completed task with GPUs");
    Ok(timed)
}

impl Stream {
    /// Arrivals for a seed, which selects the sections. Tasks for which `fits` is false are
    /// omitted.
    #[must_use]
    pub fn draw(timed: &[Timed], part: Part, days: u64, seed: u64, fits: impl Fn(&Ask) -> bool) -> Self {
        let (range, length) = (if part == Part::Tuning { TUNING } else { REPORTED }, days * DAY_S);
        let mut chance = Chance(seed);
        let mut found = Vec::new();
        for _ in 0..LANES {
            let room = (range.end - range.start).saturating_sub(length);
            let from = range.start + chance.below(room as usize + 1) as u64;
            let lane = timed.iter().filter(|t| (from..from + length).contains(&t.created_s));
            found.extend(lane.map(|t| (t.created_s - from, t)));
        }
        found.sort_by_key(|(at, t)| (*at, t.created_s, t.runs_s));
        let mut numbers: BTreeMap<Ask, usize> = BTreeMap::new();
        let mut stream = Self { ends_s: length, ..Self::default() };
        for (arrives_s, Timed { pod, runs_s, .. }) in found.into_iter().filter(|(_, t)| fits(&t.pod.ask)) {
            let ask = *numbers.entry(pod.ask.clone()).or_insert_with(|| {
                stream.asks.push(pod.ask.clone());
                stream.asks.len() - 1
            });
            stream.jobs.push(Job { arrives_s, runs_s: *runs_s, ask, milli: pod.devices * pod.milli });
        }
        stream
    }

    /// GPU-hours of all tasks.
    #[must_use]
    pub fn gpu_hours(&self) -> f64 {
        self.jobs.iter().map(|job| job.milli * job.runs_s).sum::<u64>() as f64 / 3.6e6
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "name,cpu_milli,memory_mib,num_gpu,gpu_milli,gpu_spec,qos,pod_phase,creation_time,\
                        deletion_time,scheduled_time\n";

    #[test]
    fn stream_has_only_finished_tasks_with_gpus() {
        let text = HEAD.to_owned()
            + "runs,4000,1024,1,500,,LS,Succeeded,11448000,11449000,11448100\n\
               waits,4000,1024,1,1000,,BE,Pending,11448000,11449000,\n\
               no-gpu,4000,1024,0,0,,LS,Succeeded,11448000,11449000,11448000\n\
               short,4000,1024,1,1000,,BE,Failed,11448000,11448030,11448000\n\
               to-the-end,4000,1024,1,1000,,BE,Running,11448000,11450000,11448000\n";
        let timed = parse(&text).expect("a list");
        let all: Vec<(u64, u64)> = timed.iter().map(|t| (t.created_s, t.runs_s)).collect();
        assert_eq!(all, [(11_448_000, 900)]);
        let stream = Stream::draw(&timed, Part::Reported, 17, 1, |_| true);
        // The section covers the whole half, so every lane has the task at the same time.
        assert_eq!(stream.jobs.len() as u64, LANES);
        assert_eq!(
            stream.jobs[0],
            Job { arrives_s: 11_448_000 - 132 * DAY_S, runs_s: 900, ask: 0, milli: 500 }
        );
        assert_eq!(stream.gpu_hours(), 0.5);
        assert!(Stream::draw(&timed, Part::Tuning, 17, 1, |_| true).jobs.is_empty());
    }
}
