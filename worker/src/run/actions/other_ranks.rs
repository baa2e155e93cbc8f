//! Tells a rank above 0 that its outputs are not stored, while the cluster version has no flaws.

use std::path::Path;
use walkdir::WalkDir;

/// Maximum number of entries that are looked at, because the agent waits meanwhile.
const ENTRIES_MAX: usize = 1_000;
/// Maximum number of files in the message.
const FILES_SHOWN: usize = 3;

/// The line for the log of a rank that has succeeded with files in its output directory `out`.
pub(super) fn remark(rank: u32, out: &Path) -> Option<String> {
    if rank == 0 {
        return None;
    }
    let entries = WalkDir::new(out).follow_root_links(false).min_depth(1).into_iter().take(ENTRIES_MAX);
    let mut files = entries.flatten().filter(|entry| !entry.file_type().is_dir()).map(|entry| {
        format!("{:?}", entry.path().strip_prefix(out).unwrap_or(entry.path()).to_string_lossy())
    });
    let mut shown: Vec<String> = files.by_ref().take(FILES_SHOWN).collect();
    shown.extend(files.next().map(|_| "…".to_owned()));
    (!shown.is_empty()).then(|| {
        format!(
            "muster: warning: the output {} of rank {rank} is not stored, because only the outputs of rank 0 are; \
             send the data to rank 0, or use an array, which stores the outputs of each index",
            shown.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outputs_of_another_rank_than_0_get_a_warning() {
        let out = tempfile::tempdir().unwrap();
        std::fs::create_dir(out.path().join("m")).unwrap();
        assert_eq!(remark(1, out.path()), None);
        std::fs::write(out.path().join("m/shard1"), "").unwrap();
        assert_eq!(remark(0, out.path()), None);
        assert!(remark(1, out.path()).unwrap().contains("output \"m/shard1\" of rank 1 is not stored"));
    }
}
