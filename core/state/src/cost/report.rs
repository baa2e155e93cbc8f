//! Cost reports from the ledger: amounts until a given time by job, user, queue, pool or the value
//! of a label.

use crate::State;
use muster_documents::{ClassesDoc, CostDoc, CostRowDoc};
use muster_model::cost::accounting::amount::{Amount, Amounts};
use muster_model::cost::accounting::books::Owner;
use muster_model::cost::accounting::class::Class;
use muster_model::cost::accounting::energy::measured;
use muster_model::cost::month::Month;
use muster_model::ids::JobId;
use muster_model::sort::Order;
use muster_model::time::Stamp;
use std::collections::BTreeMap;

/// The row of the jobs without the label of a report.
pub const UNLABELLED: &str = "(none)";

/// The numbers of a row.
#[derive(Default)]
struct Sum {
    classes: Amounts,
    cpus: Amount,
    boot_ms: u64,
    move_gpu_ms: u64,
    gpu_joules: u64,
}

impl Sum {
    fn include(&mut self, other: &Self) {
        self.classes.add_all(&other.classes);
        self.cpus += other.cpus;
        self.boot_ms += other.boot_ms;
        self.move_gpu_ms += other.move_gpu_ms;
        self.gpu_joules = self.gpu_joules.saturating_add(other.gpu_joules);
    }
}

/// The grouping of the rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum By {
    /// Jobs in memory, over their whole life.
    Job,
    User,
    Queue,
    /// The namespace in which the cost arose.
    Namespace,
    Pool,
    /// Values of this label.
    Label(String),
}

impl By {
    /// Parses a grouping. `label` is only allowed with the grouping `label`.
    ///
    /// # Errors
    /// [`BadQuery`] if the grouping is unknown, or `label` is missing or not allowed.
    pub fn parse(word: &str, label: Option<&str>) -> Result<Self, BadQuery> {
        let by = match (word, label.filter(|label| !label.is_empty())) {
            ("label", Some(label)) => return Ok(Self::Label(label.to_owned())),
            ("label", None) => return Err(BadQuery::NoLabel),
            (_, Some(_)) => return Err(BadQuery::StrayLabel),
            ("job", None) => Self::Job,
            ("user", None) => Self::User,
            ("queue", None) => Self::Queue,
            ("namespace", None) => Self::Namespace,
            ("pool", None) => Self::Pool,
            (other, None) => return Err(BadQuery::By(other.to_owned())),
        };
        Ok(by)
    }

    fn word(&self) -> &'static str {
        match self {
            Self::Job => "job",
            Self::User => "user",
            Self::Queue => "queue",
            Self::Namespace => "namespace",
            Self::Pool => "pool",
            Self::Label(_) => "label",
        }
    }

    fn key(&self, owner: &Owner<'_>, namespace: &str) -> String {
        match self {
            Self::Job => owner.job.map(|job| job.to_string()).unwrap_or_default(),
            Self::User => owner.user.to_owned(),
            Self::Queue => owner.queue.to_owned(),
            Self::Pool => owner.pool.to_owned(),
            Self::Namespace => namespace.to_owned(),
            Self::Label(_) if owner.queue.is_empty() => String::new(),
            Self::Label(label) => {
                let value = owner.labels.and_then(|all| all.get(label)).filter(|value| !value.is_empty());
                value.map_or(UNLABELLED, String::as_str).to_owned()
            }
        }
    }
}

/// Why a query is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadQuery {
    #[error("{0:?} is not one of job, user, queue, namespace, pool, label")]
    By(String),
    #[error("`label` needs the key of a label")]
    NoLabel,
    #[error("a label key is allowed only with `label`")]
    StrayLabel,
    #[error("invalid month {0:?}: write it as in 2026-11")]
    Month(String),
}

/// A query for a cost report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    pub by: By,
    /// First and last month. `None` for all stored months.
    pub from: Option<Month>,
    pub to: Option<Month>,
}

impl Query {
    /// Parses the parameters of a query. Empty texts count as missing.
    ///
    /// # Errors
    /// [`BadQuery`] if a parameter is invalid.
    pub fn parse(
        by: &str,
        label: Option<&str>,
        from: Option<&str>,
        to: Option<&str>,
    ) -> Result<Self, BadQuery> {
        let month = |text: Option<&str>| {
            let text = text.filter(|text| !text.is_empty());
            text.map(|text| Month::parse(text).ok_or_else(|| BadQuery::Month(text.to_owned()))).transpose()
        };
        Ok(Self { by: By::parse(by, label)?, from: month(from)?, to: month(to)? })
    }

    /// Whether the records in the store answer it, and not [`State::cost`].
    #[must_use]
    pub fn needs_records(&self) -> bool {
        self.by == By::Job && (self.from.is_some() || self.to.is_some())
    }

    /// Whether the report includes this month.
    #[must_use]
    pub fn wants(&self, month: Month) -> bool {
        self.from.is_none_or(|from| from <= month) && self.to.is_none_or(|to| month <= to)
    }
}

/// Counters for metrics that only grow. Useful time is added once it is known to be useful or lost.
/// Its cost is added at once, because it is the same in both cases.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Counters {
    pub classes: Amounts,
    /// Amounts by queue. Time without a job is not included.
    pub queues: BTreeMap<String, Amount>,
}

impl State {
    /// The cost report until `now`. `now.tick` is at least the state's tick, and `now.wall`
    /// determines the month. `sees`: whether the reader may see the costs of a namespace, or with an
    /// empty name those of unused capacity.
    #[must_use]
    pub fn cost(&self, query: &Query, now: Stamp, sees: &dyn Fn(&str) -> bool) -> CostDoc {
        let mut rows: BTreeMap<String, Sum> = BTreeMap::new();
        let (mut names, mut note) = (BTreeMap::new(), None);
        if query.by == By::Job {
            for job in self.jobs().filter(|job| sees(self.namespace_of_job(job))) {
                let spent = self.booked(job.id);
                if !spent.classes.total().is_none() || !spent.cpus.is_none() {
                    rows.insert(job.id.to_string(), spent);
                }
                names.insert(job.id.to_string(), job.spec.name.clone());
            }
            let mut text =
                "without jobs that were removed from memory, and without unused capacity".to_owned();
            let seen = self.jobs().filter(|job| sees(self.namespace_of_job(job)));
            let pruned_ms = seen.fold(0, |sum: u64, job| sum + job.pruned_gpu_ms());
            if pruned_ms > 0 {
                text = format!("{text}; pruned trials ran for {:.2} GPU-hours", pruned_ms as f64 / 3.6e6);
            }
            note = Some(text);
        } else {
            for it in self.ledger().accounts().filter(|it| query.wants(it.key.month)) {
                let namespace = self.namespace_of_account(it);
                if !sees(namespace) {
                    continue;
                }
                let sum = Sum {
                    classes: it.amounts,
                    cpus: it.cpus.unwrap_or_default(),
                    boot_ms: it.boot_ms,
                    move_gpu_ms: it.move_gpu_ms,
                    gpu_joules: it.gpu_joules,
                };
                rows.entry(query.by.key(&Owner::of(&it.key), namespace)).or_default().include(&sum);
            }
        }
        let wants = |owner: &Owner<'_>, month: Month| {
            query.wants(month)
                && (query.by != By::Job || owner.job.is_some())
                && sees(self.namespace_of_owner(owner))
        };
        let key = |owner: &Owner<'_>| query.by.key(owner, self.namespace_of_owner(owner));
        self.visit_open(now, &mut |owner, month, class, amount| {
            if wants(owner, month) {
                rows.entry(key(owner)).or_default().classes.add(class, amount);
            }
        });
        self.visit_open_cpus(now, &mut |owner, month, amount| {
            if wants(owner, month) {
                rows.entry(key(owner)).or_default().cpus += amount;
            }
        });
        let mut total = Sum::default();
        rows.values().for_each(|sum| total.include(sum));
        let is_all = query.by != By::Job && query.from.is_none() && query.to.is_none() && sees("");
        let capacity = is_all.then(|| {
            let mut capacity = self.ledger().totals().capacity_at(now.tick);
            capacity -= self.ledger().totals().dropped.total();
            capacity.gpu_seconds()
        });
        let mut rows: Vec<(String, Sum)> = rows.into_iter().collect();
        if query.by == By::Job {
            // Newest job first: a longer ID is a higher number.
            rows.order_by_key(|(key, _)| std::cmp::Reverse((key.len(), key.clone())));
        }
        let rows = rows.iter().map(|(key, amounts)| row(key, names.remove(key), amounts)).collect();
        let label = match &query.by {
            By::Label(label) => Some(label.clone()),
            _ => None,
        };
        CostDoc {
            by: query.by.word().to_owned(),
            label,
            from: query.from.map(|month| month.to_string()),
            to: query.to.map(|month| month.to_string()),
            rows,
            total: row("", None, &total),
            capacity_gpu_seconds: capacity,
            note,
            next: None,
        }
    }

    /// The rows of these jobs in the report by job. Jobs that are not in memory have none.
    #[must_use]
    pub fn cost_of_jobs(&self, ids: &[u64], now: Stamp, sees: &dyn Fn(&str) -> bool) -> Vec<CostRowDoc> {
        let jobs =
            ids.iter().filter_map(|id| self.job(JobId(*id))).filter(|job| sees(self.namespace_of_job(job)));
        let mut rows: BTreeMap<JobId, (String, Sum)> =
            jobs.map(|job| (job.id, (job.spec.name.clone(), self.booked(job.id)))).collect();
        self.visit_open(now, &mut |owner, _, class, amount| {
            if let Some((_, amounts)) = owner.job.and_then(|job| rows.get_mut(&job)) {
                amounts.classes.add(class, amount);
            }
        });
        self.visit_open_cpus(now, &mut |owner, _, amount| {
            if let Some((_, amounts)) = owner.job.and_then(|job| rows.get_mut(&job)) {
                amounts.cpus += amount;
            }
        });
        rows.into_iter().map(|(id, (name, amounts))| row(&id.to_string(), Some(name), &amounts)).collect()
    }

    fn booked(&self, job: JobId) -> Sum {
        let cpus = self.ledger().jobs.get(&job).and_then(|books| books.cpus).unwrap_or_default();
        let move_gpu_ms = self.ledger().jobs.get(&job).map_or(0, |books| books.move_gpu_ms);
        let gpu_joules = self.ledger().gpu_joules_of_job(job);
        Sum { classes: self.ledger().job(job), cpus, boot_ms: 0, move_gpu_ms, gpu_joules }
    }

    /// Values of the metrics `muster_gpu_seconds_total{state}`,
    /// `muster_lost_work_gpu_seconds_total` and `muster_cost_usd_total{queue}`.
    #[must_use]
    pub fn counters(&self) -> Counters {
        let mut counters = Counters { classes: self.ledger().totals().counted(), ..Counters::default() };
        for account in self.ledger().accounts().filter(|account| !account.key.queue.is_empty()) {
            *counters.queues.entry(account.key.queue.clone()).or_default() += account.amounts.total();
        }
        let now = Stamp { tick: self.tick(), ..Stamp::default() };
        self.visit_open(now, &mut |owner, _, class, amount| {
            if class != Class::Useful {
                counters.classes.add(class, amount);
            }
            if !owner.queue.is_empty() {
                *counters.queues.entry(owner.queue.to_owned()).or_default() += amount;
            }
        });
        counters
    }
}

fn row(key: &str, name: Option<String>, sum: &Sum) -> CostRowDoc {
    let amounts = &sum.classes;
    CostRowDoc {
        key: key.to_owned(),
        name,
        gpu_seconds: ClassesDoc::of(amounts, Amount::gpu_seconds),
        usd: ClassesDoc::of(amounts, Amount::usd),
        unpriced_seconds: amounts.total().unpriced_seconds(),
        cpu_seconds: sum.cpus.gpu_seconds(),
        cpu_share_usd: sum.cpus.usd(),
        cpu_share_unpriced_seconds: sum.cpus.unpriced_seconds(),
        boot_seconds: sum.boot_ms as f64 / 1e3,
        move_gpu_seconds: (sum.move_gpu_ms > 0).then_some(sum.move_gpu_ms as f64 / 1e3),
        gpu_joules: measured(sum.gpu_joules),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cost_query_is_validated() {
        let query = Query::parse("label", Some("team"), Some("2026-10"), Some("")).expect("a question");
        assert_eq!(query, Query { by: By::Label("team".to_owned()), from: Some(Month(202_610)), to: None });
        let bad = |by, label, from| Query::parse(by, label, from, None).expect_err("no question");
        assert_eq!(bad("label", None, None), BadQuery::NoLabel);
        assert_eq!(bad("queue", Some("team"), None), BadQuery::StrayLabel);
        assert_eq!(bad("week", None, None), BadQuery::By("week".to_owned()));
        assert_eq!(bad("queue", None, Some("10/2026")), BadQuery::Month("10/2026".to_owned()));
    }
}
