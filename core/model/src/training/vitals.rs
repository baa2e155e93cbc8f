//! What a worker measures of a rank that runs. It never enters the log.

use super::evidence::Probe;
use crate::ids::Token;
use muster_format::Stored;

/// How often a worker reports vitals, ms.
pub const VITALS_MS: u64 = 1_000;

/// One sign of progress of a rank. The worker keeps its rhythm, so a new leader learns nothing again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Stored)]
pub struct Rhythm {
    /// In how many samples the sign has appeared.
    pub count: u64,
    /// Time since it last appeared.
    pub age_ms: u64,
    /// The longest pause between two appearances.
    pub longest_ms: u64,
}

/// The measurements of one rank.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct Vitals {
    pub token: Token,
    /// Time since the program started.
    pub ran_ms: u64,
    /// The last `step` in the metrics file.
    pub step: Option<u64>,
    /// The recent time for one step.
    pub step_us: Option<u64>,
    pub steps: Option<Rhythm>,
    pub checkpoints: Option<Rhythm>,
    pub output: Option<Rhythm>,
    /// For how long a signal or a debugger has suspended one of its processes.
    pub suspended_ms: Option<u64>,
    /// The recent share of its time in which it waited for other ranks, if that can be measured.
    pub waits_permille: Option<u16>,
    /// Where its processes are. Only while it makes no progress.
    pub probe: Option<Probe>,
    /// Only for a trial that has reported the metric of its search.
    pub curve: Option<Box<crate::search::curve::Curve>>,
    /// Only while the rank is being prepared. Of the other fields, only `token` is set then.
    pub start: Option<Box<super::slow_start::StartVitals>>,
    /// `None` until new steps have appeared twice.
    pub pace: Option<super::pace::Pace>,
}
