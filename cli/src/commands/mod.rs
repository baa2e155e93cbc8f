//! The verbs, one file each. Verbs that call a coordinator run on one thread, with one connection.

pub mod artifact;
pub mod audit;
pub mod auth;
pub mod autoscale;
pub mod batch_run;
pub mod bench;
pub mod budget;
pub mod checkpoint;
pub mod cluster;
pub mod compat;
pub mod container_init;
pub mod context;
pub mod contract_run;
pub mod cost;
pub mod daemon;
pub mod dashboard;
pub mod definition;
pub mod doctor;
pub mod drill;
pub mod enter;
pub mod events;
pub mod gpus;
pub mod job;
mod join_token;
pub mod login;
pub mod logout;
pub mod meta;
pub mod notify;
pub mod pool;
pub mod queue;
pub mod quota;
pub mod rejected_token;
pub mod reservation;
pub mod role;
pub mod routing;
pub mod secret;
pub mod service;
pub mod shim;
pub mod slo;
pub mod slurm_step;
pub mod store;
pub mod support_bundle;
pub mod token;
pub mod top;
pub mod user;
pub mod worker;

use crate::args::{Cli, Command, Global};
use crate::client::act_as;
use crate::failure::{Done, Failure};
use crate::output::hint::choose_context;
use clap::FromArgMatches;

/// Runs the verb.
///
/// # Errors
/// The verb fails.
pub fn run(cli: Cli) -> Done {
    let Cli { global, command, watched } = cli;
    if let Some(name) = &global.context {
        choose_context(name);
    }
    // The daemons call members at other addresses than those of the context.
    let is_daemon = matches!(command, Command::Dev(_) | Command::Coordinator(_) | Command::Gateway(_));
    if let Some(context) = crate::context::resolve(&global).ok().filter(|_| !is_daemon) {
        act_as(&context.token);
    }
    let done = match watched {
        Some(matches) => crate::watch::repeat(|| {
            let again = Cli::from_arg_matches(&matches).map_err(|error| Failure::usage(error.to_string()))?;
            perform(again.command, &global)
        }),
        None => perform(command, &global),
    };
    if is_daemon { done } else { done.map_err(|failure| rejected_token::explained(failure, &global)) }
}

fn perform(command: Command, global: &Global) -> Done {
    match command {
        Command::Dev(args) => args.run(),
        Command::Coordinator(args) => args.run(global),
        Command::Worker(args) => args.run(global),
        Command::Gateway(args) => args.run(global),
        Command::Submit(args) => block_on(args.run(global)),
        Command::Run(args) => block_on(args.run(global)),
        Command::Validate(args) => args.run(),
        Command::Plan(args) => block_on(args.run(global)),
        Command::Ps(args) => block_on(args.run(global)),
        Command::Top(args) => block_on(args.run(global)),
        Command::Show(args) => block_on(args.run(global)),
        Command::Explain(args) => block_on(args.run(global)),
        Command::Graph(args) => block_on(args.run(global)),
        Command::Logs(args) => block_on(args.run(global)),
        Command::Wait(args) => block_on(args.run(global)),
        Command::Cancel(args) => block_on(args.run(global)),
        Command::Hold(args) => block_on(args.run(global)),
        Command::Release(args) => block_on(args.run(global)),
        Command::Rerun(args) => block_on(args.run(global)),
        Command::Update(args) => block_on(args.run(global)),
        Command::Requeue(args) => block_on(args.run(global)),
        Command::Signal(args) => block_on(args.run(global)),
        Command::Exec(args) => block_on(args.run(global)),
        Command::Attach(args) => block_on(args.run(global)),
        Command::Forward(args) => block_on(args.run(global)),
        Command::Cp(args) => block_on(args.run(global)),
        Command::Approve(args) => block_on(args.run(global)),
        Command::Reject(args) => block_on(args.run(global)),
        Command::Notify(args) => block_on(args.run(global)),
        Command::Slo(args) => block_on(args.run(global)),
        Command::Score(args) => block_on(args.run(global)),
        Command::Workers(args) => block_on(args.run(global)),
        Command::Checkpoint(args) => args.run(global),
        Command::Artifact(args) => block_on(args.run(global)),
        Command::Lineage(args) => block_on(args.run(global)),
        Command::Gpus(args) => block_on(args.run(global)),
        Command::Queue(args) => block_on(args.run(global)),
        Command::Job(args) => block_on(args.run(global)),
        Command::Schedule(args) => block_on(args.run(global)),
        Command::Backfill(args) => block_on(args.run(global)),
        Command::Service(args) => block_on(args.run(global)),
        Command::Quota(args) => block_on(args.run(global)),
        Command::Reservation(args) => block_on(args.run(global)),
        Command::Pool(args) => block_on(args.run(global)),
        Command::Autoscale(args) => block_on(args.run(global)),
        Command::Cost(args) => block_on(args.run(global)),
        Command::Budget(args) => block_on(args.run(global)),
        Command::Store(args) => block_on(args.run(global)),
        Command::Cluster(args) => args.run(global),
        Command::Events(args) => block_on(args.run(global)),
        Command::Doctor(args) => block_on(args.run(global)),
        Command::Drill(args) => block_on(args.run(global)),
        Command::SupportBundle(args) => block_on(args.run(global)),
        Command::Dashboard(args) => block_on(args.run(global)),
        Command::Login(args) => block_on(args.run(global)),
        Command::Logout(args) => block_on(args.run(global)),
        Command::Token(args) => block_on(args.run(global)),
        Command::User(args) => block_on(args.run(global)),
        Command::Role(args) => block_on(args.run(global)),
        Command::Route(args) => block_on(args.run(global)),
        Command::Key(args) => block_on(args.run(global)),
        Command::Secret(args) => block_on(args.run(global)),
        Command::Auth(args) => block_on(args.run(global)),
        Command::Audit(args) => block_on(args.run(global)),
        Command::Context(args) => args.run(global),
        Command::Compat(args) => args.run(),
        Command::Completions(args) => args.run(),
        Command::Man(args) => args.run(),
        Command::Schema(args) => args.run(),
        Command::Bench(args) => args.run(global),
    }
}

/// Runs a client verb on this thread alone. Starting a thread pool would delay a verb that takes
/// only milliseconds.
///
/// # Errors
/// The verb fails, or the system has no file descriptor left.
pub fn block_on(verb: impl Future<Output = Done>) -> Done {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new("IO", format!("cannot start the runtime: {error}")))?
        .block_on(verb)
}
