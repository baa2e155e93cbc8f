//! Preemption notices. Those of workers are proposed, and those of operators are sent to the workers.
//! Instructions to stop an attempt contain the remaining time.

use crate::io::SessionId;
use crate::proposals::{Pending, Proposals};
use crate::sessions::{Sessions, is_current};
use muster_model::command::Command;
use muster_model::ids::WorkerId;
use muster_model::jobs::attempt::{Attempt, StopReason};
use muster_model::time::Tick;
use muster_model::workers::instruction::Instruction;
use muster_model::workers::notice::{Notice, NoticeKind, NoticeSource, Noticed};
use muster_model::workers::repair::RepairPhase;
use muster_model::workers::worker::Worker;
use muster_scheduler::View;
use std::collections::BTreeMap;

/// Notices of workers that are not in the log yet, or no longer.
#[derive(Debug, Default)]
pub(crate) struct Preemption {
    /// Notices that are not proposed yet.
    waiting: BTreeMap<WorkerId, Notice>,
    /// Workers with a proposed notice. Until it is applied, the view does not show the worker's last notice.
    proposed: Pending<WorkerId>,
    withdrawn: BTreeMap<WorkerId, WithdrawnNotice>,
}

/// A worker's notice that an operator has withdrawn. A repetition that crosses the withdrawal must not undo it.
#[derive(Debug)]
struct WithdrawnNotice {
    row: Noticed,
    /// Only within this session is an equal notice certainly a repetition. In another one, the source may have
    /// announced it again, and a real notice must not be lost.
    session: SessionId,
}

impl WithdrawnNotice {
    fn is_repeated_by(&self, session: SessionId, notice: &Notice, tick: Tick) -> bool {
        let known = with_time_left(self.row.clone(), tick);
        session == self.session && notice.kind == known.kind && notice.is_about(&known)
    }

    /// The withdrawal for the worker. It names no advice, which may just have become a preemption notice with
    /// the same text and deadline.
    fn withdrawal(&self, tick: Tick) -> Notice {
        if self.row.notice.kind == NoticeKind::Advice {
            return withdrawn();
        }
        Notice { kind: NoticeKind::Withdrawn, ..with_time_left(self.row.clone(), tick) }
    }
}

impl Preemption {
    /// A worker reported a notice or its withdrawal. One that is in the log is acknowledged; the worker
    /// repeats the others.
    pub fn on_notice(
        &mut self,
        view: &View,
        sessions: &mut Sessions,
        session: SessionId,
        notice: Notice,
        tick: Tick,
    ) {
        let Some(from) = sessions.get(session) else { return };
        let worker = from.worker;
        if !is_current(view, worker, &from.incarnation) {
            return;
        }
        if let Some(ended) =
            self.withdrawn.get(&worker).filter(|it| it.is_repeated_by(session, &notice, tick))
        {
            sessions.send(session, Instruction::NoticeHeard);
            sessions.send(session, Instruction::Notice(ended.withdrawal(tick)));
            return;
        }
        self.withdrawn.remove(&worker);
        let row = view.workers.get(&worker).and_then(|w| w.worker.notice.as_ref());
        // A notice on its way into the log may be older than this one, and the last one in the log counts.
        let is_settled = self.is_settled(worker);
        let known =
            is_settled && row.map_or(notice.kind == NoticeKind::Withdrawn, |row| row.covers(&notice, tick));
        // systemd also announces the reboot of a repair, which must not count as a loss of the pool.
        let repair = view.workers.get(&worker).and_then(|w| w.worker.repair());
        let is_ordered = notice.source == NoticeSource::Systemd
            && notice.kind != NoticeKind::Withdrawn
            && repair.is_some_and(|repair| repair.phase == RepairPhase::Rebooting);
        if known || is_ordered {
            sessions.send(session, Instruction::NoticeHeard);
        } else {
            self.waiting.insert(worker, notice);
        }
    }

    /// Whether no report of the worker is on its way into the log.
    fn is_settled(&self, worker: WorkerId) -> bool {
        !self.proposed.contains(&worker) && !self.waiting.contains_key(&worker)
    }

    /// The notice in the worker's row changes. If no report of the worker ends it, an operator does.
    pub fn on_changed(&mut self, sessions: &Sessions, worker: WorkerId, old: &Worker, new: &Worker) {
        self.withdrawn.remove(&worker);
        if new.notice.is_none()
            && self.is_settled(worker)
            && let Some(row) = old.notice.clone().filter(|row| row.notice.source != NoticeSource::Operator)
            && let Some(session) = sessions.of_worker(worker)
        {
            self.withdrawn.retain(|_, it| sessions.get(it.session).is_some());
            self.withdrawn.insert(worker, WithdrawnNotice { row, session });
        }
    }

    /// The notice in the worker's row changed: tells the worker, unless it reported the notice itself.
    pub fn send_changed(&self, view: &View, sessions: &mut Sessions, worker: WorkerId, tick: Tick) {
        let row = view.workers.get(&worker).map(|w| w.worker.notice.clone());
        let Some(notice) = row else { return };
        let notice = match notice {
            None => self.withdrawn.get(&worker).map_or_else(withdrawn, |it| it.withdrawal(tick)),
            Some(row) if row.notice.source == NoticeSource::Operator => with_time_left(row, tick),
            Some(_) => return,
        };
        sessions.send_to(worker, Instruction::Notice(notice));
    }

    /// The commands that record the waiting notices. If the proposal is lost, the workers repeat them.
    pub fn take_commands(&mut self, view: &View) -> Vec<Command> {
        let waiting = std::mem::take(&mut self.waiting);
        let command = |(worker, notice)| {
            let incarnation = view.workers.get(&worker)?.worker.incarnation.clone();
            Some(Command::Notice { request: None, worker, incarnation: Some(incarnation), notice })
        };
        waiting.into_iter().filter_map(command).collect()
    }

    /// These commands were proposed.
    pub fn on_proposed(&mut self, proposal: u64, commands: &[Command]) {
        for command in commands {
            if let Command::Notice { worker, .. } = command {
                self.proposed.add(*worker, proposal);
            }
        }
    }

    /// A proposal was rejected and will not commit.
    pub fn on_rejected(&mut self, proposal: u64) {
        self.proposed.on_rejected(proposal);
    }

    /// A proposal was applied.
    pub fn on_applied(&mut self, proposals: &Proposals) {
        self.proposed.on_applied(proposals);
    }
}

/// The first heartbeat of a session was acknowledged: repeats an operator's notice, which the worker may have
/// missed.
pub(crate) fn send_current(
    view: &View,
    sessions: &mut Sessions,
    session: SessionId,
    worker: WorkerId,
    tick: Tick,
) {
    let row = view.workers.get(&worker).and_then(|w| w.worker.notice.clone());
    if let Some(row) = row.filter(|row| row.notice.source == NoticeSource::Operator) {
        sessions.send(session, Instruction::Notice(with_time_left(row, tick)));
    }
}

/// What becomes of the last save of a cancelled attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LastSave {
    /// Nothing waits for it. Only the last release has this rule and the next.
    Dropped,
    /// It is stored unless the store is down.
    Tried,
    /// It waits for the store.
    Awaited,
}

fn last_save_after_cancel(view: &View, attempt: &Attempt) -> LastSave {
    let Some(job) = view.job(attempt.at.job) else { return LastSave::Dropped };
    let task = job.spec.common(&job.spec.tasks[attempt.at.task.0 as usize]);
    if view.version.rules().results_are_kept() {
        LastSave::Awaited
    } else if !attempt.may_save(task) {
        LastSave::Dropped
    } else if view.version.rules().has_common_rules(task.process.is_strict && task.checkpoint.is_some()) {
        LastSave::Awaited
    } else {
        LastSave::Tried
    }
}

/// What the workers of a cancelled attempt have to know beside its stop. `None` for any other attempt.
pub(crate) fn instruction_after_cancel(view: &View, attempt: &Attempt) -> Option<Instruction> {
    let token = attempt.token;
    if attempt.verdicts.is_discarded() {
        return Some(Instruction::DiscardResults { token });
    }
    if attempt.stop != Some(StopReason::Cancel) {
        return None;
    }
    if view.version.rules().results_are_kept() {
        return Some(Instruction::AwaitSave { token });
    }
    let is_tried = attempt.is_kept() && last_save_after_cancel(view, attempt) == LastSave::Tried;
    is_tried.then(|| Instruction::LimitStoring { token, keeps_outputs: !attempt.stores_after_cancel() })
}

/// How long the attempt may take to save and stop, ms. `None` if nothing limits it. In a gang the first
/// deadline of a worker counts for all ranks.
pub(crate) fn time_left(view: &View, attempt: &Attempt, tick: Tick) -> Option<u64> {
    if attempt.verdicts.is_discarded() {
        return Some(0);
    }
    if attempt.is_kept() && last_save_after_cancel(view, attempt) == LastSave::Dropped {
        // Its outputs are stored nevertheless, but no attempt resumes from its last checkpoint.
        return Some(0);
    }
    deadline_of(view, attempt).map(|deadline| deadline.since(tick))
}

/// The first deadline of a notice or a drain that concerns the attempt.
pub(crate) fn deadline_of(view: &View, attempt: &Attempt) -> Option<Tick> {
    let workers = attempt.seats.iter().filter_map(|seat| view.workers.get(&seat.worker));
    let deadlines = workers.flat_map(|view| {
        let is_drained = matches!(attempt.stop, Some(StopReason::Drain | StopReason::Rerun));
        let drain = view.worker.drain.as_ref().filter(|_| is_drained);
        [view.worker.goes_at(), drain.and_then(|drain| drain.deadline)]
    });
    deadlines.flatten().min()
}

fn with_time_left(row: Noticed, tick: Tick) -> Notice {
    Notice { in_ms: row.deadline.map(|deadline| deadline.since(tick)), ..row.notice }
}

fn withdrawn() -> Notice {
    Notice {
        source: NoticeSource::Operator,
        kind: NoticeKind::Withdrawn,
        in_ms: None,
        detail: String::new(),
        drill: false,
    }
}
