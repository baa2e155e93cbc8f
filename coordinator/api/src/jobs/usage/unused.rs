//! Tasks that have used little of their GPUs or their memory.

use super::{Ran, enough, ranks_of};
use crate::access::visible::sees_job;
use crate::service::Service;
use muster_documents::{MeanPeakDoc, MeasuredDoc, UnusedDoc, UnusedTaskDoc, UsageSummaryDoc};
use muster_model::command::Target;
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::usage::MEASURED_FROM_MS;
use muster_model::sort::Order;
use muster_model::time::Stamp;
use muster_model::workers::resources::{GpuAmount, Resources};
use muster_node::error::ApiError;
use muster_state::Job;
use muster_storage::util::clock::wall_ms;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A report examines the newest jobs until it has reached one of these numbers of jobs and of attempts.
const JOBS_MAX: usize = 1_000;
const ATTEMPTS_MAX: usize = 10_000;
/// Of each task, only this number of attempts is read: the longest ones.
const OF_TASK_MAX: usize = 1_000;

impl Service {
    /// `muster cost report --unused`: tasks of the newest jobs whose request was larger than their use.
    ///
    /// # Errors
    /// The store cannot be read, or there is no leader.
    pub async fn unused(&self) -> Result<UnusedDoc, ApiError> {
        self.forward.catch_up().await?;
        let now = wall_ms();
        let is_long = |started: Option<Stamp>, ended: i64| {
            started.is_some_and(|started| ended - started.wall.0 >= MEASURED_FROM_MS as i64)
        };
        let mut ids: Vec<JobId> = self.forward.read(|state| {
            let in_memory = state.jobs().rev().filter(|job| {
                is_long(job.started, job.ended.map_or(now, |ended| ended.wall.0)) && sees_job(state, job.id)
            });
            let archived = state.archived().iter().rev();
            let archived =
                archived.filter(|(id, job)| is_long(job.started, job.ended.wall.0) && sees_job(state, **id));
            let archived = archived.map(|(id, _)| *id).take(JOBS_MAX + 1);
            in_memory.map(|job| job.id).take(JOBS_MAX + 1).chain(archived).collect()
        });
        ids.sort_unstable_by_key(|id| Reverse(*id));
        let (mut doc, mut attempts) = (UnusedDoc::default(), 0);
        for (examined, id) in ids.into_iter().enumerate() {
            if examined >= JOBS_MAX || attempts >= ATTEMPTS_MAX {
                doc.more = true;
                break;
            }
            attempts += self.examine(id, &mut doc.tasks).await?;
            doc.jobs_examined += 1;
        }
        let spare = |task: &UnusedTaskDoc| task.enough_memory.map_or(0, |enough| task.memory - enough);
        let waiting = |task: &UnusedTaskDoc| task.waiting_gpu_seconds.unwrap_or(0.0);
        doc.tasks.order_by(|a, b| {
            let by_time = b.unused_gpu_seconds.total_cmp(&a.unused_gpu_seconds);
            by_time.then(waiting(b).total_cmp(&waiting(a))).then(spare(b).cmp(&spare(a)))
        });
        Ok(doc)
    }

    /// Adds the tasks of one job to `found`. Returns the number of attempts that were read.
    async fn examine(&self, id: JobId, found: &mut Vec<UnusedTaskDoc>) -> Result<usize, ApiError> {
        let facts = |job: &Job| (job.spec.clone(), job.user.clone());
        let (spec, user) = match self.forward.read(|state| state.job(id).map(facts)) {
            Some(known) => known,
            None => match self.archived(id).await? {
                Some(past) => facts(past.job()),
                None => return Ok(0),
            },
        };
        let can_shrink = |resources: &Resources| resources.memory > 0 || whole_gpus(resources) > 0;
        if !spec.tasks.iter().any(|task| can_shrink(&spec.common(task).resources)) {
            return Ok(0);
        }
        let mut tasks: BTreeMap<TaskNo, Vec<Ran>> = BTreeMap::new();
        for ran in self.ran(Target { job: id, task: None, index: None }, usize::MAX).await? {
            tasks.entry(ran.at.task).or_default().push(ran);
        }
        let mut count = 0;
        for (number, mut ran) in tasks {
            let Some(task) = spec.task(number) else { continue };
            let mut resources = spec.common(task).resources.clone();
            if ran.iter().any(|ran| ran.cause == Some(Cause::Oom)) {
                resources.memory = 0;
            }
            ran.retain(|ran| ran.ms >= MEASURED_FROM_MS && !has_crashed(ran) && can_shrink(&resources));
            ran.order_by_key(|ran| Reverse(ran.ms));
            ran.truncate(OF_TASK_MAX);
            let ranks = ranks_of(&ran);
            count += ranks.len();
            let read = self.measured_of(ranks, None).await?;
            let common = spec.common(task);
            // The ranks of a gang or a group are only idle together, which their samples do not show.
            let is_alone = common.group.is_none() && read.iter().all(|((ran, _), _)| ran.ranks == 1);
            let idle_ms = read.iter().filter_map(|(_, measured)| measured.summary.idle_gpu_ms);
            let idle_ms = if is_alone { idle_ms.reduce(u64::saturating_add) } else { None };
            // A model that is loaded and waits for its peers or for requests needs its GPU.
            let may_wait = !is_alone || spec.replica.is_some();
            if may_wait && read.iter().any(|(_, measured)| enough::holds_data_at_rest(&measured.summary)) {
                continue;
            }
            found.extend(compared(&resources, &read, idle_ms).map(|figures| UnusedTaskDoc {
                job: id.0,
                name: spec.name.clone(),
                user: user.clone(),
                queue: spec.queue.clone(),
                task: task.name.to_string(),
                ..figures
            }));
        }
        Ok(count)
    }
}

/// An attempt that has failed by itself may not have reached its real work.
fn has_crashed(ran: &Ran) -> bool {
    matches!(ran.cause, Some(Cause::Signal(_) | Cause::Oom))
        || matches!(ran.cause, Some(Cause::Exit(code)) if code != 0)
}

fn whole_gpus(resources: &Resources) -> u32 {
    match resources.gpus.as_ref().map(|gpus| &gpus.amount) {
        Some(GpuAmount::Whole(count)) => *count,
        _ => 0,
    }
}

/// The figures of a task. `None` if its request fits, and its GPUs neither wait nor are idle.
fn compared(
    resources: &Resources,
    read: &[((Ran, u32), MeasuredDoc)],
    idle_ms: Option<u64>,
) -> Option<UnusedTaskDoc> {
    let all: Vec<&UsageSummaryDoc> = read.iter().map(|(_, measured)| &measured.summary).collect();
    let gpus = whole_gpus(resources);
    let memory_peak = all.iter().filter_map(|summary| summary.memory).map(|memory| memory.peak).max();
    let enough_memory = memory_peak.and_then(|peak| enough::memory(resources.memory, peak));
    let enough_gpus = enough::gpu_milli(gpus, &all).map(|milli| milli as f64 / 1_000.0);
    let waiting = read.iter().filter_map(|((ran, _), measured)| {
        Some(enough::waiting_milli(&measured.summary)?.saturating_mul(ran.ms) as f64 / 1e6)
    });
    let waiting_gpu_seconds = waiting.reduce(|sum, seconds| sum + seconds);
    let seconds = read.iter().map(|((ran, _), _)| ran.ms).sum::<u64>() as f64 / 1_000.0;
    let idle_gpu_seconds = idle_ms.map(|ms| ms as f64 / 1_000.0);
    let fits = enough_gpus.is_none() && enough_memory.is_none();
    if fits && idle_gpu_seconds.is_none() && waiting_gpu_seconds.is_none_or(|it| it <= 0.0) {
        return None;
    }
    let is_part = enough_gpus.is_some_and(|enough| enough > 0.0 && enough < 1.0);
    let beyond_enough = enough_gpus.map_or(0.0, |enough| (f64::from(gpus) - enough) * seconds);
    let mean = |of: fn(&UsageSummaryDoc) -> Option<MeanPeakDoc>| {
        let weighted = all.iter().filter_map(|summary| Some((of(summary)?.mean, summary.samples)));
        let (sum, samples) = weighted.fold((0u64, 0u64), |(sum, all), (mean, n)| (sum + mean * n, all + n));
        sum.checked_div(samples)
    };
    Some(UnusedTaskDoc {
        running: read.iter().any(|((ran, _), _)| ran.cause.is_none()),
        attempts: read.len() as u64,
        gpus,
        gpu_permille: mean(|summary| summary.gpu_permille),
        sm_permille: mean(|summary| summary.sm_permille),
        tensor_permille: mean(|summary| summary.tensor_permille),
        waiting_gpu_seconds,
        gpu_memory_peak: all.iter().filter_map(|summary| summary.gpu_memory).map(|memory| memory.peak).max(),
        enough_gpus,
        enough_gpu_memory: if is_part { enough::gpu_bytes(&all) } else { None },
        advised_cpus: all
            .iter()
            .filter_map(|summary| enough::cpus_to_try(summary, resources.cpu_milli))
            .max(),
        idle_gpu_seconds,
        unused_gpu_seconds: beyond_enough.max(idle_gpu_seconds.unwrap_or(0.0)),
        memory: resources.memory,
        memory_peak,
        enough_memory,
        ..UnusedTaskDoc::default()
    })
}
