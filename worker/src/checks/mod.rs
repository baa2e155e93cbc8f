//! The checks of the site: programs that run at the start, periodically, and around tasks. Failures are
//! the defects in each heartbeat. Out of scope: the drain and its limit, which the state decides.

pub mod config;
mod persistence;
mod program;
pub mod repair_config;
pub mod repairer;
pub mod variables;

use crate::config::WorkerConfig;
use config::When;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::workers::fault_record::{Defect, Defects, Source};
use muster_model::workers::instruction::LaunchOrder;
use muster_proto::supervise;
use parking_lot::Mutex;
use program::Program;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, OwnedRwLockWriteGuard, RwLock};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

pub type Variables = Vec<(String, String)>;

/// The longest wait for the next heartbeat, and the time that its defects need to reach the log.
const BEAT_WITHIN: Duration = Duration::from_secs(3);
const RECORDED_AFTER: Duration = Duration::from_millis(300);

/// The failed run of a check. It is repeated with its variables: an epilog without the ID of a job could
/// remove the files of all jobs.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Failure {
    when: When,
    task: Variables,
    line: String,
}

impl Failure {
    fn defect(&self, check: &str) -> Defect {
        let stops_tasks = matches!(self.when, When::Start | When::BeforeTask);
        Defect { stops_tasks, ..Defect::new(Source::Check, check, &self.line) }
    }
}

/// The failed checks in spite of which a task starts.
#[derive(Debug)]
pub enum Tolerance {
    None,
    /// Those that do not stop tasks, and those with these names.
    Minor {
        overruled: Vec<String>,
    },
    /// For a leader that drains no worker beyond the limit.
    All,
}

impl Tolerance {
    pub fn of(order: &LaunchOrder) -> Self {
        if !order.ignores_checks {
            Self::None
        } else if order.rules().failed_checks_stop_tasks() {
            Self::Minor { overruled: order.overruled_checks.clone() }
        } else {
            Self::All
        }
    }

    /// The first of these defects that keeps the task from starting.
    fn obstacle(&self, defects: Vec<Defect>) -> Option<Defect> {
        defects.into_iter().find(|defect| match self {
            Self::None => true,
            Self::Minor { overruled } => defect.stops_tasks && !overruled.contains(&defect.name),
            Self::All => false,
        })
    }
}

/// The checks of one worker.
#[derive(Debug, Default)]
pub struct Checks {
    programs: Vec<Program>,
    variables: Variables,
    drain_limit: u32,
    /// By the name of the check. `file` has a copy, so that a restart ends no drain.
    failures: Mutex<BTreeMap<String, Failure>>,
    file: PathBuf,
    /// Locked until the checks of the start have ended.
    starting: Arc<RwLock<()>>,
    /// Each check shares it, and a reset holds it alone. Checks often run `nvidia-smi`, which opens all GPUs.
    gpu_access: RwLock<()>,
    reported: Notify,
}

impl Checks {
    /// The checks run until the returned tasks are dropped.
    pub fn start(config: &WorkerConfig, worker: &str) -> (Arc<Self>, JoinSet<()>) {
        let file = config.data_dir.join("failed-checks");
        let kept = std::fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let mut failures: BTreeMap<String, Failure> = kept.unwrap_or_default();
        failures.retain(|name, _| config.checks.iter().any(|check| check.name == *name));
        let checks = Arc::new(Self {
            programs: config.checks.iter().cloned().map(Program::new).collect(),
            variables: variables::of_worker(config, worker),
            drain_limit: config.drain_limit,
            failures: Mutex::new(failures),
            file,
            ..Self::default()
        });
        let mut tasks = JoinSet::new();
        if !checks.programs.is_empty() {
            // A panic releases the lock, so tasks would start on a machine that was not checked.
            let starting = checks.starting.clone().try_write_owned().ok();
            tasks.spawn(supervise::vital("machine_checks", checks.clone().watch(starting)));
        }
        (checks, tasks)
    }

    async fn watch(self: Arc<Self>, starting: Option<OwnedRwLockWriteGuard<()>>) {
        self.run_all(When::Start, &[]).await;
        drop(starting);
        let loops: Vec<_> = self.programs.iter().map(|program| self.repeat(program)).collect();
        futures::future::join_all(loops).await;
    }

    async fn repeat(&self, program: &Program) {
        let config = &program.config;
        if config.when.contains(&When::Start) {
            sleep(config.pause()).await;
        }
        loop {
            let failure = self.failures.lock().get(&config.name).cloned();
            if let Some(failure) = failure {
                self.run(program, failure.when, &failure.task).await;
            } else if config.when.contains(&When::Periodic) {
                self.run(program, When::Periodic, &[]).await;
            }
            sleep(config.pause()).await;
        }
    }

    /// Runs the checks in the order of the configuration, and returns their failures.
    async fn run_all(&self, when: When, task: &[(String, String)]) -> Vec<Defect> {
        let mut found = Vec::new();
        for program in &self.programs {
            if program.config.when.contains(&when) {
                found.extend(self.run(program, when, task).await);
            }
        }
        found
    }

    async fn run(&self, program: &Program, when: When, task: &[(String, String)]) -> Option<Defect> {
        let all = [&self.variables[..], &variables::of_moment(when)[..], task].concat();
        let _shared = self.gpu_access.read().await;
        let (result, check) = (program.run(all).await, &program.config.name);
        let mut defect = result.err().map(|line| Defect::new(Source::Check, check, &line));
        let mut failures = self.failures.lock();
        if let Some(defect) = &mut defect {
            let failure = Failure { when, task: task.to_vec(), line: defect.detail.clone() };
            *defect = failure.defect(check);
            if failures.insert(check.clone(), failure).is_none() {
                tracing::warn!(%check, line = %defect.detail, "a check failed; it is repeated until it passes");
            }
        } else {
            // A prolog that works shows nothing about the same script as an epilog.
            failures.get(check).filter(|failure| failure.task.is_empty() || failure.when == when)?;
            failures.remove(check);
            tracing::info!(%check, "a check passes again");
        }
        let _ = muster_host::replace::replace(&self.file, serde_json::to_vec(&*failures).unwrap_or_default());
        defect
    }

    fn failed(&self) -> Vec<Defect> {
        self.failures.lock().iter().map(|(name, failure)| failure.defect(name)).collect()
    }

    /// The defects for a heartbeat. `None` if there are none.
    pub fn report(&self) -> Option<Defects> {
        let all = self.failed();
        self.reported.notify_waiters();
        (!all.is_empty()).then_some(Defects { all, limit: self.drain_limit })
    }

    pub fn has(&self, when: When) -> bool {
        self.programs.iter().any(|program| program.config.when.contains(&when))
    }

    /// Whether a task can start without [`Self::before_task`].
    pub fn is_clear(&self) -> bool {
        !self.has(When::BeforeTask) && self.starting.try_read().is_ok() && self.failures.lock().is_empty()
    }

    /// Waits for the checks of the start, and runs those before a task.
    ///
    /// # Errors
    /// A check fails, and the order of the task does not tolerate that.
    pub async fn before_task(&self, task: &[(String, String)], tolerance: &Tolerance) -> Result<(), Outcome> {
        drop(self.starting.read().await);
        let mut defect = tolerance.obstacle(self.failed());
        if !task.is_empty() && defect.is_none() {
            defect = tolerance.obstacle(self.run_all(When::BeforeTask, task).await);
        }
        let Some(defect) = defect else { return Ok(()) };
        self.await_drain().await;
        Err(Outcome::Launch(CauseKind::Check.because(defect.text())))
    }

    /// Runs the checks after a task. A task without variables has started before they were configured.
    pub async fn after_task(self: Arc<Self>, task: Variables) {
        if task.is_empty() {
            return;
        }
        let was_healthy = self.failures.lock().is_empty();
        if !Box::pin(self.run_all(When::AfterTask, &task)).await.is_empty() && was_healthy {
            self.await_drain().await;
        }
    }

    /// Delays the end of an attempt, so that the next one is not placed here only to be refused.
    async fn await_drain(&self) {
        let _ = timeout(BEAT_WITHIN, self.reported.notified()).await;
        sleep(RECORDED_AFTER).await;
    }
}
