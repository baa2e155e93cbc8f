//! Input and output of a virtual cluster: workers, queues, jobs, and what happened to each job.

use muster_model::jobs::job_spec::{CheckpointSpec, JobSpec, Run, TaskCommon, TaskSpec};
use muster_model::queues::queue::QueueSetting;
use muster_model::queues::queue_order::QueueOrder;
use muster_model::workers::resources::{GpuAmount, GpuRequest};
use muster_model::workers::worker::{Device, WorkerSpec};
use std::collections::BTreeMap;

pub const SIGUSR1: i32 = 10;

/// A cluster without jobs.
#[derive(Debug, Clone, Default)]
pub struct Setup {
    pub workers: Vec<WorkerSpec>,
    /// Settings by queue, parents first. The empty name stands for all queues.
    pub queues: Vec<(String, Vec<QueueSetting>)>,
    /// Time for which the first attempt of a job holds its resources before it works, ms.
    pub start_ms: u64,
    /// The same for each further attempt, ms.
    pub restart_ms: u64,
    /// Time from the request to stop to the end of an attempt, ms. It does not work in this time.
    pub stop_ms: u64,
    /// Whether an attempt reports that it runs only when it works, so that the scheduler knows the time of a start.
    pub is_start_known: bool,
}

/// When a job commits checkpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Saves {
    Never,
    /// At this interval, ms. A stop loses the work since the last one.
    Every(u64),
    /// Once after this time, ms, and whenever it is asked to stop.
    AtStop(u64),
}

/// A job with one task.
#[derive(Debug, Clone)]
pub struct Job {
    pub name: String,
    pub queue: String,
    pub user: String,
    pub priority: u8,
    pub arrival_ms: u64,
    /// What the scheduler knows: request, gang and time limit.
    pub common: TaskCommon,
    /// True run time at speed 1, ms. The scheduler never sees it.
    pub work_ms: u64,
    /// True speed by GPU model. 1 for other models.
    pub speeds: BTreeMap<String, f64>,
    pub saves: Saves,
}

impl Job {
    /// A job in the default queue that asks for whole GPUs and never saves.
    pub fn new(arrival_ms: u64, gpus: u32, work_ms: u64) -> Self {
        let mut common = TaskCommon::default();
        let request = GpuRequest { amount: GpuAmount::Whole(gpus), ..GpuRequest::default() };
        common.resources.gpus = (gpus > 0).then_some(request);
        Self {
            name: "job".to_owned(),
            queue: "default".to_owned(),
            user: "bench".to_owned(),
            priority: 50,
            arrival_ms,
            common,
            work_ms,
            speeds: BTreeMap::new(),
            saves: Saves::Never,
        }
    }

    /// The same, but it saves when it gets its signal, first after `every_ms`.
    pub fn saving(arrival_ms: u64, gpus: u32, work_ms: u64, every_ms: u64) -> Self {
        let mut job = Self { saves: Saves::AtStop(every_ms), ..Self::new(arrival_ms, gpus, work_ms) };
        let checkpoint = CheckpointSpec { every_ms: Some(every_ms), ..CheckpointSpec::default() };
        job.common.checkpoint = Some(Box::new(checkpoint));
        job.common.stop.signal = SIGUSR1;
        job
    }

    /// The job as it is submitted.
    pub fn spec(&self) -> JobSpec {
        let run = Run::Exec(["train"].into_iter().collect());
        let task = TaskSpec { name: "main".into(), run, needs: Box::default(), common: 0, extra: None };
        JobSpec {
            name: self.name.clone(),
            queue: self.queue.clone(),
            priority: self.priority,
            labels: BTreeMap::new(),
            env: BTreeMap::new(),
            workdir: None,
            params: BTreeMap::new(),
            compat_slurm: false,
            budget: None,
            commons: vec![self.common.clone()],
            tasks: vec![task],
            ..JobSpec::default()
        }
    }
}

/// What happened to a job so far. An attempt counts once it has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Record {
    /// Time from its arrival to its first start, ms.
    pub wait_ms: Option<u64>,
    /// Time from its arrival to its end, ms.
    pub completion_ms: Option<u64>,
    /// Work that was in no checkpoint when an attempt stopped, in milliseconds of one GPU.
    pub lost_gpu_ms: u64,
    /// Time for which it held GPUs, in milliseconds of one GPU.
    pub held_gpu_ms: u64,
    /// Attempts that the scheduler preempted.
    pub preemptions: u32,
    /// Attempts that stopped for a move.
    pub moves: u32,
    /// Time of those stops and of the starts after them, in milliseconds of one GPU.
    pub moving_gpu_ms: u64,
    /// Whether its time limit ended it.
    pub timed_out: bool,
}

/// The settings that give the default queue time slices.
pub fn sliced_queue(order: QueueOrder, slice_ms: u64) -> Vec<(String, Vec<QueueSetting>)> {
    vec![("default".to_owned(), vec![QueueSetting::Order(Some(order)), QueueSetting::Slice(Some(slice_ms))])]
}

/// A worker with GPUs of one model, and with 16 CPUs and 128 GiB for each.
pub fn worker(name: &str, model: &str, gpus: u64) -> WorkerSpec {
    let device = |number: u64| Device {
        uuid: format!("{name}-{number}"),
        model: model.to_owned(),
        memory: 16 << 30,
        compute_capability: 70,
        simulated: true,
        ..Device::default()
    };
    WorkerSpec {
        name: name.to_owned(),
        pool: "default".to_owned(),
        cpu_milli: gpus.max(1) * 16_000,
        memory: gpus.max(1) << 37,
        disk: 1 << 42,
        devices: (0..gpus).map(device).collect(),
        ..WorkerSpec::default()
    }
}
