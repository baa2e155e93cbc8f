//! `muster ranks`: joins the verdicts about an attempt with the leader's last vitals of its ranks. It names
//! no suspects of its own.

use crate::jobs::usage::UsageQuery;
use crate::service::Service;
use crate::views::{attempt_name, attempt_state, ended_ranks, rank_docs};
use muster_documents::{RankDoc, RankProcessDoc, RankProgressDoc, RanksDoc};
use muster_model::command::Target;
use muster_model::ids::{IndexRef, Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, AttemptState, Cause, RankState};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::placement::Seat;
use muster_model::training::evidence::{Evidence, ProcessName, Suspect};
use muster_model::training::first_failure::{failed_process, left_early};
use muster_model::training::stall::AttemptFacts;
use muster_model::training::vitals::Rhythm;
use muster_model::values::rfc3339::rfc3339;
use muster_node::error::ApiError;
use muster_node::leader::vitals::Heard;
use muster_node::limits::on_thread;
use muster_node::peers::Lane;
use muster_proto::convert::{TargetName, unpack_tagged};
use muster_proto::member::TelemetryRequest;
use muster_state::{History, State};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// Measurements that the leader or the store do not return within this time are omitted.
const WITHIN: Duration = Duration::from_secs(2);

/// A live or ended attempt.
pub(super) struct Shown {
    pub at: IndexRef,
    pub number: u32,
    pub token: Token,
    pub state: &'static str,
    pub seats: Vec<Seat>,
    pub ranks: Vec<RankDoc>,
    pub verdicts: AttemptFacts,
    /// `None` while it is live. Until its end, another rank can turn out to have failed first.
    pub cause: Option<Cause>,
    pub failed_rank: Option<u32>,
    pub failed_process: Option<ProcessName>,
}

impl Shown {
    fn live(state: &State, attempt: &Attempt) -> Self {
        let single = match attempt.state {
            AttemptState::Starting => RankState::Starting,
            AttemptState::Running | AttemptState::Stopping => RankState::Running,
            AttemptState::Storing => RankState::Storing,
        };
        let state_of = |rank: u32| attempt.ranks.get(rank as usize).copied().unwrap_or(single);
        let mut ranks = rank_docs(state, &attempt.seats, state_of);
        for (rank, seat) in ranks.iter_mut().zip(&attempt.seats) {
            if state.is_unreachable_on(attempt, seat.worker) {
                "unreachable".clone_into(&mut rank.state);
            }
        }
        Self {
            at: attempt.at,
            number: attempt.number,
            token: attempt.token,
            state: attempt_state(attempt.state),
            seats: attempt.seats.clone(),
            ranks,
            verdicts: AttemptFacts::clone(&attempt.verdicts),
            cause: None,
            failed_rank: None,
            failed_process: None,
        }
    }

    fn ended(state: &State, ended: &History) -> Self {
        let mut ranks = ended_ranks(state, ended);
        if let Some(left) = left_early(&ended.remnants).and_then(|rank| ranks.get_mut(rank as usize)) {
            "exit(0)".clone_into(&mut left.state);
        }
        Self {
            at: ended.at,
            number: ended.number,
            token: ended.token,
            state: ended.cause.end_state(),
            seats: ended.seats.clone(),
            ranks,
            verdicts: AttemptFacts::clone(&ended.verdicts),
            cause: Some(ended.cause.clone()),
            failed_rank: ended.failed_rank,
            failed_process: ended.failed_rank.and_then(|rank| failed_process(&ended.remnants, rank)),
        }
    }

    /// A straggler is only named while nothing worse has happened, or it would read as the culprit of that.
    pub fn suspects(&self) -> Vec<Suspect> {
        let of_stall = self.verdicts.stall.as_ref().map(|stall| stall.suspects.clone()).unwrap_or_default();
        let is_lost = self.cause.as_ref().is_some_and(|cause| cause.kind() == CauseKind::Lost);
        match self.failed_rank.filter(|_| self.has_fault()) {
            Some(rank) if is_lost => vec![Suspect::new(rank, Evidence::WorkerLost)],
            Some(rank) if of_stall.iter().all(|suspect| suspect.rank != rank) => {
                vec![Suspect { rank, evidence: Evidence::FailedFirst, process: self.failed_process }]
            }
            _ if self.has_fault() => of_stall,
            _ => self.verdicts.straggler.iter().cloned().collect(),
        }
    }

    fn has_fault(&self) -> bool {
        use CauseKind::{Cancelled, Evicted, Saved, Success, Timeout};
        let is_fault =
            |cause: &Cause| !matches!(cause.kind(), Success | Saved | Cancelled | Evicted | Timeout);
        self.verdicts.stall.is_some() || self.cause.as_ref().is_some_and(is_fault)
    }
}

impl Service {
    /// The ranks of the attempt that `id` names: the live one, or else the last. Gangs come before other tasks.
    ///
    /// # Errors
    /// The ID has no attempt or several live ones, or there is no leader.
    pub async fn ranks(&self, id: &str) -> Result<RanksDoc, ApiError> {
        let (id, shown) = self.shown_attempt(id).await?;
        let heard = timeout(WITHIN, self.vitals(shown.token)).await.ok().flatten().unwrap_or_default();
        let suspects = shown.suspects();
        let ranks = shown.ranks.iter().zip(&shown.seats);
        let mut doc = RanksDoc {
            id,
            state: shown.state.to_owned(),
            stalled_since: shown.verdicts.stall.as_ref().map(|stall| rfc3339(stall.since.wall.0)),
            undecided: shown.has_fault() && suspects.is_empty() && shown.seats.len() > 1,
            ranks: ranks.map(|(rank, seat)| row(rank, heard.get(&seat.worker), &suspects)).collect(),
        };
        if shown.cause.is_some() {
            self.add_final_steps(&mut doc).await;
        }
        Ok(doc)
    }

    /// The attempt that `id` names, and its full name.
    pub(super) async fn shown_attempt(&self, id: &str) -> Result<(String, Shown), ApiError> {
        let name = TargetName::with_attempt(id)?;
        let number = name.attempt;
        let found = self.find_named(name).await?;
        let spec = self.forward.read(|state| found.job(state).map(|job| job.spec.clone()))?;
        let name_of = |it: &Shown| attempt_name(&spec, it.at.job, it.at.task, it.at.index, it.number);
        // Live attempts are read first. One that ends in between is then found among the ended ones.
        let shown = match self.forward.read(|state| first_live(state, &found.target, number)) {
            Some((only, 1)) => only,
            Some((first, count)) => {
                let text =
                    format!("{id} has {count} running attempts; name one, as in '{}'", name_of(&first));
                return Err(ApiError::BadRequest(text));
            }
            None => self.last_shown(&found.target, number).await?.ok_or_else(|| ApiError::NoAttempt {
                what: id.split('#').next().unwrap_or(id).to_owned(),
                attempt: number.unwrap_or(1),
                known: format!("it has not started; `muster show {}` lists the attempts", found.target.job),
            })?,
        };
        Ok((name_of(&shown), shown))
    }

    async fn last_shown(&self, target: &Target, number: Option<u32>) -> Result<Option<Shown>, ApiError> {
        let (Target { job, task, index }, history) = (target.clone(), self.history.clone());
        let read = on_thread(move || {
            let order = |it: &History| (it.seats.len() > 1 && task.is_none(), it.token);
            let mut last: Option<History> = None;
            history.visit(job, task, index, &mut |one| {
                if number.is_none_or(|number| number == one.number)
                    && last.as_ref().map(order) < Some(order(&one))
                {
                    last = Some(one);
                }
                true
            })?;
            Ok::<_, std::io::Error>(last)
        });
        Ok(read.await??.map(|ended| self.forward.read(|state| Shown::ended(state, &ended))))
    }

    pub(crate) async fn vitals(&self, token: Token) -> Option<BTreeMap<WorkerId, Heard>> {
        let (leader, address) = self.forward.leadership().borrow().leader.clone()?;
        if leader == self.forward.member() {
            return Some(self.telemetries.vitals().of(token));
        }
        let mut peer = self.forward.peers().on(Lane::Bulk, &address).ok()?;
        let mut parts = peer
            .telemetry(TelemetryRequest { vitals_of: Some(token.0), outlines: false })
            .await
            .ok()?
            .into_inner();
        unpack_tagged(&parts.message().await.ok()??.telemetry).ok()
    }

    /// The stored metrics have the steps after the last sample, and outlast the leader.
    async fn add_final_steps(&self, doc: &mut RanksDoc) {
        let query = UsageQuery { id: doc.id.clone(), limit: u32::MAX, ..UsageQuery::default() };
        let Ok(Ok(usage)) = timeout(WITHIN, self.usage(&query)).await else { return };
        for stored in usage.attempts {
            let metrics = stored.measured.metrics.iter().filter(|metric| !metric.steps_are_lines);
            let step = metrics.map(|metric| metric.step as u64).max();
            if let Some(rank) = doc.ranks.get_mut(stored.rank.unwrap_or(0) as usize) {
                rank.step = rank.step.max(step);
            }
        }
    }
}

/// The first of the live attempts that are meant, and their number.
fn first_live(state: &State, target: &Target, number: Option<u32>) -> Option<(Shown, usize)> {
    let is_meant = |attempt: &&Attempt| {
        target.task.is_none_or(|task| task == attempt.at.task)
            && target.index.is_none_or(|index| index == attempt.at.index)
            && number.is_none_or(|number| number == attempt.number)
    };
    let (gangs, others): (Vec<&Attempt>, Vec<&Attempt>) =
        state.live_of_job(target.job).filter(is_meant).partition(|attempt| attempt.seats.len() > 1);
    let meant = if gangs.is_empty() { others } else { gangs };
    Some((Shown::live(state, meant.first()?), meant.len()))
}

fn row(rank: &RankDoc, heard: Option<&Heard>, suspects: &[Suspect]) -> RankProgressDoc {
    let suspect = suspects.iter().find(|it| it.rank == rank.rank);
    let mut doc = RankProgressDoc {
        rank: rank.rank,
        worker: rank.worker.clone(),
        state: rank.state.clone(),
        suspect: suspect.map(Suspect::text),
        suspect_process: suspect.and_then(|it| it.process).map(RankProcessDoc::from),
        ..RankProgressDoc::default()
    };
    let Some(Heard { at, vitals }) = heard else { return doc };
    if vitals.suspended_ms.is_some() && doc.state == "running" {
        "suspended".clone_into(&mut doc.state);
    }
    let time = |sign: Rhythm| rfc3339(at.saturating_sub_unsigned(sign.age_ms));
    let signs = [vitals.steps, vitals.output, vitals.checkpoints];
    RankProgressDoc {
        step: vitals.step,
        step_seconds: vitals.step_us.map(|us| Duration::from_micros(us).as_secs_f64()),
        waiting_percent: vitals.waits_permille.map(|permille| permille / 10),
        last_progress: signs.into_iter().flatten().min_by_key(|sign| sign.age_ms).map(time),
        last_step: vitals.steps.map(time),
        last_output: vitals.output.map(time),
        last_checkpoint: vitals.checkpoints.map(time),
        ..doc
    }
}
