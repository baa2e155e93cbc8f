//! I22: a program's own failure counts against its worker only if another worker ran the command. More
//! than one failure of a command counts only if another worker ran a first attempt of the same task,
//! because a program may need several attempts. Otherwise users who debug their commands would pause
//! healthy workers.

use crate::invariants::records::Tried;
use crate::world::World;
use muster_model::command::Command;
use muster_model::ids::{IndexRef, WorkerId};
use muster_model::jobs::placement::Seat;
use muster_model::workers::breaker::{BreakerKey, Failure};
use muster_state::command_key;
use std::collections::BTreeSet;

pub(crate) fn on_granted(world: &mut World, m: usize, at: IndexRef, seats: &[Seat]) {
    let state = &world.members[m].state;
    let Some(job) = state.job(at.job) else { return };
    let BreakerKey::Command(command) = command_key(&job.spec, at.task) else { return };
    let is_first = state.attempt_of(at).is_some_and(|attempt| attempt.number == 1);
    let workers = || seats.iter().map(|seat| seat.worker);
    let tried = &mut world.oracle.tried;
    tried.commands.entry(command).or_default().extend(workers());
    if is_first {
        tried.first.entry((at.job, at.task)).or_default().extend(workers());
    }
}

pub(crate) fn on_applied(world: &mut World, m: usize, command: &Command) {
    if !matches!(command, Command::Reports { .. }) {
        return;
    }
    let mut breakers = world.members[m].state.breakers().iter();
    let blamed = breakers.find_map(|(key, breaker)| match key {
        BreakerKey::Worker(worker) => {
            wrongly_counted(&world.oracle.tried, *worker, &breaker.failures).map(|at| (*worker, at))
        }
        BreakerKey::Command(_) => None,
    });
    if let Some((worker, at)) = blamed {
        world.violate(format!(
            "I22: the failure of {at:?} counts against worker {worker}, but no other worker ran the command \
             under the same conditions"
        ));
    }
}

/// A failure that counts against the worker without a reason.
fn wrongly_counted(tried: &Tried, worker: WorkerId, failures: &[Failure]) -> Option<IndexRef> {
    let elsewhere =
        |workers: Option<&BTreeSet<WorkerId>>| workers.is_some_and(|all| all.iter().any(|w| *w != worker));
    // Commands of which a failure counts without a first attempt on another worker.
    let mut once = BTreeSet::new();
    failures.iter().find_map(|failure| {
        let Failure::Suspected { command, at, works_elsewhere: true, .. } = *failure else { return None };
        let is_right = elsewhere(tried.first.get(&(at.job, at.task)))
            || (elsewhere(tried.commands.get(&command)) && once.insert(command));
        (!is_right).then_some(at)
    })
}
