//! The verbs of `muster bench` that are part of `muster`, and the function that runs them.

use crate::client::Target;
use crate::env::Env;
use crate::faults::{evict, failover, readopt, recover, rolling};
use crate::measurement::{Finished, Measurement};
use crate::options::Options;
use crate::speed::{
    apply, attach, container, dag, dashboard, dispatch, estimate, explain, gangs, latency, plan, queue, raft,
    submit,
};
use crate::{herd, store};
use anyhow::{Result, bail};
use clap::Subcommand;

/// The benchmarks that are part of `muster`.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Rate of tasks that run /bin/true on one worker, compared with a bare loop of spawn and wait.
    Dispatch(dispatch::DispatchArgs),
    /// Latency of one command from start to exit, and with a client that is already connected.
    Latency(latency::LatencyArgs),
    /// Round trip of a key to a terminal in a task, and the start of a command there.
    Attach(attach::AttachArgs),
    /// Time and size of pages of the dashboard, and the cost of 200 open ones.
    Dashboard(dashboard::DashboardArgs),
    /// Time for layers of tasks with random parents, and for one task before and after thousands.
    Dag(dag::DagArgs),
    /// Large submissions: time until acceptance, memory and bytes written.
    Submit(submit::SubmitArgs),
    /// Rate of commands that the core alone applies on one core.
    Apply(apply::ApplyArgs),
    /// Time to plan gangs of 2 to 128 workers in a topology with three levels.
    Gangs(gangs::GangsArgs),
    /// Rate of small acknowledged commands with three members, compared with etcd if it is
    /// installed.
    Raft(raft::RaftArgs),
    /// Thousands of simulated workers: at rest, when members die, and when many workers are lost.
    Herd(herd::HerdArgs),
    /// Time without acknowledged writes after the leader is killed, compared with etcd if it is
    /// installed.
    Failover(failover::FailoverArgs),
    /// Submissions while all three members are restarted one after the other.
    Rolling(rolling::RollingArgs),
    /// Cold start, online backup and restore of a cluster with a million tasks.
    Recover(recover::RecoverArgs),
    /// Restart of a worker's agent while its tasks run.
    Readopt(readopt::ReadoptArgs),
    /// Preemption notices: time until the task continues on another worker, and duration of a
    /// checkpoint commit.
    Evict(evict::EvictArgs),
    /// Rate of scheduling decisions with 10,000 workers of 8 GPUs and 100,000 ready tasks.
    Plan(plan::PlanArgs),
    /// Time to estimate starts with 10,000 full workers and 100,000 waiting tasks.
    Estimate(estimate::EstimateArgs),
    /// Processor time of `explain` and `show` for 4,096 waiting tasks, as a group and without one.
    Explain(explain::ExplainArgs),
    /// Cost of a submission with an empty queue, and behind 100,000 waiting jobs.
    Queue(queue::QueueArgs),
    /// Transfer of files to the store and back, compared with cp, tar and a plain S3 client.
    Store(store::StoreArgs),
    /// Latency of one command in a container, compared with podman run.
    Container(container::ContainerArgs),
}

/// Runs one benchmark. `target` is an existing cluster (`--context`); without it, a temporary one
/// is started.
///
/// # Errors
/// A cluster does not start or a job does not succeed. A failed run never has results.
pub fn run(verb: Verb, options: &Options, target: Option<Target>) -> Result<Finished> {
    let name = verb.name();
    if target.is_some() && !verb.takes_a_cluster() {
        bail!(
            "`muster bench {name}` measures processes that it starts itself; leave --context and --address out"
        );
    }
    let mut measurement = Measurement::start(name, options)?;
    let record = &mut measurement.recorder;
    if let Some(program) = &options.program {
        if verb.runs_in_this_process() {
            bail!(
                "`muster bench {name}` starts no cluster; leave --program out, and run it with that program"
            );
        }
        crate::program::choose(program)?;
        record.note(format!("measured program: {}", program.display()));
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let local = tokio::task::LocalSet::new();
    let env = Env { options, target, dir: options.directory() };
    match verb {
        Verb::Dispatch(args) => runtime.block_on(dispatch::run(args, &env, record)),
        Verb::Latency(args) => runtime.block_on(latency::run(args, &env, record)),
        Verb::Dashboard(args) => runtime.block_on(dashboard::run(args, &env, record)),
        Verb::Attach(args) => runtime.block_on(attach::run(args, &env, record)),
        Verb::Dag(args) => runtime.block_on(dag::run(args, &env, record)),
        Verb::Submit(args) => runtime.block_on(submit::run(args, &env, record)),
        Verb::Apply(args) => apply::run(args, record),
        Verb::Gangs(args) => gangs::run(args, options.seed, record),
        Verb::Raft(args) => runtime.block_on(raft::run(args, &env, record)),
        Verb::Herd(args) => runtime.block_on(herd::run(args, &env, record)),
        Verb::Failover(args) => local.block_on(&runtime, failover::run(args, &env, record)),
        Verb::Rolling(args) => local.block_on(&runtime, rolling::run(args, &env, record)),
        Verb::Recover(args) => local.block_on(&runtime, recover::run(args, &env, record)),
        Verb::Readopt(args) => runtime.block_on(readopt::run(args, &env, record)),
        Verb::Evict(args) => runtime.block_on(evict::run(args, &env, record)),
        Verb::Plan(args) => plan::run(&args, options.seed, record),
        Verb::Estimate(args) => estimate::run(&args, record),
        Verb::Explain(args) => runtime.block_on(explain::run(args, &env, record)),
        Verb::Queue(args) => runtime.block_on(queue::run(args, &env, record)),
        Verb::Store(args) => runtime.block_on(store::run(args, &env, record)),
        Verb::Container(args) => runtime.block_on(container::run(args, &env, record)),
    }?;
    measurement.finish(options)
}

impl Verb {
    fn name(&self) -> &'static str {
        match self {
            Self::Dispatch(_) => "dispatch",
            Self::Latency(_) => "latency",
            Self::Attach(_) => "attach",
            Self::Dashboard(_) => "dashboard",
            Self::Dag(_) => "dag",
            Self::Submit(_) => "submit",
            Self::Apply(_) => "apply",
            Self::Gangs(_) => "gangs",
            Self::Raft(_) => "raft",
            Self::Herd(_) => "herd",
            Self::Failover(_) => "failover",
            Self::Rolling(_) => "rolling",
            Self::Recover(_) => "recover",
            Self::Readopt(_) => "readopt",
            Self::Evict(_) => "evict",
            Self::Plan(_) => "plan",
            Self::Estimate(_) => "estimate",
            Self::Explain(_) => "explain",
            Self::Queue(_) => "queue",
            Self::Store(_) => "store",
            Self::Container(_) => "container",
        }
    }

    fn runs_in_this_process(&self) -> bool {
        matches!(self, Self::Apply(_) | Self::Gangs(_) | Self::Plan(_) | Self::Estimate(_) | Self::Store(_))
    }

    fn takes_a_cluster(&self) -> bool {
        matches!(self, Self::Dispatch(_) | Self::Latency(_) | Self::Dag(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Output;
    use clap::{CommandFactory, Parser};

    #[derive(Parser)]
    struct Line {
        #[command(subcommand)]
        verb: Verb,
        #[command(flatten)]
        options: Options,
    }

    #[test]
    fn command_line_definition_is_consistent() {
        Line::command().debug_assert();
        let line = Line::try_parse_from(["x", "dispatch", "--tasks", "10", "--check", "-o", "json"]);
        let Ok(Line { verb, options }) = line else { panic!("not accepted") };
        assert_eq!(verb.name(), "dispatch");
        assert!(options.check && options.output == Output::Json);
    }
}
