//! Documents of used time and money, and of budgets.

use super::cost_gaps::{outside, unpriced, warn_of_gaps, warn_of_held, warn_of_prices, warn_of_reset};
use crate::access::visible::{check_job, check_queue, sees_job, sees_queue};
use crate::artifacts::namespace;
use crate::automation::notify::forbidden;
use crate::queues::namespaces::warn_if_empty;
use crate::service::Service;
use muster_calls::Need;
use muster_documents::{BudgetDoc, BudgetsDoc, CostDoc, CostRowDoc};
use muster_model::access::grants::Role;
use muster_model::command::{Command, Request};
use muster_model::cost::budget::{Budget, BudgetRow, OnExceed, Scope, USD_MAX};
use muster_model::time::{Stamp, Wall};
use muster_node::error::ApiError;
use muster_security::access::call;
use muster_state::State;
use muster_state::cost::report::{Query, UNLABELLED};
use muster_storage::util::clock::wall_ms;

impl Service {
    /// The rows of these jobs in the report by job, as this member knows them now. Its cost does not depend on
    /// the number of other jobs.
    #[must_use]
    pub fn cost_of_jobs(&self, ids: &[u64]) -> Vec<CostRowDoc> {
        let wall = Wall(wall_ms());
        self.forward.read_now(|state, tick| state.cost_of_jobs(ids, Stamp { wall, tick }, &call::sees))
    }

    /// The row of one job, also after it has left memory.
    ///
    /// # Errors
    /// The job does not exist, or there is no leader.
    pub async fn cost_of_job(&self, id: u64) -> Result<Option<CostRowDoc>, ApiError> {
        let found = self.find(&id.to_string()).await?;
        let wall = Wall(wall_ms());
        Ok(self.forward.read_now(|state, tick| {
            found.rows(state).cost_of_jobs(&[id], Stamp { wall, tick }, &call::sees).pop()
        }))
    }

    /// `muster cost report`. Running attempts are counted until now, based on this member's clock
    /// since the last log entry.
    ///
    /// # Errors
    /// The query is invalid, or there is no leader.
    pub async fn cost(
        &self,
        by: &str,
        label: Option<&str>,
        from: Option<&str>,
        to: Option<&str>,
    ) -> Result<CostDoc, ApiError> {
        self.cost_page(by, label, from, to, 0).await
    }

    /// As [`Service::cost`]. A report by job with months has pages: `before` is 0, or `next` of the last one.
    ///
    /// # Errors
    /// The query is invalid, the records cannot be read, or there is no leader.
    pub async fn cost_page(
        &self,
        by: &str,
        label: Option<&str>,
        from: Option<&str>,
        to: Option<&str>,
        before: u64,
    ) -> Result<CostDoc, ApiError> {
        let query =
            Query::parse(by, label, from, to).map_err(|error| ApiError::BadRequest(error.to_string()))?;
        self.forward.catch_up().await?;
        if query.needs_records() {
            return Box::pin(self.recorded_cost(&query, before)).await;
        }
        if before > 0 {
            return Err(ApiError::BadRequest(
                "only a report by job with a month has pages: remove `before`".to_owned(),
            ));
        }
        let wall = Wall(wall_ms());
        Ok(self.forward.read_now(|state, tick| {
            // Costs without a queue are those of unused machines, which belong to no namespace.
            let sees =
                |namespace: &str| if namespace.is_empty() { call::sees_all() } else { call::sees(namespace) };
            let doc = state.cost(&query, Stamp { wall, tick }, &sees);
            let of_jobs = doc.rows.iter().map(|row| row.key.as_str()).filter(|key| !key.is_empty());
            if let Some(label) = doc.label.as_ref().filter(|_| of_jobs.eq([UNLABELLED])) {
                call::warn(format!("no job in this report has the label {label:?}"));
            }
            warn_of_prices(state);
            doc
        }))
    }

    /// The row of a service in this month's report by the label `service`, without other namespaces.
    ///
    /// # Errors
    /// There is no leader.
    pub async fn service_cost(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<muster_documents::CostRowDoc, ApiError> {
        let wall = Wall(wall_ms());
        let now = muster_model::values::rfc3339::rfc3339(wall.0);
        let query = Query::parse("label", Some("service"), now.get(..7), now.get(..7))
            .map_err(|error| ApiError::BadRequest(error.to_string()))?;
        self.forward.catch_up().await?;
        let doc = self.forward.read_now(|state, tick| {
            let sees = |of_cost: &str| of_cost == namespace && call::sees(namespace);
            state.cost(&query, Stamp { wall, tick }, &sees)
        });
        Ok(doc.rows.into_iter().find(|row| row.key == name).unwrap_or_default())
    }

    /// `muster budget show`. Running attempts are counted until now, as in the cost report.
    ///
    /// # Errors
    /// There is no leader.
    pub async fn budgets(&self) -> Result<BudgetsDoc, ApiError> {
        self.forward.catch_up().await?;
        let unpriced = self.forward.read(unpriced);
        let wall = Wall(wall_ms());
        Ok(self.forward.read_now(|state, tick| BudgetsDoc {
            budgets: state
                .budgets_at(Stamp { wall, tick })
                .iter()
                .filter(|(scope, _)| match scope {
                    Scope::Namespace(name) => call::sees(name),
                    Scope::Queue(queue) => sees_queue(state, queue),
                    Scope::Job(id) => sees_job(state, *id),
                })
                .map(|(scope, row)| doc(state, scope, row, &unpriced))
                .collect(),
        }))
    }

    /// `muster budget set`. `scope` is `queue:NAME` for a monthly budget or `job:ID`. `usd` is
    /// `None` to remove the budget. `on_exceed` is `hold`, `cancel` or `warn`; empty text means
    /// `hold`. Returns false if there was no budget to remove.
    ///
    /// # Errors
    /// An argument is invalid, the job does not exist, or nothing in the cluster has a price.
    pub async fn set_budget(
        &self,
        request: Request,
        scope: &str,
        usd: Option<f64>,
        on_exceed: &str,
        include: &[String],
    ) -> Result<bool, ApiError> {
        let bad = |what: String| ApiError::BadRequest(what);
        let scope = Scope::parse(scope).ok_or_else(|| {
            bad(format!("{scope:?} is not a budget scope; use queue:NAME, namespace:NAME or job:ID"))
        })?;
        if let Scope::Queue(name) = &scope
            && name.len() > QUEUE_NAME_MAX
        {
            return Err(bad(format!("a queue's name has at most {QUEUE_NAME_MAX} characters")));
        }
        let is_default_action = on_exceed.is_empty();
        let on_exceed = match on_exceed {
            "" => OnExceed::default(),
            word => OnExceed::parse(word).ok_or_else(|| {
                bad(format!("{word:?} is not an action for a spent budget; use hold, cancel or warn"))
            })?,
        };
        let of = |usd: f64| {
            let budget = Budget::of_usd(usd, on_exceed);
            budget.ok_or_else(|| {
                bad(format!("invalid budget of {usd} USD: it must be above 0 and at most {USD_MAX}"))
            })
        };
        if let Some(word) = include.iter().find(|word| ![CHILDREN, CPU_TASKS].contains(&word.as_str())) {
            return Err(bad(format!(
                "a budget cannot include {word:?}; each counts {CHILDREN} and {CPU_TASKS}"
            )));
        }
        // With these, the budget also counts all its work during an upgrade.
        let has_children = matches!(scope, Scope::Queue(_));
        let budget = usd.map(of).transpose()?.map(|it| Budget { has_children, has_cpu_tasks: true, ..it });
        self.forward.catch_up().await?;
        self.forward.read(|state| match (&scope, queue_of(state, &scope)) {
            (Scope::Job(id), Some(queue)) => check_job(state, *id, queue),
            // The budget would hold the jobs of the queues below, which may be those of another team.
            (Scope::Queue(queue), _) if budget.is_some() => {
                let specs = state.queue_settings().specs();
                let mut below =
                    specs.keys().filter(|name| specs.above(name).any(|(above, _)| above == queue));
                check_queue(state, queue).and_then(|()| below.try_for_each(|name| check_queue(state, name)))
            }
            (Scope::Queue(queue), _) => check_queue(state, queue),
            // A team does not set its own budget.
            (Scope::Namespace(_), _) if !call::has(Role::Operator, None) => {
                Err(forbidden(Need::role(Role::Operator).in_cluster()))
            }
            (Scope::Namespace(name), _) => namespace(Some(name)).map(|name| warn_if_empty(state, &name)),
            // The state rejects it.
            (Scope::Job(_), None) => Ok(()),
        })?;
        if budget.is_some() {
            self.check_prices()?;
            if is_default_action {
                self.forward.read(|state| warn_of_reset(state, &scope));
            }
            self.forward.read(|state| warn_of_gaps(state, &scope));
        }
        // A repeated request gets the answer of the first one.
        let changes = budget.is_some()
            || self.forward.read(|state| {
                state.ledger().budgets().contains_key(&scope) || state.answer_to(&request).is_some()
            });
        let held: Vec<_> = self.forward.read(|state| state.held_under(&scope).map(|job| job.id).collect());
        self.forward.one(Command::SetBudget { request, scope, budget }).await?;
        if !held.is_empty() && self.forward.catch_up().await.is_ok() {
            self.forward.read(|state| warn_of_held(state, &held));
        }
        Ok(changes)
    }
}

/// The queue to which a budget belongs. `None` for a job that is not in memory.
fn queue_of<'a>(state: &'a State, scope: &'a Scope) -> Option<&'a str> {
    match scope {
        Scope::Job(id) => state.job(*id).map(|job| job.spec.queue.as_str()),
        Scope::Queue(name) => Some(name),
        Scope::Namespace(_) => None,
    }
}

/// Same limit as in a job file.
const QUEUE_NAME_MAX: usize = 63;

/// What a budget counts besides the GPUs of its own jobs.
const CHILDREN: &str = "children";
const CPU_TASKS: &str = "cpu-tasks";

fn doc(state: &State, scope: &Scope, row: &BudgetRow, unpriced: &[String]) -> BudgetDoc {
    let has_children = matches!(scope, Scope::Queue(_)) && row.budget.counts_children(state.rules());
    let has_cpu_tasks = row.budget.counts_cpu_tasks(state.rules());
    let include = [has_children.then_some(CHILDREN), has_cpu_tasks.then_some(CPU_TASKS)];
    let usd = |micro: u64| micro as f64 / 1e6;
    BudgetDoc {
        scope: scope.to_string(),
        period: if row.month.is_some() { "month" } else { "job" }.to_owned(),
        month: row.month.map(|month| month.to_string()),
        usd: usd(row.budget.micro_usd),
        spent_usd: usd(row.spent),
        reserved_usd: usd(row.reserved),
        on_exceed: row.budget.on_exceed.as_str().to_owned(),
        alerts: row.alerts.iter().map(|(percent, _)| u32::from(*percent)).collect(),
        include: include.into_iter().flatten().map(str::to_owned).collect(),
        not_covered: outside(state, scope).into_iter().chain(unpriced.iter().cloned()).collect(),
    }
}
