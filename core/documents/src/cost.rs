//! API documents for costs and budgets.

use muster_model::cost::accounting::{Amount, Amounts, Class};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One number for each class of time. They sum to `total`.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ClassesDoc {
    pub useful: f64,
    pub idle: f64,
    pub held_empty: f64,
    pub waiting_for_peers: f64,
    pub starting: f64,
    pub restarting: f64,
    pub lost: f64,
    pub unhealthy: f64,
    pub total: f64,
}

impl ClassesDoc {
    /// The amounts in the unit that `read` returns.
    #[must_use]
    pub fn of(amounts: &Amounts, read: impl Fn(&Amount) -> f64) -> Self {
        let of = |class| read(&amounts.of(class));
        Self {
            useful: of(Class::Useful),
            idle: of(Class::Idle),
            held_empty: of(Class::HeldEmpty),
            waiting_for_peers: of(Class::WaitingForPeers),
            starting: of(Class::Starting),
            restarting: of(Class::Restarting),
            lost: of(Class::Lost),
            unhealthy: of(Class::Unhealthy),
            total: read(&amounts.total()),
        }
    }

    /// The numbers in the order of [`Class::ALL`].
    #[must_use]
    pub fn by_class(&self) -> [f64; 8] {
        [
            self.useful,
            self.idle,
            self.held_empty,
            self.waiting_for_peers,
            self.starting,
            self.restarting,
            self.lost,
            self.unhealthy,
        ]
    }

    fn include(&mut self, other: &Self) {
        self.useful += other.useful;
        self.idle += other.idle;
        self.held_empty += other.held_empty;
        self.waiting_for_peers += other.waiting_for_peers;
        self.starting += other.starting;
        self.restarting += other.restarting;
        self.lost += other.lost;
        self.unhealthy += other.unhealthy;
        self.total += other.total;
    }
}

/// Output of `muster cost report`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct CostDoc {
    /// Grouping of the rows: `job`, `user`, `queue`, `namespace`, `pool` or `label`.
    pub by: String,
    /// Label that the rows are grouped by, with `by: label`.
    #[serde(default)]
    pub label: Option<String>,
    /// First and last month in the report, such as `2026-11`. `null` for all months.
    #[serde(default)]
    pub from: Option<String>,
    #[serde(default)]
    pub to: Option<String>,
    pub rows: Vec<CostRowDoc>,
    pub total: CostRowDoc,
    /// GPU-seconds that the workers provided in that time, counted independently. `null` if the
    /// rows do not cover everything, as with `by: job`.
    #[serde(default)]
    pub capacity_gpu_seconds: Option<f64>,
    /// Note about costs that are not in the rows, such as those of jobs that were removed from
    /// memory.
    #[serde(default)]
    pub note: Option<String>,
    /// Only in a report by job with months: the value of `before` for the next page. `total` is the sum
    /// of one page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
}

/// A row for one job, user, queue, pool or label value.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct CostRowDoc {
    /// Empty for costs without an owner: an idle GPU has no user. `(none)` for jobs without the label.
    pub key: String,
    /// Name of the job, with `by: job`.
    #[serde(default)]
    pub name: Option<String>,
    pub gpu_seconds: ClassesDoc,
    pub usd: ClassesDoc,
    /// Time without a price, which `usd` lacks, in seconds of a whole worker.
    #[serde(default)]
    pub unpriced_seconds: f64,
    /// CPU-seconds of tasks without GPUs.
    #[serde(default)]
    pub cpu_seconds: f64,
    /// Their share of GPU workers, by CPUs. It is no further cost: `usd` divides these workers by GPUs.
    #[serde(default)]
    pub cpu_share_usd: f64,
    /// Their share of workers without a price, in seconds of a whole worker.
    #[serde(default)]
    pub cpu_share_unpriced_seconds: f64,
    /// Time of machines before their workers joined. Its cost is in `usd.starting`.
    #[serde(default)]
    pub boot_seconds: f64,
    /// The part of `gpu_seconds` that moves have cost. Missing without moves, and in a report by job with months.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub move_gpu_seconds: Option<f64>,
    /// The energy that the GPUs of jobs have used, as far as it was measured. Missing if none was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpu_joules: Option<u64>,
}

impl CostRowDoc {
    /// Whether its amounts in USD lack time without a price.
    #[must_use]
    pub fn has_unpriced_time(&self) -> bool {
        self.unpriced_seconds + self.cpu_share_unpriced_seconds > 0.0
    }

    /// Whether its cost is unknown, so that a zero would look free.
    #[must_use]
    pub fn is_wholly_unpriced(&self) -> bool {
        self.has_unpriced_time() && self.usd.total <= 0.0
    }

    /// Adds the numbers of another row.
    pub fn include(&mut self, other: &Self) {
        self.gpu_seconds.include(&other.gpu_seconds);
        self.usd.include(&other.usd);
        self.unpriced_seconds += other.unpriced_seconds;
        self.cpu_seconds += other.cpu_seconds;
        self.cpu_share_usd += other.cpu_share_usd;
        self.cpu_share_unpriced_seconds += other.cpu_share_unpriced_seconds;
        self.boot_seconds += other.boot_seconds;
        if let Some(seconds) = other.move_gpu_seconds {
            *self.move_gpu_seconds.get_or_insert_default() += seconds;
        }
        self.gpu_joules = self.gpu_joules.into_iter().chain(other.gpu_joules).reduce(u64::saturating_add);
    }

    /// The energy of the GPUs in kilowatt-hours. `None` if none was measured.
    #[must_use]
    pub fn gpu_kwh(&self) -> Option<f64> {
        self.gpu_joules.map(|joules| joules as f64 / 3.6e6)
    }
}

/// Output of `muster budget show`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct BudgetsDoc {
    pub budgets: Vec<BudgetDoc>,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct BudgetDoc {
    /// `queue:research` or `job:42`.
    pub scope: String,
    /// `month` or `job`.
    pub period: String,
    /// Month of the amounts, such as `2026-11`.
    #[serde(default)]
    pub month: Option<String>,
    pub usd: f64,
    pub spent_usd: f64,
    /// Forecast cost of admitted jobs that is not spent yet.
    pub reserved_usd: f64,
    /// Action when the budget is spent: `warn`, `hold` or `cancel`.
    pub on_exceed: String,
    /// Reached thresholds in per cent: 50, 80, 100.
    pub alerts: Vec<u32>,
    /// What it counts besides the GPUs of its own jobs: `children`, `cpu-tasks`.
    #[serde(default)]
    pub include: Vec<String>,
    /// Work of the scope that does not count, as text for people.
    #[serde(default)]
    pub not_covered: Vec<String>,
}
