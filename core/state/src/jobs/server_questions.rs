//! Indices that are held back from the scheduler until a worker has had an answer from their servers. So they
//! preempt nothing, reserve nothing and grow no pool. A group that misses such an index cannot start either.

use crate::jobs::job::{Job, Phase};
use crate::store::State;
use muster_model::artifacts::task_artifacts::PinnedInput;
use muster_model::ids::{IndexRef, TaskNo, Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, Cause};
use muster_model::jobs::job::IndexState;
use muster_model::time::Tick;
use muster_model::workers::server_question::{QuestionStage, ServerQuestion};
use std::collections::BTreeSet;

/// The shortest and the longest time for which a due question waits before a pool orders a machine for it, ms.
/// In between it waits as long as the index has waited so far, so the pauses double.
const ORDER_MIN_MS: u64 = 30_000;
const ORDER_MAX_MS: u64 = 3_600_000;
/// The least pause after a start has met the outage in spite of an answer, ms. Such a start may have preempted
/// other work, so each further one makes the pause four times as long: ten starts fit into six hours.
const FALSE_ANSWER_MS: u64 = 10_000;
const FALSE_ANSWER_MAX_MS: u64 = 3_600_000;

/// A pending index that waits for the answer of a server.
#[derive(Debug, Clone)]
pub struct OpenQuestion {
    pub at: IndexRef,
    /// The number of its last attempt.
    pub number: u32,
    /// The end of its pause. While a worker asks, the beginning of that question.
    pub due: Tick,
    pub question: ServerQuestion,
    /// Whether its last start or question has met an outage. Otherwise the leader only suspects one.
    pub has_met_outage: bool,
    /// The server of that outage.
    pub server: Option<String>,
}

fn false_answer_pause_ms(false_answers: u32) -> u64 {
    let Some(earlier) = false_answers.checked_sub(1) else { return 0 };
    FALSE_ANSWER_MS.saturating_mul(4_u64.saturating_pow(earlier)).min(FALSE_ANSWER_MAX_MS)
}

impl Job {
    /// The question that holds this index back.
    #[must_use]
    pub fn open_question(&self, no: TaskNo, index: u32) -> Option<OpenQuestion> {
        let indices = &self.task(no).indices;
        let memory = indices.memory(index)?;
        let question = memory.question.as_deref().filter(|it| it.is_open())?;
        (indices.state(index) == Some(IndexState::Pending)).then(|| OpenQuestion {
            at: IndexRef::new(self.id, no, index),
            number: memory.attempts,
            due: memory.not_before,
            question: question.clone(),
            has_met_outage: memory.cause.as_ref().is_some_and(|cause| cause.server_outage().is_some()),
            server: self.unavailable_server(no, index).map(str::to_owned),
        })
    }

    /// The questions of the task, in the order of its indices.
    pub fn open_questions(&self, no: TaskNo) -> impl Iterator<Item = OpenQuestion> {
        let asking = self.task(no).indices.memories().filter(|(_, memory)| memory.question.is_some());
        asking.filter_map(move |(index, _)| self.open_question(no, index))
    }

    /// The server whose outage the last start or question of this index has met.
    #[must_use]
    pub fn unavailable_server(&self, no: TaskNo, index: u32) -> Option<&str> {
        let cause = self.task(no).indices.memory(index)?.cause.as_ref()?;
        Some(cause.server_outage()?.server.as_str())
    }

    /// The indices of the task whose question is answered or waived.
    pub(crate) fn answered_indices(&self, no: TaskNo) -> impl Iterator<Item = IndexRef> {
        let memories = self.task(no).indices.memories();
        let answered =
            memories.filter(|(_, memory)| memory.question.as_ref().is_some_and(|it| !it.is_open()));
        answered.map(move |(index, _)| IndexRef::new(self.id, no, index))
    }

    /// The indices that must have an answer before the job starts, each with its input. The first task with a
    /// refused input asks for all others.
    pub(crate) fn unread_inputs(&self) -> Vec<(IndexRef, &PinnedInput)> {
        let mut sources = BTreeSet::new();
        let mut unread = Vec::new();
        for (no, task) in (0..).map(TaskNo).zip(&self.spec.tasks) {
            let refused = self.spec.common(task).refused_inputs();
            let new: Vec<&PinnedInput> =
                refused.filter(|input| sources.insert(input.source.as_str())).collect();
            let Some(input) = new.first() else { continue };
            let indices = &self.task(no).indices;
            let question = indices.memory(0).and_then(|memory| memory.question.as_deref());
            if indices.state(0) == Some(IndexState::Pending) && question.is_none_or(ServerQuestion::is_open) {
                unread.push((IndexRef::new(self.id, no, 0), *input));
            }
        }
        unread
    }

    /// Whether a question may open for an index that could start. One such question holds back its whole task.
    pub(crate) fn may_suspect_server(&self, at: IndexRef, now: Tick) -> bool {
        let run = self.task(at.task);
        run.phase == Phase::Open
            && !run.held
            && run.indices.state(at.index) == Some(IndexState::Pending)
            && run.indices.memory(at.index).is_none_or(|memory| memory.not_before <= now)
            && self.open_questions(at.task).all(|open| open.has_met_outage)
    }

    /// Opens a question that is due at once.
    pub(crate) fn suspect_server(&mut self, at: IndexRef, worker: WorkerId, now: Tick) {
        let memory = self.remember(at.task, at.index);
        let false_answers = memory.question.as_ref().map_or(0, |it| it.false_answers);
        memory.not_before = now;
        memory.question = Some(Box::new(ServerQuestion {
            stage: QuestionStage::Due,
            last_worker: worker,
            order_after: now,
            false_answers,
        }));
    }

    /// The index waits again after this attempt, and has its pause. Opens a question after an outage.
    pub(crate) fn question_after(&mut self, attempt: &Attempt, cause: &Cause, now: Tick) {
        let at = attempt.at;
        let memory = self.remember(at.task, at.index);
        let last = memory.question.take();
        if cause.server_outage().is_none() {
            // The answer holds if the start was only interrupted, for example by the outage of a peer.
            memory.question =
                last.filter(|it| it.stage == QuestionStage::Answered && attempt.started.is_none());
            return;
        }
        let false_answers = last
            .map_or(0, |it| it.false_answers.saturating_add(u32::from(it.stage == QuestionStage::Answered)));
        let due = memory.not_before.max(now.plus(false_answer_pause_ms(false_answers)));
        memory.awaited_ms = memory.awaited_ms.saturating_add(due.since(memory.not_before));
        memory.question = Some(Box::new(ServerQuestion {
            stage: QuestionStage::Due,
            last_worker: attempt.first_worker(),
            order_after: due,
            false_answers,
        }));
        self.pause_question(at, due);
    }

    /// The next question is due at this tick.
    pub(crate) fn pause_question(&mut self, at: IndexRef, due: Tick) {
        let memory = self.remember(at.task, at.index);
        memory.not_before = due;
        let order_after = due.plus(memory.awaited_ms.clamp(ORDER_MIN_MS, ORDER_MAX_MS));
        if let Some(question) = &mut memory.question {
            question.stage = QuestionStage::Due;
            question.order_after = order_after;
        }
    }

    pub(crate) fn begin_question(&mut self, at: IndexRef, token: Token, worker: WorkerId, now: Tick) {
        let memory = self.remember(at.task, at.index);
        let Some(question) = &mut memory.question else { return };
        question.stage = QuestionStage::Asked { token, worker };
        question.last_worker = worker;
        // The pause of the pools counts, or an index without workers would wait for weeks.
        let unasked_ms = now.min(question.order_after).since(memory.not_before);
        memory.awaited_ms = memory.awaited_ms.saturating_add(unasked_ms);
        memory.not_before = now;
    }

    pub(crate) fn set_question_stage(&mut self, at: IndexRef, stage: QuestionStage) {
        if let Some(question) = &mut self.remember(at.task, at.index).question {
            question.stage = stage;
        }
    }
}

/// The ranges without the indices of these questions, which are in the order of their indices.
pub(crate) fn without_asking(ranges: Vec<(u32, u32)>, questions: &[OpenQuestion]) -> Vec<(u32, u32)> {
    if questions.is_empty() {
        return ranges;
    }
    let mut left = Vec::new();
    for (mut first, last) in ranges {
        let within = &questions[questions.partition_point(|it| it.at.index < first)..];
        for index in within.iter().map(|it| it.at.index).take_while(|index| *index <= last) {
            left.extend((first < index).then(|| (first, index - 1)));
            first = index + 1;
        }
        left.extend((first <= last).then_some((first, last)));
    }
    left
}

impl State {
    /// The index for which this worker has this token: that of an attempt, or of a question.
    #[must_use]
    pub fn index_granted(&self, token: Token, worker: WorkerId) -> Option<IndexRef> {
        if let Some(attempt) = self.attempt(token) {
            return attempt.seats.iter().any(|seat| seat.worker == worker).then_some(attempt.at);
        }
        let jobs = self.jobs().filter(|job| job.open > 0);
        let mut questions = jobs
            .flat_map(|job| (0..job.tasks().len() as u32).flat_map(move |no| job.open_questions(TaskNo(no))));
        let stage = QuestionStage::Asked { token, worker };
        questions.find(|it| it.question.stage == stage).map(|it| it.at)
    }
}

#[cfg(test)]
#[path = "server_questions_test.rs"]
mod tests;
