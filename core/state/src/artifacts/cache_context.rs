//! What the key of a cached task has besides its settings and inputs: the tasks that it needs, the logical
//! date, and the ID of its job. Out of scope: templates, which the leader renders into the key.

use crate::jobs::job::Job;
use crate::store::State;
use muster_model::artifacts::cache_key::Digest;
use muster_model::artifacts::task_artifacts::Publication;
use muster_model::automation::definition::{DefinitionId, Reason};
use muster_model::automation::run_facts::{RunFacts, uses_date};
use muster_model::compat::version::Rules;
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::job_spec::Run;
use std::collections::BTreeSet;

/// Variables with the ID of the job.
const OF_JOB: [&str; 3] = ["MUSTER_JOB_ID", "SLURM_JOB_ID", "SLURM_JOBID"];

impl State {
    /// The digest of the date and the job's ID, as far as the result depends on them. `None` if it does not.
    pub(crate) fn context_digest(&self, job: &Job, no: TaskNo) -> Option<Digest> {
        let task = &job.spec.tasks[no.0 as usize];
        let common = job.common(no);
        if !common.reuse.is_cached || !self.rules().automation_is_exact() {
            return None;
        }
        let commands = [Some(&task.run), common.resume_command()].into_iter().flatten();
        let commands: Vec<String> = commands.map(Run::typed).collect();
        let texts = || commands.iter().chain(common.env.values()).chain(job.spec.env.values());
        let id = texts().any(|text| OF_JOB.iter().any(|name| text.contains(name))).then_some(job.id);
        // A task without inputs has its data from outside, and only the date tells that they have changed.
        let has_inputs = !task.inputs().is_empty() || !common.pinned_inputs().is_empty();
        let dates =
            if has_inputs || texts().any(|text| uses_date(text)) { Vec::new() } else { self.dates_of(job) };
        (id.is_some() || !dates.is_empty()).then(|| Digest::of(&(id, dates)))
    }

    /// The logical time of a job with a schedule, and the dates under which its tasks publish.
    fn dates_of<'a>(&self, job: &'a Job) -> Vec<&'a str> {
        let of_tasks = job.spec.commons.iter().filter_map(|common| common.artifacts.as_deref());
        let mut dates: BTreeSet<&str> =
            of_tasks.flat_map(|it| &it.outputs).filter_map(published_date).collect();
        let run = job.spec.run.as_deref().filter(|run| self.is_scheduled(job, run));
        dates.extend(run.map(|run| run.time.as_str()));
        Vec::from_iter(dates)
    }

    /// A run by hand stands for a date of the schedule too.
    fn is_scheduled(&self, job: &Job, run: &RunFacts) -> bool {
        let Some((name, _)) = run.definition.split_once('@') else { return false };
        let namespace = self.namespace_of_job(job).to_owned();
        let head = self.definitions().heads().get(&DefinitionId { namespace, name: name.to_owned() });
        run.trigger == Reason::Backfill.as_str()
            || head.is_some_and(|head| head.automation.schedule.is_some())
    }
}

/// The alias of a publication if that is a date, or else its whole name if a template puts the date into it.
fn published_date(publication: &Publication) -> Option<&str> {
    let name = publication.name(0)?;
    match name.split_once('@') {
        Some((_, alias)) if RunFacts::parse(alias).is_some() => Some(alias),
        _ => uses_date(&publication.written).then_some(name),
    }
}

/// The jobs that made the results which the task needs and does not read. Such a task may have changed a shared
/// file or a database. An approval without a command passes its own needs on.
pub(super) fn origins(job: &Job, no: TaskNo, rules: Rules) -> Vec<JobId> {
    let task = |no: TaskNo| &job.spec.tasks[no.0 as usize];
    let mut seen: BTreeSet<TaskNo> = task(no).inputs().iter().map(|input| input.task).collect();
    let mut open: Vec<TaskNo> = task(no).needs.iter().rev().map(|need| need.task).collect();
    let mut origins = Vec::new();
    while let Some(parent) = open.pop() {
        if !seen.insert(parent) {
            continue;
        }
        if task(parent).is_only_a_gate() {
            if rules.automation_is_exact() {
                open.extend(task(parent).needs.iter().map(|need| need.task));
            }
        } else if rules.automation_is_exact() && !job.common(parent).reuse.looks_up() {
            // All its indices have run in this job, and there may be a million.
            origins.push(job.id);
        } else {
            let indices = 0..job.task(parent).indices.len();
            origins.extend(indices.map(|i| job.reused_from(parent, i).unwrap_or(job.id)));
        }
    }
    origins
}
