//! The `muster` that tasks call by name: this program, whatever the name of its file.
//!
//! A file with another name gets the link `DIR/bin/muster`. Its own folder then stays out of the `PATH` of tasks,
//! because a `muster` there is another program. Out of scope: containers, which get a copy (`container::tools`).

use muster_host::ballast;
use muster_host::own_program::NAME;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

/// The folder of the link, in the directory of the worker.
const DIR: &str = "bin";

/// Returns a folder in which `muster` is `program`. `worker`: the directory of the worker.
///
/// # Errors
/// The link cannot be created.
pub fn provide(worker: &Path, program: &Path) -> io::Result<PathBuf> {
    let links = std::path::absolute(worker)?.join(DIR);
    let own_folder = program.parent().filter(|_| program.ends_with(NAME));
    // Tasks of an earlier agent can have the link in their `PATH`, and an upgrade can remove its target.
    if own_folder.is_none() || links.join(NAME).is_symlink() {
        ballast::with_space(worker, || link(&links, program))?;
    }
    Ok(own_folder.map_or(links, Path::to_owned))
}

/// Points `muster` in `dir` to `program` in one step, because tasks run while an agent restarts.
fn link(dir: &Path, program: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    // A task can have another user.
    fs::set_permissions(dir, Permissions::from_mode(0o755))?;
    let link = dir.join(NAME);
    if link.read_link().is_ok_and(|target| target == program) {
        return Ok(());
    }
    let new = link.with_extension("new");
    if new.is_symlink() {
        fs::remove_file(&new)?;
    }
    symlink(program, &new)?;
    fs::rename(new, link)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_program_with_the_usual_name_needs_no_link() {
        let worker = tempfile::tempdir().unwrap();

        let folder = provide(worker.path(), Path::new("/usr/bin/muster")).unwrap();

        assert_eq!(folder, Path::new("/usr/bin"));
        assert!(!worker.path().join(DIR).exists());
    }

    #[test]
    fn task_program_link_follows_each_upgrade() {
        let worker = tempfile::tempdir().unwrap();
        let links = worker.path().join(DIR);
        for (program, folder) in [
            ("/opt/muster-1", links.as_path()),
            ("/opt/muster-1", links.as_path()),
            ("/opt/muster-2", links.as_path()),
            ("/usr/bin/muster", Path::new("/usr/bin")),
        ] {
            assert_eq!(provide(worker.path(), Path::new(program)).unwrap(), folder);
            assert_eq!(links.join(NAME).read_link().unwrap(), Path::new(program));
        }
    }
}
