//! Settings of queues: their place in the tree, weight, quotas and limits. Out of scope: what queues use
//! (`crate::queues`).

use super::preemption::PreemptionMode;
use super::queue_order::{QueueOrder, SLICES_MS};
use super::site_limits::{OVERTIME_MS, Requirement};
use crate::values::duration::Millis;
use crate::values::name::{NAME_MAX, is_name};
use crate::values::size::Size;
use crate::workers::lease::{LEASE_MAX_MS, LEASE_MS, within_limits};
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The name that stands for all queues. Its settings apply where a queue has none of its own.
pub const ALL_QUEUES: &str = "";
/// Maximum number of queues with settings, because each scheduling cycle reads all of them.
pub const QUEUES_MAX: usize = 10_000;
/// Maximum number of queues above each other.
pub const DEPTH_MAX: usize = 8;
/// The largest weight. The smallest one is 1.
pub const WEIGHT_MAX: u32 = 1_000;
/// Maximum number of users in the list of those who may submit.
pub const SUBMITTERS_MAX: usize = 1_000;
/// Default time after which past use counts half, ms: a week.
pub const HALF_LIFE_MS: u64 = 7 * 24 * 3_600_000;
/// The shortest and the longest of these times, ms: an hour and a year.
pub const HALF_LIVES_MS: std::ops::RangeInclusive<u64> = 3_600_000..=365 * 24 * 3_600_000;
/// Default time for which a task runs before it can be preempted, ms.
pub const MIN_RUN_MS: u64 = 30_000;

/// A resource that quotas and limits count.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub enum Counted {
    /// In thousandths.
    Cpus,
    /// In bytes.
    Memory,
    /// GPUs of all models, in thousandths. A MIG instance counts as a GPU.
    Gpus,
    /// GPUs of one model, in thousandths.
    Model(String),
}

/// Why a quota or a limit is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AmountError {
    #[error(
        "invalid amount `{0}`: write a resource and a number, as in `gpus=8`, or `gpus=none` to remove it"
    )]
    NoAmount(String),
    #[error("unknown resource `{0}`: use cpus, memory, gpus or a GPU model")]
    NoResource(String),
    #[error("`{0}` is not a valid number of {1}: use 0 or more, with at most three decimals")]
    NoNumber(String, String),
    #[error(transparent)]
    Size(#[from] crate::values::size::SizeError),
}

impl Counted {
    /// The resource with this name: `cpus`, `memory`, `gpus` or a GPU model.
    ///
    /// # Errors
    /// The name is empty or has other characters than a GPU model.
    pub fn parse(name: &str) -> Result<Self, AmountError> {
        let is_model = |c: char| c.is_ascii_alphanumeric() || " -_.".contains(c);
        match name.trim() {
            "cpus" => Ok(Self::Cpus),
            "memory" => Ok(Self::Memory),
            "gpus" => Ok(Self::Gpus),
            model if !model.is_empty() && model.len() <= NAME_MAX && model.chars().all(is_model) => {
                Ok(Self::Model(model.to_owned()))
            }
            other => Err(AmountError::NoResource(other.to_owned())),
        }
    }

    /// Parses `gpus=8` or `memory=1TiB`. The value `none` removes an amount.
    ///
    /// # Errors
    /// The text has another form.
    pub fn parse_amount(text: &str) -> Result<(Self, Option<u64>), AmountError> {
        let (name, value) = text.split_once('=').ok_or_else(|| AmountError::NoAmount(text.to_owned()))?;
        let (counted, value) = (Self::parse(name)?, value.trim());
        if value == "none" {
            return Ok((counted, None));
        }
        if counted == Self::Memory {
            return Ok((counted, Some(Size::parse(value)?.0)));
        }
        let amount = thousandths(value);
        let amount = amount.ok_or_else(|| AmountError::NoNumber(value.to_owned(), counted.to_string()))?;
        Ok((counted, Some(amount)))
    }

    /// The amount as a number, without its resource: `8`, `0.5` or `1TiB`.
    #[must_use]
    pub fn number(&self, amount: u64) -> String {
        match self {
            Self::Memory => Size(amount).to_string(),
            Self::Cpus | Self::Gpus | Self::Model(_) => format!("{}", amount as f64 / 1000.0),
        }
    }

    /// The amount with its resource, as in `8 GPUs` or `1 H100`.
    #[must_use]
    pub fn text(&self, amount: u64) -> String {
        let number = self.number(amount);
        let is_one = amount == 1_000;
        match self {
            Self::Cpus => format!("{number} {}", if is_one { "CPU" } else { "CPUs" }),
            Self::Memory => format!("{number} of memory"),
            Self::Gpus => format!("{number} {}", if is_one { "GPU" } else { "GPUs" }),
            Self::Model(model) => format!("{number} {model}"),
        }
    }
}

impl fmt::Display for Counted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cpus => "cpus",
            Self::Memory => "memory",
            Self::Gpus => "gpus",
            Self::Model(model) => model,
        })
    }
}

/// `1.5` as 1,500. `None` for other texts, more than three decimals and more than a billion.
fn thousandths(text: &str) -> Option<u64> {
    let (whole, decimals) = text.split_once('.').unwrap_or((text, "0"));
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number(whole) || !is_number(decimals) || decimals.len() > 3 {
        return None;
    }
    let whole: u64 = whole.parse().ok().filter(|whole| *whole <= 1_000_000_000)?;
    let decimals: u64 = format!("{decimals:0<3}").parse().ok()?;
    Some(whole * 1_000 + decimals)
}

/// The quota of a queue for one resource. Units as in [`Counted`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Quota {
    /// What the queue can always get back from others.
    pub nominal: u64,
    /// What it may use in addition while others do not. `None` for no limit.
    pub borrow: Option<u64>,
    /// The part of `nominal` that others may use while the queue does not. `None` for all of it.
    pub lend: Option<u64>,
}

impl Quota {
    /// The most that the queue may use.
    #[must_use]
    pub fn limit(&self) -> u64 {
        self.borrow.map_or(u64::MAX, |borrow| self.nominal.saturating_add(borrow))
    }
}

/// One setting of a queue. Rows contain a list of them, so a new setting does not change the layout of
/// stored ones. `None` removes a setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum QueueSetting {
    /// The queue above it. Empty for a queue at the top.
    Parent(String),
    Weight(u32),
    /// `None` removes the whole quota of the resource.
    Nominal(Counted, Option<u64>),
    Borrow(Counted, Option<u64>),
    Lend(Counted, Option<u64>),
    /// The lowest and the highest priority of its jobs.
    Priorities(Option<(u8, u8)>),
    /// Lease of tasks that set none, ms.
    Lease(Option<u64>),
    /// The longest lease, ms.
    LeaseMax(Option<u64>),
    /// What the tasks of each user may use at the same time.
    UserLimit(Counted, Option<u64>),
    /// Maximum number of unfinished jobs of each user.
    UserJobs(Option<u32>),
    /// The users who may submit jobs. Empty for all with the role.
    Submitters(BTreeSet<String>),
    /// Whether its tasks can be preempted.
    Preemption(Option<bool>),
    /// How long a task runs before it can be preempted, ms.
    MinRun(Option<u64>),
    /// Time after which past use counts half, ms. Only for all queues.
    HalfLife(Option<u64>),
    /// Whether jobs can create queues. Only for all queues.
    Create(Option<bool>),
    /// The order of its tasks with the same priority.
    Order(Option<QueueOrder>),
    /// How long a task runs before its time slice can end, ms.
    Slice(Option<u64>),
    /// Preemption is on for tasks that have a checkpoint.
    #[serde(skip)]
    PreemptionIfSaved,
    /// How long its tasks wait for a new machine before they preempt others, ms.
    #[serde(skip)]
    ScaleFirst(Option<u64>),
    /// Whether jobs without `strict` are strict.
    #[serde(skip)]
    Strict(Option<bool>),
    /// The `timeout` of tasks that set none, ms.
    #[serde(skip)]
    Time(Option<u64>),
    /// The longest `timeout`, ms.
    #[serde(skip)]
    MaxTime(Option<u64>),
    /// The rule for its jobs. Another rule removes the message.
    #[serde(skip)]
    Require(Option<Requirement>),
    /// What a user reads when the rule refuses a job.
    #[serde(skip)]
    RequireMessage(Option<String>),
    /// How long an attempt may run beyond the longest `timeout`, ms.
    #[serde(skip)]
    MaxGrace(Option<u64>),
    /// Whether its tasks can be moved to make room.
    #[serde(skip)]
    Moves(Option<bool>),
    /// Whether its gangs with `elastic.grow` take further workers while they run.
    #[serde(skip)]
    Growth(Option<bool>),
    /// How long an attempt may be idle before it yields to a waiting task, ms.
    #[serde(skip)]
    Idle(Option<u64>),
    /// Preemption is on, but a priority destroys no work unasked. From cluster version 7 on.
    #[serde(skip)]
    PreemptionAuto,
}

/// The settings of a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueSpec {
    pub parent: String,
    pub weight: u32,
    pub quota: BTreeMap<Counted, Quota>,
    pub priorities: Option<(u8, u8)>,
    pub lease_ms: Option<u64>,
    pub lease_max_ms: Option<u64>,
    pub user_limits: BTreeMap<Counted, u64>,
    pub user_jobs: Option<u32>,
    pub submitters: BTreeSet<String>,
    pub preemption: Option<PreemptionMode>,
    pub min_run_ms: Option<u64>,
    pub half_life_ms: Option<u64>,
    pub create: Option<bool>,
    pub order: Option<QueueOrder>,
    pub slice_ms: Option<u64>,
    pub scale_first_ms: Option<u64>,
    pub strict: Option<bool>,
    pub time_ms: Option<u64>,
    pub max_time_ms: Option<u64>,
    pub max_grace_ms: Option<u64>,
    pub require: Option<Requirement>,
    pub require_message: Option<String>,
    pub moves: Option<bool>,
    pub growth: Option<bool>,
    pub idle_ms: Option<u64>,
}

impl Default for QueueSpec {
    /// A queue at the top with weight 1 and no limits.
    fn default() -> Self {
        Self {
            parent: String::new(),
            weight: 1,
            quota: BTreeMap::new(),
            priorities: None,
            lease_ms: None,
            lease_max_ms: None,
            user_limits: BTreeMap::new(),
            user_jobs: None,
            submitters: BTreeSet::new(),
            preemption: None,
            min_run_ms: None,
            scale_first_ms: None,
            half_life_ms: None,
            create: None,
            order: None,
            slice_ms: None,
            strict: None,
            time_ms: None,
            max_time_ms: None,
            max_grace_ms: None,
            require: None,
            require_message: None,
            moves: None,
            growth: None,
            idle_ms: None,
        }
    }
}

impl QueueSpec {
    /// The settings of a row.
    #[must_use]
    pub fn of(settings: &[QueueSetting]) -> Self {
        let mut spec = Self::default();
        settings.iter().for_each(|setting| spec.set(setting));
        spec
    }

    /// Changes one setting.
    pub fn set(&mut self, setting: &QueueSetting) {
        match setting.clone() {
            QueueSetting::Parent(parent) => self.parent = parent,
            QueueSetting::Weight(weight) => self.weight = weight,
            QueueSetting::Nominal(counted, None) => {
                self.quota.remove(&counted);
            }
            QueueSetting::Nominal(counted, Some(nominal)) => {
                self.quota.entry(counted).or_default().nominal = nominal;
            }
            QueueSetting::Borrow(counted, borrow) => self.quota.entry(counted).or_default().borrow = borrow,
            QueueSetting::Lend(counted, lend) => self.quota.entry(counted).or_default().lend = lend,
            QueueSetting::Priorities(priorities) => self.priorities = priorities,
            QueueSetting::Lease(lease_ms) => self.lease_ms = lease_ms,
            QueueSetting::LeaseMax(lease_max_ms) => self.lease_max_ms = lease_max_ms,
            QueueSetting::UserLimit(counted, None) => {
                self.user_limits.remove(&counted);
            }
            QueueSetting::UserLimit(counted, Some(limit)) => {
                self.user_limits.insert(counted, limit);
            }
            QueueSetting::UserJobs(user_jobs) => self.user_jobs = user_jobs,
            QueueSetting::Submitters(submitters) => self.submitters = submitters,
            QueueSetting::Preemption(None) => self.preemption = None,
            QueueSetting::Preemption(Some(false)) => self.preemption = Some(PreemptionMode::Off),
            QueueSetting::Preemption(Some(true)) => self.preemption = Some(PreemptionMode::On),
            QueueSetting::PreemptionIfSaved => self.preemption = Some(PreemptionMode::Saved),
            QueueSetting::PreemptionAuto => self.preemption = Some(PreemptionMode::Auto),
            QueueSetting::ScaleFirst(ms) => self.scale_first_ms = ms,
            QueueSetting::MinRun(min_run_ms) => self.min_run_ms = min_run_ms,
            QueueSetting::HalfLife(half_life_ms) => self.half_life_ms = half_life_ms,
            QueueSetting::Create(create) => self.create = create,
            QueueSetting::Strict(strict) => self.strict = strict,
            QueueSetting::Moves(moves) => self.moves = moves,
            QueueSetting::Growth(growth) => self.growth = growth,
            QueueSetting::Idle(ms) => self.idle_ms = ms,
            QueueSetting::Order(order) => self.order = order,
            QueueSetting::Slice(slice_ms) => self.slice_ms = slice_ms,
            QueueSetting::Time(ms) => self.time_ms = ms,
            QueueSetting::MaxTime(ms) => self.max_time_ms = ms,
            QueueSetting::MaxGrace(ms) => self.max_grace_ms = ms,
            QueueSetting::Require(require) => {
                if require != self.require {
                    self.require_message = None;
                }
                self.require = require;
            }
            QueueSetting::RequireMessage(message) => self.require_message = message,
        }
    }

    /// The row of these settings, without those that have their default.
    #[must_use]
    pub fn settings(&self) -> Vec<QueueSetting> {
        let mut all = Vec::new();
        all.extend((!self.parent.is_empty()).then(|| QueueSetting::Parent(self.parent.clone())));
        all.extend((self.weight != 1).then_some(QueueSetting::Weight(self.weight)));
        for (counted, quota) in &self.quota {
            all.push(QueueSetting::Nominal(counted.clone(), Some(quota.nominal)));
            let borrow = quota.borrow.map(|borrow| QueueSetting::Borrow(counted.clone(), Some(borrow)));
            let lend = quota.lend.map(|lend| QueueSetting::Lend(counted.clone(), Some(lend)));
            all.extend(borrow.into_iter().chain(lend));
        }
        all.extend(self.priorities.map(|range| QueueSetting::Priorities(Some(range))));
        all.extend(self.lease_ms.map(|ms| QueueSetting::Lease(Some(ms))));
        all.extend(self.lease_max_ms.map(|ms| QueueSetting::LeaseMax(Some(ms))));
        let limits = self.user_limits.iter();
        all.extend(limits.map(|(counted, limit)| QueueSetting::UserLimit(counted.clone(), Some(*limit))));
        all.extend(self.user_jobs.map(|jobs| QueueSetting::UserJobs(Some(jobs))));
        let has_submitters = !self.submitters.is_empty();
        all.extend(has_submitters.then(|| QueueSetting::Submitters(self.submitters.clone())));
        all.extend(self.preemption.into_iter().flat_map(PreemptionMode::settings));
        all.extend(self.scale_first_ms.map(|ms| QueueSetting::ScaleFirst(Some(ms))));
        all.extend(self.min_run_ms.map(|ms| QueueSetting::MinRun(Some(ms))));
        all.extend(self.half_life_ms.map(|ms| QueueSetting::HalfLife(Some(ms))));
        all.extend(self.create.map(|on| QueueSetting::Create(Some(on))));
        all.extend(self.order.map(|order| QueueSetting::Order(Some(order))));
        all.extend(self.slice_ms.map(|ms| QueueSetting::Slice(Some(ms))));
        all.extend(self.strict.map(|on| QueueSetting::Strict(Some(on))));
        all.extend(self.time_ms.map(|ms| QueueSetting::Time(Some(ms))));
        all.extend(self.max_time_ms.map(|ms| QueueSetting::MaxTime(Some(ms))));
        all.extend(self.max_grace_ms.map(|ms| QueueSetting::MaxGrace(Some(ms))));
        all.extend(self.require.clone().map(|rule| QueueSetting::Require(Some(rule))));
        all.extend(self.require_message.clone().map(|text| QueueSetting::RequireMessage(Some(text))));
        all.extend(self.moves.map(|on| QueueSetting::Moves(Some(on))));
        all.extend(self.growth.map(|on| QueueSetting::Growth(Some(on))));
        all.extend(self.idle_ms.map(|ms| QueueSetting::Idle(Some(ms))));
        all
    }

    /// Why the values of these settings are invalid, whatever other queues have. `None` if they are valid.
    #[must_use]
    pub fn fault(&self, name: &str) -> Option<String> {
        let is_root = name == ALL_QUEUES;
        let of_all = self.half_life_ms.is_some() || self.create.is_some();
        let of_one = !self.parent.is_empty()
            || self.weight != 1
            || !self.quota.is_empty()
            || !self.user_limits.is_empty()
            || !self.submitters.is_empty()
            || self.user_jobs.is_some();
        if !is_root && !is_name(name) {
            return Some(format!(
                "invalid queue name {name:?}: use 1 to {NAME_MAX} letters, digits, -, _ and ."
            ));
        }
        if is_root && of_one {
            return Some(
                "a parent, a weight, quotas, submitters and limits of users cannot be set with --all; name one queue".to_owned(),
            );
        }
        if !is_root && of_all {
            return Some(
                "--half-life and --create apply to the whole cluster, so they need --all".to_owned(),
            );
        }
        if !(1..=WEIGHT_MAX).contains(&self.weight) {
            return Some(format!("the weight is {}; allowed are 1 to {WEIGHT_MAX}", self.weight));
        }
        if let Some((low, high)) = self.priorities.filter(|(low, high)| low > high || *high > 100) {
            return Some(format!("the priorities are {low} to {high}; allowed are ranges within 0 to 100"));
        }
        if self.submitters.len() > SUBMITTERS_MAX {
            let count = self.submitters.len();
            return Some(format!("{count} users may submit; the maximum is {SUBMITTERS_MAX}"));
        }
        if let Some(ms) = self.half_life_ms.filter(|ms| !HALF_LIVES_MS.contains(ms)) {
            return Some(format!("the half-life is {}; allowed are 1h to 365d", Millis(ms)));
        }
        if let Some(ms) = self.slice_ms.filter(|ms| !SLICES_MS.contains(ms)) {
            return Some(format!("the time slice is {}; allowed are 1s to 7d", Millis(ms)));
        }
        if self.idle_ms == Some(0) {
            return Some("the idle time is 0s; write a time such as 30m, or `none` to remove it".to_owned());
        }
        if let Some(fault) = self.site_fault() {
            return Some(fault);
        }
        let mut leases = self.lease_ms.into_iter().chain(self.lease_max_ms);
        if let Some(ms) = leases.find(|ms| within_limits(*ms) != *ms) {
            let (min, max) = (Millis(LEASE_MS), Millis(LEASE_MAX_MS));
            return Some(format!("the lease is {}; allowed are {min} to {max}", Millis(ms)));
        }
        let (lease_ms, max_ms) = (self.lease_ms.unwrap_or(0), self.lease_max_ms.unwrap_or(u64::MAX));
        if lease_ms > max_ms {
            return Some(format!(
                "the default lease of {} is longer than the maximum of {}",
                Millis(lease_ms),
                Millis(max_ms)
            ));
        }
        let lent = self.quota.iter().find(|(_, quota)| quota.lend.is_some_and(|lend| lend > quota.nominal));
        lent.map(|(counted, quota)| {
            format!(
                "the queue lends {}, but its quota is {}",
                counted.text(quota.lend.unwrap_or_default()),
                counted.number(quota.nominal)
            )
        })
    }
}

/// A change of the queues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum QueueChange {
    /// Changes these settings, and creates the queue if it has none. [`ALL_QUEUES`] stands for all queues.
    Set { queue: String, settings: Vec<QueueSetting> },
    /// Removes the settings of a queue.
    Delete { queue: String },
}

impl QueueChange {
    /// The queue that changes.
    #[must_use]
    pub fn queue(&self) -> &str {
        match self {
            Self::Set { queue, .. } | Self::Delete { queue } => queue,
        }
    }
}

/// Why a change of a queue or a submission to it is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, Stored)]
pub enum QueueFault {
    #[error("no queue {0:?} has settings")]
    Unknown(String),
    #[error("{0}")]
    Invalid(String),
    /// `path` is as in `a → b → a`.
    #[error("a queue cannot be below itself: {path}")]
    Cycle { path: String },
    #[error("at most {limit} queues can be above each other")]
    TooDeep { limit: usize },
    #[error("at most {limit} queues can have settings")]
    TooMany { limit: usize },
    #[error("queue {queue:?} has {}", unfinished(jobs))]
    HasJobs { queue: String, jobs: u64 },
    #[error("queue {queue:?} is above other queues: {children}")]
    HasChildren { queue: String, children: String },
    /// Amounts are texts with their resource.
    #[error("queue {queue:?} uses {in_use}, which is more than the new limit of {limit}")]
    InUse { queue: String, in_use: String, limit: String },
    #[error("the queues below {queue:?} have quotas of {sum} together, and {queue:?} has {nominal}")]
    SmallParent { queue: String, sum: String, nominal: String },
    #[error("queue {queue:?} takes priorities {low} to {high}, not {priority}")]
    Priority { queue: String, priority: u8, low: u8, high: u8 },
    #[error("queue {queue:?} takes leases of at most {}, not {}", Millis(*max_ms), Millis(*lease_ms))]
    Lease { queue: String, lease_ms: u64, max_ms: u64 },
    #[error("{user:?} may not submit jobs to queue {queue:?}")]
    Submitter { queue: String, user: String },
    #[error("{user:?} has {jobs} unfinished jobs in queue {queue:?}; the maximum is {limit}")]
    UserJobs { queue: String, user: String, jobs: u32, limit: u32 },
    /// The task could never start. `limit` is as in `at most 8 GPUs of each user`.
    #[error("task {task:?} asks for {asked}, but queue {queue:?} allows {limit}")]
    TooLarge { queue: String, task: String, asked: String, limit: String },
    #[error("no queue {0:?}")]
    NotCreated(String),
    #[error("service {service} uses queue {queue:?}, and could not create it again")]
    #[serde(skip)]
    HasService { queue: String, service: String },
    #[error("task {task:?} has {}, but queue {queue:?} allows at most {}", time_limit(*timeout_ms), Millis(*max_ms))]
    #[serde(skip)]
    TooLong { queue: String, task: String, timeout_ms: Option<u64>, max_ms: u64 },
    #[error(
        "with its grace of {}, task {task:?} can run over {} longer than the {} that queue {queue:?} allows",
        Millis(*grace_ms), Millis(max_grace_ms.unwrap_or(OVERTIME_MS)), Millis(*max_ms)
    )]
    #[serde(skip)]
    LongGrace { queue: String, task: String, grace_ms: u64, max_ms: u64, max_grace_ms: Option<u64> },
    /// `subject` is as in `the job` or `revision 2 of service web`.
    #[error("queue {queue:?} refuses {subject}: {why}")]
    #[serde(skip)]
    Rule { queue: String, subject: String, why: String },
}

fn time_limit(ms: Option<u64>) -> String {
    ms.map_or_else(|| "no time limit".to_owned(), |ms| format!("a time limit of {}", Millis(ms)))
}

fn unfinished(jobs: &u64) -> String {
    format!("{jobs} unfinished {}", if *jobs == 1 { "job" } else { "jobs" })
}

impl QueueFault {
    /// The next step.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        Some(match self {
            Self::Unknown(_) => {
                "`muster queue list` lists the queues; an admin creates one with `muster queue set NAME --weight 1`"
                    .to_owned()
            }
            Self::NotCreated(queue) => format!(
                "jobs create no queues in this cluster; choose one of `muster queue list`, or let an admin run \
                 `muster queue set {queue} --weight 1`"
            ),
            Self::Invalid(_) | Self::TooDeep { .. } => return None,
            Self::Cycle { .. } => "choose another parent: muster queue set NAME --parent PARENT".to_owned(),
            Self::TooMany { .. } => "delete one that is not used: muster queue delete NAME".to_owned(),
            Self::HasJobs { queue, .. } => {
                format!("wait until they have ended, or cancel them: muster cancel --all --queue {queue}")
            }
            Self::HasService { service, .. } => {
                format!("deploy it to another queue, or delete it: muster service delete {service}")
            }
            Self::HasChildren { .. } => "delete those first, or give them another parent".to_owned(),
            Self::InUse { queue, .. } => format!(
                "`muster ps --queue {queue} --state running` lists its jobs; wait for the end of some, or stop \
                 them with `muster hold ID` and `muster requeue ID`; after the change, `muster release ID` lets \
                 them resume within the limit, and an elastic gang with fewer workers"
            ),
            Self::SmallParent { queue, sum, .. } => {
                format!("set the quota of {queue} to {sum} or more, or lower those below it first")
            }
            Self::Priority { low, high, .. } => format!("set a priority from {low} to {high}"),
            Self::Lease { max_ms, .. } => format!("lease: {}", Millis(*max_ms)),
            Self::Submitter { .. } => {
                "choose another queue, or ask an admin: muster queue set NAME --submitters USER,…".to_owned()
            }
            Self::UserJobs { .. } => {
                "wait until one of them has ended, or submit to another queue".to_owned()
            }
            Self::TooLarge { .. } => "ask for less, or choose another queue".to_owned(),
            Self::TooLong { max_ms, .. } => format!(
                "set `timeout` or --time to {} or less; an operator of the cluster can then extend the job: \
                 muster update ID --time TIME",
                Millis(*max_ms)
            ),
            Self::LongGrace { .. } => "shorten `checkpoint.grace` or `timeout`".to_owned(),
            Self::Rule { queue, .. } => format!("`muster queue show {queue}` shows its rules"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_amounts_are_parsed_and_printed() {
        let gpus = |amount| Ok((Counted::Gpus, amount));
        assert_eq!(Counted::parse_amount("gpus=8"), gpus(Some(8_000)));
        assert_eq!(Counted::parse_amount("gpus=0.5"), gpus(Some(500)));
        assert_eq!(Counted::parse_amount("gpus=none"), gpus(None));
        assert_eq!(Counted::parse_amount("memory=1TiB"), Ok((Counted::Memory, Some(1 << 40))));
        let model = Counted::Model("H100".to_owned());
        assert_eq!(Counted::parse_amount("H100=4"), Ok((model.clone(), Some(4_000))));
        assert_eq!((model.text(4_000), Counted::Gpus.text(1_000)), ("4 H100".to_owned(), "1 GPU".to_owned()));
        assert_eq!(Counted::Cpus.text(1_500), "1.5 CPUs");
        assert_eq!(Counted::Memory.number(1 << 30), "1GiB");
        for bad in ["gpus", "=8", "gpus=-1", "gpus=1.2345", "gpus=8x", "gpus=", "memory=1XB", "a/b=1"] {
            assert!(Counted::parse_amount(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn queue_settings_are_restored_from_their_row() {
        let settings = [
            QueueSetting::Parent("lab".into()),
            QueueSetting::Weight(3),
            QueueSetting::Nominal(Counted::Gpus, Some(8_000)),
            QueueSetting::Borrow(Counted::Gpus, Some(4_000)),
            QueueSetting::Lend(Counted::Gpus, Some(0)),
            QueueSetting::Priorities(Some((10, 60))),
            QueueSetting::UserLimit(Counted::Cpus, Some(9_000)),
            QueueSetting::UserJobs(Some(5)),
            QueueSetting::Submitters(BTreeSet::from(["ann".to_owned()])),
            QueueSetting::Preemption(Some(true)),
        ];
        let spec = QueueSpec::of(&settings);
        assert_eq!(spec.settings(), settings);
        assert_eq!(spec.quota[&Counted::Gpus].limit(), 12_000);
        let mut without = spec;
        without.set(&QueueSetting::Nominal(Counted::Gpus, None));
        assert!(without.quota.is_empty());
        assert_eq!(QueueSpec::default().settings(), []);
    }

    #[test]
    fn queue_settings_outside_their_limits_are_refused() {
        let fault = |name: &str, setting: QueueSetting| QueueSpec::of(&[setting]).fault(name);
        assert_eq!(fault("lab", QueueSetting::Weight(3)), None);
        assert_eq!(fault(ALL_QUEUES, QueueSetting::Preemption(Some(true))), None);
        for (name, setting) in [
            ("a b", QueueSetting::Weight(3)),
            ("lab", QueueSetting::Weight(0)),
            ("lab", QueueSetting::Priorities(Some((60, 10)))),
            ("lab", QueueSetting::HalfLife(Some(HALF_LIFE_MS))),
            ("lab", QueueSetting::Lend(Counted::Gpus, Some(1_000))),
            ("lab", QueueSetting::Lease(Some(1_000))),
            ("lab", QueueSetting::Slice(Some(0))),
            (ALL_QUEUES, QueueSetting::Weight(3)),
            (ALL_QUEUES, QueueSetting::HalfLife(Some(1))),
        ] {
            assert!(fault(name, setting.clone()).is_some(), "{setting:?}");
        }
    }
}
