//! I21: at any time each thousandth of each device is in exactly one class. This file computes
//! capacity and use independently: only from registrations, losses, grants and ends.

use crate::invariants::records::There;
use crate::options::MEMBERS;
use crate::world::World;
use muster_model::command::{Command, ReportKind};
use muster_model::cost::accounting::amount::PER_WORKER_MS;
use muster_model::cost::accounting::{Amount, Class, Meter, price};
use muster_model::ids::WorkerId;
use muster_model::time::{Stamp, Tick, Wall};
use muster_model::workers::worker::{WorkerSpec, WorkerState};
use muster_state::State;

/// Thousandths of a whole device.
const WHOLE: u64 = 1_000;

pub(super) fn there(spec: &WorkerSpec, state: &State) -> There {
    let devices = spec.devices.len() as u64;
    let parts = if devices > 0 { devices * WHOLE } else { spec.cpu_milli };
    let price = price::price_of(spec, state.fleet());
    let (rate, parts) = (price::rate(price.unwrap_or(0), parts), u128::from(parts));
    let unpriced = if price.is_none() { PER_WORKER_MS / parts.max(1) * parts } else { 0 };
    There { gpu_milli: devices * WHOLE, rate: rate * parts, unpriced }
}

/// A command was applied for the first time; `m` applied it.
pub(crate) fn on_applied(world: &mut World, m: usize, command: &Command) {
    let state = &world.members[m].state;
    let index = world.oracle.applied + 1;
    let books = &mut world.oracle.capacity;
    // 1. Accumulate the time up to now at the old capacity.
    let tick = state.tick().0;
    let ms = u128::from(tick - books.at);
    for worker in books.there.values() {
        books.had += Amount {
            time: ms * u128::from(worker.gpu_milli),
            money: ms * worker.rate,
            unpriced: ms * worker.unpriced,
        };
    }
    books.taken += ms * u128::from(books.taken_now);
    books.at = tick;
    let accumulated = books.had;
    // Workers report how long their programs ran. What exceeds the ticks was without a leader. No test
    // of the amounts is possible here, but only these reports may add some, and never more than they say.
    if let Command::Reports { worker, reports, .. } = command {
        let mut more = state.ledger().totals().capacity_at(state.tick());
        more -= books.had;
        let ran = reports.iter().map(|report| match report.kind {
            ReportKind::Ended { ran_ms, .. } => u128::from(ran_ms),
            _ => 0,
        });
        let gpu_milli = books.there.get(worker).map_or(0, |there| u128::from(there.gpu_milli));
        if more.time <= ran.sum::<u128>() * gpu_milli {
            books.had += more;
            books.taken += more.time;
        }
    }
    // Only these commands add a cost without GPU time: that of a machine without a worker.
    if matches!(command, Command::ChargeMachine { .. } | Command::ChargeBoot { .. }) {
        let mut more = state.ledger().totals().capacity_at(state.tick());
        more -= books.had;
        if more.time == 0 {
            books.had += more;
        }
    }
    if books.had != accumulated {
        books.added_at = index;
    }
    // 2. Compute the new capacity.
    let concerned = match command {
        Command::Register { spec, .. } | Command::RegisterAfterReboot { spec, .. } => {
            state.worker_named(&spec.name).map(|worker| worker.id)
        }
        Command::LoseWorker { worker, .. }
        | Command::Forget { worker, .. }
        | Command::ForgetLost { worker, .. } => Some(*worker),
        _ => None,
    };
    // Another price of a pool affects all workers that are present.
    let priced: Vec<WorkerId> = match command {
        Command::SetFleet { .. } => books.there.keys().copied().collect(),
        _ => Vec::new(),
    };
    for id in concerned.into_iter().chain(priced) {
        match state.worker(id).filter(|worker| worker.state != WorkerState::Lost) {
            Some(worker) => books.there.insert(id, there(&worker.spec, state)),
            None => books.there.remove(&id),
        };
    }
    let seats = world.oracle.live.values().flat_map(|(_, seats)| seats);
    let seats = seats.filter(|seat| books.there.contains_key(&seat.worker));
    books.taken_now = seats.flat_map(|seat| &seat.devices).map(|share| u64::from(share.milli)).sum();
    // The idle GPUs of spares are taken too. I32 checks which gang pays for them.
    let meters = books.there.keys().filter_map(|id| state.ledger().meter(*id)).filter(|meter| meter.gpus);
    let spared: u64 = meters.map(Meter::spare_units).sum();
    books.taken_now += spared;
}

/// Compares the ledger of a member with this record.
pub(crate) fn compare(world: &mut World, m: usize) {
    let (state, books) = (&world.members[m].state, &world.oracle.capacity);
    let tick = state.tick();
    // A member that is behind can have the same tick, because several entries can share one.
    if tick != Tick(books.at) || world.members[m].applied < books.added_at {
        return;
    }
    let classes = state.classes_at(Stamp { wall: Wall(0), tick });
    let unused = classes.of(Class::Idle).time + classes.of(Class::Unhealthy).time;
    let booked = (classes.total(), classes.total().time - unused);
    let is = (books.had, books.taken);
    if booked != is {
        world.violate(format!(
            "I21: the ledger of member {m} contains {booked:?}; actual total and used time: {is:?}"
        ));
    }
}

/// Checks at the end that all ledgers are still equal to this record.
pub(crate) fn check(world: &mut World) {
    (0..MEMBERS).for_each(|m| compare(world, m));
}
