//! Packs one output of a task. A task has done its work when its outputs are collected,
//! so nothing that lies in an output discards it.

use crate::links::Root;
use crate::pack::{check_root, pack_root};
use crate::{BlobError, Packed, Warning};
use std::path::{Component, Path, PathBuf};
use std::time::SystemTime;

/// For a link that leads out of an attempt: the file or directory to store in its place, as a path without links.
/// `None` if the link stays.
pub type OutsideTarget<'a> = &'a dyn Fn(&Path) -> Option<PathBuf>;

/// Packs the output `below` of the output directory `out`, which lies in the directory of the
/// attempt. If the output itself is a link, its target is packed, wherever it is: the program meant
/// it. Links inside of the output stay links, except those that lead to another place in the
/// directory of the attempt: it is removed, so their targets are copied.
///
/// # Errors
/// The output does not exist, is neither a file nor a directory, cannot be read, or its path leads
/// out of the directory with `..`.
pub fn pack_output(out: &Path, below: &str) -> Result<Packed, BlobError> {
    pack_output_in(out, out, below, None, &|_| None)
}

/// As [`pack_output`], for an output below `dir`, which can also be the working directory. `changing_since` is
/// for an output whose files changed before they were stored ([`BlobError::is_change`]). Those that changed
/// after that time are copied, so that they cannot change once more. `outside` decides on the other links.
///
/// # Errors
/// As [`pack_output`].
pub fn pack_output_in(
    out: &Path,
    dir: &Path,
    below: &str,
    changing_since: Option<SystemTime>,
    outside: OutsideTarget<'_>,
) -> Result<Packed, BlobError> {
    let (real, own) = locate(out, dir, below)?;
    let mut packed = pack_root(&real, Root::within(&real, &own), changing_since, outside)?;
    if !real.starts_with(own) && !dir.canonicalize().is_ok_and(|top| real.starts_with(top)) {
        packed.warnings.insert(0, Warning::Followed { path: dir.join(below), to: real });
    }
    Ok(packed)
}

/// Checks that [`pack_output_in`] finds the output, and that it is within the limits. No file is read.
///
/// # Errors
/// As [`pack_output`], or [`BlobError::Limit`].
pub fn check_output(
    out: &Path,
    dir: &Path,
    below: &str,
    outside: OutsideTarget<'_>,
) -> Result<(), BlobError> {
    let (real, own) = locate(out, dir, below)?;
    check_root(&real, Root::within(&real, &own), outside)
}

/// The paths of an output and of the directory of its attempt, without links.
fn locate(out: &Path, dir: &Path, below: &str) -> Result<(PathBuf, PathBuf), BlobError> {
    let path = dir.join(below);
    let absent = |_| BlobError::Absent { path: path.clone() };
    let top = dir.canonicalize().map_err(absent)?;
    let real = path.canonicalize().map_err(absent)?;
    let is_up = |part| !matches!(part, Component::Normal(_) | Component::CurDir);
    if !real.starts_with(&top) && Path::new(below).components().any(is_up) {
        return Err(BlobError::Link { path, to: real });
    }
    let out = out.canonicalize().map_err(absent)?;
    Ok((real, out.parent().unwrap_or(&out).to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Store, upload};
    use muster_model::artifacts::tree::Entry;
    use muster_model::artifacts::tree::times::NAME;
    use std::os::unix::fs::symlink;

    #[tokio::test]
    async fn output_with_links_is_stored() {
        let (top, attempt) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let out = attempt.path().join("out");
        std::fs::create_dir_all(out.join("run/wandb")).unwrap();
        std::fs::create_dir(top.path().join("scratch")).unwrap();
        std::fs::write(out.join("run/model.pt"), "weights").unwrap();
        std::fs::write(top.path().join("scratch/log"), "log").unwrap();
        symlink(top.path().join("scratch/log"), out.join("run/wandb/debug.log")).unwrap();
        symlink(out.join("run/model.pt"), out.join("run/latest")).unwrap();
        symlink("run/model.pt", out.join("best")).unwrap();
        symlink(top.path().join("scratch"), out.join("moved")).unwrap();
        for (below, entries, warnings) in
            [("run", 4, 1), ("run/model.pt", 1, 0), ("./best", 1, 0), ("moved", 1, 1), ("moved/log", 1, 1)]
        {
            let packed = pack_output(&out, below).unwrap();
            upload(&packed, &store).await.unwrap();
            assert_eq!((packed.tree.entries.len(), packed.warnings.len()), (entries, warnings), "{below}");
            let mut stored = store.tree(packed.manifest).await.unwrap();
            stored.entries.retain(|entry| entry.path != NAME);
            assert_eq!(stored, packed.tree);
            for id in packed.blobs.keys() {
                assert!(store.exists(*id).await.unwrap(), "{below}");
            }
        }
        let latest = pack_output(&out, "run").unwrap().tree.entries.swap_remove(0);
        assert_eq!(latest.target().as_deref(), Some("model.pt"));
    }

    #[test]
    fn output_has_copies_of_what_is_removed_with_the_attempt() {
        let top = tempfile::tempdir().unwrap();
        let path = |name: &str| top.path().canonicalize().unwrap().join(name);
        for dir in ["out/model", "out/best", "out/epoch3", "work/run/logs"] {
            std::fs::create_dir_all(path(dir)).unwrap();
        }
        std::fs::write(path("out/epoch3/w.pt"), "weights").unwrap();
        std::fs::write(path("work/run/best.pkl"), "model").unwrap();
        for (to, name) in [
            (path("work/run/best.pkl"), "out/model/best.pkl"),
            (path("work/run"), "out/model/run"),
            (path("work/run"), "out/model/same"),
            ("../../out/model".into(), "work/run/back"),
            ("../..".into(), "work/run/logs/loop"),
            ("..".into(), "out/model/above"),
            ("../epoch3/w.pt".into(), "out/best/w.pt"),
        ] {
            symlink(to, path(name)).unwrap();
        }
        let best = pack_output(&path("out"), "best").unwrap();
        assert_eq!((best.tree.size(), best.tree.entries.len(), best.warnings.len()), (7, 1, 0));
        let model = pack_output(&path("out"), "model").unwrap();
        let links: Vec<_> = model.tree.entries.iter().filter_map(Entry::target).collect();
        // Whichever of the two links to the directory is found first is replaced.
        assert!(links.contains(&"run".into()) || links.contains(&"same".into()), "{links:?}");
        assert!(links.contains(&"..".into()), "a link back into the output: {links:?}");
        let files = model.tree.entries.iter().filter(|entry| entry.size() == 5).count();
        assert!(files >= 2, "{:?}", model.tree);
        let outside: Vec<_> = model.warnings.iter().map(ToString::to_string).collect();
        assert!(outside.len() == 1 && outside[0].contains("above points outside"), "{outside:?}");
    }

    #[test]
    fn output_that_is_missing_or_elsewhere_is_rejected() {
        let top = tempfile::tempdir().unwrap();
        std::fs::create_dir(top.path().join("out")).unwrap();
        std::fs::write(top.path().join("secret"), "x").unwrap();
        symlink("gone", top.path().join("out/dead")).unwrap();
        for below in ["nothing", "dead"] {
            let missing = pack_output(&top.path().join("out"), below);
            assert!(matches!(missing, Err(BlobError::Absent { .. })), "{below}");
        }
        let above = pack_output(&top.path().join("out"), "../secret").unwrap_err();
        assert!(above.to_string().contains("points outside"), "{above}");
        let absolute = pack_output(&top.path().join("out"), "/etc");
        assert!(matches!(absolute, Err(BlobError::Link { .. })));
    }

    #[test]
    fn output_beyond_the_limit_is_refused_without_a_read() {
        let top = tempfile::tempdir().unwrap();
        std::fs::create_dir(top.path().join("maps")).unwrap();
        // Each of them fits.
        for name in ["maps/a", "maps/b"] {
            std::fs::File::create(top.path().join(name)).unwrap().set_len(3 << 39).unwrap();
        }
        let check = |below| check_output(top.path(), top.path(), below, &|_| None);
        assert!(check("maps/a").is_ok());
        let refused = check("maps").unwrap_err().to_string();
        assert!(refused.contains("exceeds the limit of about 2 TiB"), "{refused}");
    }

    #[test]
    fn output_that_changes_is_packed_again_with_copies() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("log");
        std::fs::write(&path, vec![1; 100_000]).unwrap();
        let packed = pack_output(top.path(), "log").unwrap();
        std::fs::write(&path, vec![2; 100_000]).unwrap();
        let changed = packed.blobs.keys().find_map(|id| packed.read(*id).err()).unwrap();
        assert!(changed.is_change(), "{changed}");
        let packed =
            pack_output_in(top.path(), top.path(), "log", Some(SystemTime::UNIX_EPOCH), &|_| None).unwrap();
        std::fs::remove_file(&path).unwrap();
        assert!(packed.blobs.keys().all(|id| packed.read(*id).is_ok()));
    }
}
