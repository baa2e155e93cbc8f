//! `muster queue set NAME`: changes settings of a queue.

use super::effect;
use clap::builder::NonEmptyStringValueParser;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, parse, request_id};
use muster_documents::QueueChangeDoc;
use muster_proto::api::{SetNamespaceRequest, SetQueueRequest};
use serde_json::json;
use std::num::ParseIntError;

/// Changes settings of a queue, and creates it if it does not exist.
///
/// Other settings stay, and `none` removes one. Amounts are as in `gpus=8`, `H100=4`, `cpus=64` or
/// `memory=1TiB`, and `gpus=none` removes one.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster queue set research --weight 2 --quota gpus=8 --borrow gpus=4\n  muster queue set vision --parent research --dry-run\n  muster queue set --all --preemption on\n  muster queue set research --namespace vision"
)]
pub struct Args {
    /// Name of the queue. It need not have jobs.
    #[arg(value_name = "QUEUE", required_unless_present = "all", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    queue: Option<String>,
    /// Change what applies to all queues without a setting of their own.
    #[arg(long, conflicts_with = "queue")]
    all: bool,
    /// Namespace of the queue. Only users with a role there, or in the whole cluster, see its jobs.
    /// Unfinished jobs move with the queue, and ended ones stay.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["all", "dry_run"], value_parser = NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    /// Queue above this one, whose quota it shares.
    #[arg(long, value_name = "QUEUE")]
    parent: Option<String>,
    /// Part of the cluster in relation to other queues with the same parent, 1 to 1000. Default: 1.
    #[arg(long, value_name = "N", value_parser = parse_weight)]
    weight: Option<u32>,
    /// Resources that the queue can always get back from others.
    #[arg(long, value_name = "AMOUNT,…", value_delimiter = ',')]
    quota: Vec<String>,
    /// Resources that it may use in addition while others do not. Default: no limit.
    #[arg(long, value_name = "AMOUNT,…", value_delimiter = ',')]
    borrow: Vec<String>,
    /// Part of the quota that others may use while the queue does not. Default: all of it.
    #[arg(long, value_name = "AMOUNT,…", value_delimiter = ',')]
    lend: Vec<String>,
    /// Priorities that jobs may have, as in `10-60`.
    #[arg(long, value_name = "LOW-HIGH")]
    priorities: Option<String>,
    /// Time limit of each attempt of tasks that set none, as in `4h`. Default: the longest one.
    #[arg(long, value_name = "TIME")]
    time: Option<String>,
    /// Longest time limit of a task. Replicas of services are exempt.
    #[arg(long, value_name = "TIME")]
    max_time: Option<String>,
    /// How long the grace of a task may last beyond --max-time, and a save beyond any time limit. Default: 1h.
    #[arg(long, value_name = "TIME")]
    max_grace: Option<String>,
    /// CEL expression over `job`, `tasks` and `groups` that each job has to satisfy, as in `job.gpus <= 64`.
    #[arg(long, value_name = "EXPRESSION")]
    require: Option<String>,
    /// What a user reads when --require refuses a job.
    #[arg(long, value_name = "TEXT")]
    require_message: Option<String>,
    /// Lease of tasks that set none, as in `60s`.
    #[arg(long, value_name = "TIME")]
    lease: Option<String>,
    /// Longest lease of a task.
    #[arg(long, value_name = "TIME")]
    max_lease: Option<String>,
    /// Resources that the tasks of each user may use at the same time.
    #[arg(long, value_name = "AMOUNT,…", value_delimiter = ',')]
    user_limit: Vec<String>,
    /// Maximum number of unfinished jobs of each user.
    #[arg(long, value_name = "N")]
    user_jobs: Option<String>,
    /// Users who may submit jobs. Default: all with the role.
    #[arg(long, value_name = "USER,…")]
    submitters: Option<String>,
    /// Which running tasks can be preempted: `on` for all, `off`, `saved` for those that have a checkpoint, or
    /// `auto`: all by a quota, but by a priority only those that can resume or have chosen one below 50.
    /// Default: auto.
    #[arg(long, value_name = "ON")]
    preemption: Option<String>,
    /// How long a task runs before it can be preempted or moved. Default: 30s.
    #[arg(long, value_name = "TIME")]
    min_run: Option<String>,
    /// How long its tasks wait for a new machine of a pool before they preempt others. Default: 0s.
    #[arg(long, value_name = "TIME")]
    scale_first: Option<String>,
    /// Order of tasks with the same priority: `age`, or with time slices `least_attained` or
    /// `least_remaining`. Default: age.
    #[arg(long, value_name = "ORDER")]
    order: Option<String>,
    /// How long a task runs before its time slice can end. Default: 6m.
    #[arg(long, value_name = "TIME")]
    slice: Option<String>,
    /// Whether tasks past `--min-run` move at a save, to make room for others: `on` or `off`. Default: off.
    #[arg(long, value_name = "ON")]
    moves: Option<String>,
    /// Whether running gangs with `elastic.grow` take further workers: `on` or `off`. Default: on.
    #[arg(long, value_name = "ON")]
    growth: Option<String>,
    /// How long a task may have no load on its GPUs before any waiting task preempts it. Default: no limit.
    #[arg(long, value_name = "TIME")]
    idle: Option<String>,
    /// Whether jobs without `strict` are strict, except scripts for Slurm: `on` or `off`. Default: on.
    #[arg(long, value_name = "ON", num_args = 0..=1, default_missing_value = "on")]
    strict: Option<String>,
    /// With --all: time after which past use counts half. Default: 7d.
    #[arg(long, value_name = "TIME", requires = "all")]
    half_life: Option<String>,
    /// With --all: whether jobs can create queues, `on` or `off`. Default: on until the
    /// cluster has a budget or a quota.
    #[arg(long, value_name = "ON", requires = "all")]
    create: Option<String>,
    /// Only show the effect on running tasks.
    #[arg(long)]
    dry_run: bool,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// A setting is invalid or does not match what runs, the caller is no admin, or no coordinator is
    /// reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request = self.request();
        let unchanged = SetQueueRequest {
            request_id: request.request_id.clone(),
            queue: request.queue.clone(),
            dry_run: request.dry_run,
            ..SetQueueRequest::default()
        };
        let (has_settings, queue) = (request != unchanged, request.queue.clone());
        let mut client = Client::new(global)?;
        if let Some(namespace) = &self.namespace {
            let request_id = request.request_id.clone();
            let request =
                SetNamespaceRequest { request_id, queue: queue.clone(), namespace: namespace.clone() };
            client.change(async |api| api.access.set_namespace(request.clone()).await).await?;
            if self.output.is_json() && !has_settings {
                output::data(&json!({"queue": queue, "namespace": namespace}).to_string())?;
            }
            output::talk(&format!("queue {queue} belongs to namespace {namespace}"));
            if !has_settings {
                return Ok(DONE);
            }
        } else if !has_settings {
            return Err(Failure::usage("no setting is given").hint("muster queue set --help lists them"));
        }
        // The namespace is a request of its own.
        let suffix = if self.namespace.is_some() { ":settings" } else { "" };
        let request = SetQueueRequest { request_id: format!("{}{suffix}", request.request_id), ..request };
        let json = client.change(async |api| api.queues.set(request.clone()).await).await?.json;
        if self.output.is_json() {
            output::document(&json)?;
        }
        let done = if self.all { "the defaults are changed" } else { "its settings are changed" };
        output::talk(&effect(&parse::<QueueChangeDoc>(&json)?, done));
        Ok(DONE)
    }

    fn request(&self) -> SetQueueRequest {
        SetQueueRequest {
            request_id: request_id(self.request_id.as_deref()),
            queue: self.queue.clone().unwrap_or_default(),
            dry_run: self.dry_run,
            parent: self.parent.clone(),
            weight: self.weight,
            quota: self.quota.clone(),
            borrow: self.borrow.clone(),
            lend: self.lend.clone(),
            priorities: self.priorities.clone(),
            lease: self.lease.clone(),
            lease_max: self.max_lease.clone(),
            user_limit: self.user_limit.clone(),
            user_jobs: self.user_jobs.clone(),
            submitters: self.submitters.clone(),
            preemption: self.preemption.clone(),
            min_run: self.min_run.clone(),
            scale_first: self.scale_first.clone(),
            order: self.order.clone(),
            slice: self.slice.clone(),
            half_life: self.half_life.clone(),
            create: self.create.clone(),
            moves: self.moves.clone(),
            growth: self.growth.clone(),
            idle: self.idle.clone(),
            strict: self.strict.clone(),
            time: self.time.clone(),
            max_time: self.max_time.clone(),
            max_grace: self.max_grace.clone(),
            require: self.require.clone(),
            require_message: self.require_message.clone(),
        }
    }
}

/// A weight. `none` stands for the default.
fn parse_weight(text: &str) -> Result<u32, ParseIntError> {
    if text == "none" { Ok(1) } else { text.parse() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_weight_can_be_removed() {
        assert_eq!((parse_weight("none"), parse_weight("3")), (Ok(1), Ok(3)));
        assert!(parse_weight("-1").is_err());
    }
}
