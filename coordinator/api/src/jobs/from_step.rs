//! `muster rerun --from-step`: which tasks of the new job continue from a checkpoint of the old one.

use super::checkpoints::check_pick;
use super::rerun::refused;
use muster_model::ids::{IndexRef, TaskNo};
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::jobs::job::TaskOutcome;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::stored::constraints::{WORKER_0_3, add_if_missing};
use muster_model::training::checkpoint_name::{CheckpointName, SavePick};
use muster_model::training::guard::Continued;
use muster_model::training::lineage::pick_of;
use muster_node::error::ApiError;
use muster_state::{Job, State};
use std::collections::BTreeSet;

/// Maximum number of steps in an error.
const STEPS_MAX: usize = 30;

/// The checkpoint from which a user lets a rerun continue.
#[derive(Debug, Clone, Copy)]
pub(super) struct StartStep {
    step: u64,
    pick: Option<SavePick>,
    /// The task in its name.
    pub task: Option<TaskNo>,
}

impl StartStep {
    /// From a step, or from the name of a checkpoint of `old`. `None` without both.
    pub fn of(old: &Job, step: Option<u64>, name: Option<CheckpointName>) -> Result<Option<Self>, ApiError> {
        let Some(name) = name else {
            return Ok(step.map(|step| Self { step, pick: None, task: None }));
        };
        let task = name.task.as_deref().and_then(|task| old.spec.find(task));
        let is_own = name.job == old.id.0 && task.is_some() == name.task.is_some();
        match name.step {
            Some(named) if is_own && step.is_none_or(|step| step == named) => {
                Ok(Some(Self { step: named, pick: name.pick, task }))
            }
            _ => Err(refused(
                format!("{name} does not name one step of job {}", old.id),
                format!("copy a name from `muster checkpoint list {}`", old.id),
            )),
        }
    }
}

/// Lets a rerun start from the save that `old` has got, although its step may name another one by now.
fn keep_start(state: &State, old: &Job, from: &mut Continued) {
    let Some((task, position)) = from.task.zip(from.position) else { return };
    let lender = IndexRef::new(from.job, task, position);
    let kept = state.checkpoints(lender);
    let read = kept.iter().find(|it| it.step == from.step && it.readers.contains(&old.id));
    if let Some(read) = read
        && state.rules().names_are_stable()
        && state.named_checkpoint(lender, from.step, from.pick) != Some(read)
    {
        from.pick = Some(pick_of(kept, read));
    }
}

/// Marks the tasks of `spec` that continue from `start`, and adds them to those that run again in any case.
/// Returns warnings.
pub(super) fn continue_from(
    state: &State,
    old: &Job,
    start: Option<StartStep>,
    spec: &mut JobSpec,
    from: &mut BTreeSet<TaskNo>,
) -> Result<Vec<String>, ApiError> {
    // The old job may have continued from yet another one. Only `from_checkpoint` is a part of its file.
    if start.is_some() || spec.from_checkpoint.is_none() {
        spec.from_checkpoint = None;
        spec.commons.iter_mut().for_each(|common| common.process.continues = None);
    }
    let Some(StartStep { step, pick, .. }) = start else {
        let starts = spec.commons.iter_mut().filter_map(|common| common.process.continues.as_deref_mut());
        starts.for_each(|from| keep_start(state, old, from));
        return Ok(Vec::new());
    };
    check_pick(state, pick)?;
    let (tasks, mut warnings) = (select(state, old, step, from)?, Vec::new());
    let of_tasks = tasks.iter().flat_map(|no| state.checkpoints_of(old.id, Some(*no)));
    if let Some(pick) = pick
        && !of_tasks
            .filter(|(_, it)| it.step == step)
            .any(|(_, it)| pick.allows(it.attempt, it.id().revision))
    {
        let why =
            format!("job {} keeps no such checkpoint of step {step} from attempt {}", old.id, pick.attempt);
        return Err(refused(why, format!("copy a name from `muster checkpoint list {}`", old.id)));
    }
    let start_of =
        |at| state.named_checkpoint(at, step, pick).or_else(|| state.named_checkpoint(at, step, None));
    for no in &tasks {
        let (was, is) = (&old.spec.tasks[no.0 as usize], &spec.tasks[no.0 as usize]);
        let (name, count) = (&is.name, is.count());
        if was.array() != is.array() {
            let why = format!("the matrix of {name} changes, so its checkpoints belong to other indices");
            return Err(refused(
                why,
                "keep the parameters of the matrix, or leave out --from-step".to_owned(),
            ));
        }
        if old.spec.saves_in_shared_folder(old.common(*no)) {
            let why = format!(
                "{name} cannot go back to step {step}: its `checkpoint.dir` is on a shared file system, where \
                 Muster copies and restores nothing"
            );
            return Err(refused(why, "remove the later saves there, and leave out --from-step".to_owned()));
        }
        let kept = || {
            let of_step = state.checkpoints_of(old.id, Some(*no)).filter(|(_, it)| it.step == step);
            of_step.filter(|(at, it)| start_of(*at) == Some(*it)).map(|(_, it)| it)
        };
        if !kept().all(Checkpoint::is_stored) {
            let why = format!("checkpoint {step} of {name} is only on workers, and not in the store yet");
            return Err(refused(why, format!("`muster checkpoint list {}` shows those that are", old.id)));
        }
        let without = (count as usize).saturating_sub(kept().count());
        if without > 0 {
            warnings.push(format!(
                "{without} of {count} indices of {name} have no checkpoint {step}, and start from the beginning"
            ));
        }
        if let Some(doubt) = kept().find_map(|it| it.grade.doubt.as_ref()) {
            warnings.push(format!("checkpoint {step} of {name} is doubtful, because {doubt}"));
        }
        if kept().any(|it| !it.protection.mark.not_finite.is_empty()) {
            warnings.push(format!("a metric of {name} was NaN or infinite at checkpoint {step}"));
        }
    }
    spec.edit_tasks(
        |no| tasks.contains(&no).then_some(()),
        |(), common| {
            common.process.continues =
                Some(Box::new(Continued { job: old.id, step, task: None, position: None, pick }));
            add_if_missing(common, WORKER_0_3);
        },
    );
    from.extend(tasks);
    Ok(warnings)
}

/// Of the tasks that keep this step: those in `from`, or else the only one, or the only one without success.
fn select(
    state: &State,
    old: &Job,
    step: u64,
    from: &BTreeSet<TaskNo>,
) -> Result<BTreeSet<TaskNo>, ApiError> {
    let id = old.id;
    // The tasks of a group continue together, and count as its first one.
    let unit = |no: TaskNo| old.spec.group_of(no).map_or(no, |group| group.tasks[0]);
    let units = |tasks: &BTreeSet<TaskNo>| tasks.iter().copied().map(unit).collect::<BTreeSet<TaskNo>>();
    let named = units(from);
    let names_one = state.checkpoints_of(id, None).any(|(at, _)| named.contains(&unit(at.task)));
    let kept =
        || state.checkpoints_of(id, None).filter(|(at, _)| !names_one || named.contains(&unit(at.task)));
    let mut tasks: BTreeSet<TaskNo> =
        kept().filter(|(_, it)| it.step == step).map(|(at, _)| at.task).collect();
    let Some(first) = tasks.first().copied() else {
        let steps: BTreeSet<u64> = kept().map(|(_, it)| it.step).collect();
        if steps.is_empty() {
            let why = format!("job {id} has no checkpoint, so it cannot continue from step {step}");
            return Err(refused(why, "leave out --from-step to start from the beginning".to_owned()));
        }
        let shown: Vec<String> = steps.iter().take(STEPS_MAX).map(u64::to_string).collect();
        let more = if steps.len() > STEPS_MAX { " and more" } else { "" };
        return Err(refused(
            format!("job {id} has no checkpoint of step {step}; kept steps: {}{more}", shown.join(", ")),
            format!("choose a step from `muster checkpoint list {id}`"),
        ));
    };
    if !names_one && units(&tasks).len() > 1 {
        let is_open = |no: &TaskNo| old.task(*no).outcome() != Some(TaskOutcome::Succeeded);
        let open = units(&tasks.iter().copied().filter(is_open).collect());
        tasks.retain(|no| open.contains(&unit(*no)));
        if open.len() != 1 {
            let name = &old.spec.tasks[first.0 as usize].name;
            return Err(refused(
                format!("several tasks of job {id} have a checkpoint of step {step}"),
                format!("name those that continue, as in `--from {name}`"),
            ));
        }
    }
    Ok(tasks)
}
