//! Planted bugs in the log, in the application of entries and in the stored rows.

use super::Plant;
use crate::replicas::member::Origin;
use crate::world::World;
use muster_model::artifacts::cache::CacheCommand;
use muster_model::artifacts::cache_key::Digest;
use muster_model::command::{Command, ReportKind, Request, Target};
use muster_model::cost::accounting::Meter;
use muster_model::event::Event;
use muster_model::ids::{JobId, Token};
use muster_model::jobs::attempt::{AttemptState, Cause, Outcome, StopReason};
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::reply::Reply;
use muster_model::row_key::Key;
use muster_model::time::{Stamp, Tick};
use muster_model::workers::breaker::Failure;
use muster_model::workers::device_record::DeviceHealth;
use muster_model::workers::earlier_incarnations::EarlierIncarnations;
use muster_model::workers::worker::{Incarnation, Worker, WorkerState};
use muster_state::{Applied, Changes, Entry, Job, Phase, Row, State};
use std::collections::BTreeMap;

impl World {
    /// Changes the commands that enter the log.
    pub(crate) fn plant_in_log(&self, commands: Vec<Command>) -> Vec<Command> {
        let mut changed = Vec::with_capacity(commands.len());
        for command in commands {
            let command = self.plant_spares(command);
            let command = self.plant_in_segments(command);
            let command = self.plant_in_groups(command);
            let command = self.plant_in_priority(command);
            let command = self.plant_in_victims(command);
            let command = self.plant_in_contest(command);
            match command {
                Command::SubmitHeld { request, spec, parts, forecast_micro_usd }
                    if self.planted.is(Plant::StartsHeld) =>
                {
                    changed.push(Command::Submit { request, spec, parts, forecast_micro_usd });
                }
                Command::Submit { request, spec, parts, forecast_micro_usd }
                    if parts == 0 && self.planted.is(Plant::DropsNeeds) =>
                {
                    changed.push(Command::Submit {
                        request,
                        spec: without_needs(&spec),
                        parts,
                        forecast_micro_usd,
                    });
                }
                Command::Submit { request, spec, parts, forecast_micro_usd }
                    if parts == 0 && self.planted.is(Plant::InvertsPriorities) =>
                {
                    let mut job = spec.decode().expect("the workload's own");
                    job.priority = 100 - job.priority;
                    let spec = SpecBytes::encode(&job);
                    changed.push(Command::Submit { request, spec, parts, forecast_micro_usd });
                }
                Command::Submit { request, spec, parts, forecast_micro_usd }
                    if parts == 0 && self.planted.is(Plant::RetriesMore) =>
                {
                    changed.push(Command::Submit {
                        request,
                        spec: with_retries(&spec),
                        parts,
                        forecast_micro_usd,
                    });
                }
                Command::Submit { request, spec, parts, forecast_micro_usd }
                    if parts == 0 && self.planted.is(Plant::ShrinksGangs) =>
                {
                    changed.push(Command::Submit {
                        request,
                        spec: with_lone_gangs(&spec),
                        parts,
                        forecast_micro_usd,
                    });
                }
                Command::Reports { worker, incarnation, reports } if self.planted.is(Plant::CommitsHalf) => {
                    let reports = super::checkpoint::one_for_all(reports);
                    changed.push(Command::Reports { worker, incarnation, reports });
                }
                Command::Reports { .. } if self.planted.is(Plant::EndsTwice) => {
                    changed.extend([command.clone(), command]);
                }
                Command::Scale { pool, based_on, scale } if self.planted.is(Plant::BuysInPart) => {
                    let scale = self.with_one_less(&pool, scale);
                    changed.push(Command::Scale { pool, based_on, scale });
                }
                Command::ScaleIn { workers, deadline_ms, reason } if self.planted.is(Plant::KeepsAdvised) => {
                    let state = &self.members[self.most_applied()].state;
                    let is_advised = |id| state.worker(id).is_some_and(|worker| worker.notice.is_some());
                    let workers = workers.into_iter().filter(|(id, _)| !is_advised(*id)).collect();
                    changed.push(Command::ScaleIn { workers, deadline_ms, reason });
                }
                Command::Cache(CacheCommand::LookUp { job, task, chunk, mut own })
                    if self.planted.is(Plant::IgnoresEnvironment) =>
                {
                    own.iter_mut().flatten().for_each(|own| own.environment = Digest::default());
                    changed.push(Command::Cache(CacheCommand::LookUp { job, task, chunk, own }));
                }
                Command::Audit(_) if self.planted.is(Plant::OmitsCalls) => {}
                other => changed.push(other),
            }
        }
        changed
    }

    /// Changes the stamp of an entry.
    pub(crate) fn plant_in_stamp(&self, stamp: Stamp) -> Stamp {
        let tick = Tick(u64::try_from(stamp.wall.0).unwrap_or_default());
        if self.planted.is(Plant::WallTicks) { Stamp { tick, ..stamp } } else { stamp }
    }

    /// Truncates the log of a member that is about to lead.
    pub(crate) fn plant_at_election(&mut self, winner: usize) {
        if self.planted.is(Plant::LosesCommits) {
            self.cluster.log.truncate(self.members[winner].applied as usize);
        }
    }

    /// Changes the command and the stamp that this member applies.
    pub(crate) fn plant_in_entry(&self, m: usize, stamp: Stamp, command: &Command) -> (Stamp, Command) {
        match command {
            Command::Submit { request, spec, parts, forecast_micro_usd }
                if *parts == 0 && m == 2 && self.planted.is(Plant::OneDiffers) =>
            {
                let mut job = spec.decode().expect("the workload's own");
                job.priority ^= 1;
                let spec = SpecBytes::encode(&job);
                (
                    stamp,
                    Command::Submit {
                        request: request.clone(),
                        spec,
                        parts: *parts,
                        forecast_micro_usd: *forecast_micro_usd,
                    },
                )
            }
            _ if m == 1 && self.planted.is(Plant::OwnClock) => {
                (Stamp { tick: Tick(stamp.tick.0 + 3), ..stamp }, command.clone())
            }
            _ => (stamp, command.clone()),
        }
    }

    /// Changes this member's state before it applies the command.
    pub(crate) fn plant_before_apply(&mut self, m: usize, entry: Entry<'_>) {
        self.plant_in_ledgers(m, entry.command);
        self.plant_in_moves(m, entry.command);
        match entry.command {
            Command::Reports { reports, .. } if self.planted.is(Plant::EndsTwice) => {
                for report in reports.iter().filter(|r| matches!(r.kind, ReportKind::Ended { .. })) {
                    let Some(attempt) = self.planted.attempts.get(&report.token).cloned() else { continue };
                    let state = &self.members[m].state;
                    let gone = state.attempt(report.token).is_none() && state.attempt_of(report.at).is_none();
                    if gone && state.job(report.at.job).is_some() {
                        let row = Row::Live(Box::new(attempt));
                        self.members[m].state = rebuilt(state, Some((Key::Live(report.token), row)), |_| {});
                    }
                }
            }
            Command::Reports { worker, reports, .. } if self.planted.is(Plant::ForgetsIdle) => {
                let ends = reports.iter().any(|r| matches!(r.kind, ReportKind::Ended { .. }));
                let state = &self.members[m].state;
                if let Some(Row::Meter(meter)) = state.row(&Key::Meter(*worker)).filter(|_| ends) {
                    let (at, spent) = (entry.stamp.tick.max(meter.at), meter.spent_at(entry.stamp.tick));
                    let meter = Row::Meter(Box::new(Meter { at, spent, ..*meter }));
                    self.members[m].state = rebuilt(state, Some((Key::Meter(*worker), meter)), |_| {});
                }
            }
            Command::Reports { .. } if self.planted.is(Plant::BlamesUsers) => {
                let state = &self.members[m].state;
                let is_suspected = |failure: &Failure| matches!(failure, Failure::Suspected { .. });
                if state.breakers().values().any(|breaker| breaker.failures.iter().any(is_suspected)) {
                    self.members[m].state = rebuilt(state, None, |row| {
                        let Row::Breaker(breaker) = row else { return };
                        for failure in &mut breaker.failures {
                            if let Failure::Suspected { works_elsewhere, .. } = failure {
                                *works_elsewhere = true;
                            }
                        }
                    });
                }
            }
            Command::Reports { reports, .. } if self.planted.is(Plant::StepsGoBack) => {
                self.plant_forgets_progress(m, reports);
            }
            Command::ApplyPlan { .. } if self.planted.is(Plant::ForgetsQuarantine) => {
                let state = &self.members[m].state;
                if state.devices().values().any(|device| device.quarantine().is_some()) {
                    self.members[m].state = rebuilt(state, None, |row| {
                        if let Row::Device(record) = row {
                            record.health = DeviceHealth::Healthy;
                        }
                    });
                }
            }
            Command::ApplyPlan { .. } if self.planted.is(Plant::ForgetsQuotas) => {
                let state = &self.members[m].state;
                if state.queue_settings().specs().has_limits() {
                    self.members[m].state = rebuilt(state, None, |row| {
                        if let Row::Queue(settings) = row {
                            settings.clear();
                        }
                    });
                }
            }
            Command::ApplyPlan { .. } if self.planted.is(Plant::ForgetsReservations) => {
                let state = &self.members[m].state;
                if state.reservations().values().any(|reservation| !reservation.workers.is_empty()) {
                    self.members[m].state = rebuilt(state, None, |row| {
                        if let Row::Reservation(reservation) = row {
                            reservation.workers.clear();
                        }
                    });
                }
            }
            Command::ApplyPlan { .. } if self.planted.is(Plant::ForgetsNotices) => {
                let state = &self.members[m].state;
                if state.workers().any(|worker| worker.notice.is_some()) {
                    self.members[m].state = rebuilt(state, None, |row| {
                        if let Row::Worker(worker) = row {
                            forget_notice(worker);
                        }
                    });
                }
            }
            Command::ApplyPlan { .. } if self.planted.is(Plant::ForgetsLeaving) => {
                let state = &self.members[m].state;
                if state.workers().any(super::scale::leaves) {
                    self.members[m].state = rebuilt(state, None, |row| {
                        if let Row::Worker(worker) = row {
                            super::scale::forget_leaving(worker);
                        }
                    });
                }
            }
            Command::Reports { reports, .. } if self.planted.is(Plant::ChargesEvictions) => {
                let tokens: Vec<Token> = reports.iter().map(|report| report.token).collect();
                let state = &self.members[m].state;
                let evicted =
                    |t: &Token| state.attempt(*t).is_some_and(|a| a.stop == Some(StopReason::Notice));
                if tokens.iter().any(evicted) {
                    self.members[m].state = rebuilt(state, None, |row| {
                        if let Row::Live(attempt) = row
                            && tokens.contains(&attempt.token)
                            && attempt.stop == Some(StopReason::Notice)
                        {
                            attempt.stop = None;
                        }
                    });
                }
            }
            Command::Reports { reports, .. } if self.planted.is(Plant::CancelLoses) => {
                let success =
                    |k: &ReportKind| matches!(k, ReportKind::Ended { outcome: Outcome::Exit(0), .. });
                let tokens: Vec<Token> =
                    reports.iter().filter(|r| success(&r.kind)).map(|r| r.token).collect();
                let state = &self.members[m].state;
                let cancelled =
                    |t: &Token| state.attempt(*t).is_some_and(|a| a.stop == Some(StopReason::Cancel));
                if tokens.iter().any(cancelled) {
                    self.members[m].state = rebuilt(state, None, |row| {
                        if let Row::Live(attempt) = row
                            && tokens.contains(&attempt.token)
                        {
                            attempt.stop = None;
                            attempt.state = AttemptState::Running;
                        }
                    });
                }
            }
            Command::Reports { reports, .. }
                if self.planted.is(Plant::LosesGangs) || self.planted.is(Plant::TakesOneForAll) =>
            {
                let succeeds = self.planted.is(Plant::TakesOneForAll);
                for report in reports {
                    let ReportKind::Ended { outcome, .. } = &report.kind else { continue };
                    if (*outcome == Outcome::Exit(0)) == succeeds {
                        self.plant_end_of_peers(m, entry, report.token, report.rank);
                    }
                }
            }
            Command::Register { spec, .. } | Command::RegisterAfterReboot { spec, .. }
                if self.planted.is(Plant::ForgetsBoots) =>
            {
                let state = &self.members[m].state;
                let none = EarlierIncarnations::default();
                if state.worker_named(&spec.name).is_some_and(|worker| worker.earlier != none) {
                    self.members[m].state = rebuilt(state, None, |row| {
                        if let Row::Worker(worker) = row
                            && worker.spec.name == spec.name
                        {
                            worker.earlier = EarlierIncarnations::default();
                        }
                    });
                }
            }
            Command::Register { spec, incarnation, held }
            | Command::RegisterAfterReboot { spec, incarnation, held, .. }
                if self.planted.is(Plant::EndsAtRegistration) =>
            {
                let state = &self.members[m].state;
                let other = state.worker_named(&spec.name).filter(|w| w.incarnation != *incarnation);
                let Some(worker) = other.map(|w| w.id) else { return };
                let reports =
                    state.tokens_of(worker).into_iter().filter(|t| !held.contains(t)).map(|token| {
                        let kind = ReportKind::Ended {
                            outcome: Outcome::Fenced,
                            artifacts: Vec::new(),
                            ran_ms: 0,
                            remnants: Vec::new(),
                        };
                        let attempt = state.attempt(token).expect("its own token");
                        let rank = attempt.seat_on(worker).expect("its own seat").0;
                        muster_model::command::Report { token, rank, at: attempt.at, kind }
                    });
                let reports = reports.collect();
                let command = Command::Reports { worker, incarnation: incarnation.clone(), reports };
                let applied = self.members[m].state.apply(Entry { command: &command, ..entry });
                if entry.index > self.oracle.applied {
                    self.learn(m, entry.index, &command, &applied);
                }
                self.planted_changes.merge(applied.changes);
            }
            _ => {}
        }
    }

    /// The other ranks of a gang are recorded as ended: with success, or fenced like attempts of a
    /// lost worker.
    fn plant_end_of_peers(&mut self, m: usize, entry: Entry<'_>, token: Token, rank: u32) {
        let Some(attempt) = self.members[m].state.attempt(token).cloned() else { return };
        let outcome = if self.planted.is(Plant::TakesOneForAll) { Outcome::Exit(0) } else { Outcome::Fenced };
        for (other, seat) in (0..).zip(&attempt.seats).filter(|(other, _)| *other != rank) {
            let kind = ReportKind::Ended {
                outcome: outcome.clone(),
                artifacts: Vec::new(),
                ran_ms: 0,
                remnants: Vec::new(),
            };
            let reports = vec![muster_model::command::Report { token, rank: other, at: attempt.at, kind }];
            let incarnation = Incarnation::default();
            let command = Command::Reports { worker: seat.worker, incarnation, reports };
            let applied = self.members[m].state.apply(Entry { command: &command, ..entry });
            if entry.index > self.oracle.applied {
                self.learn(m, entry.index, &command, &applied);
            }
            self.planted_changes.merge(applied.changes);
        }
    }

    /// Changes this member's state after it applied the command.
    pub(crate) fn plant_after_apply(&mut self, m: usize, command: &Command, applied: &Applied) {
        for event in &applied.events {
            if let Event::AttemptPlaced { token, .. } = event
                && self.planted.is(Plant::EndsTwice)
                && let Some(attempt) = self.members[m].state.attempt(*token)
            {
                self.planted.attempts.insert(*token, attempt.clone());
            }
        }
        if self.planted.is(Plant::DropsNewest) {
            self.plant_drops_newest(m, applied);
        }
        self.plant_excuses_all(m, applied);
        self.plant_keeps_revoked(m, command, applied);
        self.plant_keeps_old_key(m, command, applied);
        self.plant_in_firing(m, command, applied);
        let placed = applied.events.iter().any(|e| matches!(e, Event::AttemptPlaced { .. }));
        let state = &self.members[m].state;
        if placed && self.planted.is(Plant::ForgetsDevices) {
            self.members[m].state = rebuilt(state, None, |row| {
                if let Row::Live(attempt) = row {
                    attempt.seats.iter_mut().for_each(|seat| seat.devices.clear());
                }
            });
        } else if placed && self.planted.is(Plant::ReusesTokens) {
            self.members[m].state = rebuilt(state, None, |row| {
                if let Row::Meta(meta) = row {
                    meta.last_token = 0;
                }
            });
        } else if let Command::Register { spec, .. } | Command::RegisterAfterReboot { spec, .. } = command
            && self.planted.is(Plant::ShiftsNumbers)
        {
            self.members[m].state = rebuilt(state, None, |row| {
                if let Row::Worker(worker) = row
                    && worker.spec.name == spec.name
                {
                    worker.spec.devices.reverse();
                }
            });
        } else if let Command::DeviceEvents { worker, events, .. } = command
            && self.planted.is(Plant::DropsUnlisted)
        {
            let listed = state.worker(*worker).map_or(&[][..], |worker| &worker.spec.devices);
            let drops = |uuid: &String| {
                events.iter().any(|judged| judged.event.uuid == *uuid)
                    && listed.iter().all(|d| d.absent || d.uuid != *uuid)
            };
            let rows =
                rows_of(state).into_iter().filter(|(k, _)| !matches!(k, Key::Device(uuid) if drops(uuid)));
            self.members[m].state = State::restore(rows).expect("its own rows");
        } else if matches!(command, Command::Retire { .. }) && self.planted.is(Plant::RetiresOpen) {
            let idle = |id: &JobId| state.live_of_job(*id).next().is_none();
            let open = state.jobs().filter(|j| !j.state().is_terminal()).map(|j| j.id).find(idle);
            let rows = rows_of(state).into_iter().filter(|(k, _)| job_of(k).is_none_or(|j| Some(j) != open));
            self.members[m].state = State::restore(rows).expect("its own rows");
        } else if self.planted.is(Plant::ForgetsRequests) && matches!(applied.reply, Reply::Submitted { .. })
        {
            let rows = rows_of(state).into_iter().filter(|(k, _)| !matches!(k, Key::Request(_)));
            self.members[m].state = State::restore(rows).expect("its own rows");
        }
    }

    /// The arrays of a group get back the retries of their crashes.
    fn plant_excuses_all(&mut self, m: usize, applied: &Applied) {
        if !self.planted.is(Plant::ExcusesAll) {
            return;
        }
        for event in &applied.events {
            let Event::AttemptEnded { at, cause: Cause::Exit(1..), .. } = event else { continue };
            let state = &self.members[m].state;
            let key = Key::Block(at.job, at.task, 0);
            if state.job(at.job).is_some_and(|job| job.spec.role_of(at.task).is_some())
                && let Some(Row::Block(mut block)) = state.row(&key)
            {
                block.memories.iter_mut().for_each(|(_, memory)| memory.charged = 0);
                self.members[m].state = rebuilt(state, Some((key, Row::Block(block))), |_| {});
            }
        }
    }

    /// Removes keys from the rows that an entry reports as changed.
    pub(crate) fn plant_in_changes(&self, m: usize, changes: &mut Changes) {
        if self.planted.is(Plant::OmitsRows) {
            let state = &self.members[m].state;
            let asks = |job, no| state.job(job).is_some_and(|job: &Job| job.task(no).phase == Phase::Asking);
            changes.keys.retain(|key| !matches!(key, Key::Task(job, no) if asks(*job, *no)));
        }
    }

    /// A member proposes a rerun that no client requested.
    pub(crate) fn plant_after_learning(&mut self, m: usize, applied: &Applied) {
        if !self.planted.is(Plant::RerunsByItself) {
            return;
        }
        for event in &applied.events {
            if let Event::JobFinished { job } = event {
                self.planted.made_up += 1;
                let request =
                    Request { id: format!("ghost{}", self.planted.made_up), user: "sim".to_owned() };
                let target = Target { job: *job, task: None, index: None };
                self.propose(m, vec![Command::Rerun { request, target }], Origin::NoCaller);
            }
        }
    }

    /// Answers a call whose command is not in the log yet.
    pub(crate) fn plant_answer(&mut self, leader: usize, op: usize, via: usize) {
        let command = self.clients.ops[op].command.clone();
        let is_early = match command {
            Command::Submit { .. } => self.planted.is(Plant::AnswersEarly),
            Command::Cancel { .. } => self.planted.is(Plant::CancelsEarly),
            _ => false,
        };
        if !is_early {
            return;
        }
        let mut state = self.members[leader].state.clone();
        let entry = Entry { index: u64::MAX >> 1, stamp: Stamp::default(), command: &command };
        let reply = state.apply(entry).reply;
        self.reply_to_client(op, leader, via, Some(reply));
    }

    /// The number of calls of a list that enter the log. The bug stops at the first job that has ended,
    /// and answers the other calls nevertheless.
    pub(crate) fn plant_in_list(&mut self, leader: usize, ops: &[usize], via: usize) -> usize {
        if !self.planted.is(Plant::CancelsUntilEnded) {
            return ops.len();
        }
        let state = &self.members[leader].state;
        let has_ended = |op: &usize| match &self.clients.ops[*op].command {
            Command::Cancel { target, .. } => state.job(target.job).is_none_or(|j| j.state().is_terminal()),
            _ => false,
        };
        let sent = ops.iter().position(has_ended).unwrap_or(ops.len());
        for op in &ops[sent..] {
            self.reply_to_client(*op, leader, via, Some(Reply::Changed { indices: 1 }));
        }
        sent
    }

    /// Whether a member omits this row when it writes its rows to disk.
    pub(crate) fn plant_in_flush(&self, key: &Key) -> bool {
        self.planted.is(Plant::LosesRows) && matches!(key, Key::Request(_))
    }
}

/// Resets the worker as if it had no notice.
pub(super) fn forget_notice(worker: &mut Worker) {
    if worker.notice.take().is_some() && worker.drain.is_none() && worker.state != WorkerState::Lost {
        worker.state = WorkerState::Ready;
    }
}

fn rows_of(state: &State) -> BTreeMap<Key, Row> {
    state.keys().into_iter().filter_map(|k| state.row(&k).map(|r| (k, r))).collect()
}

/// The job that a row belongs to. `None` for rows without a job.
fn job_of(key: &Key) -> Option<JobId> {
    match key {
        Key::Job(job)
        | Key::Spec(job)
        | Key::Task(job, _)
        | Key::Block(job, ..)
        | Key::Artifacts(job, ..) => Some(*job),
        Key::Checkpoints(at) => Some(at.job),
        _ => None,
    }
}

/// The state restored from changed rows.
pub(super) fn rebuilt(state: &State, more: Option<(Key, Row)>, change: impl Fn(&mut Row)) -> State {
    let mut rows = rows_of(state);
    rows.values_mut().for_each(change);
    rows.extend(more);
    State::restore(rows.into_iter()).expect("its own rows")
}

fn without_needs(spec: &SpecBytes) -> SpecBytes {
    let mut job = spec.decode().expect("the workload's own");
    if let Some(task) = job.tasks.iter_mut().rev().find(|t| !t.needs.is_empty()) {
        task.needs = Box::default();
        if let Some(extra) = &mut task.extra {
            extra.inputs.clear();
        }
    }
    SpecBytes::encode(&job)
}

fn with_lone_gangs(spec: &SpecBytes) -> SpecBytes {
    let mut job = spec.decode().expect("the workload's own");
    job.commons.iter_mut().filter_map(|c| c.gang.as_mut()).for_each(|gang| (gang.min, gang.max) = (1, 1));
    SpecBytes::encode(&job)
}

fn with_retries(spec: &SpecBytes) -> SpecBytes {
    let mut job = spec.decode().expect("the workload's own");
    job.commons.iter_mut().for_each(|common| common.retry.attempts += 3);
    SpecBytes::encode(&job)
}
