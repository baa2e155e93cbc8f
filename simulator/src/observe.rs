//! Shows each applied entry to the oracle and to the invariants.

use crate::invariants;
use crate::world::World;
use muster_model::command::{Command, Target};
use muster_model::event::Event;
use muster_model::ids::IndexRef;
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::job::IndexState;
use muster_model::reply::Reply;
use muster_state::{Applied, State};

impl World {
    /// Updates the records when the first member applies a command, and checks the properties.
    pub(crate) fn learn(&mut self, m: usize, index: u64, command: &Command, applied: &Applied) {
        let detail = || format!("{command:?} -> {:?} {:?}", applied.reply, applied.events);
        if !matches!(applied.reply, Reply::Rejected(_) | Reply::Changed { indices: 0 }) {
            self.oracle.saw(command);
        }
        self.trace.note(self.now, "apply", index, applied.events.len() as u64, detail);
        if let Command::NoteCopy { part, .. } = command {
            invariants::i33_copies::check(self, m, part.at);
        }
        for event in &applied.events {
            match event {
                Event::JobSubmitted { job } => {
                    self.stats.jobs += 1;
                    // No client has written the job of a replica.
                    match self.members[m].state.job(*job).filter(|job| job.spec.replica.is_some()) {
                        Some(replica) => self.oracle.reference.fired(*job, (*replica.spec).clone()),
                        None => invariants::i1_submissions::on_submitted(self, m, *job),
                    }
                }
                Event::AttemptPlaced { at, token, .. } => {
                    self.stats.attempts += 1;
                    self.last_placed = self.now;
                    let Some(attempt) = self.members[m].state.attempt(*token) else { continue };
                    let seats = attempt.seats.clone();
                    invariants::i1_submissions::on_placed(self, at.job);
                    invariants::i2_results::on_placed(self, *at, *token, index);
                    invariants::i4_devices::on_granted(self, m, *token, &seats);
                    invariants::i7_resume::on_placed(self, m, *at, *token);
                    invariants::i11_preemptions::on_granted(self, *token, &seats);
                    invariants::i13_scale_in::on_granted(self, *token, &seats);
                    invariants::i9_gangs::on_granted(self, *at, *token, &seats);
                    invariants::i32_seating::on_granted(self, m, *at, *token, &seats);
                    invariants::i22_blame::on_granted(self, m, *at, &seats);
                    invariants::i25_cache::on_placed(self, m, *at, *token);
                    invariants::i5_parents::on_placed(self, *at);
                    invariants::i6_reservations::on_placed(self, m, *at, *token);
                    invariants::i10_final::on_placed(self, *at);
                    crate::groups::invariants::on_placed(self, m, *at);
                    self.oracle.reference.placed(*at);
                    let workers = seats.iter().map(|s| s.worker).collect();
                    self.oracle.granted.insert(*token, (*at, workers));
                    self.oracle.last_token = *token;
                    self.oracle.live.insert(*token, (*at, seats));
                    invariants::i6_quotas::check(self);
                }
                Event::AttemptStoring { at, token, .. } => {
                    self.oracle.saw(event);
                    if self.oracle.running.get(at).is_some_and(|all| all.iter().any(|(_, t)| t == token)) {
                        self.violate(format!(
                            "I3: token {token} frees its resources while a process of it lives"
                        ));
                    }
                    invariants::i11_preemptions::on_storing(self, *token);
                    self.oracle.reference.storing(*at);
                    if let Some((_, seats)) = self.oracle.live.get_mut(token) {
                        seats.iter_mut().for_each(|seat| seat.devices.clear());
                    }
                }
                Event::CheckpointCommitted { at, token, step, .. } => {
                    self.oracle.saw(event);
                    invariants::i33_copies::check(self, m, *at);
                    invariants::i8_whole::on_committed(self, m, *at, *token, *step);
                    invariants::i7_resume::on_committed(self, m, *at, *token, *step);
                }
                Event::AttemptEnded { at, token, cause, retried, .. } => {
                    self.oracle.saw(cause);
                    let is_lost = matches!(cause, Cause::Lost | Cause::ConfirmedLost(_) | Cause::NoLeader);
                    self.stats.lost += u64::from(is_lost);
                    invariants::i9_gangs::on_ended(self, *at, *token, cause);
                    invariants::i19_gone::on_ended(self, *at, *token, cause);
                    invariants::i3_one_process::on_ended(self, *at, *token, cause);
                    invariants::i2_results::on_ended(self, *at, *token, cause);
                    invariants::i10_final::on_ended(self, *at, *token, cause);
                    invariants::i25_cache::on_ended(self, m, *at, *token, cause);
                    invariants::i20_clock::on_ended(self, *at, *token, cause);
                    invariants::i35_servers::on_ended(self, m, *at, *token, cause);
                    if !crate::harm::judge_growth(self, *at, *token, cause)
                        && !invariants::i34_folders::on_ended(self, *at, *token, cause)
                    {
                        invariants::i11_liveness::on_ended(self, *at, cause);
                    }
                    invariants::i7_resume::on_ended(self, m, *at, *token);
                    invariants::i7_resume::on_exit(self, *at, *token, cause);
                    invariants::i11_preemptions::on_ended(self, *at, *token, cause);
                    self.oracle.reference.listed(*at, crate::users::lists::length(*token));
                    self.oracle.reference.ended(*at, cause, *retried);
                    self.oracle.live.remove(token);
                    self.oracle.ended.insert(*token);
                    let held = self.members[m]
                        .state
                        .job(at.job)
                        .and_then(|j| j.task(at.task).indices.state(at.index));
                    if !retried && held != Some(IndexState::Held) {
                        self.oracle.finals.insert(*at);
                    }
                }
                _ => {}
            }
        }
        invariants::i25_cache::on_applied(self, m, command);
        invariants::i24_artifacts::on_applied(self, m, command, applied);
        invariants::i26_firings::on_applied(self, m, command, applied);
        invariants::i27_services::on_applied(self, m, command, applied);
        invariants::i21_ledger::on_applied(self, m, command);
        invariants::i30_spending::on_applied(self, m, command, applied);
        invariants::i32_seating::on_applied(self, m, command);
        invariants::i22_blame::on_applied(self, m, command);
        invariants::i31_stalls::on_applied(self, command);
        crate::repairs::invariants::on_applied(self, m, command, applied);
        invariants::i23_audit::on_applied(self, command, applied);
        if let Command::Rerun { request, .. } = command
            && !self.was_asked(request, command)
        {
            return;
        }
        if let (Command::Reports { worker, .. }, Reply::Reported { settled, .. }) = (command, &applied.reply)
        {
            self.oracle.answered.extend(settled.iter().map(|token| (*worker, *token)));
        }
        if let (
            Command::Register { spec, incarnation, .. }
            | Command::RegisterAfterReboot { spec, incarnation, .. },
            Reply::Registered { worker },
        ) = (command, &applied.reply)
        {
            self.oracle.workers.insert(spec.name.clone(), *worker);
            let ended = match command {
                Command::RegisterAfterReboot { ended, .. } => ended.as_slice(),
                _ => &[],
            };
            invariants::i11_reboots::on_registered(self, m, *worker, incarnation, ended);
        }
        // Neither the release of a part nor a rerun ends the hold of the job.
        if let (Command::Release { target, .. }, Reply::Changed { .. }) = (command, &applied.reply)
            && target.task.is_none()
            && let Some(request) = self.oracle.requests.get(&target.job)
        {
            self.oracle.on_hold.remove(request);
        }
        invariants::i4_devices::on_applied(self, command, &applied.reply);
        invariants::i6_quotas::on_applied(self, m, command, &applied.reply);
        invariants::i6_reservations::on_applied(self, m, command, &applied.reply);
        invariants::i11_preemptions::on_applied(self, command, applied);
        invariants::i13_scale_in::on_applied(self, command, applied);
        let repeated = self.oracle.reference.applied(command, &applied.reply);
        self.oracle.forget(&repeated);
        if let (
            Command::Cancel { target, .. } | Command::CancelAndDiscard { target, .. },
            Reply::Changed { .. },
        ) = (command, &applied.reply)
            && (!applied.events.is_empty() || !applied.changes.reread.is_empty())
        {
            let concerned = indices_of(&self.members[m].state, target, |s| {
                matches!(s, IndexState::Live | IndexState::Cancelled)
            });
            self.oracle.cancelled.extend(concerned);
            let state = &self.members[m].state;
            for attempt in state.live_of_job(target.job).filter(|it| it.stores_after_cancel()) {
                self.oracle.reference.cancelled_while_storing(attempt.at);
            }
        }
        if let Some(job) = crate::harm::changed_job(command) {
            crate::groups::retries::on_changed(self, job);
        }
        self.judge_harm(m, command, applied);
        self.follow_groups(m);
    }
}

/// Indices of the target in states that `pick` accepts.
fn indices_of(state: &State, target: &Target, pick: impl Fn(IndexState) -> bool) -> Vec<IndexRef> {
    let Some(job) = state.job(target.job) else { return Vec::new() };
    let mut found = Vec::new();
    for no in (0..job.tasks().len() as u32)
        .map(muster_model::ids::TaskNo)
        .filter(|no| target.task.is_none_or(|t| t == *no))
    {
        let indices = &job.task(no).indices;
        let all = (0..indices.len()).filter(|i| target.index.is_none_or(|t| t == *i));
        found.extend(
            all.filter(|i| indices.state(*i).is_some_and(&pick)).map(|i| IndexRef::new(job.id, no, i)),
        );
    }
    found
}
