//! `muster gpus`: lists the devices and changes their state.

mod device_args;
pub mod list;
pub mod put_back;
pub mod quarantine;
pub mod show;

use muster_client::failure::Done;
use muster_client::global::Global;

/// Lists the GPUs of all workers, or manages one GPU.
///
/// The list contains the health of each GPU and the tasks that use it.
#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  muster gpus\n  muster gpus --output json\n  muster gpus show GPU-6c1f\n  muster gpus quarantine GPU-6c1f --reason 'slow since Monday'\n  muster gpus return GPU-6c1f --reason 'replaced the riser'"
)]
pub struct Args {
    #[command(subcommand)]
    verb: Option<Verb>,
    #[command(flatten)]
    list: list::Args,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    Show(show::Args),
    Quarantine(quarantine::Args),
    Return(put_back::Args),
}

impl Args {
    /// # Errors
    /// The verb fails.
    pub async fn run(self, global: &Global) -> Done {
        match self.verb {
            None => self.list.run(global).await,
            Some(Verb::Show(args)) => args.run(global).await,
            Some(Verb::Quarantine(args)) => args.run(global).await,
            Some(Verb::Return(args)) => args.run(global).await,
        }
    }
}
