//! The settings of a batch job that depend on the cluster: its partition, its queue, whole workers, and the
//! number of workers for its tasks. The member that takes the submission resolves them once.

use crate::batch_partitions::check_partitions;
use crate::explain::blocker::broken_constraints;
use crate::workers::feasible::{Shortfall, fits_empty};
use muster_expr::expr::Expressions;
use muster_model::access::grants::Role;
use muster_model::jobs::batch::{Batch, UNLIMITED_TIME};
use muster_model::jobs::directory::{ACCOUNTS_LABEL, IN_PARTITION, SHARES};
use muster_model::jobs::gang::{Gang, RANKS_MAX};
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::jobs::warning::SpecWarning;
use muster_model::training::components::Component;
use muster_model::values::duration::Millis;
use muster_model::workers::resources::{GpuAmount, GpuRequest, Resources, model_matches};
use muster_model::workers::worker::{WorkerSpec, WorkerState};
use muster_state::State;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Workers whose memory differs by less than this part count as equal.
const MEMORY_PART: u64 = 20;
/// The time of a job without a limit.
const UNLIMITED_MS: u64 = u64::MAX;

/// What stands between the expression of a constraint and the option from which it follows. It begins a comment, so
/// members of each release can evaluate the constraint.
const BEFORE_OPTION: &str = " // from ";
const ALL_CPUS: &str = "--exclusive";
const ALL_MEMORY: &str = "--mem=0";

/// The option of `sbatch` for which this constraint excludes larger workers. `None` for other constraints.
pub(crate) fn sizing_option(constraint: &str) -> Option<&'static str> {
    let (_, written) = constraint.rsplit_once(BEFORE_OPTION)?;
    [ALL_CPUS, ALL_MEMORY].into_iter().find(|option| *option == written)
}

/// The workers, and the machines that pools can add.
pub(crate) fn machines(state: &State) -> impl Iterator<Item = &WorkerSpec> {
    let pools = state.fleet().pools.values().filter(|pool| pool.max > 0);
    state.workers().map(|worker| &worker.spec).chain(pools.filter_map(|pool| pool.template.as_deref()))
}

/// The machines that satisfy one constraint, or all of a task.
fn allowed(state: &State, constraints: Vec<String>) -> impl Iterator<Item = &WorkerSpec> {
    let (common, mut expressions) = (TaskCommon { constraints, ..TaskCommon::default() }, Expressions::new());
    machines(state).filter(move |machine| broken_constraints(machine, &common, &mut expressions).is_empty())
}

/// Whether workers may join of which nothing is known yet.
fn may_grow(state: &State) -> bool {
    state.workers().next().is_none() || state.fleet().pools.values().any(|pool| pool.max > 0)
}

/// Checks that a worker shares each `checkpoint.dir` with an absolute path.
fn check_checkpoint_dirs(state: &State, spec: &JobSpec) -> Result<(), Shortfall> {
    let constraints = spec.commons.iter().flat_map(|common| &common.constraints);
    let dirs = constraints.filter_map(|text| text.strip_prefix(SHARES));
    let is_unshared = |dir: &&str| allowed(state, vec![format!("{SHARES}{dir}")]).next().is_none();
    match dirs.filter(|dir| spec.directory.as_deref() != Some(dir) && !may_grow(state)).find(is_unshared) {
        None => Ok(()),
        Some(dir) => Err(Shortfall {
            message: format!("`checkpoint.dir` is in {dir}, but no worker shares this directory"),
            hint: "name a relative folder, such as `out`, which Muster stores and restores; or use a shared \
                   file system, and list it in `worker.shared`"
                .to_owned(),
        }),
    }
}

/// Checks that a worker shares the directory of a job, and those of its checkpoints.
///
/// # Errors
/// None does, and no pool can add one. Never without workers, because some may join later.
pub fn check_directory(state: &State, spec: &JobSpec) -> Result<(), Shortfall> {
    check_checkpoint_dirs(state, spec)?;
    let Some(directory) = spec.directory.clone() else { return Ok(()) };
    if may_grow(state) || allowed(state, vec![format!("{SHARES}{directory}")]).next().is_some() {
        return Ok(());
    }
    let ship = if spec.is_batch() {
        "run `muster submit --compat slurm --workdir . SCRIPT`"
    } else {
        "use `workdir`"
    };
    Err(Shortfall {
        message: format!("the job starts in {directory}, but no worker shares this directory"),
        hint: format!(
            "use a directory on a shared file system, list it in `worker.shared`, or {ship} to ship a copy"
        ),
    })
}

/// Checks that a worker with the directory of a batch job may have a Unix account for `user`. Only that worker knows
/// whether the account exists.
fn check_account(state: &State, spec: &JobSpec, user: &str) -> Result<(), Shortfall> {
    let Some(directory) = spec.directory.clone().filter(|_| !may_grow(state)) else { return Ok(()) };
    let may_have = |worker: &WorkerSpec| {
        let users = worker.labels.get(ACCOUNTS_LABEL);
        users.is_none_or(|users| users.lines().any(|own| own == user || own == "*"))
    };
    let mut sharing = allowed(state, vec![format!("{SHARES}{directory}")]).peekable();
    if sharing.peek().is_none() || sharing.any(may_have) {
        return Ok(());
    }
    Err(Shortfall {
        message: format!(
            "the script starts in {directory} as the Unix account of user {user:?}, but no worker has one for this user"
        ),
        hint: "add the user to `isolation.accounts` of the workers and restart them, or ship a copy with \
               `muster submit --compat slurm --workdir . SCRIPT`"
            .to_owned(),
    })
}

/// Puts a job without a queue into the first one that its partitions, its QOS or its account name. Returns a
/// warning for each of these options that names only other queues.
fn select_queue(state: &State, batch: &Batch, spec: &mut JobSpec) -> Vec<SpecWarning> {
    let mut warnings = Vec::new();
    let mut is_selected = spec.queue != "default";
    for (option, names) in [("partition", &batch.partition), ("qos", &batch.qos), ("account", &batch.account)]
    {
        let Some(names) = names.as_deref() else { continue };
        let Some(queue) =
            names.split(',').find(|name| is_queue(state, name) || is_of_team(state, name, batch))
        else {
            continue;
        };
        if !is_selected {
            queue.clone_into(&mut spec.queue);
            is_selected = spec.queue != "default";
        } else if !names.split(',').any(|name| name == spec.queue || name == "default") {
            let message = format!(
                "--{option}={names} does not select the queue {queue}, because the job already has the queue {}",
                spec.queue
            );
            warnings.push(SpecWarning { field: format!("slurm.{option}"), message });
        }
    }
    warnings
}

pub(crate) fn is_queue(state: &State, name: &str) -> bool {
    state.queue_settings().specs().get(name).is_some()
}

/// Whether the name is a queue that only has a namespace. Users of other ones may mean an account with that name.
fn is_of_team(state: &State, name: &str, batch: &Batch) -> bool {
    let grants = state.access().grants_of(batch.owner.as_deref().unwrap_or_default());
    state
        .access()
        .namespaces()
        .get(name)
        .is_some_and(|namespace| grants.is_empty() || Role::highest(&grants, namespace).is_some())
}

/// Whether one of these partitions is a pool or has workers.
fn has_machines(state: &State, names: &str) -> bool {
    names.split(',').any(|name| state.fleet().pools.contains_key(name))
        || allowed(state, vec![format!("{IN_PARTITION}{names}")]).next().is_some()
}

/// The maximum time of a partition, if it is below `time_ms`.
fn exceeded_limit_ms(state: &State, partition: &str, time_ms: u64) -> Option<u64> {
    state.queue_settings().specs().time_limits(partition).max_ms.filter(|max_ms| time_ms > *max_ms)
}

/// Removes the partitions that do not allow this time. If none does, all stay, and the queue refuses the job.
fn narrow_partitions(state: &State, batch: &mut Batch, time_ms: u64) {
    let names = batch.partition.iter().flat_map(|names| names.split(','));
    let left: Vec<&str> = names.filter(|name| exceeded_limit_ms(state, name, time_ms).is_none()).collect();
    // Unknown names alone would allow all workers.
    if left.iter().any(|name| is_queue(state, name) || has_machines(state, name)) {
        batch.partition = Some(left.join(","));
    }
}

/// If no partition allows this time, begins the list with the longest, so that the refusal names its maximum.
fn prefer_longest(state: &State, batch: &mut Batch, time_ms: u64) {
    let Some(written) = batch.partition.clone().filter(|_| time_ms != UNLIMITED_MS) else { return };
    let mut names: Vec<&str> = written.split(',').collect();
    let limits = names.iter().map(|name| exceeded_limit_ms(state, name, time_ms));
    if let Some((at, Some(_))) = limits.enumerate().min_by_key(|(_, max_ms)| Reverse(*max_ms)) {
        names.swap(0, at);
        batch.partition = Some(names.join(","));
    }
}

/// Selects the partitions that allow the time of a job, and its queue. Returns the warnings of [`select_queue`].
fn select_partitions(state: &State, batch: &mut Batch, spec: &mut JobSpec) -> Vec<SpecWarning> {
    let stated_ms = spec.commons.first().and_then(|common| {
        let is_unlimited = common.process.has_no_end || common.env.contains_key(UNLIMITED_TIME);
        common.timeout_ms.or(is_unlimited.then_some(UNLIMITED_MS))
    });
    if let Some(time_ms) = stated_ms {
        narrow_partitions(state, batch, time_ms);
        prefer_longest(state, batch, time_ms);
        return select_queue(state, batch, spec);
    }
    // Here the time follows from the queue.
    let warnings = select_queue(state, batch, spec);
    let default_ms = state.queue_settings().specs().time_limits(&spec.queue).default_ms;
    narrow_partitions(state, batch, default_ms.unwrap_or(UNLIMITED_MS));
    warnings
}

/// Checks a new time limit of a job with a list of partitions. Its queue only knows the maximum of one of them.
///
/// # Errors
/// The limit grows beyond the maximum of another one.
pub fn check_partition_times(
    state: &State,
    spec: &JobSpec,
    timeout_ms: Option<u64>,
) -> Result<(), Shortfall> {
    let time_ms = timeout_ms.unwrap_or(UNLIMITED_MS);
    let grows = spec.commons.iter().any(|common| common.timeout_ms.is_some_and(|old_ms| time_ms > old_ms));
    let names = spec.batch.as_deref().and_then(|batch| batch.partition.as_deref());
    let Some(names) = names.filter(|names| grows && names.contains(',')) else { return Ok(()) };
    for name in names.split(',').filter(|name| *name != spec.queue) {
        if let Some(max_ms) = exceeded_limit_ms(state, name, time_ms) {
            return Err(Shortfall {
                message: format!("the job can use partition {name}, which allows at most {}", Millis(max_ms)),
                hint:
                    "before it starts, run `scontrol update JobId=ID Partition=NAME` with a partition that \
                       allows the time; later, ask an operator"
                        .to_owned(),
            });
        }
    }
    Ok(())
}

/// Completes a batch job of `user`, and returns warnings. Other jobs stay as they are.
///
/// # Errors
/// The job asks for whole workers, and there is none that could run it, or no worker has a Unix account for `user`,
/// or a partition is unknown, or its segment does not divide it.
pub fn resolve_batch(state: &State, spec: &mut JobSpec, user: &str) -> Result<Vec<SpecWarning>, Shortfall> {
    let Some(mut batch) = spec.batch.clone() else { return Ok(Vec::new()) };
    batch.owner = Some(user.to_owned());
    check_partitions(state, &batch, &spec.queue, user)?;
    check_account(state, spec, user)?;
    let has_queue = spec.queue != "default";
    let mut warnings = select_partitions(state, &mut batch, spec);
    for (offset, component) in (1..).zip(&batch.components) {
        let selected = select_queue(state, &component.over(&batch), spec);
        match selected.iter().find(|warning| !warnings.contains(warning)) {
            Some(other) if !has_queue => return Err(other_queue(offset, component, other)),
            other => warnings.extend(other.cloned()),
        }
    }
    spec.batch = Some(batch.clone());
    // The tasks of components with equal requests share their settings, but may differ in the rest.
    if spec.is_heterogeneous() {
        spec.commons = spec.tasks.iter().map(|task| spec.common(task).clone()).collect();
        (0..).zip(&mut spec.tasks).for_each(|(offset, task)| task.common = offset);
    }
    let further = batch.components.iter().map(|component| component.over(&batch));
    for (own, common) in std::iter::once(Batch::clone(&batch)).chain(further).zip(&mut spec.commons) {
        for warning in resolve_task(state, &own, common, &spec.queue)? {
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
    }
    Ok(warnings)
}

/// The refusal of a component whose options name another queue than those of an earlier one.
fn other_queue(offset: u32, component: &Component, conflict: &SpecWarning) -> Shortfall {
    let line = component.line.map(|line| format!("line {line}: ")).unwrap_or_default();
    Shortfall {
        message: format!("{line}component {offset}: {}", conflict.message),
        hint: "all components run in one queue; name the same one in each, or choose it with `#MUSTER --queue NAME`"
            .to_owned(),
    }
}

/// Completes the task of a batch job in `queue`, or that of one component, and returns warnings.
fn resolve_task(
    state: &State,
    batch: &Batch,
    common: &mut TaskCommon,
    queue: &str,
) -> Result<Vec<SpecWarning>, Shortfall> {
    let mut warnings = Vec::new();
    if let Some(names) = &batch.partition {
        if has_machines(state, names) {
            common.constraints.push(format!("{IN_PARTITION}{names}"));
        } else if !names.split(',').any(|name| name == queue || is_queue(state, name)) {
            let message = format!(
                "--partition={names} is ignored: no pool and no queue has this name, and no worker has it in its \
                 label `partition`"
            );
            warnings.push(SpecWarning { field: "slurm.partition".to_owned(), message });
        }
    }
    if batch.spreads || batch.exclusive || batch.all_memory {
        let workers: Vec<&WorkerSpec> = allowed(state, common.constraints.clone()).collect();
        if batch.spreads && common.gang.is_none() {
            let segment = crate::batch_segment::size(state.fabric(), &common.env).unwrap_or(1);
            spread(batch, common, &workers, segment);
        }
        if batch.exclusive || batch.all_memory {
            take_whole(state, batch, common, &workers)?;
        }
    }
    warnings.extend(crate::batch_segment::bind(state.fabric(), &mut common.env, common.gang.as_deref_mut())?);
    Ok(warnings)
}

/// Uses the smallest number of workers that have room for the tasks, in whole segments or within one.
fn spread(batch: &Batch, common: &mut TaskCommon, workers: &[&WorkerSpec], segment: u32) {
    let tasks = u64::from(batch.tasks(1)).max(1);
    let part = |count: u32| {
        let of = |all: u64| all.div_ceil(tasks).saturating_mul(tasks.div_ceil(count.into()));
        let mut resources =
            Resources { cpu_milli: of(common.resources.cpu_milli), ..common.resources.clone() };
        if batch.spreads_memory {
            resources.memory = of(resources.memory);
        }
        if let Some(GpuRequest { amount: GpuAmount::Whole(gpus), .. }) = &mut resources.gpus
            && batch.spreads_gpus
        {
            *gpus = gpus
                .div_ceil(count)
                .max(u32::try_from(tasks.div_ceil(count.into()) * (u64::from(*gpus) / tasks)).unwrap_or(0));
        }
        (count, if count == 1 { common.resources.clone() } else { resources })
    };
    let fits = |(_, resources): &(u32, Resources)| workers.iter().any(|worker| fits_empty(resources, worker));
    let counts = 1..=batch.tasks(1).min(RANKS_MAX);
    let whole = counts.clone().filter(|count| *count < segment || count.is_multiple_of(segment));
    // If only another number fits, the refusal names the segment.
    if let Some((count @ 2.., resources)) = whole.chain(counts.filter(|_| segment > 1)).map(part).find(fits) {
        common.resources = resources;
        common.gang = Some(Box::new(Gang { min: count, max: count, ..Gang::default() }));
    }
}

/// Whether so many of these machines are in service, or a pool can add them.
fn has_enough(state: &State, machines: &[&WorkerSpec], count: u32) -> bool {
    let names: BTreeSet<&str> = machines.iter().map(|machine| machine.name.as_str()).collect();
    let ready = state.workers().filter(|worker| worker.state == WorkerState::Ready);
    let mut templates = state.fleet().pools.values().filter_map(|pool| pool.template.as_deref());
    ready.filter(|worker| names.contains(worker.spec.name.as_str())).count() >= count as usize
        || templates.any(|template| machines.contains(&template))
}

/// Requests all of a worker of the most frequent size, and excludes larger ones.
fn take_whole(
    state: &State,
    batch: &Batch,
    common: &mut TaskCommon,
    workers: &[&WorkerSpec],
) -> Result<(), Shortfall> {
    let mut sizes: BTreeMap<(usize, u64), Vec<&WorkerSpec>> = BTreeMap::new();
    for worker in workers.iter().filter(|worker| fits_empty(&common.resources, worker)) {
        sizes.entry((worker.devices.len(), worker.cpu_milli)).or_default().push(worker);
    }
    // A job without GPUs does not block any if enough other workers are in service.
    let best = sizes.into_iter().max_by_key(|(size, all)| {
        (has_enough(state, all, common.ranks()), size.0 == 0, all.len(), Reverse(*size))
    });
    let Some(((devices, cpu_milli), mut all)) = best else {
        return Err(Shortfall {
            message: "the job asks for whole workers, but the cluster has none that could run it".to_owned(),
            hint: "ask for less, or write --cpus-per-task and --mem instead of --exclusive and --mem=0"
                .to_owned(),
        });
    };
    let resources = &mut common.resources;
    if batch.exclusive {
        resources.cpu_milli = cpu_milli;
        common.process.has_stated_cpus = true;
        common
            .constraints
            .push(format!("worker.cpus <= {}{BEFORE_OPTION}{ALL_CPUS}", cpu_milli.div_ceil(1_000)));
        // As on Slurm, the job also gets GPUs that it has not asked for.
        if devices > 0 && all.iter().flat_map(|worker| &worker.devices).all(|one| one.mig.is_none()) {
            resources.gpus.get_or_insert_with(GpuRequest::default);
        }
        if let Some(GpuRequest { amount: GpuAmount::Whole(count), model, .. }) = &mut resources.gpus {
            let is_wanted =
                |own: &str| model.is_empty() || model.iter().any(|wanted| model_matches(wanted, own));
            let is_uniform = |worker: &&WorkerSpec| {
                worker.devices.iter().all(|one| one.mig.is_none() && is_wanted(one.full_name()))
            };
            if all.iter().all(is_uniform) {
                *count = u32::try_from(devices).unwrap_or(*count);
            }
        }
    }
    if batch.all_memory {
        all.sort_by_key(|worker| worker.memory);
        let usual = all.get(all.len() / 2).map_or(0, |worker| worker.memory);
        let least = all.iter().map(|worker| worker.memory).find(|own| *own >= usual - usual / MEMORY_PART);
        resources.memory = least.unwrap_or(usual);
        common
            .constraints
            .push(format!("worker.memory <= {}{BEFORE_OPTION}{ALL_MEMORY}", usual + usual / MEMORY_PART));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::command::Command;
    use muster_model::ids::WorkerId;
    use muster_state::test_state::{TestState, worker_spec};

    #[test]
    fn sbatch_tasks_spread_over_whole_segments() {
        let worker = worker_spec("w", 2, 0);
        let batch = Batch { ntasks: Some(6), ..Batch::default() };
        for (segment, expected) in [(1, 3), (2, 4), (16, 3)] {
            let mut common = TaskCommon::default();
            common.resources.cpu_milli = 3 * worker.cpu_milli;
            spread(&batch, &mut common, &[&worker], segment);
            assert_eq!(common.gang.expect("a gang").min, expected);
        }
    }

    #[test]
    fn sbatch_exclusive_takes_gpus_only_if_too_few_other_workers_are_in_service() {
        let gpus_taken = |test: &TestState, ranks: u32| {
            let gang = Gang { min: ranks, max: ranks, ..Gang::default() };
            let mut common = TaskCommon { gang: Some(Box::new(gang)), ..TaskCommon::default() };
            let batch = Batch { exclusive: true, ..Batch::default() };
            resolve_task(&test.state, &batch, &mut common, "default").expect("a size");
            assert_eq!(sizing_option(&common.constraints[0]), Some(ALL_CPUS));
            assert_eq!(allowed(&test.state, common.constraints.clone()).count(), 5);
            common.resources.gpu_count()
        };
        let mut test = TestState::new();
        for (name, gpus) in [("x1", 0), ("x2", 0), ("w1", 4), ("w2", 4), ("w3", 4)] {
            test.register(name, gpus, "a", &[]);
        }
        assert_eq!([2, 3].map(|ranks| gpus_taken(&test, ranks)), [0, 4]);
        let request = test.request();
        test.apply(Command::Drain { request, worker: WorkerId(1), deadline_ms: None, reason: String::new() });
        assert_eq!(gpus_taken(&test, 2), 4);
    }
}
