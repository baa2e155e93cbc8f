//! `muster context use NAME`.

use muster_client::context::Contexts;
use muster_client::failure::{DONE, Done};
use muster_client::output;

/// Makes a context the current one.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster context use dev")]
pub struct Args {
    /// Name of the context.
    #[arg(value_name = "NAME")]
    name: String,
}

impl Args {
    /// # Errors
    /// The context does not exist.
    pub fn run(self) -> Done {
        Contexts::load()?.named(&self.name)?;
        Contexts::update(|contexts| contexts.current = Some(self.name.clone()))?;
        output::talk(&format!("the current context is {}", self.name));
        Ok(DONE)
    }
}
