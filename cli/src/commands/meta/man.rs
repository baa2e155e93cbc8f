//! `muster man DIR`: one man page for each verb.

use muster_client::failure::{DONE, Done, Failure};
use muster_client::output;
use std::path::PathBuf;

/// Writes a man page for every verb into a directory.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster man ~/.local/share/man/man1")]
pub struct Args {
    /// Directory to write to; created if missing.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

impl Args {
    /// # Errors
    /// The directory cannot be written.
    pub fn run(self) -> Done {
        std::fs::create_dir_all(&self.dir).map_err(|error| Failure::io("create", &self.dir, &error))?;
        clap_mangen::generate_to(crate::args::command(), &self.dir)
            .map_err(|error| Failure::io("write to", &self.dir, &error))?;
        output::talk(&format!("man pages are in {}", self.dir.display()));
        Ok(DONE)
    }
}
