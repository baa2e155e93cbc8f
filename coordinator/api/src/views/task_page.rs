//! The choice of tasks for a document of a job, and of the attempts that have to be read for them.
//! The cost depends on the number of chosen tasks, not on the size of the job.

use muster_documents::{LISTED_MAX, TaskStateWord};
use muster_model::ids::{IndexRef, TaskNo};
use muster_model::jobs::job::{Counts, IndexState};
use muster_node::error::ApiError;
use muster_state::Job;

/// Maximum number of tasks in a page. Without attempts, a task is cheaper.
pub(super) const TASKS_MAX: u32 = 1_000;
const BRIEF_TASKS_MAX: u32 = 10_000;
/// Of an array with more indices, only some are read from the history.
const ARRAY_READ_MAX: u32 = 10_000;
/// Number of the last ended indices of such an array that are read.
const LAST_READ: usize = 500;

/// The tasks that a document lists.
#[derive(Debug, Clone, Default)]
pub struct TaskPage {
    /// Only tasks in these states. Empty for all.
    pub states: Vec<String>,
    /// Only tasks with an index that failed.
    pub failed: bool,
    /// Maximum number of tasks. 0 for as many as possible.
    pub limit: u32,
    /// Position of the first task. `None`: failed tasks come first if some are left out.
    pub from: Option<u32>,
    /// Whether commands, attempts, reasons and the timeline are left out.
    pub brief: bool,
    /// Whether the document has to fit in a gRPC message.
    pub fits_message: bool,
}

impl TaskPage {
    /// Rejects a word that is not a state of a task. As a filter, it would match nothing.
    pub fn check_states(&self) -> Result<(), ApiError> {
        match self.states.iter().find(|state| !TaskStateWord::WORDS.contains(&state.as_str())) {
            Some(bad) => Err(ApiError::BadRequest(format!(
                "{bad:?} is not a state of a task; use {}",
                TaskStateWord::WORDS.join(", ")
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn limit(&self) -> usize {
        let max = if self.brief { BRIEF_TASKS_MAX } else { TASKS_MAX };
        (if self.limit == 0 { max } else { self.limit.min(max) }) as usize
    }

    /// All tasks from the beginning of the page on, in their order. The document lists the first
    /// ones. With `only`, no other task is chosen.
    pub(super) fn order(&self, job: &Job, only: Option<TaskNo>) -> Vec<TaskNo> {
        let passes = |no: &TaskNo| {
            only.is_none_or(|only| only == *no)
                && (self.states.is_empty() || self.states.iter().any(|state| state == job.task_state(*no)))
                && (!self.failed || job.task(*no).indices.count(IndexState::Failed) > 0)
        };
        let all = (self.from.unwrap_or(0)..).map(TaskNo).take_while(|no| (no.0 as usize) < job.tasks().len());
        let mut found: Vec<TaskNo> = all.filter(passes).collect();
        if self.from.is_none() && found.len() > self.limit() {
            found.sort_by_key(|no| job.task_state(*no) != "failed");
        }
        found
    }
}

/// A part of a job's history: all of it, a task, or an index.
pub(super) type Part = (Option<TaskNo>, Option<u32>);

/// The parts of the history with the attempts of these tasks. `wanted` is an index that is always
/// included.
pub(super) fn parts(job: &Job, tasks: &[TaskNo], wanted: Option<IndexRef>) -> Vec<Part> {
    if tasks.len() == job.tasks().len() && !tasks.iter().any(|no| is_sampled(job, *no)) {
        // One scan is cheaper than one for each task.
        return vec![(None, None)];
    }
    let mut parts = Vec::new();
    for no in tasks {
        if is_sampled(job, *no) {
            parts.extend(sample(job, *no, wanted).into_iter().map(|index| (Some(*no), Some(index))));
        } else {
            parts.push((Some(*no), None));
        }
    }
    parts
}

/// Numbers that change with each end of an attempt that a document with these tasks has to list. In a large job,
/// other attempts end during every read.
pub(super) fn ends(job: &Job, tasks: &[TaskNo], wanted: Option<IndexRef>) -> (u64, u64, Counts) {
    let mut sum = Counts::default();
    for no in tasks {
        let counts = job.task_counts(*no);
        if wanted.is_none() && is_sampled(job, *no) {
            sum.failed += counts.failed;
        } else {
            sum.add(&counts);
        }
    }
    (job.retried, job.lost, sum)
}

/// Whether only some attempts of the task are read.
fn is_sampled(job: &Job, no: TaskNo) -> bool {
    job.task(no).indices.len() > ARRAY_READ_MAX
}

/// The indices of a long array whose attempts are read: those that failed, and the last that ended.
fn sample(job: &Job, no: TaskNo, wanted: Option<IndexRef>) -> Vec<u32> {
    let runs = job.task(no).indices.runs();
    let failed = runs.iter().filter(|run| run.2 == IndexState::Failed).flat_map(|run| run.0..=run.1);
    let ended = runs.iter().rev().filter(|run| run.2.is_terminal()).flat_map(|run| (run.0..=run.1).rev());
    let wanted = wanted.filter(|at| at.task == no).map(|at| at.index);
    let mut indices: Vec<u32> = failed.take(LISTED_MAX).chain(ended.take(LAST_READ)).chain(wanted).collect();
    indices.sort_unstable();
    indices.dedup();
    indices
}

/// Number of ended attempts of a long array that were not read. `read` is the number of those that
/// were.
pub(super) fn unread(job: &Job, no: TaskNo, read: u64) -> u64 {
    if !is_sampled(job, no) {
        return 0;
    }
    // An index without a memory succeeded at its first attempt, or has none.
    let indices = &job.task(no).indices;
    let (mut attempts, mut remembered) = (0, 0);
    for (index, memory) in indices.memories() {
        attempts += u64::from(memory.attempts);
        remembered += u32::from(indices.state(index) == Some(IndexState::Succeeded));
    }
    let first = indices.count(IndexState::Succeeded).saturating_sub(remembered);
    (attempts + u64::from(first)).saturating_sub(read)
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::{Format, load};
    use muster_model::command::{Command, Request, Target};
    use muster_model::ids::JobId;
    use muster_model::jobs::spec_bytes::SpecBytes;
    use muster_model::time::Stamp;
    use muster_state::{Entry, State};

    /// A job of this file in which these tasks were cancelled.
    fn job(file: &str, cancelled: &[u32]) -> Job {
        let (_, checked) = load(file.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job");
        let request = |id: u32| Request { id: format!("r{id}"), user: "ann".to_owned() };
        let mut commands = vec![Command::Submit {
            request: request(u32::MAX),
            spec: SpecBytes::encode(&checked.spec),
            parts: 0,
            forecast_micro_usd: None,
        }];
        commands.extend(cancelled.iter().map(|no| Command::Cancel {
            request: request(*no),
            target: Target { job: JobId(1), task: Some(TaskNo(*no)), index: None },
        }));
        let mut state = State::new();
        for (index, command) in (1..).zip(&commands) {
            state.apply(Entry { index, stamp: Stamp::default(), command });
        }
        state.job(JobId(1)).expect("submitted").clone()
    }

    fn numbers(tasks: &[TaskNo]) -> Vec<u32> {
        tasks.iter().map(|no| no.0).collect()
    }

    #[test]
    fn task_page_lists_the_tasks_in_the_order_of_the_file() {
        let job = job("tasks: {a: {run: x}, b: {run: x}, c: {run: x}, d: {run: x}}", &[1, 3]);
        let page = TaskPage { from: Some(1), ..TaskPage::default() };
        assert_eq!(numbers(&page.order(&job, None)), [1, 2, 3]);
        let cancelled = TaskPage { states: vec!["cancelled".to_owned()], ..TaskPage::default() };
        assert_eq!(numbers(&cancelled.order(&job, None)), [1, 3]);
        assert_eq!(numbers(&TaskPage::default().order(&job, Some(TaskNo(2)))), [2]);
        assert!(TaskPage { failed: true, ..TaskPage::default() }.order(&job, None).is_empty());
        assert_eq!(parts(&job, &[TaskNo(2)], None), [(Some(TaskNo(2)), None)]);
        assert_eq!(parts(&job, &TaskPage::default().order(&job, None), None), [(None, None)]);
    }

    #[test]
    fn task_page_is_not_read_again_for_the_end_of_a_task_that_it_does_not_list() {
        let file = "tasks: {a: {run: x}, b: {run: x}}";
        let (before, after) = (job(file, &[]), job(file, &[1]));
        let is_same = |no| ends(&before, &[TaskNo(no)], None) == ends(&after, &[TaskNo(no)], None);
        assert_eq!([0, 1].map(is_same), [true, false]);
    }

    #[test]
    fn task_page_reads_only_a_part_of_a_long_array() {
        let job = job("tasks: {a: {run: x, array: 0-99999}}", &[0]);
        let wanted = IndexRef::new(JobId(1), TaskNo(0), 7);
        let parts = parts(&job, &[TaskNo(0)], Some(wanted));
        assert_eq!((parts.len(), parts[0]), (LAST_READ + 1, (Some(TaskNo(0)), Some(7))));
        assert_eq!(unread(&job, TaskNo(0), 0), 0, "no index had an attempt");
    }
}
