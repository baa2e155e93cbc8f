//! Budgets: the maximum cost of a job, or of a queue in a month, and what is already spent.

use super::month::Month;
use crate::compat::version::Rules;
use crate::ids::JobId;
use crate::time::Stamp;
use crate::values::figures;
use muster_format::Stored;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use strum::IntoStaticStr;

/// Percentages of a budget that trigger an alert, once each.
pub const ALERTS: [u8; 3] = [50, 80, 100];

/// Action when a budget is spent.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    Serialize,
    Deserialize,
    JsonSchema,
    Stored,
    IntoStaticStr,
)]
#[strum(serialize_all = "snake_case")]
#[serde(rename_all = "snake_case")]
pub enum OnExceed {
    /// Hold the job. Its running attempts are evicted, with their grace period to save.
    #[default]
    Hold,
    /// Cancel the job.
    Cancel,
    /// Only send the alert; the job continues.
    Warn,
}

impl OnExceed {
    /// The name in job files and API documents.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The action with this name.
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        [Self::Hold, Self::Cancel, Self::Warn].into_iter().find(|which| which.as_str() == word)
    }
}

/// A maximum cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
pub struct Budget {
    /// Amount in millionths of a USD.
    pub micro_usd: u64,
    pub on_exceed: OnExceed,
    /// Decides [`Budget::counts_children`] before cluster version 7.
    #[serde(skip)]
    pub has_children: bool,
    /// Decides [`Budget::counts_cpu_tasks`] before cluster version 7.
    #[serde(skip)]
    pub has_cpu_tasks: bool,
}

/// The largest budget in USD. A larger number is a mistake.
pub const USD_MAX: f64 = 1e9;

impl Budget {
    #[must_use]
    pub fn new(micro_usd: u64, on_exceed: OnExceed) -> Self {
        Self { micro_usd, on_exceed, has_children: false, has_cpu_tasks: false }
    }

    /// Whether the budget of a queue includes the queues below it.
    #[must_use]
    pub fn counts_children(self, rules: Rules) -> bool {
        self.has_children || rules.budgets_count_all_work()
    }

    /// Whether tasks without GPUs count on GPU workers, by their share of the CPUs.
    #[must_use]
    pub fn counts_cpu_tasks(self, rules: Rules) -> bool {
        self.has_cpu_tasks || rules.budgets_count_all_work()
    }

    /// A budget from an amount in USD. `None` unless the amount is above 0 and at most [`USD_MAX`].
    #[must_use]
    pub fn of_usd(usd: f64, on_exceed: OnExceed) -> Option<Self> {
        let is_amount = usd.is_finite() && usd > 0.0 && usd <= USD_MAX;
        let micro_usd = (usd * 1e6).round() as u64;
        (is_amount && micro_usd > 0).then_some(Self::new(micro_usd, on_exceed))
    }
}

/// What a budget applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
pub enum Scope {
    /// All jobs of the queue with this name, by calendar month (UTC).
    Queue(String),
    /// One job, over its whole life.
    Job(JobId),
    /// All queues of a namespace, by calendar month.
    #[serde(skip)]
    Namespace(String),
}

impl Scope {
    /// Parses `queue:research`, `namespace:vision` or `job:42`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        match text.split_once(':')? {
            ("queue", name) if !name.is_empty() => Some(Self::Queue(name.to_owned())),
            ("namespace", name) if !name.is_empty() => Some(Self::Namespace(name.to_owned())),
            ("job", id) => id.parse().ok().map(|id| Self::Job(JobId(id))),
            _ => None,
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Queue(name) => write!(f, "queue:{name}"),
            Self::Namespace(name) => write!(f, "namespace:{name}"),
            Self::Job(id) => write!(f, "job:{id}"),
        }
    }
}

/// State of a budget. Updated once a minute, and when it may have reached a threshold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct BudgetRow {
    pub budget: Budget,
    /// The month that a queue's budget counts. `None` for a job.
    pub month: Option<Month>,
    /// Cost so far in millionths of a USD, including running attempts.
    pub spent: u64,
    /// Forecast cost of admitted jobs that is not spent yet, in millionths of a USD.
    pub reserved: u64,
    /// The thresholds of [`ALERTS`] that were reached, and when.
    pub alerts: Vec<(u8, Stamp)>,
    /// Whether `on_exceed` was carried out. Jobs that an operator releases after that are not
    /// stopped again.
    pub acted: bool,
}

impl BudgetRow {
    /// A budget with nothing spent.
    #[must_use]
    pub fn new(budget: Budget, month: Option<Month>) -> Self {
        Self { budget, month, spent: 0, reserved: 0, alerts: Vec::new(), acted: false }
    }

    /// Whether it is spent, and has held its jobs.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.acted && self.budget.on_exceed == OnExceed::Hold
    }

    /// Whether the forecast fits in addition to the spent and reserved amounts.
    #[must_use]
    pub fn admits(&self, forecast: u64) -> bool {
        let limit = self.budget.micro_usd;
        let all = self.spent.saturating_add(self.reserved).saturating_add(forecast);
        self.budget.on_exceed == OnExceed::Warn || (self.spent < limit && all <= limit)
    }

    /// The amount that is left until the next threshold. `None` after the last one.
    #[must_use]
    pub fn until_alert(&self) -> Option<u64> {
        let percent = u64::from(*ALERTS.get(self.alerts.len())?);
        Some(self.budget.micro_usd.saturating_mul(percent).div_ceil(100).saturating_sub(self.spent))
    }

    /// Thresholds that are reached and have no alert yet.
    #[must_use]
    pub fn due(&self) -> Vec<u8> {
        let (spent, limit) = (u128::from(self.spent), u128::from(self.budget.micro_usd));
        let passed = |percent: &u8| spent > 0 && spent * 100 >= limit * u128::from(*percent);
        let given = |percent: &u8| self.alerts.iter().any(|(given, _)| given == percent);
        ALERTS.into_iter().filter(|percent| passed(percent) && !given(percent)).collect()
    }
}

/// An amount of a budget in USD. It is rounded down, so that a budget looks spent only when it is. Amounts below
/// a cent are exact. `apply` stores these texts in events, so they must be the same on all members.
#[must_use]
pub fn usd(micro: u64) -> String {
    if (1..10_000).contains(&micro) {
        return format!("0.{micro:06}").trim_end_matches('0').to_owned();
    }
    figures::usd((micro / 10_000) as f64 / 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_admits_forecast_within_the_remaining_amount() {
        let budget = Budget::new(100, OnExceed::Hold);
        let row = BudgetRow { spent: 30, reserved: 20, ..BudgetRow::new(budget, None) };
        assert!(row.admits(50) && !row.admits(51));
        let spent = BudgetRow { spent: 100, ..BudgetRow::new(budget, None) };
        assert!(!spent.admits(0), "what has no forecast neither");
        let warns = Budget { on_exceed: OnExceed::Warn, ..budget };
        assert!(BudgetRow { budget: warns, ..spent }.admits(1_000));
    }

    #[test]
    fn budget_alerts_are_sent_once() {
        let mut row = BudgetRow::new(Budget::new(10, OnExceed::Hold), None);
        assert!(row.due().is_empty());
        row.spent = 8;
        assert_eq!(row.due(), [50, 80]);
        row.alerts.push((50, Stamp::default()));
        row.spent = 12;
        assert_eq!(row.due(), [80, 100]);
    }

    #[test]
    fn budget_scope_parses_its_own_display_text() {
        for text in ["queue:research", "job:42"] {
            assert_eq!(Scope::parse(text).map(|scope| scope.to_string()), Some(text.to_owned()));
        }
        for bad in ["", "queue", "queue:", "job:x", "user:ann"] {
            assert_eq!(Scope::parse(bad), None, "{bad}");
        }
        assert_eq!((usd(19_999_999), usd(1_005_000)), ("19.99".to_owned(), "1.00".to_owned()));
        assert_eq!([usd(0), usd(1_000), usd(42), usd(10_000)], ["0.00", "0.001", "0.000042", "0.01"]);
    }
}
