//! Makes the absolute links of a task in a sandbox or a container lead to the same files for the worker.

use super::plain;
use crate::shim::client::AttemptDirs;
use muster_host::task_paths;
use muster_isolation::with_rights_of;
use std::io;
use std::path::Path;
use walkdir::{DirEntry, WalkDir};

/// Replaces such links in the `outputs` (name, path) and on the way to them, after the last process of the
/// task. Blocks.
pub(crate) fn translate(dirs: &AttemptDirs, outputs: &[(String, String)]) {
    let start = &dirs.start();
    let paths = outputs.iter().flat_map(|(_, path)| [&dirs.out, start].map(|top| top.join(plain(path))));
    with_rights_of(&dirs.out, || {
        for path in paths {
            let way: Vec<&Path> = path.ancestors().take_while(|dir| *dir != dirs.root).collect();
            // A link that stays is reported as broken when its output is stored.
            let repair = |link: &Path| drop(replace_if_broken(link, &dirs.root));
            way.into_iter().rev().for_each(repair);
            // The output can be a link to a directory of the machine.
            if path
                .canonicalize()
                .is_ok_and(|real| dirs.root.canonicalize().is_ok_and(|own| real.starts_with(own)))
            {
                let entries = WalkDir::new(&path).into_iter().flatten();
                entries.filter(DirEntry::path_is_symlink).for_each(|entry| repair(entry.path()));
            }
        }
    });
}

fn replace_if_broken(link: &Path, root: &Path) -> io::Result<()> {
    if !link.is_symlink() || link.exists() {
        return Ok(());
    }
    let target = task_paths::canonicalize(link, root)?;
    let new = link.with_file_name(".muster-link");
    std::os::unix::fs::symlink(target, &new)?;
    std::fs::rename(new, link)
}
