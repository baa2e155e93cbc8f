//! Makes the absolute links of a task in a sandbox or a container lead to the same files for the worker.

use muster_host::task_paths;
use muster_isolation::with_rights_of;
use std::io;
use std::path::Path;
use walkdir::WalkDir;

/// Replaces such links in the output directory `out`, after the last process of the task. Blocks.
pub(crate) fn translate(out: &Path) {
    let Some(root) = out.parent() else { return };
    with_rights_of(out, || {
        let entries = WalkDir::new(out).follow_root_links(false).into_iter().flatten();
        for link in entries.filter(|entry| entry.path_is_symlink() && !entry.path().exists()) {
            // A link that stays is reported as broken when its output is stored.
            let _ = replace(link.path(), root);
        }
    });
}

fn replace(link: &Path, root: &Path) -> io::Result<()> {
    let target = task_paths::canonicalize(link, root)?;
    let new = link.with_file_name(".muster-link");
    std::os::unix::fs::symlink(target, &new)?;
    std::fs::rename(new, link)
}
