//! From dates and events to jobs. An event becomes a waiting run in the entry in which it occurs, and a
//! run gets its job in one command. So each of them fires once, whichever member leads.

use crate::apply::jobs::job_actions::Unstored;
use crate::apply::{Answer, Apply};
use muster_model::artifacts::catalog::CollectionId;
use muster_model::automation::definition::{
    ALL_OPEN_MAX, CHAIN_MAX, DefinitionFault, DefinitionId, Firing, FiringState, FiringStep, OPEN_MAX,
    Overlap, Owner, RUNS_KEPT, Reason, Trigger,
};
use muster_model::automation::run_facts::RunFacts;
use muster_model::command::{Command, Request, Target};
use muster_model::event::Event;
use muster_model::ids::JobId;
use muster_model::jobs::job::JobState;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::reply::{Rejection, Reply};
use muster_model::time::Wall;
use muster_model::values::rfc3339::{parse_rfc3339, rfc3339};

/// A date that is recorded this much later was passed in a leap, ms.
const LEAP_MS: i64 = 60_000;

pub(super) const STALE: Rejection = Rejection::Definition(DefinitionFault::Stale);

impl Apply<'_> {
    pub(crate) fn fire(&mut self, step: &FiringStep, command: &Command) -> Answer {
        match step {
            FiringStep::Due { id, version, after, missed, times } => {
                self.dates_are_due(id, (*version, *after), *missed, times)
            }
            FiringStep::Submit { id, number, user, spec, forecast_micro_usd } => {
                self.submit_firing(id, *number, user, &SpecBytes(spec.clone()), *forecast_micro_usd)
            }
            FiringStep::Refuse { id, number, reason } => {
                let run = self.state.definitions.firing(id, *number);
                run.filter(|run| run.state == FiringState::Pending).ok_or(STALE)?;
                self.set_firing(id, *number, FiringState::Refused(reason.clone()));
                Ok(Reply::Done)
            }
            FiringStep::Announce { id, queue, subscriptions } => {
                self.announce_missed(id, queue, subscriptions)
            }
            FiringStep::Rewind { id, now } => self.rewind_schedule(id, *now),
            FiringStep::Hook { namespace, name, call } => {
                // No user has a blank in the name.
                let request = Request { id: call.clone(), user: format!("webhook {namespace}/{name}") };
                self.once(&request, command, |a| Ok(a.hook_is_called(namespace, name, call)))
            }
        }
    }

    fn dates_are_due(
        &mut self,
        id: &DefinitionId,
        known: (u32, Wall),
        missed: Option<(Wall, Wall)>,
        times: &[Wall],
    ) -> Answer {
        let head = self.state.definitions.heads.get(id);
        let head = head.filter(|head| !head.paused && (head.version, head.cursor) == known).ok_or(STALE)?;
        let skips = head.automation.schedule.as_ref().ok_or(STALE)?.overlap == Overlap::Skip;
        let last = times.last().copied().or(missed.map(|(_, last)| last));
        let last = last.filter(|last| *last > head.cursor).ok_or(STALE)?;
        let first = missed.map(|(first, _)| first).or(times.first().copied()).unwrap_or(last);
        let now = self.stamp.wall.max(last);
        let leaps = now.0.saturating_sub(first.0) > LEAP_MS;
        if let Some(head) = self.state.definitions.heads.get_mut(id) {
            if leaps {
                head.note_leap(now);
            }
            head.cursor = last;
        }
        if let Some((first, last)) = missed {
            let more =
                if first < last { format!(", like all up to {}", rfc3339(last.0)) } else { String::new() };
            let state = FiringState::Skipped(format!("the cluster had no leader at this date{more}"));
            self.add_firing(id, Firing { state, ..Firing::pending(Reason::Schedule, first) });
        }
        for time in times {
            let mut run = Firing::pending(Reason::Schedule, *time);
            if skips && self.state.definitions.open(id).any(|(_, reason, _)| reason == Reason::Schedule) {
                run.state = FiringState::Skipped("the previous run had not ended (overlap: skip)".to_owned());
            }
            self.add_firing(id, run);
        }
        Ok(Reply::Done)
    }

    fn submit_firing(
        &mut self,
        id: &DefinitionId,
        number: u64,
        user: &str,
        spec: &SpecBytes,
        forecast: Option<u64>,
    ) -> Answer {
        let all = &self.state.definitions;
        if !all.ready(id).any(|ready| ready == number) && !self.state.retryable_runs(id).contains(&number) {
            return Err(STALE);
        }
        let schedule = all.heads.get(id).and_then(|head| head.automation.schedule.as_ref());
        let replaces = schedule.is_some_and(|schedule| schedule.overlap == Overlap::Replace)
            && all.firing(id, number).is_some_and(|run| run.reason == Reason::Schedule);
        let earlier = all.open(id).filter(|(_, reason, _)| replaces && *reason == Reason::Schedule);
        let replaced: Vec<JobId> = earlier.filter_map(|(n, ..)| all.firing(id, n)?.state.job()).collect();
        let request = Request { id: format!("{}/{}/{number}", id.namespace, id.name), user: user.to_owned() };
        let reply = self.submit(&request, spec, 0, forecast)?;
        if let Reply::Submitted { job, .. } = reply {
            self.set_firing(id, number, FiringState::Running(job));
            self.record_time(id, number, job);
            self.note_date_warnings(job);
        }
        for job in replaced {
            // A job that ends by itself at this moment needs no cancel.
            let _ = self.cancel_with_cleanup(&Target { job, task: None, index: None }, Unstored::Awaited);
        }
        Ok(reply)
    }

    /// Stores the logical time that the job has got, so that a later schedule does not date the run again.
    fn record_time(&mut self, id: &DefinitionId, number: u64, job: JobId) {
        let Some(facts) = self.state.job(job).and_then(|job| job.spec.run.as_deref()) else { return };
        let Some(run) = self.state.definitions.firing(id, number).cloned() else { return };
        let time = parse_rfc3339(&facts.time).map_or(run.time, Wall);
        let inherited = Some((facts.time.clone(), facts.previous_time.clone()));
        self.store_firing(id, number, Firing { time, inherited, ..run });
    }

    /// The reply has the number of definitions that wait for the webhook.
    fn hook_is_called(&mut self, namespace: &str, name: &str, call: &str) -> Reply {
        let listeners =
            self.listeners(namespace, |_, it| matches!(it, Trigger::Webhook(hook) if hook == name));
        let event = format!("{name}:{call}");
        for id in &listeners {
            // Senders repeat a call for longer than its request is stored.
            let is_known = |(_, run): (u64, &Firing)| run.reason == Reason::Webhook && run.event == event;
            if !self.state.definitions.firings(id).any(is_known) {
                let run =
                    Firing { event: event.clone(), ..Firing::pending(Reason::Webhook, self.stamp.wall) };
                self.add_firing(id, run);
            }
        }
        Reply::Changed { indices: listeners.len() as u64 }
    }

    /// Records what a command means for definitions: their jobs and their triggers.
    pub(crate) fn follow_definitions(&mut self, command: &Command) {
        if self.state.definitions.heads.is_empty() {
            return;
        }
        for at in 0..self.events.len() {
            match &self.events[at] {
                &Event::JobSubmitted { job } | &Event::JobFinished { job } if self.is_replica(job) => {}
                &Event::JobSubmitted { job } => self.record_manual_run(job),
                &Event::JobFinished { job } => self.job_has_ended(job),
                Event::ArtifactPublished { namespace, collection, version, alias, job } => {
                    let is_named =
                        |_: &Owner, it: &Trigger| matches!(it, Trigger::Artifact(name) if name == collection);
                    let (listeners, job) = (self.listeners(namespace, is_named), *job);
                    let (event, alias) = (format!("{collection}@{version}"), alias.clone());
                    let skipped =
                        self.state.why_withheld(&CollectionId::new(namespace, collection), *version);
                    self.trigger(&listeners, Reason::Artifact, &event, job, alias.as_deref(), skipped);
                }
                _ => {}
            }
        }
        if let Command::Rerun { target, .. } = command {
            self.record_rerun(target.job);
        }
    }

    /// Adds a job of a definition that a user has submitted to its runs.
    fn record_manual_run(&mut self, job: JobId) {
        let Some(found) = self.state.job(job).filter(|_| self.state.definitions.run_of(job).is_none()) else {
            return;
        };
        let Some(facts) = found.spec.run.as_deref() else { return };
        let Some((name, _)) = facts.definition.split_once('@') else { return };
        let namespace = self.state.access().namespace_of(&found.spec.queue).to_owned();
        let id = DefinitionId { namespace, name: name.to_owned() };
        let time = parse_rfc3339(&facts.time).map_or(self.stamp.wall, Wall);
        let (inherited, state) =
            (Some((facts.time.clone(), facts.previous_time.clone())), FiringState::Running(job));
        self.add_firing(&id, Firing { inherited, state, ..Firing::pending(Reason::Manual, time) });
    }

    /// A job that had ended and runs again is a new run of its date, by a user.
    fn record_rerun(&mut self, job: JobId) {
        let all = &self.state.definitions;
        let runs_again = self.state.job(job).is_some_and(|found| found.ended.is_none());
        let Some((id, number)) = all.run_of(job).filter(|_| runs_again).cloned() else { return };
        if let Some(run) = all.firing(&id, number).filter(|run| !run.state.is_open()).cloned() {
            let (reason, state) = (Reason::Manual, FiringState::Running(job));
            self.add_firing(&id, Firing { reason, event: String::new(), state, ..run });
        }
    }

    fn job_has_ended(&mut self, job: JobId) {
        let Some(found) = self.state.job(job) else { return };
        let state = match found.state() {
            JobState::Succeeded => FiringState::Succeeded(job),
            JobState::Cancelled => FiringState::Cancelled(job),
            _ => FiringState::Failed(job),
        };
        let has_succeeded = state == FiringState::Succeeded(job);
        let is_of_stored = found
            .spec
            .run
            .as_ref()
            .is_some_and(|run| run.definition.split('@').next() == Some(&found.spec.name));
        // Any user can give a job any name, and the run has the rights of its owner.
        let is_trusted = |owner: &Owner, user: Option<&str>| match user {
            Some(user) => user == found.user,
            None => is_of_stored || owner.user == found.user || !self.state.rules().automation_is_exact(),
        };
        let listeners =
            self.listeners(self.state.access().namespace_of(&found.spec.queue), |owner, trigger| {
                matches!(trigger, Trigger::Job { name, succeeded, is_stored, user }
                if *name == found.spec.name
                    && (!is_stored || is_of_stored)
                    && is_trusted(owner, user.as_deref())
                    && succeeded.is_none_or(|wanted| wanted == has_succeeded))
            });
        let skipped =
            if has_succeeded && !listeners.is_empty() { self.state.superseded(found) } else { None };
        if let Some((id, number)) = self.state.definitions.run_of(job).cloned() {
            self.set_firing(&id, number, state);
        }
        self.trigger(&listeners, Reason::Job, &job.to_string(), Some(job), None, skipped);
    }

    fn listeners(&self, namespace: &str, matches: impl Fn(&Owner, &Trigger) -> bool) -> Vec<DefinitionId> {
        let all = self.state.definitions.of_namespace(namespace);
        all.filter(|(_, head)| head.automation.triggers.iter().any(|trigger| matches(&head.owner, trigger)))
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// Adds a run to each definition. It has the date that the alias of a version names, or else the logical
    /// time of the job that caused the event. `skipped` is the reason why the runs get no job.
    fn trigger(
        &mut self,
        listeners: &[DefinitionId],
        reason: Reason,
        event: &str,
        source: Option<JobId>,
        alias: Option<&str>,
        skipped: Option<String>,
    ) {
        if listeners.is_empty() {
            return;
        }
        let facts = source.and_then(|job| self.state.job(job)?.spec.run.as_deref());
        let time =
            facts.as_ref().and_then(|facts| parse_rfc3339(&facts.time).ok()).map_or(self.stamp.wall, Wall);
        let depth = facts.as_ref().map_or(0, |facts| facts.depth).saturating_add(1);
        let is_of_source =
            |alias: &str| facts.as_ref().is_some_and(|facts| facts.date() == alias || facts.time == alias);
        let named = alias.filter(|alias| !is_of_source(alias)).and_then(|alias| {
            let parsed = RunFacts::parse(alias)?;
            Some((
                alias.to_owned(),
                if parsed.date() == alias { String::new() } else { parsed.previous_time },
            ))
        });
        let inherited =
            named.or_else(|| facts.map(|facts| (facts.time.clone(), facts.previous_time.clone())));
        let state = skipped.map_or(FiringState::Pending, FiringState::Skipped);
        let run =
            Firing { event: event.to_owned(), inherited, depth, state, ..Firing::pending(reason, time) };
        listeners.iter().for_each(|id| self.add_firing(id, run.clone()));
    }

    /// Adds a run. One that cannot wait is stored with the reason.
    pub(crate) fn add_firing(&mut self, id: &DefinitionId, mut run: Firing) {
        let (own, total) = self.state.definitions.open_counts(id);
        let Some(head) = self.state.definitions.heads.get_mut(id) else { return };
        head.last_firing = head.last_firing.saturating_add(1);
        let number = head.last_firing;
        if run.state == FiringState::Pending && run.reason != Reason::Backfill {
            if head.paused {
                run.state = FiringState::Skipped("the definition was paused".to_owned());
            } else if run.depth > CHAIN_MAX {
                let reason =
                    format!("a chain has at most {CHAIN_MAX} triggers; the jobs may trigger each other");
                run.state = FiringState::Refused(reason);
            } else if own >= OPEN_MAX || total >= ALL_OPEN_MAX {
                run.state = FiringState::Refused("too many runs were waiting".to_owned());
            }
        }
        self.store_firing(id, number, run);
    }

    fn set_firing(&mut self, id: &DefinitionId, number: u64, state: FiringState) {
        if let Some(run) = self.state.definitions.firing(id, number).cloned() {
            self.store_firing(id, number, Firing { state, ..run });
        }
    }

    fn store_firing(&mut self, id: &DefinitionId, number: u64, run: Firing) {
        self.count_missed(id, number, &run.state);
        let all = &mut self.state.definitions;
        all.put_firing(id, number, run);
        if let Some(oldest) = all.surplus(id, RUNS_KEPT) {
            all.remove_firing(id, oldest);
        }
    }
}
