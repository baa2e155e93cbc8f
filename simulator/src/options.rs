//! The options of a run: its length, its size and its faults.

use crate::mutations::Plant;
use crate::rng::Rng;

/// Number of members of the modelled cluster.
pub const MEMBERS: usize = 3;
/// Time after the heal within which everything must finish, ms of virtual time. Jobs that still advance,
/// or wait for a reboot, get it twice.
pub const LIVENESS_MS: u64 = 20 * 60 * 1000;
/// Time after the last job within which idle machines of pools must be removed, ms: slightly more
/// than the longest time that a pool waits at its minimum after its machines failed to start.
pub const SCALED_IN_MS: u64 = 10 * 60 * 1000;
/// Time after the last job within which workers must release everything, ms.
pub const QUIET_MS: u64 = 60_000;
/// Idle time at the end of some runs, ms: a cluster that is unused for a while.
pub const IDLE_MS: u64 = 15 * 60 * 1000;

/// The first seed of a mixed run that may be a contest. Tests name earlier ones for what their runs reach.
const FIRST_CONTEST: u64 = 10_000;
/// The same for a measured run, and for a market.
const FIRST_MEASURED: u64 = 20_000;
const FIRST_MARKET: u64 = 30_000;

/// Runs in 1,000 that have pools.
const CLOUDED_PERMILLE: u64 = 300;
/// Minimum length of the phase with faults in a run with pools, ms.
const CLOUDED_MS: u64 = 120_000;

/// Of 1,000 runs with pools: those with headroom and consolidation.
const SAVINGS_PERMILLE: u64 = 250;
/// Minimum length of their phase with faults, ms: a task must run for a minute before it can move.
const SAVINGS_MS: u64 = 180_000;

/// The options of one run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    pub seed: u64,
    /// Keeps the lines of the trace, not only its hash.
    pub keep_trace: bool,
    /// Length of the phase with faults, ms.
    pub safety_ms: u64,
    pub workers: usize,
    pub jobs: u64,
    /// Mean time between faults, ms; 0 for no faults.
    pub fault_every_ms: u64,
    /// Maximum one-way delay of a normal message, ms.
    pub delay_ms: u64,
    /// Messages in 1,000 that are lost and break their session.
    pub loss_permille: u64,
    /// Messages in 1,000 that take up to 50 times as long.
    pub slow_permille: u64,
    /// Calls and registrations in 1,000 that are sent twice, through different members.
    pub duplicate_permille: u64,
    /// Registrations in 1,000 of which a copy arrives up to 30 s later.
    pub late_permille: u64,
    /// Attempts in 1,000 that fail without an external cause.
    pub failure_permille: u64,
    /// Attempts in 1,000 that run for several leases.
    pub long_permille: u64,
    /// The members' wall clocks are wrong, and jump.
    pub wall_jumps: bool,
    /// The run has pools and a provider of machines.
    pub cloud: bool,
    /// The pools have headroom and consolidation, and some tasks run long enough to move.
    pub savings: bool,
    /// Quiet time at the end, ms.
    pub quiet_ms: u64,
    /// Leases of up to a day. Other runs have leases of up to two minutes, and machines can lose
    /// their disks, after which an index waits for the whole lease.
    pub long_leases: bool,
    /// Disks of members and workers become full, if the run has faults.
    pub full_disks: bool,
    /// The machines allow repairs, and their GPUs fail more often.
    pub repairs: bool,
    /// The log begins as that of a new cluster, which has preemption on. In other runs it is off at first.
    pub bootstrap: bool,
    /// Clients also submit groups.
    pub groups: bool,
    /// The options were created by [`Options::mixed`]. Such a run has groups with each seed.
    pub mixed: bool,
    /// A mixed run in which long jobs of three teams compete, and which judges where each team ends up.
    pub contest: bool,
    /// A mixed run in which GPUs have a load and foreign memory, and queues a limit for idle attempts.
    pub measured: bool,
    /// A mixed run on two pools with slow boots and bad machines, which judges orders and moves to cheaper machines.
    pub market: bool,
    /// A run of its own kind, with pins, readers, stored jobs, removals and restores. Its only other options are the
    /// seed, the trace and the plant.
    pub naming: bool,
    /// Most jobs repeat an earlier one, with cached tasks.
    pub cached: bool,
    /// Jobs publish and read versions of collections, which users change.
    pub publishing: bool,
    /// A schedule and triggers submit jobs, and clients only half as many. The wall clocks are right.
    pub automated: bool,
    /// Users deploy services, and gateways report their load.
    pub serving: bool,
    /// One service is alone on a cluster without faults, whose GPUs are enough for this many replicas.
    pub room: Option<u32>,
    /// The options were created by [`Options::hostile`].
    pub hostile: bool,
    /// The bug to plant.
    pub plant: Option<Plant>,
}

impl Options {
    /// The default options of this seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        if Rng::new(seed, "crowded").chance(60) { Self::crowded(seed) } else { Self::spacious(seed) }
    }

    /// Options for rollouts without a spare GPU. Nothing else happens, so each wait is due to a rollout.
    #[must_use]
    pub fn crowded(seed: u64) -> Self {
        Self {
            room: Some(if seed.is_multiple_of(3) { 2 } else { 1 }),
            serving: true,
            safety_ms: 600_000,
            workers: 1,
            fault_every_ms: 0,
            loss_permille: 0,
            slow_permille: 0,
            failure_permille: 0,
            late_permille: 0,
            cloud: false,
            cached: false,
            publishing: false,
            automated: false,
            ..Self::without_savings(seed)
        }
    }

    /// Options for a run that judges which checkpoints stay.
    #[must_use]
    pub fn naming(seed: u64) -> Self {
        Self { naming: true, ..Self::spacious(seed) }
    }

    /// Options for a run with jobs and faults.
    #[must_use]
    pub fn spacious(seed: u64) -> Self {
        let plain = Self::without_savings(seed);
        let savings = plain.cloud && Rng::new(seed, "savings").chance(SAVINGS_PERMILLE);
        let safety_ms = if savings { plain.safety_ms.max(SAVINGS_MS) } else { plain.safety_ms };
        let repairs = plain.fault_every_ms > 0 && Rng::new(seed, "with repairs").chance(100);
        let groups = seed.is_multiple_of(2) && Rng::new(seed, "with groups").chance(500);
        Self { savings, safety_ms, groups, ..plain }.with_repairs(repairs)
    }

    /// Options for a run that is also judged for harm: two teams share two racks, with groups, outages of servers,
    /// reservations and time limits, and sometimes repairs and pools. Faults are rare, because each excuses a wait.
    #[must_use]
    pub fn mixed(seed: u64) -> Self {
        let mut rng = Rng::new(seed, "mixed options");
        let is_contest = seed >= FIRST_CONTEST && Rng::new(seed, "contests").chance(500);
        let is_measured = seed >= FIRST_MEASURED && Rng::new(seed, "measured runs").chance(500);
        let is_market = seed >= FIRST_MARKET && Rng::new(seed, "markets").chance(200);
        let calm = match () {
            () if is_market => Self::calm_market(seed),
            () if is_contest => Self::calm_contest(seed),
            () if is_measured => Self::calm_and_measured(seed),
            () => Self::calm_and_mixed(seed),
        };
        // Only a long time without a fault shows where a contest ends.
        if rng.chance(if is_contest { 750 } else { 350 }) {
            return calm;
        }
        let faulty = Self {
            fault_every_ms: rng.range(8_000, 30_000),
            loss_permille: rng.pick(&[0, 0, 1, 5]),
            late_permille: rng.pick(&[0, 100]),
            failure_permille: rng.pick(&[0, 50, 150]),
            ..calm
        };
        if is_market {
            return faulty;
        }
        faulty.clouded(rng.chance(250) && !is_contest && !is_measured).with_repairs(rng.chance(300))
    }

    /// The same with many faults.
    #[must_use]
    pub fn hostile_and_mixed(seed: u64) -> Self {
        Self::more_hostile(Self::mixed(seed))
    }

    /// Whether the run has queues that allow moves, and gangs that grow. The first seeds have neither, because tests
    /// name them for what their runs reach.
    #[must_use]
    pub fn has_moves(&self) -> bool {
        match self.plant {
            _ if self.contest || self.market => true,
            Some(plant) => plant.invariant() == "I47",
            None => self.mixed && self.seed >= 1_000 && Rng::new(self.seed, "with moves").chance(400),
        }
    }

    fn calm_contest(seed: u64) -> Self {
        Self { contest: true, safety_ms: crate::harm::CONTEST_MS, ..Self::calm_and_mixed(seed) }
    }

    fn calm_and_measured(seed: u64) -> Self {
        Self { measured: true, safety_ms: crate::harm::MEASURED_MS, ..Self::calm_and_mixed(seed) }
    }

    fn calm_market(seed: u64) -> Self {
        let safety_ms = crate::harm::MARKET_MS;
        Self { market: true, cloud: true, savings: true, safety_ms, ..Self::calm_and_mixed(seed) }
    }

    fn calm_and_mixed(seed: u64) -> Self {
        Self {
            mixed: true,
            bootstrap: false,
            groups: true,
            safety_ms: 75_000,
            workers: 4,
            jobs: Rng::new(seed, "urgent jobs").range(3, 5),
            fault_every_ms: 0,
            loss_permille: 0,
            late_permille: 0,
            failure_permille: 0,
            quiet_ms: QUIET_MS,
            cloud: false,
            full_disks: false,
            cached: false,
            publishing: false,
            automated: false,
            serving: false,
            ..Self::without_savings(seed)
        }
    }

    /// A repair takes a minute. Its machine keeps its disk, or it would count as another one.
    fn with_repairs(self, repairs: bool) -> Self {
        if !repairs {
            return self;
        }
        Self { repairs, long_leases: true, safety_ms: self.safety_ms.max(150_000), ..self }
    }

    fn without_savings(seed: u64) -> Self {
        let mut rng = Rng::new(seed, "options");
        let calm = rng.chance(60);
        Self {
            seed,
            keep_trace: false,
            safety_ms: rng.range(30_000, 90_000),
            workers: rng.range(2, 5) as usize,
            jobs: rng.range(3, 12),
            fault_every_ms: if calm { 0 } else { rng.range(1_000, 8_000) },
            delay_ms: rng.pick(&[1, 5, 20, 100]),
            loss_permille: if calm { 0 } else { rng.pick(&[0, 1, 5, 20]) },
            slow_permille: rng.pick(&[0, 10, 50]),
            duplicate_permille: rng.pick(&[0, 20, 100]),
            failure_permille: rng.pick(&[0, 50, 150, 300]),
            late_permille: if calm { 0 } else { rng.pick(&[0, 100, 300]) },
            long_permille: 40,
            wall_jumps: true,
            cloud: false,
            savings: false,
            quiet_ms: if seed.is_multiple_of(10) { IDLE_MS } else { QUIET_MS },
            long_leases: Rng::new(seed, "leases").chance(300),
            full_disks: Rng::new(seed, "full disks").chance(300),
            cached: Rng::new(seed, "cached").chance(200),
            publishing: Rng::new(seed, "publishing").chance(250),
            automated: Rng::new(seed, "automated").chance(100),
            serving: Rng::new(seed, "serving").chance(150),
            room: None,
            repairs: false,
            bootstrap: !seed.is_multiple_of(2),
            groups: false,
            mixed: false,
            contest: false,
            measured: false,
            market: false,
            naming: false,
            hostile: false,
            plant: None,
        }
        .clouded(Rng::new(seed, "clouded").chance(CLOUDED_PERMILLE))
    }

    /// The same options with or without pools. A run with pools takes longer, because a provider's
    /// report is valid for a minute.
    fn clouded(self, cloud: bool) -> Self {
        let safety_ms = if cloud { self.safety_ms.max(CLOUDED_MS) } else { self.safety_ms };
        Self { cloud, safety_ms, ..self }
    }

    /// Options for a run of this seed with many faults and many long attempts, so that leases
    /// matter in most runs.
    #[must_use]
    pub fn hostile(seed: u64) -> Self {
        Self::more_hostile(Self::spacious(seed))
    }

    fn more_hostile(plain: Self) -> Self {
        Self {
            safety_ms: plain.safety_ms.max(75_000),
            workers: plain.workers.max(3),
            jobs: plain.jobs.max(8),
            // Either many faults overlap, or single faults have enough time to take effect: an
            // election restarts every lease.
            fault_every_ms: [1_500, 4_000, 9_000][plain.seed as usize % 3],
            loss_permille: plain.loss_permille.max(2),
            duplicate_permille: plain.duplicate_permille.max(50),
            late_permille: 300,
            failure_permille: plain.failure_permille.max(50),
            long_permille: 300,
            hostile: true,
            ..plain
        }
    }

    /// Options for a hostile run of this seed with this planted bug.
    #[must_use]
    pub fn planted(seed: u64, plant: Plant) -> Self {
        if plant.invariant() == "I57" {
            return Self { plant: Some(plant), ..Self::naming(seed) };
        }
        if plant.invariant() == "I47" {
            // Urgent jobs would take the room that a second move needs.
            return Self { plant: Some(plant), jobs: 0, ..Self::calm_and_mixed(seed) };
        }
        if plant.needs_contest() {
            return Self { plant: Some(plant), ..Self::calm_contest(seed) };
        }
        if plant.needs_measurements() {
            return Self { plant: Some(plant), ..Self::calm_and_measured(seed) };
        }
        if plant.needs_market() {
            return Self { plant: Some(plant), ..Self::calm_market(seed) };
        }
        if plant.does_harm() {
            return Self { plant: Some(plant), ..Self::calm_and_mixed(seed) };
        }
        if matches!(
            plant,
            Plant::IgnoresMissed | Plant::KeepsRoom | Plant::NoWayBack | Plant::ForgetsServices
        ) {
            return Self { plant: Some(plant), ..Self::crowded(seed) };
        }
        let cloud = plant.invariant() == "I13";
        let cached = plant.invariant() == "I25";
        let publishing = plant.invariant() == "I24";
        let plain = Self {
            plant: Some(plant),
            automated: plant.invariant() == "I26",
            serving: plant.invariant() == "I27",
            full_disks: false,
            cached,
            publishing,
            ..Self::more_hostile(Self::without_savings(seed))
        };
        if plant == Plant::RebootsInLoop {
            // A whole repair has to succeed first, and no operator may return a GPU before the next one.
            return Self { fault_every_ms: 0, jobs: 2, safety_ms: 400_000, cloud, ..plain }
                .with_repairs(true);
        }
        if ["I36", "I37", "I38"].contains(&plant.invariant()) {
            return Self { fault_every_ms: 9_000, cloud, ..plain }.with_repairs(true);
        }
        if ["I39", "I40", "I41"].contains(&plant.invariant()) {
            return Self { groups: true, fault_every_ms: 9_000, cloud, ..plain };
        }
        if plant == Plant::ChecksEachMinute {
            return Self { fault_every_ms: 0, cloud, ..plain };
        }
        if cloud { plain.clouded(true) } else { Self { cloud, ..plain } }
    }
}
