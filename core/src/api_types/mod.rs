//! API documents: the output of `--output json`, the responses of the REST API, and the data of the
//! CLI's tables.
//!
//! These are plain serde structs. The coordinator fills them from state and history, and the CLI
//! prints them. Field names are a contract: fields are added, never renamed. Unknown fields are
//! ignored on reading, so an older CLI can read documents of a newer member. Out of scope: how
//! documents are filled, and the texts of tables.

mod access;
mod artifact;
mod audit_row;
mod batch;
mod cache;
mod checkpoint;
mod cluster;
mod cost;
mod counts;
mod definition;
mod device;
mod end;
mod event;
mod explain;
pub mod gateway;
mod index;
mod job;
mod join_token;
mod notify;
mod output;
mod past;
mod plan;
mod pool;
mod queue;
mod reservation;
pub mod route;
mod sample;
mod secret;
mod security;
pub mod service;
mod signal;
mod slo;
mod slurm;
mod states;
mod store;
mod time;
mod usage;
mod worker;

pub use access::{
    AuditDoc, AuditEntryDoc, AuditHeadDoc, AuditVerifiedDoc, CanIDoc, DashboardLinkDoc, GrantDoc, SessionDoc,
    TokenDoc, TokensDoc, UserDoc, UsersDoc,
};
pub use artifact::{
    ArtifactChangeDoc, ArtifactDoc, ArtifactInputDoc, ArtifactOriginDoc, ArtifactsDoc, CollectionDoc,
    LineageDoc, LineageEdgeDoc, LineageNodeDoc,
};
pub use batch::BatchDoc;
pub use cache::{AffectedDoc, RerunDoc, ReuseDoc};
pub use checkpoint::{CheckpointDoc, CheckpointsDoc};
pub use cluster::{ClusterDoc, MemberDoc, NoMajority};
pub use cost::{BudgetDoc, BudgetsDoc, ClassesDoc, CostDoc, CostRowDoc};
pub use counts::CountsDoc;
pub use definition::{
    BackfillDateDoc, BackfillDoc, DefinitionChangedDoc, DefinitionDetailsDoc, DefinitionDoc,
    DefinitionRunDoc, DefinitionScheduleDoc, DefinitionVersionDoc, DefinitionsDoc,
};
pub use device::{BreakerDoc, DeviceDoc, DeviceNoteDoc, DevicesDoc, HolderDoc};
pub use end::{EndFacts, LIMIT_IS_NOW};
pub use event::{EventDoc, EventsDoc};
pub use explain::{BlockerDoc, ChainDoc, EndDoc, ExplainDoc, PastEstimatesDoc, RunningDoc, TaskExplainDoc};
pub use index::{IndexAttemptsDoc, IndicesDoc};
pub use job::{
    AttemptDoc, IndexDoc, JobDoc, JobSummary, JobsDoc, LISTED_MAX, NeedDoc, RankDoc, TaskDoc, TimelineDoc,
};
pub use join_token::JoinTokenDoc;
pub use notify::{
    AnswerDoc, ApprovalDoc, ApprovalsDoc, DeliveriesDoc, DeliveryDoc, JobEventDoc, SubscriptionDoc,
    SubscriptionsDoc, WebhookSecretDoc,
};
pub use output::{OutputDoc, OutputsDoc};
pub use past::{PastDoc, PastHolderDoc};
pub use plan::{PlanDoc, PlannedTaskDoc};
pub use pool::{PoolDoc, PoolsDoc};
pub use queue::{BorrowedDoc, QueueChangeDoc, QueueDoc, QueueLimitDoc, QueuesDoc};
pub use reservation::{ReservationDoc, ReservationsDoc};
pub use sample::{GpuProcessDoc, GpuSampleDoc, MachineDoc};
pub use secret::{SecretDoc, SecretsDoc};
pub use security::{SecurityDoc, SecuritySettingDoc, SecurityStepDoc};
pub use signal::{PoolSignalDoc, SignalsDoc, UnmetDoc, UseDoc};
pub use slo::{SloDoc, SlosDoc};
pub use slurm::{SlurmJobDoc, SlurmJobsDoc, SlurmRowDoc};
pub use states::{JobStateWord, TASK_STATES};
pub use store::{StoreJobDoc, StoreKindDoc, StorePruneDoc, StoreUsageDoc};
pub use time::{BadTime, parse_local, parse_rfc3339, rfc3339};
pub use usage::{
    AttemptUsageDoc, GpuPointDoc, GpuSamplesDoc, GpuUsageDoc, MachinePointDoc, MeanPeakDoc, MeasuredDoc,
    MetricPointDoc, TaskMetricDoc, UnusedDoc, UnusedTaskDoc, UsageDoc, UsagePointDoc, UsageSummaryDoc,
    WorkerSamplesDoc,
};
pub use worker::{GpuDoc, LeaseDoc, LinkDoc, NoticeDoc, WorkerDoc, WorkersDoc};
