//! Service levels: counts the runs of jobs, and announces each breach once. A run that is late counts as
//! missed when its time is over, not only at its end.

use crate::State;
use crate::apply::{Answer, Apply};
use muster_model::access::owner::{Act, ObjectKind};
use muster_model::artifacts::artifact_name::Selector;
use muster_model::artifacts::catalog::CollectionId;
use muster_model::automation::notify::{JobEvent, JobEventKind as Kind};
use muster_model::automation::slo::{
    ALL_RUNS, LEVELS_MAX, Level, Measure, Objective, Pending, SloId, Tracked,
};
use muster_model::ids::JobId;
use muster_model::jobs::job::JobState;
use muster_model::reply::{Rejection, Reply};
use muster_model::time::{Stamp, Tick};
use muster_model::values::duration::Millis;

impl State {
    /// The namespace of a service level.
    #[must_use]
    pub fn slo_namespace<'a>(&'a self, id: &'a SloId) -> &'a str {
        match id {
            SloId::Job { namespace, .. } => namespace,
            SloId::Queue(queue) => self.access.namespace_of(queue),
        }
    }

    /// For freshness: the age of the collection and the allowed one, ms, and the age for people. A collection
    /// without a version is as old as the objective.
    #[must_use]
    pub fn slo_age(&self, id: &SloId, tracked: &Tracked, now: Stamp) -> Option<(u64, u64, String)> {
        let Measure::Freshness { collection, within_ms } = &tracked.objective.measure else { return None };
        let collection = CollectionId::new(self.slo_namespace(id), collection);
        let newest = self.select_version(&collection, &Selector::Latest).ok();
        let age = newest.map_or(now.tick.since(tracked.since), |(_, version)| real_age(version.created, now));
        let rounded = Millis::from_secs(age / 1_000);
        let text = match newest {
            Some((number, _)) => format!("version {number} is {rounded} old"),
            None => format!("no version for {rounded}"),
        };
        Some((age, *within_ms, text))
    }

    /// Whether the time, or a new version, has changed an objective.
    fn slo_is_outdated(&self, id: &SloId, tracked: &Tracked, now: Stamp) -> bool {
        match self.slo_age(id, tracked, now) {
            Some((age, within, _)) => (age > within) != tracked.breached.is_some(),
            None => tracked.has_old_runs(now.tick),
        }
    }

    /// Whether [`NotifyChange::Look`](muster_model::automation::notify::NotifyChange::Look) would change something.
    #[must_use]
    pub fn needs_look(&self, now: Stamp) -> bool {
        let mut levels = self.notify.levels.iter();
        self.notify.due.values().any(|due| *due <= now.tick)
            || self.notify.pending.values().flatten().any(|one| is_late(one, now.tick))
            || levels.any(|(id, level)| level.objectives.iter().any(|one| self.slo_is_outdated(id, one, now)))
    }
}

/// The age of a version, ms. Ticks stand still without a leader, and the wall clock may be set back.
fn real_age(created: Stamp, now: Stamp) -> u64 {
    let by_wall = u64::try_from(now.wall.0.saturating_sub(created.wall.0)).unwrap_or(0);
    by_wall.max(now.tick.since(created.tick))
}

fn is_late(pending: &Pending, now: Tick) -> bool {
    pending.until.is_some_and(|until| until < now)
}

impl Apply<'_> {
    /// Sets the objectives of a queue, or deletes a service level if there are none.
    pub(crate) fn set_level(&mut self, id: &SloId, objectives: &[Objective]) -> Answer {
        let (SloId::Queue(name) | SloId::Job { name, .. }) = id;
        if objectives.is_empty() {
            let why = format!("{name:?} has no service level");
            let unknown = Rejection::NoRule { why, hint: "`muster slo list` lists them".to_owned() };
            return self.state.notify.levels.remove(id).map(|_| Reply::Done).ok_or(unknown);
        }
        if self.put_level(id, objectives, Level { queue: name.clone(), run: None, objectives: Vec::new() }) {
            return Ok(Reply::Done);
        }
        let why = format!("{LEVELS_MAX} queues have a service level, which is the maximum");
        Err(Rejection::Unchangeable { why, hint: "`muster slo delete` deletes one".to_owned() })
    }

    /// Stores a level. Objectives that stay the same keep their runs. If there are too many, the job whose
    /// newest run is the oldest loses its level. Returns whether there was space.
    fn put_level(&mut self, id: &SloId, objectives: &[Objective], mut level: Level) -> bool {
        let levels = &mut self.state.notify.levels;
        if levels.len() >= LEVELS_MAX && !levels.contains_key(id) {
            let of_jobs = levels.iter().filter_map(|(id, level)| Some((level.run.as_ref()?.0, id)));
            let Some(oldest) = of_jobs.min().map(|(_, id)| id.clone()) else { return false };
            levels.remove(&oldest);
        }
        let old = levels.remove(id).map(|old| old.objectives).unwrap_or_default();
        for objective in objectives {
            let kept = old.iter().find(|tracked| tracked.objective == *objective).cloned();
            let (objective, since) = (objective.clone(), self.stamp.tick);
            let new = Tracked { objective, since, parts: Vec::new(), breached: None, breaches: 0 };
            level.objectives.push(kept.unwrap_or(new));
        }
        levels.insert(id.clone(), level);
        true
    }

    /// Begins to measure a new job.
    pub(crate) fn watch_run(&mut self, id: JobId) {
        let Some(job) = self.state.jobs.get(&id) else { return };
        let objectives = job.spec.objectives.clone();
        if objectives.is_empty() && self.state.notify.levels.is_empty() {
            return;
        }
        let (queue, now) = (job.spec.queue.clone(), self.stamp.tick);
        let above = self.state.queues.specs().above(&queue).skip(1).map(|(name, _)| name);
        let mut ids: Vec<SloId> =
            above.chain([queue.as_str()]).map(|name| SloId::Queue(name.to_owned())).collect();
        let namespace = self.state.access.namespace_of(&queue).to_owned();
        let object = ObjectKind::Slo.of(&namespace, &job.spec.name);
        if !objectives.is_empty() && self.state.refusal_of_job(job, Act::Change, &object).is_none() {
            let own = SloId::Job { namespace, name: job.spec.name.clone() };
            let run = Some((id, job.user.clone(), job.spec.subscriptions.clone()));
            self.put_level(&own, &objectives, Level { queue, run, objectives: Vec::new() });
            ids.push(own);
        }
        let mut pending = Vec::new();
        for of in ids {
            for tracked in self.state.notify.levels.get(&of).into_iter().flat_map(|level| &level.objectives) {
                let until = match tracked.objective.measure {
                    Measure::QueueWait(ms) => Some(now.plus(ms)),
                    Measure::Duration(_) | Measure::SuccessRate => None,
                    Measure::Freshness { .. } => continue,
                };
                pending.push(Pending { of: of.clone(), measure: tracked.objective.measure.clone(), until });
            }
        }
        if !pending.is_empty() {
            self.state.notify.pending.insert(id, pending);
        }
    }

    /// Counts the results of a job that are known now.
    pub(crate) fn measure_run(&mut self, id: JobId) {
        let Some(all) = self.state.notify.pending.remove(&id) else { return };
        let Some(job) = self.state.jobs.get(&id) else { return };
        let (started, end, now) = (job.started, job.ended.map(|_| job.state()), self.stamp.tick);
        let mut open = Vec::new();
        for mut pending in all {
            if let (Measure::Duration(ms), Some(started)) = (&pending.measure, started) {
                pending.until = Some(started.tick.plus(*ms));
            }
            let is_met = match (&pending.measure, end) {
                _ if is_late(&pending, now) => false,
                (Measure::QueueWait(_), _) if started.is_some() => true,
                (_, Some(JobState::Succeeded)) => true,
                (Measure::SuccessRate, Some(JobState::Failed)) => false,
                // A run that was cancelled or failed in time shows nothing about its times.
                (_, Some(_)) => continue,
                (_, None) => {
                    open.push(pending);
                    continue;
                }
            };
            self.judge(&pending.of, &pending.measure, Some((id, is_met)));
        }
        if !open.is_empty() {
            self.state.notify.pending.insert(id, open);
        }
    }

    /// Counts the runs that are late, and judges the objectives that the time has changed.
    pub(crate) fn look_at_levels(&mut self) {
        let now = self.stamp.tick;
        let late =
            self.state.notify.pending.iter().filter(|(_, all)| all.iter().any(|one| is_late(one, now)));
        for id in late.map(|(id, _)| *id).collect::<Vec<JobId>>() {
            self.measure_run(id);
        }
        let mut outdated = Vec::new();
        for (id, level) in &self.state.notify.levels {
            let changed =
                level.objectives.iter().filter(|one| self.state.slo_is_outdated(id, one, self.stamp));
            outdated.extend(changed.map(|one| (id.clone(), one.objective.measure.clone())));
        }
        for (id, measure) in outdated {
            self.judge(&id, &measure, None);
        }
    }

    /// Updates an objective, with the result of a run if there is one, and announces a new breach.
    fn judge(&mut self, id: &SloId, measure: &Measure, run: Option<(JobId, bool)>) {
        let Some(mut level) = self.state.notify.levels.get(id).cloned() else { return };
        let Some(tracked) = level.objectives.iter_mut().find(|one| one.objective.measure == *measure) else {
            return;
        };
        let (is_breached, mut detail) = match self.state.slo_age(id, tracked, self.stamp) {
            Some((age, within, text)) => (age > within, text),
            None => (tracked.count(self.stamp.tick, run.map(|(_, is_met)| is_met)), tracked.detail()),
        };
        let missed = run.filter(|(_, is_met)| !is_met).map(|(job, _)| job);
        // Without allowed misses, each one is a breach of its own.
        let is_new = is_breached
            && (tracked.breached.is_none() || (tracked.objective.target == ALL_RUNS && missed.is_some()));
        tracked.breached = if is_new { Some(self.stamp) } else { tracked.breached.filter(|_| is_breached) };
        tracked.breaches += u64::from(is_new);
        if let Some(job) = missed {
            detail += &format!(", the last one job {job}");
        }
        let text = format!("has breached its objective that {}: {detail}", tracked.objective.goal());
        if is_new {
            self.announce_breach(id, &level, missed, &text);
        }
        self.state.notify.levels.insert(id.clone(), level);
    }

    fn announce_breach(&mut self, id: &SloId, level: &Level, missed: Option<JobId>, text: &str) {
        let (SloId::Job { name, .. }, Some((newest, user, own))) = (id, &level.run) else {
            return self.announce_of_queue(&level.queue, Kind::Slo, text);
        };
        if let Some(job) = missed {
            self.announce(job, Kind::Slo, None, text);
            return;
        }
        let event = JobEvent {
            number: 0,
            at: self.stamp,
            kind: Kind::Slo,
            queue: level.queue.clone(),
            job: Some(*newest),
            name: name.clone(),
            user: user.clone(),
            task: None,
            exit_code: None,
            text: format!("job {name} {text}"),
            namespace: None,
        };
        let others = self.subscribed(&level.queue, Some(user)).into_iter().map(|(one, _)| one);
        self.record(event, others.chain(own.iter().cloned()).collect());
    }
}

#[cfg(test)]
mod tests {
    use super::real_age;
    use muster_model::time::{Stamp, Tick, Wall};

    #[test]
    fn slo_age_includes_the_time_without_a_leader() {
        let at = |wall, tick| Stamp { wall: Wall(wall), tick: Tick(tick) };
        assert_eq!(real_age(at(1_000, 10), at(9_000, 30)), 8_000);
        assert_eq!(real_age(at(1_000, 10), at(0, 30)), 20);
    }
}
