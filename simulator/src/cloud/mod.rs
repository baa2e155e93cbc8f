//! The provider: groups of machines that are created and ended by our orders, by the provider
//! itself, and by operators who do not look at the log. A machine that is up becomes a worker of
//! the simulator; when the machine ends, the worker ends.
//!
//! `looks.rs` has the reports to leaders, `orders.rs` the orders of leaders, `faults.rs` the faults
//! and the configurations, `savings.rs` headroom and consolidation.
//!
//! Out of scope: the two calls of a driver that reads a group before it shrinks it. They are one
//! call here, so a machine comes up before or after both.

mod faults;
mod looks;
mod orders;
pub(crate) mod savings;

pub use looks::Told;

use crate::options::{MEMBERS, Options};
use crate::rng::Rng;
use crate::workers::Machine;
use crate::world::World;
use muster_core::autoscale::{GroupReport, InstancePhase, InstanceReport};
use muster_core::model::fleet::{Fleet, PoolSavings};
use muster_core::model::worker::{Device, INSTANCE_LABEL, WorkerSpec};
use std::collections::{BTreeMap, VecDeque};

/// Interval at which the provider acts, ms.
const MOVES_EVERY_MS: u64 = 500;
/// Time that a provider waits for us after each request to wait, ms.
const HOOK_MS: u64 = 30_000;
/// Maximum age of the provider's answers, ms.
const STALE_MS: u64 = 30_000;

/// All groups, and the configuration of each member.
pub struct Cloud {
    pub rng: Rng,
    pub groups: BTreeMap<String, Group>,
    /// All configurations, in the order in which operators wrote them.
    pub fleets: Vec<Fleet>,
    /// By member: the position of its configuration in `fleets`.
    pub configured: [usize; MEMBERS],
    made: u32,
    /// The settings of all pools, in a run with headroom and consolidation.
    savings: Option<PoolSavings>,
}

/// One group of machines.
pub struct Group {
    pub desired: u32,
    pub min: u32,
    pub max: u32,
    /// Instances by id.
    pub instances: BTreeMap<String, Instance>,
    template: WorkerSpec,
    manners: Manners,
    /// Highest generation of the orders received so far.
    generation: u64,
    /// Time until which the provider does not answer, and whether callers notice.
    silent_until: (u64, bool),
    /// Time until which calls fail, whether or not they took effect.
    fails_until: u64,
    /// Time until which the provider has no capacity.
    scarce_until: u64,
    /// Past reports with their times, the oldest first.
    past: VecDeque<(u64, GroupReport)>,
}

/// The behaviour of a kind of provider.
#[derive(Debug, Clone, Copy)]
struct Manners {
    /// The provider remembers the generation of the last order and refuses an older one. (AWS does
    /// not.)
    refuses_older: bool,
    /// The provider has a hook: it waits before it ends a machine.
    has_hook: bool,
    /// The provider never chooses a protected instance.
    protects: bool,
    /// The provider reports a machine as up only some time after its worker has registered.
    says_late: bool,
    boot_ms: u64,
    /// Machines in 1,000 that never join.
    dud_permille: u64,
}

/// A machine of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    pub since: u64,
    pub phase: InstancePhase,
    pub protected: bool,
    /// Position of the machine in the world. `None` before the instance is powered on.
    pub machine: Option<usize>,
    /// When the instance is powered on. `None` if never.
    up_at: Option<u64>,
    /// When the provider reports the instance as up. `None` if never.
    said_at: Option<u64>,
    /// Time until which the provider waits for us.
    waits_until: u64,
    ends_at: u64,
}

impl Instance {
    /// Whether the instance counts towards the desired number.
    pub(crate) fn is_counted(&self) -> bool {
        matches!(self.phase, InstancePhase::Booting | InstancePhase::InService)
    }
}

impl Cloud {
    pub(crate) fn new(options: &Options) -> Self {
        let mut rng = Rng::new(options.seed, "cloud");
        let mut groups = BTreeMap::new();
        if options.cloud {
            groups.insert("metal".to_owned(), Group::new(&mut rng, "metal", 16_000, 2));
            if rng.chance(400) || options.savings {
                groups.insert("spot".to_owned(), Group::new(&mut rng, "spot", 32_000, 0));
            }
        }
        let savings = savings::settings(options);
        let mut cloud = Self { rng, groups, fleets: Vec::new(), configured: [0; MEMBERS], made: 0, savings };
        if options.cloud {
            cloud.write_fleet(false);
        }
        cloud
    }

    /// Whether this run has a provider.
    pub(crate) fn is_there(&self) -> bool {
        !self.groups.is_empty()
    }
}

impl Group {
    fn new(rng: &mut Rng, pool: &str, cpu_milli: u64, gpus: usize) -> Self {
        let device = |n| Device {
            uuid: format!("{pool}-{n}"),
            model: "H100-80GB".to_owned(),
            memory: 80 << 30,
            compute_capability: 90,
            simulated: true,
            ..Device::default()
        };
        let template = WorkerSpec {
            name: pool.to_owned(),
            pool: pool.to_owned(),
            spot: pool == "spot",
            cpu_milli,
            memory: 64 << 30,
            disk: 1 << 40,
            devices: (0..gpus).map(device).collect(),
            isolation: "none".to_owned(),
            ..WorkerSpec::default()
        };
        let manners = Manners {
            refuses_older: rng.chance(500),
            has_hook: rng.chance(500),
            protects: rng.chance(700),
            says_late: rng.chance(150),
            boot_ms: rng.range(1_000, 12_000),
            dud_permille: rng.pick(&[0, 50, 200]),
        };
        Self {
            desired: 0,
            min: 0,
            max: rng.pick(&[12, 12, 12, 5]),
            instances: BTreeMap::new(),
            template,
            manners,
            generation: 0,
            silent_until: (0, false),
            fails_until: 0,
            scarce_until: 0,
            past: VecDeque::new(),
        }
    }

    /// Number of instances that count towards the desired number.
    pub(crate) fn counted(&self) -> u32 {
        self.instances.values().filter(|instance| instance.is_counted()).count() as u32
    }

    fn report(&self) -> GroupReport {
        let one = |(id, instance): (&String, &Instance)| InstanceReport {
            id: id.clone(),
            phase: instance.phase,
            protected: instance.protected || !self.manners.protects,
            image: None,
        };
        let instances = self.instances.iter().map(one).collect();
        let (desired, min, max) = (self.desired, self.min, self.max);
        GroupReport { desired, min, max, instances, ..GroupReport::default() }
    }

    /// Begins to end an instance, through the hook if the provider has one.
    fn end(&mut self, id: &str, now: u64, rng: &mut Rng) {
        let has_hook = self.manners.has_hook;
        let Some(instance) = self.instances.get_mut(id).filter(|instance| instance.is_counted()) else {
            return;
        };
        if has_hook && instance.phase == InstancePhase::InService {
            (instance.phase, instance.waits_until) = (InstancePhase::Held, now + HOOK_MS);
        } else {
            (instance.phase, instance.ends_at) = (InstancePhase::Going, now + rng.below(3_000));
        }
    }
}

impl World {
    /// The provider does everything that is due.
    pub(crate) fn cloud_moves(&mut self) {
        self.at(MOVES_EVERY_MS, crate::event::Event::CloudMoves);
        let pools: Vec<String> = self.cloud.groups.keys().cloned().collect();
        self.weather();
        for pool in pools {
            self.machines_move(&pool);
            self.group_moves(&pool);
        }
        crate::invariants::i13_scale_in::at_a_moment(self);
    }

    /// Powers on instances that are due and ends those whose time is over.
    fn machines_move(&mut self, pool: &str) {
        let now = self.now;
        let Some(group) = self.cloud.groups.get_mut(pool) else { return };
        let (mut up, mut down) = (Vec::new(), Vec::new());
        for (id, instance) in &mut group.instances {
            let is_due = |at: Option<u64>| at.is_some_and(|at| at <= now);
            match instance.phase {
                InstancePhase::Booting if is_due(instance.said_at) => {
                    instance.phase = InstancePhase::InService
                }
                InstancePhase::Held if instance.waits_until <= now => {
                    (instance.phase, instance.ends_at) = (InstancePhase::Going, now);
                }
                InstancePhase::Going if instance.ends_at <= now => down.push(id.clone()),
                _ => {}
            }
            if instance.machine.is_none() && is_due(instance.up_at) && instance.phase != InstancePhase::Going
            {
                up.push(id.clone());
            }
        }
        up.iter().for_each(|id| self.power_on(pool, id));
        down.iter().for_each(|id| self.instance_ends(pool, id));
    }

    /// The group creates the instances that are missing.
    fn group_moves(&mut self, pool: &str) {
        let now = self.now;
        let Cloud { groups, rng, made, .. } = &mut self.cloud;
        let Some(group) = groups.get_mut(pool) else { return };
        while group.counted() < group.desired && group.scarce_until <= now {
            *made += 1;
            let takes = group.manners.boot_ms + rng.below(group.manners.boot_ms);
            let slow = if rng.chance(50) { rng.range(5_000, 40_000) } else { 0 };
            let is_dud = !self.healed && rng.chance(group.manners.dud_permille);
            let up_at = now + takes + slow;
            let late = if group.manners.says_late { rng.range(500, 10_000) } else { 0 };
            let early = if group.manners.says_late { 0 } else { rng.below(takes) };
            let instance = Instance {
                since: now,
                phase: InstancePhase::Booting,
                protected: false,
                machine: None,
                up_at: (!is_dud).then_some(up_at),
                said_at: (!is_dud || rng.chance(500)).then_some(up_at + late - early),
                waits_until: 0,
                ends_at: 0,
            };
            group.instances.insert(format!("i-{made}"), instance);
        }
        let report = group.report();
        group.past.push_back((now, report));
        while group.past.front().is_some_and(|(at, _)| at + STALE_MS < now) {
            group.past.pop_front();
        }
    }

    fn power_on(&mut self, pool: &str, id: &str) {
        let w = self.machines.len();
        let Some(group) = self.cloud.groups.get_mut(pool) else { return };
        let mut spec = group.template.clone();
        spec.name = format!("{pool}-{id}");
        spec.labels.insert(INSTANCE_LABEL.to_owned(), id.to_owned());
        for (n, device) in spec.devices.iter_mut().enumerate() {
            device.uuid = format!("GPU-{w}-{n}");
        }
        if let Some(instance) = group.instances.get_mut(id) {
            instance.machine = Some(w);
        }
        self.machines.push(Machine::of_pool(self.options.seed, w, spec));
        let wait = self.cloud.rng.range(10, 500);
        self.at(wait, crate::event::Event::Connect { worker: w, agent: 0 });
    }

    /// The machine is lost permanently.
    fn instance_ends(&mut self, pool: &str, id: &str) {
        let Some(group) = self.cloud.groups.get_mut(pool) else { return };
        if let Some(w) = group.instances.remove(id).and_then(|instance| instance.machine) {
            self.end_machine(w);
        }
    }

    /// Whether every group has exactly its pool's minimum of machines.
    pub(crate) fn is_at_min(&self) -> bool {
        let last = self.cloud.fleets.last();
        self.cloud.groups.iter().all(|(pool, group)| {
            let min = last.and_then(|fleet| fleet.pools.get(pool)).map_or(0, |spec| spec.min);
            group.desired == min && group.instances.len() == min as usize
        })
    }
}
