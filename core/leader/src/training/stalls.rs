//! Turns the vitals of ranks into verdicts: a stall, its end, a straggler. Each judgement compares the
//! measurements with the log, so a lost proposal and a new leader need no code of their own. An attempt is
//! only judged while all its ranks report.

use super::group_peers::group_of;
use super::group_stalls::{GroupSurvey, StallResponse};
use super::group_starts::attempts_of;
use super::slow_starts::SlowStarts;
use muster_model::command::Command;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, AttemptState, RankState, StopReason};
use muster_model::jobs::process::ProcessSpec;
use muster_model::time::Tick;
use muster_model::training::evidence::{Evidence, Suspect};
use muster_model::training::group::GroupId;
use muster_model::training::quiet::{Heard, Quiet, held_ms};
use muster_model::training::stall::{Finding, StallAction, StallSpec};
use muster_model::training::vitals::{VITALS_MS, Vitals};
use muster_model::training::{culprit, early, straggler::straggler};
use muster_scheduler::View;
use std::collections::{BTreeMap, BTreeSet};

/// Time between two judgements, ms.
const JUDGE_EVERY_MS: u64 = VITALS_MS / 2;
/// Older vitals tell nothing, ms.
pub(super) const FRESH_MS: u64 = 5 * VITALS_MS;
/// Time for a proposal to reach the log before the next one, ms.
pub(super) const PROPOSE_AGAIN_MS: u64 = 2_000;
/// How long a verdict waits for stacks and dumps, ms.
const PROBES_MS: u64 = 5_000;
/// The suspects of a stall change at most this often, ms.
const REVISE_MS: u64 = 30_000;
/// A program may have waited for the leader, to commit a checkpoint. It gets this time to continue, ms.
const RECOVERY_MS: u64 = 10_000;
/// A rank becomes a straggler, and stops being one, after this time, ms.
const STRAGGLES_MS: u64 = 15_000;
/// A gang without a rhythm is stalled if it shows no sign, and one rank waits for others, for this long, ms.
const BLOCKED_MS: u64 = 15 * 60_000;

/// The attempts that have vitals.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    watched: BTreeMap<Token, Watched>,
    /// Those with new vitals.
    changed: BTreeSet<Token>,
    starts: SlowStarts,
    /// Until when a group waits for the stop of one of its attempts to reach the log.
    stopping: BTreeMap<GroupId, u64>,
    next: u64,
}

/// What the leader remembers of an attempt. All times are those of its clock.
#[derive(Debug, Default)]
struct Watched {
    /// The newest vitals of each rank, and their arrival.
    ranks: Vec<Option<(u64, Vitals)>>,
    /// The ranks that wait for others, and since when. A healthy rank waits too, but not in every sample.
    waiting: BTreeMap<usize, u64>,
    /// Since when vitals arrive without a gap.
    heard_since: u64,
    /// The number of ranks that have finished, and when it last changed. That is progress too.
    finished: (usize, u64),
    overdue_since: Option<u64>,
    /// The slow rank, and when it last changed.
    slow: (Option<u32>, u64),
    proposed: Option<u64>,
    /// When its pace was last proposed.
    paced: Option<u64>,
    /// When it last had to wait for a peer in its group.
    excused: Option<u64>,
}

impl Stalls {
    pub fn on_vitals(&mut self, view: &View, now: u64, worker: WorkerId, all: Vec<Vitals>) {
        for vitals in all {
            let Some(attempt) = view.live.get(&vitals.token).map(|live| &live.attempt) else { continue };
            let Some((rank, _)) = attempt.seat_on(worker) else { continue };
            if let Some(start) = &vitals.start {
                self.starts.on_vitals(attempt.token, rank, now, (**start).clone());
                continue;
            }
            let is_new = !self.watched.contains_key(&attempt.token);
            if is_new && !process_of(view, attempt).is_some_and(|it| can_stall(view, attempt, it, &vitals)) {
                continue;
            }
            let watched = self.watched.entry(attempt.token).or_default();
            watched.ranks.resize(attempt.seats.len(), None);
            if attempt.seats.len() > 1
                && vitals.probe.as_ref().is_some_and(|probe| probe.place.waits_for_ranks())
            {
                watched.waiting.entry(rank as usize).or_insert(now);
            } else {
                watched.waiting.remove(&(rank as usize));
            }
            let before = watched.ranks[rank as usize].replace((now, vitals));
            if before.is_none_or(|(at, _)| now.saturating_sub(at) > FRESH_MS) {
                watched.heard_since = now;
            }
            self.changed.insert(attempt.token);
        }
    }

    pub fn on_ended(&mut self, token: Token) {
        self.watched.remove(&token);
    }

    /// The verdicts that the log lacks.
    pub fn due(&mut self, view: &View, now: u64, tick: Tick) -> Vec<Command> {
        if now < self.next || (self.changed.is_empty() && self.starts.is_empty()) {
            return Vec::new();
        }
        self.next = now + JUDGE_EVERY_MS;
        let changed = std::mem::take(&mut self.changed);
        let of_starts = self.starts.due(view, now, tick);
        let paced = |token: &Token| self.watched.get_mut(token)?.due_pace(view, *token, now);
        let mut commands: Vec<Command> = changed.iter().filter_map(paced).collect();
        let judge = |token: Token| {
            let (attempt, watched) = (&view.live.get(&token)?.attempt, self.watched.get_mut(&token)?);
            if attempt.state != AttemptState::Running || watched.has_proposed(now, PROPOSE_AGAIN_MS) {
                return None;
            }
            let finding = watched.judge(attempt, process_of(view, attempt)?.stall.as_deref(), now, tick)?;
            watched.proposed = Some(now);
            Some((token, finding))
        };
        let findings = changed.into_iter().filter_map(judge).collect();
        commands.extend(self.spare_peers(view, findings, now, tick).into_iter().chain(of_starts));
        commands
    }

    /// The commands for these findings. The stall of an attempt that may only wait for a peer in its group is
    /// reported, without a stop and without suspects.
    fn spare_peers(
        &mut self,
        view: &View,
        findings: Vec<(Token, Finding)>,
        now: u64,
        tick: Tick,
    ) -> Vec<Command> {
        self.stopping.retain(|_, until| now < *until);
        let mut surveys = BTreeMap::new();
        let mut commands = Vec::new();
        for (token, finding) in findings {
            let (&Finding::Stalled { since, stops: true, .. }, Some(id)) = (&finding, group_of(view, token))
            else {
                commands.push(Command::JudgeAttempt { token, finding });
                continue;
            };
            let all = &self.watched;
            let survey: &GroupSurvey = surveys.entry(id).or_insert_with(|| {
                GroupSurvey::new(view, id, tick, |attempt| {
                    Some(
                        fresh(&all.get(&attempt.token)?.ranks, attempt, now)?.into_iter().flatten().collect(),
                    )
                })
            });
            let Some((live, watched)) = view.live.get(&token).zip(self.watched.get_mut(&token)) else {
                continue;
            };
            let verdict =
                survey.verdict(&live.attempt, watched.excused.map_or(u64::MAX, |at| now.saturating_sub(at)));
            if verdict == StallResponse::Excused {
                watched.excused = Some(now);
            }
            if matches!(verdict, StallResponse::Wait | StallResponse::Excused)
                || self.stopping.contains_key(&id)
            {
                let finding = Finding::Stalled { since, suspects: Vec::new(), stops: false };
                commands.extend(
                    live.attempt.verdicts.stall.is_none().then_some(Command::JudgeAttempt { token, finding }),
                );
                continue;
            }
            self.stopping.insert(id, now + PROPOSE_AGAIN_MS);
            commands.push(Command::JudgeAttempt { token, finding });
            if verdict == StallResponse::RestartAll {
                let tokens =
                    attempts_of(view, id).map(|it| it.token).filter(|other| *other != token).collect();
                commands.push(Command::Stop { tokens, reason: StopReason::Group });
            }
        }
        commands
    }
}

/// `None` for a replica, which has health checks instead.
pub(super) fn process_of<'a>(view: &'a View, attempt: &Attempt) -> Option<&'a ProcessSpec> {
    let spec = &view.job(attempt.at.job).filter(|job| job.spec.replica.is_none())?.spec;
    Some(&spec.common(spec.task(attempt.at.task)?).process)
}

/// A shell or a notebook waits for its user, who may also suspend a program in it.
fn can_stall(view: &View, attempt: &Attempt, process: &ProcessSpec, vitals: &Vitals) -> bool {
    // A server in a group only prints while the others call it.
    let output = vitals.output.filter(|_| group_of(view, attempt.token).is_none());
    attempt.seats.len() > 1
        || process.stall.is_some()
        || attempt.verdicts.stall.is_some()
        || (!process.has_no_end && vitals.steps.or(vitals.checkpoints).or(output).is_some())
}

/// The vitals by rank, without those of finished ranks. `None` unless all others have fresh ones.
fn fresh<'a>(
    known: &'a [Option<(u64, Vitals)>],
    attempt: &Attempt,
    now: u64,
) -> Option<Vec<Option<Heard<'a>>>> {
    let mut ranks = Vec::with_capacity(known.len());
    for (rank, newest) in known.iter().enumerate() {
        if attempt.ranks.get(rank).is_some_and(|state| *state != RankState::Running) {
            ranks.push(None);
        } else {
            let (at, vitals) = newest.as_ref().filter(|(at, _)| now.saturating_sub(*at) <= FRESH_MS)?;
            ranks.push(Some(Heard { vitals, age_ms: now.saturating_sub(*at) }));
        }
    }
    Some(ranks)
}

impl Watched {
    /// The pace of a training, if the log has none or an old one. Other tasks report theirs only at their end.
    fn due_pace(&mut self, view: &View, token: Token, now: u64) -> Option<Command> {
        let attempt = &view.live.get(&token)?.attempt;
        let all = self.ranks.iter().flatten().filter_map(|(_, vitals)| vitals.pace);
        let pace = all.max_by_key(|pace| pace.last_ms)?;
        let spec = &view.job(attempt.at.job)?.spec;
        let common = spec.common(spec.task(attempt.at.task)?);
        let is_training = common.checkpoint.is_some()
            || common.process.stall.is_some()
            || common.gang.is_some()
            || common.group.is_some()
            || attempt.progress.step().is_some()
            || attempt.verdicts.stall.is_some();
        let known = attempt.verdicts.pace.as_deref();
        let is_due = is_training
            && attempt.state == AttemptState::Running
            && self.paced.is_none_or(|at| now >= at + PROPOSE_AGAIN_MS.max(pace.ran_ms / 20))
            && pace.replaces(known);
        if is_due {
            self.paced = Some(now);
        }
        is_due.then_some(Command::JudgeAttempt { token, finding: Finding::Paced(pace) })
    }

    fn has_proposed(&self, now: u64, within_ms: u64) -> bool {
        self.proposed.is_some_and(|at| now < at + within_ms)
    }

    fn judge(
        &mut self,
        attempt: &Attempt,
        setting: Option<&StallSpec>,
        now: u64,
        tick: Tick,
    ) -> Option<Finding> {
        // 1. Measure the pause.
        let heard = fresh(&self.ranks, attempt, now)?;
        let ranks: Vec<Option<&Vitals>> = heard.iter().map(|rank| rank.map(|it| it.vitals)).collect();
        let running: Vec<Heard<'_>> = heard.into_iter().flatten().collect();
        let spec = setting.filter(|it| it.has_limit());
        let mut quiet = Quiet::of(&running, spec);
        let is_clear = setting.is_some_and(|it| it.is_early)
            && early::is_clear(&running.iter().map(|rank| rank.vitals).collect::<Vec<_>>(), quiet.ms);
        let held = running.iter().filter_map(|rank| held_ms(rank.vitals)).max();
        let known = attempt.verdicts.stall.as_ref();
        if spec.is_none() {
            // Neither a line of output nor a new leader ends a report.
            if known.is_none() {
                quiet.allow_for_output(&running);
            }
            let is_blocked = self.waiting.iter().any(|(rank, since)| {
                ranks.get(*rank).is_some_and(Option::is_some)
                    && (known.is_some() || now >= since + BLOCKED_MS)
            });
            quiet.limit_ms = quiet.limit_ms.or(is_blocked.then_some(BLOCKED_MS));
        }
        let finished = ranks.len() - running.len();
        if finished != self.finished.0 {
            self.finished = (finished, now);
        }
        if !quiet.is_stall() && held.is_none() && !is_clear {
            self.overdue_since = None;
            if known.is_some() {
                return Some(Finding::Resumed);
            }
            let slow = straggler(&ranks);
            return self.judge_speed(attempt, slow, now);
        }
        self.slow = (None, now);
        if finished > 0 {
            quiet.ms = quiet.ms.min(now.saturating_sub(self.finished.1));
        }
        let recovery_ms = spec.map_or(RECOVERY_MS, |spec| RECOVERY_MS.min(spec.after_ms / 2));
        let is_overdue = (quiet.is_stall() || is_clear) && now >= self.heard_since + recovery_ms;
        let quiet_ms = if is_overdue { quiet.ms } else { held? };
        // 2. Wait for the evidence.
        let suspects = culprit::suspects(&ranks);
        let may_wait = now < *self.overdue_since.get_or_insert(now) + PROBES_MS;
        let lacks_probe = ranks.len() > 1
            && running.iter().any(|rank| rank.vitals.probe.as_ref().is_none_or(|probe| probe.is_incomplete));
        // A rank that is behind may only wait for another one, which its stack shows.
        let is_certain = suspects.iter().any(|it| it.evidence == Evidence::Suspended);
        if !is_certain && lacks_probe && may_wait {
            return None;
        }
        // 3. Compare with the log.
        let stops = is_overdue
            && (is_clear || spec.is_some())
            && setting.is_some_and(|it| it.action != StallAction::Report);
        let is_news = known.is_none_or(|known| {
            known.suspects.iter().map(|it| it.rank).ne(suspects.iter().map(|it| it.rank))
                && (known.suspects.is_empty() || !self.has_proposed(now, REVISE_MS))
        });
        let since = Tick(tick.0.saturating_sub(quiet_ms));
        (stops || is_news).then_some(Finding::Stalled { since, suspects, stops })
    }

    fn judge_speed(&mut self, attempt: &Attempt, slow: Option<Suspect>, now: u64) -> Option<Finding> {
        let rank = slow.as_ref().map(|suspect| suspect.rank);
        if rank != self.slow.0 {
            self.slow = (rank, now);
        }
        let lasts = now >= self.slow.1.max(self.heard_since) + STRAGGLES_MS;
        let known = attempt.verdicts.straggler.as_ref().map(|suspect| suspect.rank);
        (lasts && rank != known).then_some(Finding::Straggler(slow))
    }
}
