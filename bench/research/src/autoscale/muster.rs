//! The rule of Muster: the core's [`decide`], called every ten seconds with everything that a
//! leader knows, and carried out as by a leader.
//!
//! The rule does not know run times, like all others. A separate contestant knows how long each
//! task runs, as if users estimated it exactly. No contestant knows the number of available spot
//! machines or the time of their reclamation.

use super::market::BOOT_S;
use super::world::{Rule, Wish, World};
use muster_model::ids::{IndexRef, JobId, TaskNo, WorkerId};
use muster_model::time::Tick;
use muster_model::workers::fleet::{Fleet, PoolSavings, PoolScale, PoolSpec, PoolTiming};
use muster_scheduler::autoscale::{
    Decision, GroupSeen, InstanceSeen, Machine, MachineState, Refusal, Savings, Situation, Starts, decide,
    kind,
};
use muster_scheduler::{BusyMachines, Kept, MovableTask, Waiting};
use muster_state::Unit;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// Time between two decisions, s.
const EVERY_S: u64 = 10;
/// Time after which a provider without a machine rejects the request, s.
const REFUSED_S: u64 = 60;

/// The rule of Muster.
#[derive(Debug)]
pub struct Muster {
    idle_s: u64,
    by_size: bool,
    knows: bool,
    savings: PoolSavings,
    starts: Starts,
    /// Tasks that are counted in `starts`.
    started: BTreeSet<usize>,
    fleet: Fleet,
    kinds: Vec<u64>,
    scales: BTreeMap<String, PoolScale>,
    generation: u64,
    /// Machines whose first heartbeat was already reported.
    joined: BTreeSet<WorkerId>,
    leaving: BTreeSet<WorkerId>,
}

impl Muster {
    /// `idle_s`: time that a machine is idle before it is terminated. `by_size`: divide this time
    /// by the number of its GPUs. `knows`: the rule knows the run times of tasks.
    #[must_use]
    pub fn new(idle_s: u64, by_size: bool, knows: bool) -> Self {
        Self {
            idle_s,
            by_size,
            knows,
            savings: PoolSavings::default(),
            starts: Starts::default(),
            started: BTreeSet::new(),
            fleet: Fleet::default(),
            kinds: Vec::new(),
            scales: BTreeMap::new(),
            generation: 0,
            joined: BTreeSet::new(),
            leaving: BTreeSet::new(),
        }
    }

    /// The same rule with these settings in all pools.
    #[must_use]
    pub fn with(self, savings: PoolSavings) -> Self {
        Self { savings, ..self }
    }

    fn configure(&mut self, world: &World<'_>) {
        for pool in &world.market.pools {
            let timing = PoolTiming {
                scale_in_cooldown_ms: self.idle_s * 1_000 / if self.by_size { pool.gpus() } else { 1 },
                ..PoolTiming::default()
            };
            let spec = PoolSpec {
                max: pool.max,
                spot: pool.spot,
                micro_usd_per_hour: Some(pool.micro_usd_per_hour),
                template: Some(Box::new(pool.spec.clone())),
                driven: true,
                timing,
                ..PoolSpec::default()
            };
            self.fleet.pools.insert(pool.name.to_owned(), spec);
            self.fleet.savings.insert(pool.name.to_owned(), self.savings);
            self.kinds.push(kind(&pool.spec));
        }
    }

    /// Boot times of the machines that joined since the last decision, by pool.
    fn boots(&mut self, world: &World<'_>) -> BTreeMap<String, u64> {
        let mut boots = BTreeMap::new();
        for (id, machine) in world.machines.iter().filter(|(_, m)| m.joined_s.is_some()) {
            if self.joined.insert(*id) {
                boots.insert(world.market.pools[machine.pool].name.to_owned(), BOOT_S * 1_000);
            }
        }
        self.joined.retain(|id| world.machines.contains_key(id));
        self.leaving.retain(|id| world.machines.contains_key(id));
        boots
    }

    /// Counts the new tasks, and finds the machines of which all tasks have a checkpoint.
    fn observe<'a>(&mut self, world: &World<'a>) -> Savings<'a> {
        if self.savings == PoolSavings::default() {
            return Savings::default();
        }
        self.starts.advance(Tick(world.now_s * 1_000));
        let mut busy = Vec::new();
        for (id, machine) in &world.machines {
            let mut tasks = Vec::new();
            for job in &machine.jobs {
                if self.started.insert(*job) {
                    self.starts.add(&world.market.pools[machine.pool].spec);
                }
                if let Some(since_s) = world.runs_with_checkpoint_since_s(*job) {
                    let ask = &world.stream.asks[world.stream.jobs[*job].ask];
                    tasks.push(MovableTask {
                        token: muster_model::ids::Token(*job as u64),
                        started: Tick(since_s * 1_000),
                        resources: &ask.resources,
                        constraints: &ask.constraints,
                        seats: 1,
                        save_in_ms: 0,
                        terms: None,
                    });
                }
            }
            if !machine.jobs.is_empty() && tasks.len() == machine.jobs.len() {
                busy.push(BusyMachines { workers: vec![*id], tasks: Ok(tasks) });
            }
        }
        Savings {
            pools: self.fleet.savings.clone(),
            starts: self.starts.clone(),
            busy,
            replaced: BTreeSet::new(),
        }
    }

    fn machine<'a>(&self, world: &'a World<'_>, id: WorkerId, m: &'a super::world::Machine) -> Machine<'a> {
        let now = Tick(world.now_s * 1_000);
        let free = self.knows.then(|| world.free_at_s(m)).flatten();
        Machine {
            id,
            spec: &world.market.pools[m.pool].spec,
            kind: self.kinds[m.pool],
            gpus_out: Vec::new(),
            reservations: 0,
            owner: None,
            is_broken: false,
            state: if m.leaves_by_s.is_some() { MachineState::Leaving } else { MachineState::Ready },
            leaves: self.leaving.contains(&id),
            idle_since: m.jobs.is_empty().then_some(Tick(m.idle_since_s * 1_000)),
            gpus_idle_since: None,
            at_risk_ms: world.at_risk_ms(m),
            free_at: free.map(|s| Tick(s * 1_000)),
            joined: m.joined_s.map_or(now, |s| Tick(s * 1_000)),
            image: None,
        }
    }

    fn decision(&self, world: &World<'_>, boots: BTreeMap<String, u64>, savings: Savings<'_>) -> Decision {
        let now = Tick(world.now_s * 1_000);
        let joined = world.machines.iter().filter(|(_, m)| m.joined_s.is_some());
        let waiting = world.waiting.iter().map(|number| {
            let job = world.stream.jobs[*number];
            let ask = &world.stream.asks[job.ask];
            Waiting {
                job: JobId(*number as u64 + 1),
                task: TaskNo(0),
                resources: &ask.resources,
                constraints: Cow::Borrowed(&ask.constraints),
                avoids_spot: false,
                gang: None,
                count: 1,
                run_ms: self.knows.then(|| world.left_s(*number) * 1_000),
                since: Tick(world.waits_since_s(*number) * 1_000),
                refused_by: 0,
                user: None,
                unit: Unit::Index(IndexRef::new(JobId(*number as u64 + 1), TaskNo(0), 0)),
                places: Vec::new(),
            }
        });
        let pools = || world.market.pools.iter().enumerate();
        decide(&Situation {
            now,
            fleet: &self.fleet,
            scales: &self.scales,
            machines: joined.map(|(id, m)| self.machine(world, *id, m)).collect(),
            waiting: waiting.collect(),
            kept: Kept::default(),
            groups: pools().map(|(n, pool)| (pool.name.to_owned(), group(world, n, now))).collect(),
            boots,
            joined: BTreeSet::new(),
            completed: BTreeMap::new(),
            troubles: BTreeMap::new(),
            savings,
        })
    }
}

/// The provider's description of a pool.
fn group(world: &World<'_>, pool: usize, now: Tick) -> GroupSeen {
    let machines = world.machines.iter().filter(|(_, m)| m.pool == pool);
    let instances = machines.map(|(id, m)| InstanceSeen {
        lost: None,
        removed: false,
        id: format!("i-{}", id.0),
        worker: m.joined_s.map(|_| *id),
        since: Tick(m.launched_s * 1_000),
        queued: None,
        booting: m.joined_s.is_none(),
        held: false,
        going: false,
        halt: None,
        protected: false,
        image: None,
    });
    let max = world.market.pools[pool].max;
    let (desired, instances) = (world.wanted(pool), instances.collect());
    let lacks = world.open[pool].front().is_some_and(|asked| world.now_s - asked >= REFUSED_S);
    let refused = lacks.then(|| Refusal { at: now, reason: "no capacity".to_owned() });
    GroupSeen { at: now, desired, max, instances, refused, ..GroupSeen::default() }
}

impl Rule for Muster {
    fn every_s(&self) -> u64 {
        EVERY_S
    }

    fn look(&mut self, world: &World<'_>) -> Wish {
        if self.kinds.is_empty() {
            self.configure(world);
        }
        let boots = self.boots(world);
        let savings = self.observe(world);
        let decision = self.decision(world, boots, savings);
        // No pool exceeds its maximum, so only tasks that move are stopped. In this model, a move takes no time.
        let mut wish = Wish::default();
        for pool in &world.market.pools {
            let Some(decided) = decision.pools.iter().find(|decided| decided.pool == pool.name) else {
                wish.desired.push(0);
                continue;
            };
            let replaced: Vec<WorkerId> =
                decided.replacements.iter().flat_map(|it| &it.workers).copied().collect();
            let desired = decided.desired - replaced.len() as u32;
            wish.desired.push(desired);
            wish.remove.extend(decided.chosen.iter().chain(&replaced));
            let known = if replaced.is_empty() { None } else { self.scales.get(&decided.pool).cloned() };
            if let Some(scale) = decided.scale.clone().or(known) {
                self.generation += 1;
                self.scales.insert(
                    decided.pool.clone(),
                    PoolScale { generation: self.generation, desired, ..scale },
                );
            }
        }
        self.leaving.extend(&wish.remove);
        wish
    }
}
