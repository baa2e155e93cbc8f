//! The cached files of one URL and one namespace, each under the hash of its path and version. Attempts get
//! hard links, which need no mount and no copy. All functions block.

use muster_model::artifacts::blob::BlobId;
use muster_store::outside::{Listing, RemoteFile};
use std::collections::HashSet;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Exists while downloads may not be on the disk, and has the ID of the boot.
const UNSYNCED: &str = "unsynced";
/// Begins the name of an empty file which says that the server has accepted a job for a listing.
const CONSENT: &str = "consent-";
const CONSENT_KEEP: Duration = Duration::from_secs(7 * 24 * 3_600);
const READ_ONLY: u32 = 0o444;
const BLOCK_BYTES: u64 = 4_096;

pub(super) struct Pool {
    pub dir: PathBuf,
    pub listing: Listing,
    /// The hash of the task's credentials. A file with this name lists what a server has let them read.
    pub reader: BlobId,
    /// Stands for the job with these credentials. They can have been revoked since an earlier job.
    pub job: BlobId,
    pub is_bucket: bool,
}

/// Positions in the listing.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Wanted {
    pub missing: Vec<usize>,
    /// Cached for other credentials or another job.
    pub unproven: Vec<usize>,
}

impl Pool {
    fn path(&self, id: BlobId) -> PathBuf {
        self.dir.join(id.to_string())
    }

    pub(super) fn partial(&self, file: &RemoteFile) -> PathBuf {
        self.path(id_of(file)).with_extension("part")
    }

    fn proven(&self) -> HashSet<[u8; 32]> {
        let all = fs::read(self.path(self.reader)).unwrap_or_default();
        all.as_chunks().0.iter().copied().collect()
    }

    fn consent(&self) -> PathBuf {
        let ids = self.listing.files.iter().map(id_of).chain([self.job]);
        let bytes: Vec<u8> = ids.flat_map(|id| id.0).collect();
        self.dir.join(format!("{CONSENT}{}", BlobId::of(&bytes)))
    }

    pub(super) fn wanted(&self) -> io::Result<Wanted> {
        if fs::read_to_string(self.dir.join(UNSYNCED)).is_ok_and(|mark| !mark.starts_with(&boot())) {
            fs::read_dir(&self.dir)?.try_for_each(|found| fs::remove_file(found?.path()))?;
        }
        let (proven, mut wanted) = (self.proven(), Wanted::default());
        let is_new_job = !self.consent().exists();
        let largest = (0..self.listing.files.len()).max_by_key(|n| self.listing.files[*n].size);
        for (n, file) in self.listing.files.iter().enumerate() {
            // The store notes the consent for each file that it shares, so that the job can resume on another
            // worker during an outage. For a bucket it notes none, and one request tests the credentials.
            let needs_consent = is_new_job && (largest == Some(n) || (!self.is_bucket && file.size > 0));
            let id = id_of(file);
            // A task without isolation has the rights of the worker, and can write through its link.
            // An object of Google can have been unpacked.
            let size = |found: u64| if self.listing.url.starts_with("gs://") { file.size } else { found };
            let found =
                fs::metadata(self.path(id)).map(|it| (size(it.len()), it.modified().ok(), it.mode() & 0o666));
            if found.ok() != Some((file.size, Some(time_of(id)), READ_ONLY)) {
                wanted.missing.push(n);
            } else if needs_consent || !proven.contains(&id.0) {
                wanted.unproven.push(n);
            }
        }
        Ok(wanted)
    }

    /// Returns the bytes that the pool has, and those that it still needs. Removes the files of other listings
    /// if it would grow beyond `bytes_max`, or by more than `free`.
    pub(super) fn measure(&self, bytes_max: u64, free: u64) -> io::Result<(u64, u64)> {
        let files = &self.listing.files;
        let own: HashSet<BlobId> = files.iter().map(id_of).chain([self.reader]).collect();
        let blocks =
            files.iter().fold(0_u64, |all, file| all.saturating_add(file.size.div_ceil(BLOCK_BYTES)));
        let (total, mut has, mut of_others, mut others) =
            (blocks.saturating_mul(BLOCK_BYTES), 0, 0, Vec::new());
        for found in fs::read_dir(&self.dir)? {
            let path = found?.path();
            let Some(id) = path.file_stem().and_then(|it| it.to_str()?.parse::<BlobId>().ok()) else {
                continue;
            };
            let bytes = path.metadata()?.blocks() * 512;
            if own.contains(&id) {
                has += bytes;
            } else {
                of_others += bytes;
                others.push(path);
            }
        }
        let needs = total.saturating_sub(has);
        if total.saturating_add(of_others) > bytes_max || needs > free {
            others.into_iter().try_for_each(fs::remove_file)?;
            of_others = 0;
        }
        Ok((has + of_others, needs))
    }

    /// Marks the pool as lost after a power failure, until the result is called.
    pub(super) fn begin_writing(&self) -> io::Result<impl FnOnce() + Send + use<>> {
        let (path, mark) = (self.dir.join(UNSYNCED), format!("{}{}", boot(), rand::random::<u64>()));
        fs::write(&path, &mark)?;
        let dir = File::open(&self.dir)?;
        dir.sync_all()?;
        Ok(move || {
            if rustix::fs::syncfs(&dir).is_ok() && fs::read_to_string(&path).is_ok_and(|now| now == mark) {
                let _ = fs::remove_file(&path);
            }
        })
    }

    /// Gives a complete download its name.
    pub(super) fn seal(&self, file: &RemoteFile) -> io::Result<()> {
        let (partial, id) = (self.partial(file), id_of(file));
        let open = File::open(&partial)?;
        fs::rename(partial, self.path(id))?;
        open.set_modified(time_of(id))?;
        open.set_permissions(Permissions::from_mode(READ_ONLY))
    }

    /// Records that the job and its credentials can read all files of the listing.
    pub(super) fn prove(&self) -> io::Result<()> {
        let mut all = self.proven();
        all.retain(|id| self.path(BlobId(*id)).exists());
        all.extend(self.listing.files.iter().map(|file| id_of(file).0));
        fs::write(self.path(self.reader), all.into_iter().flatten().collect::<Vec<u8>>())?;
        for found in fs::read_dir(&self.dir)? {
            let found = found?;
            if found.file_name().to_string_lossy().starts_with(CONSENT)
                && found.metadata()?.modified()?.elapsed().is_ok_and(|age| age > CONSENT_KEEP)
            {
                fs::remove_file(found.path())?;
            }
        }
        fs::write(self.consent(), "")
    }

    /// Creates the directory `to` with the files of the listing.
    pub(super) fn link(&self, to: &Path) -> io::Result<()> {
        let mut made = HashSet::new();
        for file in &self.listing.files {
            let parents = file.path.match_indices('/').map(|(at, _)| &file.path[..at]);
            for dir in std::iter::once("").chain(parents).filter(|dir| made.insert(*dir)) {
                fs::create_dir(to.join(dir))?;
                fs::set_permissions(to.join(dir), Permissions::from_mode(0o755))?;
            }
            let (cached, link) = (self.path(id_of(file)), to.join(&file.path));
            // The attempts may be on another file system.
            fs::hard_link(&cached, &link).or_else(|_| fs::copy(&cached, &link).map(drop))?;
        }
        Ok(())
    }
}

fn id_of(file: &RemoteFile) -> BlobId {
    let RemoteFile { path, size, version, sha256, is_whole } = file;
    // 0.3.0 has not checked files against their git hash, so its copies of them do not count.
    let checked = if sha256.is_none() && version.len() == 40 { " checked" } else { "" };
    BlobId::of(format!("{path}\0{size}\0{version}\0{sha256:?}{is_whole}{checked}").as_bytes())
}

/// A time in the past that differs between versions, because programs key their own caches by it.
fn time_of(id: BlobId) -> SystemTime {
    let seconds = u32::from_be_bytes([0x40, id.0[0], id.0[1], id.0[2]]);
    SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.into())
}

fn boot() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_input_counts_only_if_it_is_intact_and_the_credentials_have_read_it() {
        let (dir, attempt) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let file = RemoteFile { path: "a/b".into(), size: 2, ..RemoteFile::default() };
        let listing = Listing { files: vec![file.clone()], ..Listing::default() };
        let of = |key: u8| Pool {
            dir: dir.path().into(),
            listing: listing.clone(),
            reader: BlobId([key; 32]),
            job: BlobId([key; 32]),
            is_bucket: false,
        };
        let pool = of(1);
        let download = || {
            assert_eq!(pool.wanted().unwrap().missing, [0]);
            fs::write(pool.partial(&file), "ab").unwrap();
            pool.seal(&file).and_then(|()| pool.prove()).unwrap();
            assert_eq!(pool.wanted().unwrap(), Wanted::default());
        };
        download();
        assert_eq!(of(2).wanted().unwrap().unproven, [0]);
        for is_bucket in [false, true] {
            let next_job = Pool { job: BlobId([3; 32]), is_bucket, ..of(1) };
            assert_eq!(next_job.wanted().unwrap().unproven, [0]);
        }
        pool.link(&attempt.path().join("in")).unwrap();
        File::open(attempt.path().join("in/a/b")).unwrap().set_modified(SystemTime::now()).unwrap();
        download();
        fs::write(dir.path().join(UNSYNCED), "another boot").unwrap();
        download();
    }
}
