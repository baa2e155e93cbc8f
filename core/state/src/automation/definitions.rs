//! The tables of definitions, and which of their runs can be submitted now.

use crate::store::State;
use muster_model::artifacts::blob::BlobId;
use muster_model::automation::definition::{
    BackfillDate, Definition, DefinitionId, DefinitionKey, DefinitionRow, DefinitionVersion, Firing,
    FiringState, Overlap, Reason, Reprocess, Trigger,
};
use muster_model::automation::run_facts::{RunFacts, date_of};
use muster_model::change_tracking::Table;
use muster_model::ids::JobId;
use muster_model::row_key::Key;
use muster_model::time::Wall;
use muster_model::values::nearest::nearest;
use muster_model::values::rfc3339::parse_rfc3339;
use std::collections::{BTreeMap, BTreeSet};

/// All definitions with their versions and runs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Definitions {
    pub(crate) heads: Table<DefinitionId, Definition>,
    pub(crate) versions: Table<(DefinitionId, u32), DefinitionVersion>,
    firings: Table<(DefinitionId, u64), Firing>,
    // Derived from `firings`.
    numbers: BTreeMap<DefinitionId, Numbers>,
    by_job: BTreeMap<JobId, (DefinitionId, u64)>,
    open: usize,
}

/// The runs of one definition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Numbers {
    /// The reason of each run that waits or runs, and whether it runs.
    open: BTreeMap<u64, (Reason, bool)>,
    ended: BTreeSet<u64>,
}

impl State {
    #[must_use]
    pub fn definitions(&self) -> &Definitions {
        &self.definitions
    }

    /// A warning for each trigger of a definition whose job or collection its namespace does not know.
    #[must_use]
    pub fn unknown_sources(&self, id: &DefinitionId) -> Vec<String> {
        let head = self.definitions.heads.get(id).filter(|head| !head.automation.triggers.is_empty());
        let Some(head) = head else { return Vec::new() };
        let stored = || self.definitions.of_namespace(&id.namespace);
        let live = self.jobs().map(|job| (&job.spec.name, job.id));
        let jobs = live.chain(self.archived().iter().map(|(number, job)| (&job.name, *number)));
        let jobs = jobs.filter(|(_, job)| self.namespace_of_id(*job) == Some(id.namespace.as_str()));
        let mut jobs: BTreeSet<&str> = jobs.map(|(name, _)| name.as_str()).collect();
        jobs.extend(stored().map(|(other, _)| other.name.as_str()));
        let collections = self.catalog().collections().keys().filter(|it| it.namespace == id.namespace);
        let mut collections: BTreeSet<&str> = collections.map(|it| it.name.as_str()).collect();
        collections.extend(stored().flat_map(|(_, other)| &other.automation.publishes).map(String::as_str));
        let warning = |trigger: &Trigger| {
            let (kind, name, known) = match trigger {
                Trigger::Artifact(name) => ("collection", name, &collections),
                Trigger::Job { name, .. } => ("job", name, &jobs),
                Trigger::Webhook(_) => return None,
            };
            (!known.contains(name.as_str())).then(|| {
                let near = nearest(name, known.iter().copied().take(1_000));
                let hint = near.map(|near| format!("; did you mean \"{near}\"?")).unwrap_or_default();
                format!("on: namespace {:?} has no {kind} {name:?} yet{hint}", id.namespace)
            })
        };
        head.automation.triggers.iter().filter_map(warning).collect()
    }
}

impl Definitions {
    #[must_use]
    pub fn heads(&self) -> &BTreeMap<DefinitionId, Definition> {
        &self.heads
    }

    /// The definitions of a namespace.
    pub fn of_namespace<'a>(
        &'a self,
        namespace: &'a str,
    ) -> impl Iterator<Item = (&'a DefinitionId, &'a Definition)> {
        let first = DefinitionId { namespace: namespace.to_owned(), name: String::new() };
        self.heads.range(first..).take_while(move |(id, _)| id.namespace == namespace)
    }

    #[must_use]
    pub fn version(&self, id: &DefinitionId, version: u32) -> Option<&DefinitionVersion> {
        self.versions.get(&(id.clone(), version))
    }

    /// The kept versions of a definition, oldest first.
    pub fn versions(&self, id: &DefinitionId) -> impl DoubleEndedIterator<Item = (u32, &DefinitionVersion)> {
        self.versions.range((id.clone(), 0)..=(id.clone(), u32::MAX)).map(|((_, n), found)| (*n, found))
    }

    /// The working directories of all versions. The store has to keep them.
    pub fn workdirs(&self) -> impl Iterator<Item = BlobId> {
        self.versions.values().filter_map(|version| version.workdir)
    }

    #[must_use]
    pub fn firing(&self, id: &DefinitionId, number: u64) -> Option<&Firing> {
        self.firings.get(&(id.clone(), number))
    }

    /// The kept runs of a definition, oldest first.
    pub fn firings(&self, id: &DefinitionId) -> impl DoubleEndedIterator<Item = (u64, &Firing)> {
        self.firings.range((id.clone(), 0)..=(id.clone(), u64::MAX)).map(|((_, n), found)| (*n, found))
    }

    /// Number and reason of each run of a definition that waits or runs, and whether it runs.
    pub fn open(&self, id: &DefinitionId) -> impl Iterator<Item = (u64, Reason, bool)> {
        let open = self.numbers.get(id).into_iter().flat_map(|numbers| &numbers.open);
        open.map(|(number, (reason, runs))| (*number, *reason, *runs))
    }

    /// The numbers of runs that wait or run: of a definition, and of all.
    #[must_use]
    pub fn open_counts(&self, id: &DefinitionId) -> (usize, usize) {
        (self.numbers.get(id).map_or(0, |numbers| numbers.open.len()), self.open)
    }

    /// The runs of a definition that can be submitted now, oldest first.
    pub fn ready(&self, id: &DefinitionId) -> impl Iterator<Item = u64> {
        let head = self.heads.get(id);
        let free = |of: Reason, most: usize| {
            most.saturating_sub(self.open(id).filter(|(_, reason, runs)| *runs && *reason == of).count())
        };
        let schedule = head.and_then(|head| head.automation.schedule.as_ref());
        let queues = schedule.is_some_and(|schedule| schedule.overlap == Overlap::Queue);
        let mut dates = free(Reason::Schedule, if queues { 1 } else { usize::MAX });
        let most = head.and_then(|head| head.backfill.as_ref()).map_or(0, |(_, most)| *most as usize);
        let mut backfills = free(Reason::Backfill, most);
        let is_held = head.is_some_and(|head| head.is_held);
        let is_paused = head.is_none_or(|head| head.paused);
        let take = |left: &mut usize| std::mem::replace(left, left.saturating_sub(1)) > 0;
        let in_order = head.is_some_and(|head| head.automation.reads_previous);
        let next = if in_order { self.next_in_order(id) } else { None };
        let ready = self.open(id).filter(move |(number, reason, runs)| match reason {
            _ if *runs || is_held => false,
            _ if in_order => next == Some(*number) && (*reason == Reason::Backfill || !is_paused),
            Reason::Backfill => take(&mut backfills),
            _ if is_paused => false,
            Reason::Schedule => take(&mut dates),
            _ => true,
        });
        ready.map(|(number, ..)| number)
    }

    /// The waiting run with the oldest logical time, if no run has a job that has not ended.
    fn next_in_order(&self, id: &DefinitionId) -> Option<u64> {
        if self.open_counts(id).0 == 0 || self.open(id).any(|(.., runs)| runs) {
            return None;
        }
        // The alias of a version may name another date than that of the event.
        let named = |run: &Firing| {
            let (time, _) = run.inherited.as_ref().filter(|_| run.reason == Reason::Artifact)?;
            parse_rfc3339(&RunFacts::parse(time)?.time).ok().map(Wall)
        };
        let waiting = self.firings(id).filter(|(_, run)| run.state.is_open());
        waiting.map(|(number, run)| (named(run).unwrap_or(run.time), number)).min().map(|(_, number)| number)
    }

    /// Whether the last run of a logical time failed, was cancelled or was refused. With `whole_day`, each
    /// run of its day counts.
    #[must_use]
    pub fn has_failed(&self, id: &DefinitionId, time: &str, whole_day: bool) -> bool {
        let at = parse_rfc3339(time).ok().map(Wall);
        let mut runs = self.firings(id).rev().filter(|(_, run)| match &run.inherited {
            Some((own, _)) if whole_day => date_of(own) == date_of(time),
            _ => Some(run.time) == at,
        });
        let last = runs.find_map(|(_, run)| match run.state {
            FiringState::Succeeded(_) => Some(false),
            FiringState::Failed(_) | FiringState::Cancelled(_) | FiringState::Refused(_) => Some(true),
            FiringState::Pending | FiringState::Running(_) | FiringState::Skipped(_) => None,
        });
        last.unwrap_or(false)
    }

    /// For each date: whether a backfill runs it, and its last run that waits or has a job. One that has
    /// not ended comes first.
    #[must_use]
    pub fn backfill_plan(
        &self,
        id: &DefinitionId,
        times: &[BackfillDate],
        reprocess: Reprocess,
    ) -> Vec<(bool, Option<&Firing>)> {
        let counted = self.firings(id).filter(|(_, run)| run.state.is_open() || run.state.job().is_some());
        // The values are ranks: whether the run is open, and its number.
        let mut by_time: BTreeMap<Wall, (bool, u64)> = BTreeMap::new();
        // A run with its own `run.time` may be from another time zone, so only its text tells the day.
        let mut by_date: BTreeMap<&str, (bool, u64)> = BTreeMap::new();
        let mut in_zone: BTreeMap<Wall, (bool, u64)> = BTreeMap::new();
        for (number, run) in counted {
            let of_day = match &run.inherited {
                Some((time, _)) => by_date.entry(date_of(time)).or_default(),
                None => in_zone.entry(run.time).or_default(),
            };
            for best in [of_day, by_time.entry(run.time).or_default()] {
                *best = (run.state.is_open(), number).max(*best);
            }
        }
        let plan = |date: &BackfillDate| {
            let best = match &date.day {
                Some((day, first, last)) => {
                    let of_day = in_zone.range(*first..).take_while(|(time, _)| **time <= *last);
                    of_day.map(|(_, rank)| rank).chain(by_date.get(day.as_str())).max()
                }
                None => by_time.get(&date.time),
            };
            let run = best.and_then(|(_, number)| self.firing(id, *number));
            let runs = match run.map(|run| &run.state) {
                None => true,
                Some(FiringState::Succeeded(_)) => reprocess == Reprocess::All,
                Some(state) => !state.is_open() && reprocess != Reprocess::None,
            };
            (runs, run)
        };
        times.iter().map(plan).collect()
    }

    /// The run of a job.
    pub(crate) fn run_of(&self, job: JobId) -> Option<&(DefinitionId, u64)> {
        self.by_job.get(&job)
    }

    /// The oldest ended run of a definition that has more than `kept` of them.
    pub(crate) fn surplus(&self, id: &DefinitionId, kept: usize) -> Option<u64> {
        self.numbers.get(id).filter(|numbers| numbers.ended.len() > kept)?.ended.first().copied()
    }

    /// Stores a run, or replaces it.
    pub(crate) fn put_firing(&mut self, id: &DefinitionId, number: u64, firing: Firing) {
        self.remove_firing(id, number);
        let numbers = self.numbers.entry(id.clone()).or_default();
        if firing.state.is_open() {
            numbers.open.insert(number, (firing.reason, firing.state.job().is_some()));
            self.open += 1;
        } else {
            numbers.ended.insert(number);
        }
        self.by_job.extend(firing.state.job().map(|job| (job, (id.clone(), number))));
        self.firings.insert((id.clone(), number), firing);
    }

    pub(crate) fn remove_firing(&mut self, id: &DefinitionId, number: u64) {
        let Some(old) = self.firings.remove(&(id.clone(), number)) else { return };
        // After a rerun, the job belongs to a later run.
        if let Some(job) = old.state.job().filter(|job| self.run_of(*job).is_some_and(|(_, n)| *n == number))
        {
            self.by_job.remove(&job);
        }
        let Some(numbers) = self.numbers.get_mut(id) else { return };
        self.open -= usize::from(numbers.open.remove(&number).is_some());
        numbers.ended.remove(&number);
        if numbers.open.is_empty() && numbers.ended.is_empty() {
            self.numbers.remove(id);
        }
    }

    pub(crate) fn row(&self, key: &DefinitionKey) -> Option<DefinitionRow> {
        match key {
            DefinitionKey::Head(id) => self.heads.get(id).cloned().map(DefinitionRow::Head),
            DefinitionKey::Version(id, n) => self.version(id, *n).cloned().map(DefinitionRow::Version),
            DefinitionKey::Firing(id, n) => self.firing(id, *n).cloned().map(DefinitionRow::Firing),
        }
    }

    /// Restores a row. Returns false if it does not belong to this kind of key.
    pub(crate) fn restore(&mut self, key: DefinitionKey, row: DefinitionRow) -> bool {
        match (key, row) {
            (DefinitionKey::Head(id), DefinitionRow::Head(head)) => {
                self.heads.insert(id, head);
            }
            (DefinitionKey::Version(id, n), DefinitionRow::Version(version)) => {
                self.versions.insert((id, n), version);
            }
            (DefinitionKey::Firing(id, n), DefinitionRow::Firing(firing)) => self.put_firing(&id, n, firing),
            _ => return false,
        }
        true
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = Key> {
        let heads = self.heads.keys().cloned().map(DefinitionKey::Head);
        let versions = self.versions.keys().cloned().map(|(id, n)| DefinitionKey::Version(id, n));
        let firings = self.firings.keys().cloned().map(|(id, n)| DefinitionKey::Firing(id, n));
        heads.chain(versions).chain(firings).map(|key| Key::Definition(Box::new(key)))
    }

    pub(crate) fn collect_changed(&mut self, keys: &mut Vec<Key>) {
        self.heads.collect_changed(keys, |id| Key::Definition(Box::new(DefinitionKey::Head(id))));
        self.versions
            .collect_changed(keys, |(id, n)| Key::Definition(Box::new(DefinitionKey::Version(id, n))));
        self.firings.collect_changed(keys, |(id, n)| Key::Definition(Box::new(DefinitionKey::Firing(id, n))));
    }
}
