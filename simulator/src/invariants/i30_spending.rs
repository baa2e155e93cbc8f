//! I30: each second of a worker and each token is in exactly one row of a report, priced or marked as
//! unpriced, and a budget stops its job within 5 s. It reads the documents that users get. Out of scope:
//! monthly budgets, which depend on wall clocks.

use crate::users::payers::{TOKENS, key_of};
use crate::world::World;
use muster_model::command::Command;
use muster_model::cost::budget::Scope;
use muster_model::event::Event;
use muster_model::ids::JobId;
use muster_model::row_key::Key;
use muster_model::services::route::{RoutingChange, RoutingKey, RoutingRow};
use muster_model::time::Stamp;
use muster_state::cost::report::{By, Query};
use muster_state::{Applied, Row, State};

/// How long a job may run beyond its budget before it is asked to stop, ms.
const OVERRUN_MS: u64 = 5_000;

pub(crate) fn on_applied(world: &mut World, m: usize, command: &Command, applied: &Applied) {
    if !world.payers.is_active {
        return;
    }
    count_cpus(world, m);
    let mut wrong = Vec::new();
    if matches!(command, Command::Reports { .. } | Command::Settle) {
        wrong.extend(wrong_rows(world, m).or_else(|| wrong_cpus(world, m)));
    }
    let state = &world.members[m].state;
    if let Command::ChangeRouting { change, .. } = command
        && let RoutingChange::Count { usage, .. } = &**change
        && usage.sequence >= world.oracle.spending.batch
    {
        world.oracle.spending.batch = usage.sequence;
        let rows = tokens(state, &key_of(usage.sequence));
        wrong.extend((rows != [TOKENS]).then(|| format!("{TOKENS} tokens are in the rows {rows:?}")));
    }
    for event in &applied.events {
        if let Event::BudgetPassed { scope: Scope::Job(id), percent: 100, .. } = event
            && state.live_of_job(*id).any(|it| it.stop.is_none() && it.failed.is_none() && !it.is_storing())
        {
            wrong.push(format!("job {id} goes on although its budget is spent"));
        }
    }
    wrong.into_iter().for_each(|what| world.violate(format!("I30: {what}")));
}

fn count_cpus(world: &mut World, m: usize) {
    let (state, own) = (&world.members[m].state, &mut world.oracle.spending);
    for (job, milli) in own.cpus.drain(..) {
        *own.cpu_time.entry(job).or_default() += milli * (state.tick().0 - own.at);
    }
    own.at = state.tick().0;
    let there = &world.oracle.capacity.there;
    for attempt in state.live().filter(|it| !it.is_storing()) {
        let Some(job) = state.job(attempt.at.job) else { continue };
        let seats = attempt.seats.iter().filter(|it| it.devices.is_empty() && there.contains_key(&it.worker));
        own.cpus.extend(seats.map(|_| (job.id.0, job.common(attempt.at.task).resources.cpu_milli)));
    }
}

fn now(state: &State) -> Stamp {
    Stamp { tick: state.tick(), ..Stamp::default() }
}

fn wrong_cpus(world: &World, m: usize) -> Option<String> {
    let state = &world.members[m].state;
    let rows = state.cost(&Query { by: By::Job, from: None, to: None }, now(state), &|_| true).rows;
    let mut jobs = world.oracle.spending.cpu_time.iter().filter(|(id, _)| state.job(JobId(**id)).is_some());
    jobs.find_map(|(id, time)| {
        let (key, used) = (id.to_string(), *time as f64 / 1e6);
        let shown = rows.iter().find(|row| row.key == key).map_or(0.0, |row| row.cpu_seconds);
        ((shown - used).abs() > 1e-4)
            .then(|| format!("job {id} used {used} CPU-seconds, its row has {shown}"))
    })
}

/// Compares the rows of one grouping, each in turn, with what the workers have offered.
fn wrong_rows(world: &World, m: usize) -> Option<String> {
    let (state, mut had) = (&world.members[m].state, world.oracle.capacity.had);
    had -= state.ledger().totals().dropped.total();
    let all = [By::Queue, By::User, By::Pool, By::Namespace, By::Label("team".to_owned())];
    let query = Query { by: all[world.oracle.applied as usize % all.len()].clone(), from: None, to: None };
    let mut missing = [had.gpu_seconds(), had.usd() * 1e3, had.unpriced_seconds()];
    let rows = state.cost(&query, now(state), &|_| true).rows;
    for row in &rows {
        let shown = [row.gpu_seconds.total, row.usd.total * 1e3, row.unpriced_seconds];
        missing.iter_mut().zip(shown).for_each(|(rest, part)| *rest -= part);
    }
    // Each row is rounded.
    let is_wrong = missing.iter().any(|rest| rest.abs() > 1e-3 * (rows.len() + 1) as f64);
    is_wrong.then(|| format!("rows by {:?} lack {missing:?} GPU-seconds, mUSD, unpriced seconds", query.by))
}

/// The input tokens in each row of a key, in any month.
fn tokens(state: &State, name: &str) -> Vec<u64> {
    let of_row = |key: Key| {
        let Key::Routing(within) = &key else { return None };
        let Row::Routing(row) = state.row(&key)? else { return None };
        match (&**within, &*row) {
            (RoutingKey::Usage(_, of), RoutingRow::Usage(tally)) if of.key == name => {
                Some(tally.input_tokens)
            }
            _ => None,
        }
    };
    state.keys().into_iter().filter_map(of_row).collect()
}

/// Measures overruns. Faults, and a proposal that waits in the member's queue, may delay any decision.
pub(crate) fn on_timer(world: &mut World, m: usize, term: u64) {
    let member = &world.members[m];
    let Some(led) = member.led.as_ref().filter(|_| world.options.fault_every_ms == 0) else { return };
    let (state, tick) = (&member.state, led.clock.0.plus(world.now.saturating_sub(led.clock.1)));
    let (before, mut late) = (std::mem::take(&mut world.oracle.spending.over), None);
    for (scope, row) in state.ledger().budgets() {
        let Scope::Job(id) = scope else { continue };
        if row.acted || state.live_of_job(*id).next().is_none() {
            continue;
        }
        let Some(cost) = state.cost_of_jobs(&[id.0], Stamp { tick, ..now(state) }, &|_| true).pop() else {
            continue;
        };
        let has_cpu_tasks = row.budget.counts_cpu_tasks(state.rules());
        let spent = cost.usd.total + if has_cpu_tasks { cost.cpu_share_usd } else { 0.0 };
        if spent * 1e6 > row.budget.micro_usd as f64 {
            let since = before.get(&(term, id.0)).copied().unwrap_or(world.now);
            world.oracle.spending.over.insert((term, id.0), since);
            late = late.or((world.now > since.max(member.queue_free) + OVERRUN_MS).then_some((*id, since)));
        }
    }
    if let Some((id, since)) = late {
        world.violate(format!("I30: job {id} runs beyond its budget since {since} ms"));
    }
}
