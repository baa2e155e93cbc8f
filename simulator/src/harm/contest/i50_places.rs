//! I50: no task ends up in a worse place through a move for room: on another GPU model, at a higher price, or in more
//! domains of the tree. And no elastic gang has more workers than its budget can pay until its time limit.

use crate::harm::i42_evictions::described;
use crate::world::World;
use muster_model::command::Command;
use muster_model::cost::accounting::price::PRICE_LABEL;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::placement::Seat;
use muster_model::reply::Reply;
use muster_model::training::moves::MoveStep;
use muster_model::workers::worker::WorkerSpec;
use muster_state::Applied;
use std::collections::BTreeSet;

const HOUR_MS: f64 = 3_600_000.0;

/// The machines of these seats as they really are. `None` if one is that of a pool.
fn machines<'a>(world: &'a World, seats: &[Seat]) -> Option<Vec<&'a WorkerSpec>> {
    let fixed = || world.machines[..world.options.workers].iter().map(|machine| &machine.spec);
    seats
        .iter()
        .map(|seat| fixed().find(|spec| world.oracle.workers.get(&spec.name) == Some(&seat.worker)))
        .collect()
}

fn usd_per_hour(machines: &[&WorkerSpec], seats: &[Seat]) -> f64 {
    let price = |spec: &WorkerSpec| {
        spec.labels.get(PRICE_LABEL).and_then(|text| text.parse::<f64>().ok()).unwrap_or(0.0)
    };
    machines
        .iter()
        .zip(seats)
        .map(|(spec, seat)| price(spec) * seat.devices.len() as f64 / spec.devices.len() as f64)
        .sum()
}

pub(super) fn on_applied(world: &mut World, m: usize, command: &Command, applied: &Applied) {
    let (Command::Move(step), Reply::Changed { indices: 1.. }) = (command, &applied.reply) else { return };
    let MoveStep::Begin { moves, room: Some(_) } = &**step else { return };
    let state = &world.members[m].state;
    let harm = moves.iter().find_map(|planned| {
        let attempt = state.attempt(planned.token).filter(|it| it.seats.len() == planned.target.len())?;
        let workers: Vec<u64> = planned.target.iter().map(|seat| seat.worker.0).collect();
        let worse = worsening(world, m, &attempt.seats, &planned.target)?;
        Some(format!("I50: {} moves to the workers {workers:?}, {worse}", described(attempt)))
    });
    if let Some(what) = harm {
        world.violate(what);
    }
}

fn worsening(world: &World, m: usize, old: &[Seat], new: &[Seat]) -> Option<&'static str> {
    let from = machines(world, old)?;
    let to = machines(world, new)?;
    if to.iter().any(|spec| from.iter().all(|own| own.devices[0].model != spec.devices[0].model)) {
        return Some("which have another GPU model");
    }
    // A GPU that has failed raises the price of the others, which only a contest can rule out.
    if world.options.fault_every_ms == 0 && usd_per_hour(&to, new) > usd_per_hour(&from, old) + 0.001 {
        return Some("which are dearer");
    }
    let fabric = world.members[m].state.fabric();
    let leaves = |machines: &[&WorkerSpec]| -> Option<BTreeSet<_>> {
        machines.iter().map(|spec| fabric.domains(fabric.place_of(spec)?).next()).collect()
    };
    // An import may have come after the decision.
    let is_settled = world.oracle.harm.calm.since + crate::harm::i42_evictions::UNKNOWN_MS * 10 < world.now;
    (is_settled && leaves(&to)?.len() > leaves(&from)?.len()).then_some("which are below more leaves")
}

pub(super) fn check_budget(world: &mut World, at: IndexRef, token: Token) {
    let Some(spec) = world.oracle.reference.spec(at.job).filter(|_| world.options.contest) else { return };
    let common = spec.common(&spec.tasks[0]);
    let (Some(budget), Some(limit_ms), Some((_, seats))) =
        (spec.budget, common.timeout_ms, world.oracle.live.get(&token))
    else {
        return;
    };
    // The least size is the matter of the submission, and a restart keeps the size that the gang had.
    let is_first = world.oracle.granted.values().filter(|(other, _)| *other == at).count() == 1;
    let further = &seats[common.ranks() as usize..];
    let Some(machines) = machines(world, further).filter(|_| is_first) else { return };
    let usd = usd_per_hour(&machines, further) * limit_ms as f64 / HOUR_MS;
    if usd * 1e6 > budget.micro_usd as f64 {
        world.violate(format!(
            "I50: the further workers of token {token} cost {usd} USD, more than its budget"
        ));
    }
}
