//! I26: each event and each date fires exactly once. The events are counted as the log produces them, and
//! the dates follow from the clock alone.

use crate::users::definitions::{MINUTE_MS, SOURCES, TIMED, TRIGGERED};
use crate::world::World;
use muster_model::access::grants::DEFAULT_NAMESPACE;
use muster_model::automation::definition::{FiringStep, Reason};
use muster_model::command::Command;
use muster_model::event::Event;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::reply::Reply;
use muster_state::Applied;

pub(crate) fn on_applied(world: &mut World, m: usize, command: &Command, applied: &Applied) {
    if !world.options.automated {
        return;
    }
    let (state, firings) = (&world.members[m].state, &mut world.oracle.firings);
    for event in applied.events.iter().filter(|_| firings.has_triggers) {
        if let Event::JobFinished { job } = event
            && let Some(spec) = world.oracle.reference.spec(*job)
            && SOURCES.contains(&spec.name.as_str())
            && state.access().namespace_of(&spec.queue) == DEFAULT_NAMESPACE
        {
            *firings.occurred.entry(format!("job {job}")).or_default() += 1;
        }
    }
    let step = match command {
        Command::ChangeDefinition { id, .. } => {
            let cursor = state.definitions().heads().get(id).map(|head| head.cursor.0);
            firings.scheduled = firings.scheduled.or(cursor.filter(|_| id.name == TIMED));
            firings.has_triggers |= id.name == TRIGGERED;
            return;
        }
        Command::Fire(step) => &**step,
        _ => return,
    };
    match (step, &applied.reply) {
        // A call that was answered when no definition waited for it is no event.
        (FiringStep::Hook { call, .. }, Reply::Changed { indices: 1 }) => {
            firings.occurred.insert(format!("webhook hook:{call}"), 1);
        }
        (FiringStep::Submit { id, number, spec, .. }, Reply::Submitted { job, .. }) => {
            world.oracle.reference.fired(*job, SpecBytes(spec.clone()).decode().expect("the workload's own"));
            let Some(run) = state.definitions().firing(id, *number) else { return };
            let (cause, occurred) = if run.reason == Reason::Schedule {
                let is_date = run.time.0 % MINUTE_MS == 0 && run.time.0 <= world.automata.clock;
                (format!("date {}", run.time.0), u32::from(is_date))
            } else {
                let cause = format!("{} {}", run.reason.as_str(), run.event);
                let occurred = firings.occurred.get(&cause).copied().unwrap_or(0);
                (cause, occurred)
            };
            let fired = firings.fired.entry(cause.clone()).or_default();
            *fired += 1;
            let fired = *fired;
            world.oracle.seen.insert(format!("Fired{:?}", run.reason));
            if fired > occurred {
                world.violate(format!(
                    "I26: {cause} occurred {occurred} times, and job {job} is its job {fired}"
                ));
            }
        }
        _ => {}
    }
}

/// At the end, everything has fired.
pub(crate) fn check(world: &mut World) {
    let firings = &world.oracle.firings;
    let first = firings.scheduled.map_or(i64::MAX, |since| since / MINUTE_MS + 1);
    let dates = (first..=world.automata.clock / MINUTE_MS).map(|n| (format!("date {}", n * MINUTE_MS), 1));
    let missing =
        dates.chain(firings.occurred.clone()).find(|(cause, count)| firings.fired.get(cause) != Some(count));
    if let Some((cause, count)) = missing {
        let fired = firings.fired.get(&cause).copied().unwrap_or(0);
        world.violate(format!("I26: {cause} occurred {count} times and has {fired} jobs"));
    }
}
