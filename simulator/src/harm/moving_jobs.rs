//! The jobs that a mixed run with moves adds: tasks that leave the free GPUs scattered, and gangs that start small.

use super::workload::{GPUS, LONG, with_checkpoint, with_gpus};
use crate::groups::workload::{add_task, empty_job, gang_of_two};
use crate::mutations::Plant;
use crate::rng::{Rng, mix};
use crate::world::World;
use muster_agent::StartOrder;
use muster_model::ids::IndexRef;
use muster_model::jobs::gang::Gang;
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};

const SIGUSR1: i32 = 10;

/// Its odd indices end early, and so leave one free GPU on each machine.
const SCATTERED: &str = "scattered";
/// Its indices free their machines one after the other.
const STAGGERED: &str = "staggered";
const GROWING: &str = "growing";

/// The run time of a process of these jobs. `drawn_ms` is a random one.
pub(super) fn run_ms(task: &str, order: &StartOrder, drawn_ms: u64) -> Option<u64> {
    let is_odd = order.at.index % 2 == 1;
    match task {
        SCATTERED if is_odd => Some(2_000 + drawn_ms % 4_000),
        // The ranks of a gang end at about the same time.
        SCATTERED | GROWING => Some(50_000 + drawn_ms % 4_000),
        STAGGERED if is_odd => Some(20_000 + drawn_ms * 7 % 20_000),
        STAGGERED => Some(15_000),
        _ => None,
    }
}

impl World {
    /// Plans the jobs, if the run has moves. Returns whether they alone fill the cluster at first. Otherwise they
    /// compete with groups, which leaves less room for moves.
    pub(super) fn plan_moving_jobs(&mut self) -> bool {
        if !self.options.has_moves() {
            return false;
        }
        let mut rng = Rng::new(self.options.seed, "moving jobs");
        let workers = self.options.workers as u32;
        let scatters = rng.chance(500);
        if scatters {
            let common = self.mover(&mut rng, 1);
            self.plan_for_team(&mut rng, 0, job_of(SCATTERED, common, workers * GPUS), 20);
            for _ in 0..rng.range(1, 3) {
                let gang = rng.chance(250).then(|| Box::new(gang_of_two()));
                let job = job_of(LONG, TaskCommon { gang, ..with_gpus(GPUS) }, 1);
                let delay = rng.range(8_000, 40_000);
                self.plan_for_team(&mut rng, delay, job, 0);
            }
        } else {
            self.plan_for_team(&mut rng, 0, job_of(STAGGERED, with_gpus(GPUS), 2), 40);
        }
        if !scatters || rng.chance(250) {
            let sizes = if rng.chance(250) { vec![2, workers] } else { Vec::new() };
            let gang = Some(Box::new(Gang { max: workers, grow: true, sizes, ..gang_of_two() }));
            let gpus = rng.pick(&[1, GPUS]);
            let common = TaskCommon { gang, ..self.mover(&mut rng, gpus) };
            self.plan_for_team(&mut rng, 3_000, job_of(GROWING, common, 1), 10);
        }
        self.options.plant.is_some() || rng.chance(700)
    }

    /// Whether the program handles the signal of a stop: it saves, and exits in order. Half of those that move do.
    pub(crate) fn exits_at_stop(&self, at: IndexRef) -> bool {
        let task = self.oracle.reference.spec(at.job).and_then(|spec| spec.task(at.task));
        task.is_some_and(|task| matches!(&*task.name, SCATTERED | GROWING))
            && Rng::new(self.options.seed ^ mix(at.job.0), "handlers").chance(500)
    }

    /// A task with checkpoints. Some can be asked for a save, and some have a folder, which shows if they start over.
    fn mover(&self, rng: &mut Rng, gpus: u32) -> TaskCommon {
        let mut common = with_checkpoint(with_gpus(gpus));
        if rng.chance(400) {
            common.stop.signal = SIGUSR1;
        }
        let has_dir = rng.chance(400) || self.planted.is(Plant::MovesForgetful);
        if let Some(checkpoint) = common.checkpoint.as_deref_mut().filter(|_| has_dir) {
            checkpoint.dir = Some("out".into());
        }
        common
    }
}

fn job_of(task: &str, common: TaskCommon, count: u32) -> JobSpec {
    let mut job = empty_job(task.to_owned(), 0);
    add_task(&mut job, task, common, count, None);
    job
}
