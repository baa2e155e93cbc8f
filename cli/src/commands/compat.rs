//! `muster compat slurm install DIR`: links with the names of Slurm's programs. `muster_slurm` has the programs.

use muster_client::failure::{DONE, Done, Failure};
use muster_client::output::{self, OutputArgs};
use muster_host::own_program;
use muster_model::jobs::slurm::PROGRAMS;
use std::path::{Path, PathBuf};

/// Installs the commands of other schedulers.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    scheduler: Scheduler,
}

#[derive(Debug, clap::Subcommand)]
enum Scheduler {
    /// The commands of Slurm.
    #[command(subcommand)]
    Slurm(Verb),
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Creates sbatch, srun, squeue and the other commands of Slurm as links to this program.
    #[command(after_help = "Example:\n  muster compat slurm install ~/.local/bin")]
    Install {
        /// Directory for the links. It has to be in PATH, before that of a real Slurm.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
        #[command(flatten)]
        output: OutputArgs,
    },
}

impl Args {
    /// # Errors
    /// The directory cannot be written, or has other programs with these names.
    pub fn run(self) -> Done {
        let Scheduler::Slurm(Verb::Install { dir, output: format }) = self.scheduler;
        let program =
            own_program::file().map_err(|error| Failure::io("find", Path::new("muster"), &error))?;
        install(&dir, &program)?;
        if format.is_json() {
            output::document(
                &serde_json::json!({ "directory": dir.display().to_string(), "programs": PROGRAMS })
                    .to_string(),
            )?;
        } else {
            output::talk(&format!("installed {} in {}", PROGRAMS.join(" "), dir.display()));
        }
        let path = std::env::var_os("PATH").unwrap_or_default();
        let first = std::env::split_paths(&path).find(|dir| dir.join("sbatch").exists());
        if first.and_then(|first| first.canonicalize().ok()) != dir.canonicalize().ok() {
            let dir = std::path::absolute(&dir).unwrap_or(dir);
            output::talk(&format!("hint: to use them, run `export PATH=\"{}:$PATH\"`", dir.display()));
        }
        Ok(DONE)
    }
}

/// Replaces only links to a `muster`, and changes nothing if the directory has other such programs.
fn install(dir: &Path, program: &Path) -> Result<(), Failure> {
    let links = PROGRAMS.map(|name| dir.join(name));
    if let Some(other) = links.iter().find(|link| link.symlink_metadata().is_ok() && !is_own(link, program)) {
        return Err(Failure::new("IO", format!("{} exists and is not a link to muster", other.display()))
            .hint("choose another directory, and put it first in PATH"));
    }
    std::fs::create_dir_all(dir).map_err(|error| Failure::io("create", dir, &error))?;
    for link in &links {
        let _ = std::fs::remove_file(link);
        std::os::unix::fs::symlink(program, link).map_err(|error| Failure::io("create", link, &error))?;
    }
    Ok(())
}

/// Whether a link leads to this program or to another release, whose file can have its version in its name.
fn is_own(link: &Path, program: &Path) -> bool {
    let Ok(target) = link.read_link() else { return false };
    let Some(name) = target.file_name() else { return false };
    Some(name) == program.file_name() || name.to_string_lossy().starts_with(own_program::NAME)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slurm_install_renews_its_links_and_keeps_other_programs() {
        let dir = std::env::temp_dir().join(format!("muster-compat-{}", std::process::id()));
        install(&dir, Path::new("/old/muster")).unwrap();
        install(&dir, Path::new("/opt/muster-0.5.0")).unwrap();
        install(&dir, Path::new("/new/muster")).unwrap();
        std::fs::remove_file(dir.join("sinfo")).unwrap();
        std::fs::write(dir.join("sinfo"), "real").unwrap();
        assert!(install(&dir, Path::new("/other/muster")).unwrap_err().message.contains("sinfo exists"));
        assert_eq!(std::fs::read_link(dir.join("sbatch")).unwrap(), Path::new("/new/muster"));
        std::fs::remove_dir_all(dir).unwrap();
    }
}
