//! Calls about queues, reservations and budgets.

use crate::entry::{Changed, Name, text};
use crate::rule::{ADMINISTER, OPERATE, OPERATE_OWN, SEE_MACHINES, VIEW};
use muster_documents::{BudgetsDoc, QueueChangeDoc, QueuesDoc, ReservationDoc, ReservationsDoc, UnusedDoc};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const QUEUE: Name = ("Name of the queue", text);
const NAMESPACE: Name = ("Name of the namespace", text);
const RESERVATION: Name = ("Name of the reservation", text);
const SCOPE: Name = ("`queue:NAME`, `namespace:NAME` or `job:ID`", text);

calls! {
    "cluster" {
        /// Queues by name, with the number of tasks in each state.
        ListQueues -> QueuesDoc, "The queues",
            read "GET /v1/queues" VIEW ["queue list", "queue show", "quota list"] ["Api/ListQueues"];
        /// Change the settings of a queue, or create it.
        SetQueue(name: QUEUE) query(DryRun) body(QueueUpdate) -> QueueChangeDoc, "The effect",
            change "POST /v1/queues/{name}" ADMINISTER ["queue set", "quota set", "quota delete"]
            ["Queues/Set"] .up_to(256 << 10);
        /// Change the settings of all queues.
        SetAllQueues query(DryRun) body(QueueUpdate) -> QueueChangeDoc, "The effect",
            change "POST /v1/queues" ADMINISTER [] [];
        /// Remove the settings of a queue.
        DeleteQueue(name: QUEUE) query(DryRun) -> QueueChangeDoc, "The effect",
            change "DELETE /v1/queues/{name}" ADMINISTER ["queue delete"] ["Queues/Delete"];
        /// Move a queue with its jobs to a namespace.
        SetNamespace(name: QUEUE) body(QueueMove) -> Changed, "The queue has moved",
            change "POST /v1/queues/{name}/namespace" ADMINISTER [] ["Access/SetNamespace"];
        /// Namespaces with their queues and settings.
        ListNamespaces -> NamespacesDoc, "The namespaces",
            read "GET /v1/namespaces" VIEW ["namespace list"] [];
        /// Change the settings that cover all queues of a namespace.
        UpdateNamespace(name: NAMESPACE) body(NamespaceUpdate) -> NamespaceDoc, "The namespace",
            change "POST /v1/namespaces/{name}" ADMINISTER ["namespace set"] [];
        /// Reservations of operators, of drains with a deadline, and of waiting tasks.
        ListReservations -> ReservationsDoc, "The reservations",
            read "GET /v1/reservations" SEE_MACHINES ["reservation list", "reservation show"]
            ["Reservations/List"];
        /// Reserve workers for maintenance or for a queue.
        CreateReservation(name: RESERVATION) body(ReservationRequest) -> ReservationDoc, "The reservation",
            change "POST /v1/reservations/{name}" OPERATE ["reservation create"] ["Reservations/Create"]
            .up_to(256 << 10);
        /// Delete a reservation of an operator.
        DeleteReservation(name: RESERVATION) -> Changed, "The reservation is deleted",
            change "DELETE /v1/reservations/{name}" OPERATE ["reservation delete"] ["Reservations/Delete"];
    }
    "scaling" {
        /// Budgets, with the amount spent of each.
        ListBudgets -> BudgetsDoc, "The budgets",
            read "GET /v1/budgets" VIEW ["budget show"] ["Api/ListBudgets"];
        /// Set the budget of a queue, a namespace or a job.
        SetBudget(scope: SCOPE) body(BudgetRequest) -> Changed, "The budget is set",
            change "POST /v1/budgets/{scope}" OPERATE_OWN ["budget set"] ["Api/SetBudget"];
        /// Remove a budget.
        DeleteBudget(scope: SCOPE) -> Changed, "The budget is removed",
            change "DELETE /v1/budgets/{scope}" OPERATE_OWN [] [];
        /// Tasks that have used little of their GPUs or their memory.
        /// Each has the request that would have been enough. Covers the newest jobs.
        GetUnused -> UnusedDoc, "The tasks",
            read "GET /v1/cost/unused" VIEW [] ["Usage/Unused"];
    }
}

inputs! {
    /// The query of a change that can be tried.
    pub struct DryRun {
        /// Only return the effect.
        pub dry_run: Option<bool>,
    }

    /// The options of `muster queue set` and `muster quota set`. Others stay, and `none` removes one.
    #[derive(Debug)]
    pub struct QueueUpdate {
        pub parent: Option<String>,
        pub weight: Option<u32>,
        /// Amounts, here and below, are as in `gpus=8`, `H100=4` or `memory=1TiB`.
        pub quota: Option<Vec<String>>,
        pub borrow: Option<Vec<String>>,
        pub lend: Option<Vec<String>>,
        pub user_limit: Option<Vec<String>>,
        pub user_jobs: Option<String>,
        /// As in `10-60`.
        pub priorities: Option<String>,
        /// User names, separated by commas.
        pub submitters: Option<String>,
        /// `age`, `least_attained` or `least_remaining`.
        pub order: Option<String>,
        /// Durations, here and below, are as in `60s`.
        pub lease: Option<String>,
        pub lease_max: Option<String>,
        pub min_run: Option<String>,
        pub scale_first: Option<String>,
        pub half_life: Option<String>,
        pub slice: Option<String>,
        /// `on` or `off`, as is `create`. `saved`: only tasks that have a checkpoint. `auto`: a priority stops
        /// only tasks that can resume or have chosen one below 50.
        pub preemption: Option<String>,
        pub create: Option<String>,
        /// `on` or `off`: whether jobs without `strict` are strict.
        pub strict: Option<String>,
        /// `on` or `off`: whether tasks can be moved at a save, to make room for a waiting one.
        pub moves: Option<String>,
        /// `on` or `off`: whether running gangs with `elastic.grow` take further workers.
        pub growth: Option<String>,
        /// How long a task may have no load on its GPUs before it yields to a waiting one, as in `30m`.
        pub idle: Option<String>,
        /// The `timeout` of tasks that set none, as in `4h`.
        pub time: Option<String>,
        /// The longest `timeout`.
        pub max_time: Option<String>,
        /// How long the grace of a task may last beyond `max_time`. Default: `1h`.
        pub max_grace: Option<String>,
        /// A CEL expression over `job`, `tasks` and `groups` that each job has to satisfy.
        pub require: Option<String>,
        /// What a user reads when `require` refuses a job.
        pub require_message: Option<String>,
    }

    /// Settings of a namespace. Others stay.
    pub struct NamespaceUpdate {
        /// What its tasks may use at the same time, as in `gpus=8`. `gpus=none` removes a limit.
        pub limit: Option<Vec<String>>,
        /// Whether priority preempts out of the namespace and into it.
        pub preempt_across: Option<bool>,
    }

    /// Where a queue moves.
    pub struct QueueMove {
        pub namespace: String,
    }

    /// A new reservation. It needs `end` or `duration`.
    pub struct ReservationRequest {
        pub workers: Option<Vec<String>>,
        /// As in `rack=r7`. Workers with all of them are added.
        pub labels: Option<Vec<String>>,
        /// RFC 3339, or a duration from now as in `2h`. Default: now.
        pub start: Option<String>,
        /// RFC 3339.
        pub end: Option<String>,
        /// As in `2h`.
        pub duration: Option<String>,
        /// Whether other tasks run until shortly before the start, and are evicted then.
        pub evict: Option<bool>,
        /// Default: for maintenance.
        pub queue: Option<String>,
        pub reason: Option<String>,
    }

    /// A limit of cost.
    pub struct BudgetRequest {
        pub usd: f64,
        /// `warn`, `hold` or `cancel`. Default: `hold`.
        pub on_exceed: Option<String>,
        /// What counts: `children` for the queues below a queue, and `cpu-tasks` for tasks without GPUs.
        /// Both always do.
        pub include: Option<Vec<String>>,
    }
}

/// Output of `muster namespace list`.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct NamespacesDoc {
    pub namespaces: Vec<NamespaceDoc>,
}

/// A namespace with its settings.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct NamespaceDoc {
    pub name: String,
    pub queues: Vec<String>,
    /// As in `gpus=8`.
    pub limits: Vec<String>,
    /// Whether priority preempts out of the namespace and into it.
    pub preempt_across: bool,
    /// Its monthly budget.
    pub budget_usd: Option<f64>,
}
