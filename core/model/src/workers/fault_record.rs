//! The evidence against a machine: its present defects, which drain it, and its past incidents, which
//! make it a suspect. Out of scope: the texts of past incidents, which are events of the cluster.
//!
//! A worker sends its [`Defects`] with each heartbeat. Other evidence enters through `add_incident` in `apply`.

use crate::time::Tick;
use muster_format::Stored;
use strum::IntoStaticStr;

const DAY_MS: u64 = 86_400_000;
/// Incidents of one source within this time are one, such as a port that flaps, ms.
const SAME_MS: u64 = 3_600_000;
/// Maximum number of incidents of one source.
const INCIDENTS_MAX: usize = 8;
/// Maximum number of defects of a worker, and of characters in each of their texts.
pub const DEFECTS_MAX: usize = 32;
const TEXT_MAX: usize = 200;
const DEFECT_POINTS: u64 = 100;
/// The default of `worker.drain_limit`, percent.
pub const DRAIN_LIMIT: u32 = 25;

/// What has found a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Stored, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Source {
    Check,
    Port,
    Gpu,
    BurnIn,
    Loss,
    /// Its circuit breaker has opened.
    Pause,
    /// A command has failed here, or its rank here was the culprit.
    Task,
}

impl Source {
    /// The points of a new incident. It loses one each day.
    fn points(self) -> u64 {
        match self {
            Self::Check | Self::Port | Self::Gpu | Self::BurnIn => 60,
            Self::Loss | Self::Pause | Self::Task => 10,
        }
    }
}

/// A fault that lasts until the worker no longer reports it.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub struct Defect {
    pub source: Source,
    /// The name of the check or the port.
    pub name: String,
    pub detail: String,
    /// A check has failed at the start or before a task, so the limit of drains does not spare the worker.
    pub stops_tasks: bool,
}

impl Defect {
    /// Shortens the texts, and replaces their control characters.
    #[must_use]
    pub fn new(source: Source, name: &str, detail: &str) -> Self {
        let plain = |text: &str| -> String {
            text.chars().take(TEXT_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
        };
        Self { source, name: plain(name), detail: plain(detail), stops_tasks: false }
    }

    #[must_use]
    pub fn text(&self) -> String {
        format!("{} {} failed: {}", <&str>::from(self.source), self.name, self.detail)
    }
}

/// The present defects of a worker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct Defects {
    pub all: Vec<Defect>,
    /// The share of the pool that defects may drain, percent.
    pub limit: u32,
}

impl Defects {
    /// Whether this check or port has a defect. Details can change with each look, so they do not count.
    #[must_use]
    pub fn has(&self, defect: &Defect) -> bool {
        self.all.iter().any(|it| it.source == defect.source && it.name == defect.name)
    }

    /// Whether at most the details differ.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        let has_all = other.all.iter().all(|defect| self.has(defect));
        has_all
            && self.all.len() == other.all.len()
            && self.limit == other.limit
            && self.stop_tasks() == other.stop_tasks()
    }

    /// Whether they drain the worker also beyond the limit.
    #[must_use]
    pub fn stop_tasks(&self) -> bool {
        self.all.iter().any(|defect| defect.stops_tasks)
    }

    /// How many workers of a pool of this size may be drained: at least one, unless the limit is 0.
    #[must_use]
    pub fn drains_max(&self, workers: usize) -> usize {
        (workers * self.limit as usize / 100).max(usize::from(self.limit > 0))
    }

    #[must_use]
    pub fn text(&self) -> String {
        self.all.iter().map(Defect::text).collect::<Vec<_>>().join("; ")
    }
}

/// Whether an incident counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Stored)]
pub enum Proof {
    /// The command has also failed on another worker, or has worked on this one.
    Excused,
    /// The command has not worked on another worker yet.
    Missing,
    Given,
}

/// A fault in the past.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub struct Incident {
    pub tick: Tick,
    pub source: Source,
    pub proof: Proof,
    /// The digest of the command, and the index that has failed. Only for [`Source::Task`].
    pub command: Option<u64>,
    pub index: u32,
}

impl Incident {
    /// A fault that needs no further proof.
    #[must_use]
    pub fn of_machine(source: Source, tick: Tick) -> Self {
        Self { tick, source, proof: Proof::Given, command: None, index: 0 }
    }

    /// Its points if it counts.
    #[must_use]
    pub fn days_left(&self, now: Tick) -> u64 {
        // An excuse also covers later failures of the command, so it ends soon.
        let days = if self.proof == Proof::Excused { 1 } else { self.source.points() };
        days.saturating_sub(now.since(self.tick) / DAY_MS)
    }
}

/// What the defects of a worker have caused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Stored)]
pub enum Response {
    /// The drain of the worker ends with its defects.
    Drained,
    /// An operator has ended that drain.
    Overruled,
}

/// The evidence against one worker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Stored)]
pub struct FaultRecord {
    pub defects: Defects,
    /// `None` without defects, at the limit of the pool, and during another drain.
    pub response: Option<Response>,
    /// The oldest first.
    pub incidents: Vec<Incident>,
}

impl FaultRecord {
    /// The names of the failed checks that an operator has overruled.
    #[must_use]
    pub fn overruled_checks(&self) -> Vec<String> {
        if self.response != Some(Response::Overruled) {
            return Vec::new();
        }
        self.defects.all.iter().map(|defect| defect.name.clone()).collect()
    }

    /// Adds an incident, unless it repeats a recent one. The weakest one of its source makes room.
    pub fn add(&mut self, new: Incident) {
        self.incidents.retain(|it| it.days_left(new.tick) > 0);
        let alike = || self.incidents.iter().filter(|it| it.source == new.source);
        if alike().any(|it| it.command == new.command && new.tick.since(it.tick) < SAME_MS) {
            return;
        }
        if alike().count() >= INCIDENTS_MAX {
            let weakest = alike().min_by_key(|it| it.proof == Proof::Given).copied();
            self.incidents.retain(|it| Some(*it) != weakest);
        }
        self.incidents.push(new);
    }

    /// The incidents that count.
    pub fn counted(&self, now: Tick) -> impl Iterator<Item = &Incident> {
        self.incidents.iter().filter(move |it| it.proof == Proof::Given && it.days_left(now) > 0)
    }

    /// The weight of the evidence. A worker with points is a suspect.
    #[must_use]
    pub fn points(&self, now: Tick) -> u64 {
        let past: u64 = self.counted(now).map(|it| it.days_left(now)).sum();
        past + DEFECT_POINTS * self.defects.all.len() as u64
    }

    /// Whether it has a defect, or has failed different commands. Then all tasks take it last, not only gangs.
    #[must_use]
    pub fn keeps_failing(&self, now: Tick) -> bool {
        !self.defects.all.is_empty() || self.counted(now).filter(|it| it.command.is_some()).count() > 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incidents_fade_and_a_flapping_port_counts_once() {
        let mut record = FaultRecord::default();
        (0..100).for_each(|second| record.add(Incident::of_machine(Source::Port, Tick(second * 1_000))));
        assert_eq!([0, 59, 60].map(|day| record.points(Tick(day * DAY_MS))), [60, 1, 0]);
        (1..100).for_each(|hour| record.add(Incident::of_machine(Source::Port, Tick(hour * SAME_MS))));
        assert_eq!(record.incidents.len(), INCIDENTS_MAX);
    }
}
