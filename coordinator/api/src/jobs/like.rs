//! `muster run --like`: gives the only task of a job the code, inputs, software, variables and resources of
//! another task. What the new job states itself stays. It never gets the other's outputs, publications or
//! checkpoint folder, so that a shell cannot change that job's results.

use super::enter::check_owner;
use super::rerun::refused;
use crate::service::Service;
use muster_expr::template::Renderer;
use muster_job_file::{JobFile, ResourcesFile};
use muster_model::artifacts::artifact::InputOrder;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::task_artifacts::PinnedInput;
use muster_model::command::Target;
use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::job_spec::{ArraySpec, IndexRange, Indices, JobSpec, TaskCommon};
use muster_model::values::plain_text::escape;
use muster_node::error::ApiError;
use muster_node::store::tree_objects::renew;
use muster_security::access::call;
use muster_state::{Job, State};

/// Maximum number of indices or ranks whose outputs become one input.
const PARTS_MAX: usize = 1_000;
/// Stands for the ID of the new job while templates are rendered, because a variable such as
/// `/shared/runs/{{ job.id }}` must not lead to the folder of the other job.
const NEW_JOB: JobId = JobId(7_391_826_450_918_273);

/// The inputs of the other task. They are pinned already, so they join the job after its own.
pub(super) struct BorrowedInputs {
    namespace: String,
    pinned: Vec<PinnedInput>,
    /// Those from tasks of the same job, each with the name of its output.
    of_siblings: Vec<(String, InputOrder)>,
}

impl Service {
    /// Copies all but the inputs of the task `name` into `spec`, which was resolved from `file`.
    ///
    /// # Errors
    /// The caller may not enter that task, the name fits several, or the store has lost its files.
    pub(super) async fn borrow_settings(
        &self,
        name: &str,
        file: &JobFile,
        spec: &mut JobSpec,
    ) -> Result<BorrowedInputs, ApiError> {
        if spec.tasks.len() != 1 || spec.workdir.is_some() {
            return Err(ApiError::BadRequest("a job with `like` has one task and no workdir".to_owned()));
        }
        let found = self.find(name).await?;
        let inputs = self.forward.read(|state| -> Result<BorrowedInputs, ApiError> {
            let job = found.job(state)?;
            check_owner(found.rows(state), job)?;
            let at = only_index(job, &found.target)?;
            choose_queue(state, job, file, spec)?;
            copy_task(job, at, file, spec)?;
            Ok(inputs_of(state, job, at))
        })?;
        if let Some(workdir) = spec.workdir
            && !renew(&self.store, workdir).await?
        {
            let why = format!("the store no longer has the files of job {}", found.target.job);
            return Err(refused(why, "ship them again with `muster run --here`".to_owned()));
        }
        Ok(inputs)
    }

    /// Adds the inputs for which the job has none of its own.
    ///
    /// # Errors
    /// The store fails.
    pub(super) async fn borrow_inputs(
        &self,
        inputs: BorrowedInputs,
        spec: &mut JobSpec,
    ) -> Result<(), ApiError> {
        let BorrowedInputs { namespace, mut pinned, of_siblings } = inputs;
        for (reference, order) in of_siblings {
            let Some(manifest) = self.as_one_tree(&order).await? else {
                let why = format!("is not in the store, or has over {PARTS_MAX} parts");
                call::warn(format!("the input {} is left out: {reference} {why}", order.name));
                continue;
            };
            pinned.push(PinnedInput {
                name: order.name,
                written: reference.clone(),
                source: reference.clone(),
                reference,
                digest: manifest.to_string(),
                ..PinnedInput::default()
            });
        }
        let common = &mut spec.commons[spec.tasks[0].common as usize];
        pinned.retain(|input| common.pinned_inputs().iter().all(|own| own.name != input.name));
        if !pinned.is_empty() {
            let artifacts = common.artifacts.get_or_insert_default();
            artifacts.namespace = namespace;
            artifacts.inputs.extend(pinned);
        }
        Ok(())
    }

    /// The manifest of what a worker would place for this input. `None` if it is not there, or too large.
    async fn as_one_tree(&self, order: &InputOrder) -> Result<Option<BlobId>, ApiError> {
        if !(1..=PARTS_MAX).contains(&order.manifests.len()) {
            return Ok(None);
        }
        for (_, manifest) in &order.manifests {
            if !renew(&self.store, *manifest).await? {
                return Ok(None);
            }
        }
        match order.manifests.as_slice() {
            [(_, only)] if !order.from_array => Ok(Some(*only)),
            parts => self.store_side_by_side(parts).await.map(Some),
        }
    }
}

/// The index that a name means. Of an array without an index, that is the first one.
fn only_index(job: &Job, target: &Target) -> Result<IndexRef, ApiError> {
    let tasks = &job.spec.tasks;
    let task = match target.task {
        Some(task) => task,
        None if tasks.len() == 1 => TaskNo(0),
        None => {
            let names: Vec<String> =
                tasks.iter().take(10).map(|task| format!("{}.{}", job.id, task.name)).collect();
            let why = format!("job {} has {} tasks", job.id, tasks.len());
            return Err(refused(why, format!("name one: {}", names.join(", "))));
        }
    };
    let chosen = &tasks[task.0 as usize];
    if let (None, Some(first)) = (target.index, chosen.array().and_then(|array| array.index(0))) {
        call::warn(format!("{}.{} is an array, so the job is like its index {first}", job.id, chosen.name));
    }
    Ok(IndexRef::new(job.id, task, target.index.unwrap_or(0)))
}

/// The job stays in the namespace of the other one, whose files and secrets it gets.
fn choose_queue(state: &State, other: &Job, file: &JobFile, spec: &mut JobSpec) -> Result<(), ApiError> {
    if file.queue.is_none() {
        spec.queue.clone_from(&other.spec.queue);
        if file.priority.is_none() {
            spec.priority = other.spec.priority;
            spec.has_imposed_priority = other.spec.has_imposed_priority;
        }
    }
    let namespace = state.namespace_of_job(other);
    if state.access().namespace_of(&spec.queue) == namespace {
        return Ok(());
    }
    let why = format!("job {} is in namespace {namespace:?}, and queue {:?} is not", other.id, spec.queue);
    Err(refused(why, "leave out --queue, or name a queue of that namespace".to_owned()))
}

fn copy_task(job: &Job, at: IndexRef, file: &JobFile, spec: &mut JobSpec) -> Result<(), ApiError> {
    let other = &job.spec;
    let theirs = job.common(at.task);
    let rendered = Renderer::new().render(other, NEW_JOB, at.task, at.index);
    let rendered = rendered.map_err(|error| ApiError::BadRequest(error.to_string()))?;
    let as_template = |text: &str| escape(text).replace(&NEW_JOB.to_string(), "{{ job.id }}");
    // 1. The code.
    spec.directory.clone_from(&other.directory);
    if other.directory.is_none() {
        spec.workdir = other.workdir;
        spec.code.clone_from(&other.code);
        spec.ignore.clone_from(&other.ignore);
    }
    if other.is_batch() {
        call::warn(format!(
            "job {} is a batch job; the new one lacks the variables of its submitter",
            job.id
        ));
    }
    spec.compat_slurm = other.compat_slurm && !other.is_batch();
    // The cost counts for the same team. The labels of a replica would make the job a part of its service.
    if other.replica.is_none() {
        for (name, value) in &other.labels {
            spec.labels.entry(name.clone()).or_insert_with(|| value.clone());
        }
    }
    let own = &mut spec.commons[spec.tasks[0].common as usize];
    own.reuse.code.clone_from(&theirs.reuse.code);
    own.process.start.clone_from(&theirs.process.start);
    // 2. The variables.
    for (name, value) in rendered.env {
        own.env.entry(name).or_insert_with(|| as_template(&value));
    }
    copy_secrets(theirs, own);
    if let Some(first) = other.task(at.task).and_then(|task| task.array()?.index(at.index)) {
        // A worker sets `MUSTER_INDEX` only in an array, so the task is one with this index alone.
        let indices = Indices::Ranges(vec![IndexRange { first, count: 1, step: 1 }]);
        spec.tasks[0].extra.get_or_insert_default().array =
            Some(ArraySpec { count: 1, indices, max_running: None });
    }
    // 3. The software.
    own.process.packages.clone_from(&theirs.process.packages);
    own.process.selection.clone_from(&theirs.process.selection);
    if let (None, Some(mut container)) = (&own.process.container, rendered.container) {
        let paths = container.mounts.iter_mut().flat_map(|mount| [&mut mount.source, &mut mount.target]);
        for text in paths.chain([&mut container.image]) {
            *text = as_template(text);
        }
        own.process.container = Some(Box::new(container));
    }
    // 4. The resources of one of its workers.
    let stated = file.tasks.0.first().and_then(|(_, task)| task.resources.as_deref());
    copy_resources(theirs, stated.unwrap_or(&ResourcesFile::default()), own);
    Ok(())
}

fn copy_secrets(theirs: &TaskCommon, own: &mut TaskCommon) {
    for (name, form) in &theirs.process.secrets {
        if own.process.secrets.contains_key(name) {
            continue;
        }
        own.process.secrets.insert(name.clone(), *form);
        own.process
            .secret_sources
            .extend(theirs.process.secret_sources.get(name).map(|from| (name.clone(), from.clone())));
    }
}

fn copy_resources(theirs: &TaskCommon, stated: &ResourcesFile, own: &mut TaskCommon) {
    if stated.cpus.is_none() {
        own.resources.cpu_milli = theirs.resources.cpu_milli;
        own.process.has_stated_cpus = theirs.process.has_stated_cpus;
    }
    if stated.memory.is_none() {
        own.resources.memory = theirs.resources.memory;
    }
    if stated.disk.is_none() {
        own.resources.disk = theirs.resources.disk;
    }
    if stated.gpus.is_none() {
        own.resources.gpus.clone_from(&theirs.resources.gpus);
    }
    let more: Vec<String> =
        theirs.constraints.iter().filter(|it| !own.constraints.contains(it)).cloned().collect();
    own.constraints.extend(more);
}

fn inputs_of(state: &State, job: &Job, at: IndexRef) -> BorrowedInputs {
    let tasks = &job.spec.tasks;
    let of_siblings = tasks[at.task.0 as usize].inputs().iter().map(|input| {
        let reference = format!("{}.{}.{}", job.id, tasks[input.task.0 as usize].name, input.output);
        (reference, job.input_of_index(at, input))
    });
    // The new job has neither the parameters nor the date of the templates.
    let fixed = |input: &PinnedInput| PinnedInput { written: escape(&input.source), ..input.clone() };
    BorrowedInputs {
        namespace: state.namespace_of_job(job).to_owned(),
        pinned: job.common(at.task).pinned_inputs().iter().map(fixed).collect(),
        of_siblings: of_siblings.collect(),
    }
}
