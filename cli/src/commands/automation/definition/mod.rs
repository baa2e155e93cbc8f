//! Verbs for job definitions: `muster job`, `muster schedule` and `muster backfill`.

pub mod backfill;
mod change;
mod list;
pub mod put;
mod show;

use change::Change;
use muster_client::failure::Done;
use muster_client::global::Global;
use muster_documents::{DefinitionDoc, DefinitionRunDoc};

/// Stores jobs under a name, for `muster submit @NAME`, schedules and triggers.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster job put nightly.yaml")]
pub struct JobArgs {
    #[command(subcommand)]
    verb: JobVerb,
}

#[derive(Debug, clap::Subcommand)]
enum JobVerb {
    Put(Box<put::Args>),
    /// Lists the job definitions.
    #[command(after_help = "Example:\n  muster job list")]
    List(list::Args),
    /// Shows a definition with its versions and its job file.
    #[command(after_help = "Examples:\n  muster job show nightly\n  muster job show nightly@3")]
    Show(show::Args),
    /// Deletes a definition with all its versions. Jobs that were submitted continue.
    #[command(after_help = "Example:\n  muster job delete nightly")]
    Delete(change::Args),
}

impl JobArgs {
    /// # Errors
    /// The verb fails.
    pub async fn run(self, global: &Global) -> Done {
        match self.verb {
            JobVerb::Put(args) => args.run(global).await,
            JobVerb::List(args) => args.run(global, list::definitions).await,
            JobVerb::Show(args) => args.run(global, show::versions).await,
            JobVerb::Delete(args) => args.run(global, Change::Delete).await,
        }
    }
}

/// Shows and controls the schedules and triggers of job definitions.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster schedule list")]
pub struct ScheduleArgs {
    #[command(subcommand)]
    verb: ScheduleVerb,
}

#[derive(Debug, clap::Subcommand)]
enum ScheduleVerb {
    /// Lists the definitions that have a schedule or triggers, with their next and last run.
    #[command(after_help = "Example:\n  muster schedule list")]
    List(list::Args),
    /// Shows the next dates of a definition, and what became of its runs.
    #[command(after_help = "Example:\n  muster schedule show nightly")]
    Show(show::Args),
    /// Stops the schedule and the triggers of a definition. Its jobs and backfills continue.
    #[command(after_help = "Example:\n  muster schedule pause nightly")]
    Pause(change::Args),
    /// Ends a pause.
    #[command(after_help = "Example:\n  muster schedule resume nightly")]
    Resume(change::Args),
    Run(put::RunArgs),
}

impl ScheduleArgs {
    /// # Errors
    /// The verb fails.
    pub async fn run(self, global: &Global) -> Done {
        match self.verb {
            ScheduleVerb::List(args) => args.run(global, list::schedules).await,
            ScheduleVerb::Show(args) => args.run(global, show::runs).await,
            ScheduleVerb::Pause(args) => args.run(global, Change::Pause).await,
            ScheduleVerb::Resume(args) => args.run(global, Change::Resume).await,
            ScheduleVerb::Run(args) => args.run(global).await,
        }
    }
}

/// The definition that a verb is about.
#[derive(Debug, clap::Args)]
struct Named {
    /// Name of the definition.
    #[arg(value_name = "NAME")]
    name: String,
    /// Its namespace [default: the only one that has this name].
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
}

impl Named {
    /// The name and the namespace, as calls have them.
    fn fields(&self) -> (String, String) {
        (self.name.clone(), self.namespace.clone().unwrap_or_default())
    }
}

/// The schedule and the triggers in one line.
fn when(doc: &DefinitionDoc) -> String {
    let schedule = doc.schedule.iter().map(|schedule| format!("{} ({})", schedule.cron, schedule.timezone));
    schedule.chain(doc.triggers.iter().cloned()).collect::<Vec<_>>().join(", ")
}

/// What became of a run, as in `job 42 failed`.
fn result(run: &DefinitionRunDoc) -> String {
    run.job.map_or_else(|| run.state.clone(), |job| format!("job {job} {}", run.state))
}
