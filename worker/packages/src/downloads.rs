//! The downloads that the builds of one user share: the caches of the installers, and bytecode. Environments
//! have hard links to these files. Between builds, they belong to the worker and are in an entry of its cache.
//!
//! A build borrows them: they move into its directory, because a sandbox can link only within one mount.

use super::changes::Digest;
use super::handover::{Handover, count};
use muster_blobs::{CacheEntry, DiskUse};
use muster_isolation::Account;
use std::collections::HashMap;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};
use walkdir::WalkDir;

/// The directory, in the entry and in a build.
pub const DIR: &str = "downloads";
/// The file with their digest. Downloads without it are incomplete.
const DIGEST: &str = "digest";

/// Downloads in the directory of a build. Dropping them returns them too, so that a cancel loses nothing.
#[derive(Debug)]
pub struct Loan {
    place: PathBuf,
    terms: Option<Terms>,
}

#[derive(Debug)]
struct Terms {
    entry: CacheEntry,
    builder: Option<u32>,
    /// The files before the build, by inode.
    before: HashMap<u64, Metadata>,
}

impl Loan {
    /// Moves the downloads of `entry` into `root`. If a task has changed one through its link, none is used.
    pub fn begin(entry: CacheEntry, root: &Path, builder: Option<&Account>) -> io::Result<Self> {
        let home = entry.dir().join(DIR);
        let mut files = list(&home);
        let expected = fs::read_to_string(entry.dir().join(DIGEST)).ok();
        if expected == Some(digest(&files)) {
            fs::remove_file(entry.dir().join(DIGEST))?;
        } else {
            entry.clear()?;
            fs::create_dir(&home)?;
            files = list(&home);
        }
        let before =
            files.iter().filter(|(_, it)| it.is_file()).map(|(_, it)| (it.ino(), it.clone())).collect();
        let terms = Terms { entry, builder: builder.map(|it| it.uid), before };
        let loan = Self { place: root.join(DIR), terms: Some(terms) };
        // The builder cannot reach these paths yet. It must own a file to link to it.
        for (path, found) in &files {
            if let Some(builder) = builder {
                lchown(path, Some(builder.uid), Some(builder.gid))?;
            }
            // uv copies this file with its mode, and then writes to the copy.
            if found.is_file() && found.mode() & 0o200 == 0 && path.ends_with("RECORD") {
                fs::set_permissions(path, Permissions::from_mode(0o644))?;
            }
        }
        fs::rename(home, &loan.place)?;
        Ok(loan)
    }

    /// Returns the downloads after the last process of the build has ended.
    pub fn end(mut self, handover: &mut Handover) -> io::Result<()> {
        self.take_back().map_or(Ok(()), |terms| terms.keep(handover))
    }

    fn take_back(&mut self) -> Option<Terms> {
        let terms = self.terms.take()?;
        // If this fails, the downloads have never left, or `keep` finds none.
        let _ = fs::rename(&self.place, terms.entry.dir().join(DIR));
        Some(terms)
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        // The directory of the build is removed next, so only the slow part can wait.
        if let Some(terms) = self.take_back() {
            let mut handover = Handover::of(terms.builder);
            // Unsupervised: it ends after one walk.
            let _ = std::thread::Builder::new().spawn(move || terms.keep(&mut handover));
        }
    }
}

impl Terms {
    fn keep(self, handover: &mut Handover) -> io::Result<()> {
        let home = self.entry.dir().join(DIR);
        let is_taken = handover.take(&home, |mode| mode & 0o755).is_ok();
        let files = list(&home);
        let mut size = DiskUse::default();
        let mut unused = HashMap::new();
        let mut is_changed = false;
        for (_, found) in &files {
            count(&mut size, found);
            let Some(before) = self.before.get(&found.ino()) else { continue };
            // Installers replace or update only files that no environment has.
            is_changed |= before.nlink() > 1 && Digest::stamp(before) != Digest::stamp(found);
            if found.nlink() <= before.nlink() {
                unused.insert(found.ino(), found.blocks() * 512);
            }
        }
        // The cache never removes what was used last, so old versions would displace all else.
        if !is_taken || is_changed || unused.values().sum::<u64>() > self.entry.bytes_max() / 2 {
            self.entry.clear()?;
            return self.entry.keep(0);
        }
        fs::write(self.entry.dir().join(DIGEST), digest(&files))?;
        self.entry.keep_linked(&size)
    }
}

fn list(dir: &Path) -> Vec<(PathBuf, Metadata)> {
    let entries = WalkDir::new(dir).follow_root_links(false).into_iter().flatten();
    entries.filter_map(|entry| entry.metadata().ok().map(|found| (entry.into_path(), found))).collect()
}

fn digest(files: &[(PathBuf, Metadata)]) -> String {
    let mut digest = Digest::default();
    for (path, found) in files {
        digest.add(path, found);
    }
    digest.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_blobs::{Cache, Store};
    use muster_model::artifacts::blob::BlobId;
    use std::sync::Arc;

    #[tokio::test]
    async fn downloads_outlast_a_cancel_but_neither_a_change_nor_their_limit() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&format!("file://{}/store", top.path().display())).unwrap();
        let cache = Arc::new(Cache::open(top.path().join("cache"), store, 1 << 20).unwrap());
        let lend =
            async || Loan::begin(cache.entry(BlobId::of(b"a")).await.unwrap(), top.path(), None).unwrap();
        let file = top.path().join("downloads/a.py");
        let linked = top.path().join("in-environment.py");
        let cancelled = lend().await;
        fs::write(&file, "a").unwrap();
        fs::hard_link(&file, &linked).unwrap();
        drop(cancelled);
        let loan = lend().await;
        assert!(file.exists());
        loan.end(&mut Handover::default()).unwrap();
        fs::write(&linked, "changed").unwrap();
        let loan = lend().await;
        assert!(!file.exists());
        fs::write(&file, vec![1; 600_000]).unwrap();
        loan.end(&mut Handover::default()).unwrap();
        assert!(cache.usage().bytes >= 600_000);
        lend().await.end(&mut Handover::default()).unwrap();
        assert_eq!(cache.usage().bytes, 0, "the second build has not used the file");
    }
}
