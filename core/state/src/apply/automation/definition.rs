//! What users do with definitions: put, delete, pause and backfill. `firing` turns dates and events into
//! jobs.

use crate::apply::{Answer, Apply};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::shipped_code::GitCommit;
use muster_model::automation::definition::{
    ALL_OPEN_MAX, Automation, BACKFILL_RUNNING, BackfillDate, CatchUp, DEFINITIONS_MAX, Definition,
    DefinitionChange, DefinitionFault, DefinitionId, DefinitionVersion, FILES_BYTES_MAX, Firing, OPEN_MAX,
    Owner, Reason, Reprocess, Schedule, Trigger, VERSIONS_KEPT,
};
use muster_model::reply::{Rejection, Reply};
use muster_model::stored::schedules::with_new_defaults;
use muster_model::time::Wall;
use std::collections::{BTreeMap, VecDeque};

/// A cursor that is further ahead than this comes from a wrong clock, ms.
const AHEAD_MS: i64 = 24 * 3_600_000;

/// The number of a version, or of changed runs.
type Changed = Result<u64, DefinitionFault>;

impl Apply<'_> {
    /// The reply has the version for a put, else the number of changes.
    pub(crate) fn change_definition(&mut self, id: &DefinitionId, change: &DefinitionChange) -> Answer {
        let changed = match change {
            DefinitionChange::Put { file, workdir, owner, automation, backfill, commit } => self
                .put_definition(
                    id,
                    (file, *workdir, commit.as_deref().cloned()),
                    owner,
                    automation,
                    backfill,
                ),
            _ if !self.state.definitions.heads.contains_key(id) => {
                Err(DefinitionFault::Unknown(id.name.clone()))
            }
            DefinitionChange::Delete => Ok(self.delete_definition(id)),
            DefinitionChange::Pause => Ok(self.pause_definition(id, true)),
            DefinitionChange::Resume => Ok(self.pause_definition(id, false)),
            DefinitionChange::Backfill { times, reprocess, max_running, owner } => self
                .dates_to_run(id, times, *reprocess)
                .map(|dates| self.start_backfill(id, &dates, owner, *max_running)),
            DefinitionChange::CancelBackfill => Ok(self.drop_waiting(id, Reason::Backfill)),
        };
        changed.map(|indices| Reply::Changed { indices }).map_err(Rejection::Definition)
    }

    fn put_definition(
        &mut self,
        id: &DefinitionId,
        (file, workdir, commit): (&str, Option<BlobId>, Option<GitCommit>),
        owner: &Owner,
        automation: &Automation,
        backfill: &[BackfillDate],
    ) -> Changed {
        let all = &self.state.definitions;
        let old = all.heads.get(id).cloned();
        if let Some(old) = &old
            && old.owner == *owner
            && all.version(id, old.version).is_some_and(|last| last.file == file && last.workdir == workdir)
        {
            self.renew_holds(id, &automation.checkpoints, &old.automation.checkpoints);
            return Ok(u64::from(old.version));
        }
        let hint = "delete those that are not used any more: muster job delete NAME";
        if old.is_none() && all.heads.len() >= DEFINITIONS_MAX {
            return Err(DefinitionFault::invalid(
                format!("the cluster has {DEFINITIONS_MAX} definitions"),
                hint,
            ));
        }
        if all.versions.values().map(|version| version.file.len()).sum::<usize>() + file.len()
            > FILES_BYTES_MAX
        {
            let message = format!("all definitions together have at most {} MiB", FILES_BYTES_MAX >> 20);
            return Err(DefinitionFault::invalid(message, hint));
        }
        if let Some(cycle) = self.cycle(id, automation) {
            let message = format!("the jobs would trigger each other without end: {cycle}");
            return Err(DefinitionFault::invalid(message, "remove one of these triggers from `on`"));
        }
        // Numbers of runs begin above those of a deleted definition with this name.
        let new = || Definition { last_firing: self.index.saturating_mul(1 << 24), ..Definition::default() };
        let mut head = old.unwrap_or_else(new);
        let (before, after) = (head.automation.schedule.as_ref(), automation.schedule.as_ref());
        let is_new_backfill = before.map(|old| &old.backfill) != after.map(|new| &new.backfill);
        let dates = self.dates_to_run(id, if is_new_backfill { backfill } else { &[] }, Reprocess::None)?;
        let times = |schedule: &Schedule| (schedule.cron.clone(), schedule.timezone.clone());
        if before.map(times) != after.map(times) {
            head.cursor = restarted(head.cursor, self.stamp.wall);
        }
        head.version = head.version.saturating_add(1);
        let named_before = std::mem::take(&mut head.automation.checkpoints);
        (head.owner, head.automation) = (owner.clone(), automation.clone());
        // Waiting dates run the new version, which must not get the name and account of another user.
        if let Some((asker, _)) = &mut head.backfill {
            asker.clone_from(owner);
        }
        let (number, user) = (head.version, owner.user.clone());
        let version =
            DefinitionVersion { file: file.to_owned(), workdir, user, created: self.stamp.wall, commit };
        let all = &mut self.state.definitions;
        all.versions.insert((id.clone(), number), version);
        all.versions.remove(&(id.clone(), number.saturating_sub(VERSIONS_KEPT)));
        all.heads.insert(id.clone(), head);
        self.renew_holds(id, &automation.checkpoints, &named_before);
        if automation.schedule.is_none() {
            self.drop_waiting(id, Reason::Schedule);
        }
        if !dates.is_empty() {
            self.start_backfill(id, &dates, owner, BACKFILL_RUNNING);
        }
        Ok(u64::from(number))
    }

    /// Gives the stored jobs of an earlier version today's defaults of `overlap` and `catch_up`.
    pub(crate) fn keep_dates_of_schedules(&mut self) {
        if !self.state.rules().automation_is_exact() {
            return;
        }
        let all = &mut self.state.definitions;
        let dated = all.heads().iter().filter_map(|(id, head)| {
            let file = &all.version(id, head.version)?.file;
            Some((id.clone(), with_new_defaults(head.automation.schedule.as_ref()?, file)?))
        });
        for (id, schedule) in dated.collect::<Vec<_>>() {
            if let Some(head) = all.heads.get_mut(&id) {
                head.automation.schedule = Some(schedule);
            }
        }
    }

    /// The shortest chain of triggers from the definition back to itself.
    fn cycle(&self, id: &DefinitionId, automation: &Automation) -> Option<String> {
        let others = self.state.definitions.of_namespace(&id.namespace);
        let mut all: BTreeMap<&str, &Automation> =
            others.map(|(other, head)| (other.name.as_str(), &head.automation)).collect();
        all.insert(&id.name, automation);
        let mut reached = VecDeque::from([(id.name.as_str(), automation, Vec::new())]);
        while let Some((name, source, chain)) = reached.pop_front() {
            let links: Vec<(&str, &Automation, String)> = all
                .iter()
                .filter_map(|(next, of)| Some((*next, *of, link((name, source), (*next, *of))?)))
                .collect();
            for (next, of, link) in links {
                let longer: Vec<String> = chain.iter().cloned().chain([link]).collect();
                if next == id.name {
                    return Some(longer.join(", "));
                }
                all.remove(next);
                reached.push_back((next, of, longer));
            }
        }
        None
    }

    fn delete_definition(&mut self, id: &DefinitionId) -> u64 {
        let all = &mut self.state.definitions;
        for number in all.firings(id).map(|(number, _)| number).collect::<Vec<_>>() {
            all.remove_firing(id, number);
        }
        for number in all.versions(id).map(|(number, _)| number).collect::<Vec<_>>() {
            all.versions.remove(&(id.clone(), number));
        }
        let Some(head) = all.heads.remove(id) else { return 0 };
        self.renew_holds(id, &[], &head.automation.checkpoints);
        1
    }

    fn pause_definition(&mut self, id: &DefinitionId, paused: bool) -> u64 {
        let Some(head) = self.state.definitions.heads.get_mut(id) else { return 0 };
        if std::mem::replace(&mut head.paused, paused) == paused {
            return 0;
        }
        head.is_held = false;
        let keeps_dates = head.automation.schedule.as_ref().is_some_and(|it| it.catch_up == CatchUp::All);
        if !paused && !keeps_dates {
            head.note_leap(self.stamp.wall);
            head.cursor = restarted(head.cursor, self.stamp.wall);
        }
        1
    }

    /// Those of the `times` that a backfill runs.
    fn dates_to_run(
        &self,
        id: &DefinitionId,
        times: &[BackfillDate],
        reprocess: Reprocess,
    ) -> Result<Vec<BackfillDate>, DefinitionFault> {
        let all = &self.state.definitions;
        let plan = times.iter().zip(all.backfill_plan(id, times, reprocess));
        let dates: Vec<BackfillDate> =
            plan.filter(|(_, (runs, _))| *runs).map(|(date, _)| date.clone()).collect();
        let (own, total) = all.open_counts(id);
        if !dates.is_empty() && (own + dates.len() > OPEN_MAX || total + dates.len() > ALL_OPEN_MAX) {
            let message = format!(
                "too many runs would wait: at most {OPEN_MAX} of one definition, and {ALL_OPEN_MAX} in total"
            );
            return Err(DefinitionFault::invalid(
                message,
                "choose fewer dates, or wait for the earlier runs",
            ));
        }
        Ok(dates)
    }

    fn start_backfill(
        &mut self,
        id: &DefinitionId,
        dates: &[BackfillDate],
        owner: &Owner,
        max_running: u32,
    ) -> u64 {
        if let Some(head) = self.state.definitions.heads.get_mut(id) {
            head.backfill = Some((owner.clone(), max_running.max(1)));
        }
        for date in dates {
            // The run keeps its day if the schedule changes while it waits.
            let inherited = date.day.as_ref().map(|(day, ..)| (day.clone(), String::new()));
            self.add_firing(id, Firing { inherited, ..Firing::pending(Reason::Backfill, date.time) });
        }
        dates.len() as u64
    }

    fn drop_waiting(&mut self, id: &DefinitionId, of: Reason) -> u64 {
        let all = &mut self.state.definitions;
        let waiting = all.open(id).filter(|(_, reason, runs)| !runs && *reason == of);
        let numbers: Vec<u64> = waiting.map(|(number, ..)| number).collect();
        numbers.iter().for_each(|number| all.remove_firing(id, *number));
        numbers.len() as u64
    }
}

/// The cursor of a schedule that begins now. A clock that is slightly behind repeats no date.
fn restarted(cursor: Wall, now: Wall) -> Wall {
    if cursor.0.saturating_sub(now.0) > AHEAD_MS { now } else { cursor.max(now) }
}

/// How the first job triggers the second one, if it does.
fn link((name, source): (&str, &Automation), (next, target): (&str, &Automation)) -> Option<String> {
    target.triggers.iter().find_map(|trigger| match trigger {
        Trigger::Job { name: ended, .. } if ended == name => Some(format!("the end of {name} starts {next}")),
        Trigger::Artifact(collection) if source.publishes.contains(collection) => {
            Some(format!("{name} publishes {collection}, which starts {next}"))
        }
        _ => None,
    })
}
