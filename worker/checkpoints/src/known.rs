//! Finds files that are already in the store: files of the current step from an interrupted upload,
//! and the files of the newest kept checkpoint, whatever their paths.
//!
//! Only the bytes prove that a file is unchanged: a program can reset the modification time, and a write
//! to a memory map need not change any time. A small file is read in any case, so its hash finds it. For a large one,
//! size and the digest of three pieces select the candidates, so a file that differs is read only by its upload.

use crate::listing::Stamp;
use crate::manifest::{FileRow, Manifest, Of, from_hex, optional_hex, optional_sha256, sha256, to_hex};
use crate::snapshot::scan::now_ms;
use muster_model::artifacts::blob::BlobId;
use muster_model::ids::Token;
use muster_model::jobs::checkpoint::Sha256;
use muster_store::Digest;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io;
use std::mem::discriminant;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Maximum size of a file that is read into memory, and uploaded with others. It has only a SHA-256.
pub(crate) const SMALL_MAX: u64 = 256 << 10;
/// Minimum age of a file whose modification time is trusted. Some file systems count seconds, so a
/// younger file may change again without a new modification time.
const YOUNG_MS: i64 = 2_000;
/// Size of each of the three pieces at the beginning, in the middle and at the end.
const PIECE: u64 = 4 << 10;

/// A file that is in the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownFile {
    pub path: String,
    pub size: u64,
    /// The stamp of the file when it was read. `None` if the file was too young for a reliable
    /// modification time.
    pub stamp: Option<Stamp>,
    /// Digest of three pieces of the file. Zeros if the file is only compared as a whole.
    #[serde(serialize_with = "to_hex", deserialize_with = "from_hex")]
    pub sample: Sha256,
    #[serde(default, skip_serializing_if = "Option::is_none", with = "optional_sha256")]
    pub sha256: Option<Sha256>,
    #[serde(default, skip_serializing_if = "Option::is_none", with = "optional_hex")]
    pub blake3: Option<BlobId>,
    pub key: String,
}

/// The files of one checkpoint.
#[derive(Debug, Clone, Default)]
pub struct Base {
    pub token: Token,
    pub step: u64,
    pub revision: u32,
    by_path: HashMap<String, KnownFile>,
    /// Path by device and inode.
    by_inode: HashMap<(u64, u64), String>,
    keys: HashSet<String>,
}

impl Base {
    /// Creates the base from files with known stamps and samples.
    pub fn new(of: Of, files: impl IntoIterator<Item = KnownFile>) -> Self {
        let mut base = Self { token: of.token, step: of.step, revision: of.revision, ..Self::default() };
        for file in files {
            if let Some(stamp) = &file.stamp {
                base.by_inode.insert((stamp.dev, stamp.ino), file.path.clone());
            }
            base.keys.insert(file.key.clone());
            base.by_path.insert(file.path.clone(), file);
        }
        base
    }

    /// Creates the base from a manifest alone. Its files are compared by their bytes.
    pub fn of_manifest(manifest: &Manifest) -> Self {
        Self::new(manifest.named(), manifest.files.iter().map(KnownFile::untold))
    }

    /// Creates the base from the files that a resume has put into `dir`. Their samples let a later save find them
    /// under other paths. Blocks.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn of_restored<'a>(of: Of, rows: impl Iterator<Item = &'a FileRow>, dir: &Path) -> io::Result<Self> {
        let known = |row: &FileRow| {
            // The task's own mode may prevent the worker from reading the file.
            let opened = if row.size > SMALL_MAX { File::open(dir.join(&row.path)).ok() } else { None };
            let Some(file) = opened else { return Ok(KnownFile::untold(row)) };
            KnownFile::of(row, &file, Stamp::of_file(&file)?, now_ms())
        };
        Ok(Self::new(of, rows.map(known).collect::<io::Result<Vec<_>>>()?))
    }

    pub fn files(&self) -> impl Iterator<Item = &KnownFile> {
        self.by_path.values()
    }

    /// Whether the checkpoint has a file with this key.
    pub fn names(&self, key: &str) -> bool {
        self.keys.contains(key)
    }

    pub fn file(&self, path: &str) -> Option<&KnownFile> {
        self.by_path.get(path)
    }

    /// The files that may be identical to the file at `path`, the most likely one first.
    pub fn candidates(&self, path: &str, stamp: &Stamp) -> impl Iterator<Item = KnownFile> + use<> {
        let linked = self.by_inode.get(&(stamp.dev, stamp.ino)).and_then(|path| self.by_path.get(path));
        let linked = linked.filter(|file| file.stamp == Some(*stamp)).cloned();
        let linked = linked.filter(|file| file.path != path);
        let size = stamp.size;
        linked.into_iter().chain(self.by_path.get(path).cloned()).filter(move |file| file.size == size)
    }
}

impl KnownFile {
    /// The digest that identifies and verifies the content.
    #[must_use]
    pub fn digest(&self) -> Digest {
        Digest::fastest(self.sha256, self.blake3)
    }

    /// A file that can only be compared by its whole content.
    #[must_use]
    pub fn untold(row: &FileRow) -> Self {
        Self {
            path: row.path.clone(),
            size: row.size,
            stamp: None,
            sample: Sha256::default(),
            sha256: row.sha256,
            blake3: row.blake3,
            key: row.key.clone(),
        }
    }

    /// A small file that has no object yet.
    #[must_use]
    pub fn small(path: String, size: u64, hash: Sha256) -> Self {
        let sample = Sha256::default();
        Self { path, size, stamp: None, sample, sha256: Some(hash), blake3: None, key: String::new() }
    }

    /// A file that was just uploaded or downloaded.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn of(row: &FileRow, file: &File, stamp: Stamp, now_ms: i64) -> io::Result<Self> {
        let sample = if stamp.size > 3 * PIECE { sample(file, stamp.size)? } else { Sha256::default() };
        let is_old = stamp.modified.0.saturating_mul(1_000).saturating_add(YOUNG_MS) < now_ms;
        Ok(Self {
            path: row.path.clone(),
            size: row.size,
            stamp: is_old.then_some(stamp),
            sample,
            sha256: row.sha256,
            blake3: row.blake3,
            key: row.key.clone(),
        })
    }
}

/// Stored files by their size, and by their SHA-256 if they are small, else by their sample.
#[derive(Debug, Default)]
pub(crate) struct ByContent(HashMap<(u64, Sha256), Vec<KnownFile>>);

impl ByContent {
    /// Leaves out large files without a sample. Each file of their size would have to be read twice.
    pub fn of<'a>(files: impl Iterator<Item = &'a KnownFile>) -> Self {
        let mut index = Self::default();
        for file in files {
            let mark = if file.size <= SMALL_MAX { file.sha256 } else { Some(file.sample) };
            let Some(mark) = mark.filter(|mark| *mark != Sha256::default()) else { continue };
            let alike = index.0.entry((file.size, mark)).or_default();
            if alike.iter().all(|known| known.digest() != file.digest()) {
                alike.push(file.clone());
            }
        }
        index
    }

    fn alike(&self, size: u64, mark: Sha256) -> &[KnownFile] {
        self.0.get(&(size, mark)).map(Vec::as_slice).unwrap_or_default()
    }

    /// The first of the `candidates`, or else of these files, with this content.
    pub fn find_small<'a>(
        &'a self,
        candidates: &'a [KnownFile],
        size: u64,
        hash: Sha256,
    ) -> Option<&'a KnownFile> {
        candidates.iter().chain(self.alike(size, hash)).find(|known| known.sha256 == Some(hash))
    }

    /// The same for a large file. It is hashed only if its sample is that of a stored file, and then once for all of
    /// them. Blocks.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn find_large<'a>(
        &'a self,
        candidates: &'a [KnownFile],
        file: &File,
        size: u64,
    ) -> io::Result<Option<&'a KnownFile>> {
        if candidates.is_empty() && self.0.is_empty() {
            return Ok(None);
        }
        let sampled = sample(file, size)?;
        let likely = candidates.iter().filter(|known| [Sha256::default(), sampled].contains(&known.sample));
        let mut digests: Vec<Digest> = Vec::new();
        for known in likely.chain(self.alike(size, sampled)) {
            let wanted = known.digest();
            if digests.iter().all(|digest| discriminant(digest) != discriminant(&wanted)) {
                digests.extend(wanted.of_file(file, size)?);
            }
            if digests.contains(&wanted) {
                return Ok(Some(known));
            }
        }
        Ok(None)
    }
}

/// The digest of three pieces.
///
/// # Errors
/// The file cannot be read.
pub fn sample(file: &File, size: u64) -> io::Result<Sha256> {
    let mut bytes = Vec::new();
    for start in [0, size.saturating_sub(PIECE) / 2, size.saturating_sub(PIECE)] {
        let mut piece = vec![0; usize::try_from(size.min(PIECE)).unwrap_or(0)];
        file.read_exact_at(&mut piece, start)?;
        bytes.append(&mut piece);
    }
    Ok(sha256(&bytes))
}

/// Whether a file has this size and content. Reads a large file on several cores. Blocks.
///
/// # Errors
/// The file cannot be read.
pub fn has_digest(file: &File, size: u64, digest: Digest) -> io::Result<bool> {
    digest.matches(file, size)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(path: &Path, now_ms: i64) -> KnownFile {
        let bytes = std::fs::read(path).unwrap();
        let file = File::open(path).unwrap();
        let stamp = Stamp::of_file(&file).unwrap();
        let row = FileRow {
            path: "x".into(),
            size: bytes.len() as u64,
            mode: 0o644,
            sha256: Some(sha256(&bytes)),
            blake3: None,
            key: "k".into(),
        };
        KnownFile::of(&row, &file, stamp, now_ms).unwrap()
    }

    fn of() -> Of {
        let at = muster_model::ids::IndexRef::new(7.into(), 1.into(), 3);
        Of { at, token: Token(1), rank: 0, step: 1, revision: 0 }
    }

    fn is(known: &KnownFile, path: &Path) -> bool {
        let file = File::open(path).unwrap();
        let stamp = Stamp::of_file(&file).unwrap();
        let base = Base::new(of(), [known.clone()]);
        has(&base, "x", &file, &stamp)
    }

    fn has(base: &Base, path: &str, file: &File, stamp: &Stamp) -> bool {
        let candidates: Vec<KnownFile> = base.candidates(path, stamp).collect();
        ByContent::default().find_large(&candidates, file, stamp.size).unwrap().is_some()
    }

    #[test]
    fn large_file_is_found_by_its_sample_and_proven_by_its_hash() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("a");
        let size = 2 * SMALL_MAX;
        let write = |byte: u8| {
            let mut bytes = vec![0; size as usize];
            bytes[10_000] = byte;
            std::fs::write(&path, bytes).unwrap();
            File::open(&path).unwrap()
        };
        let stored = [1, 2].map(|byte| {
            write(byte);
            KnownFile { key: byte.to_string(), ..known(&path, 0) }
        });
        let index = ByContent::of(stored.iter());
        for (byte, expected) in [(1, Some("1")), (2, Some("2")), (3, None)] {
            let found = index.find_large(&[], &write(byte), size).unwrap();
            assert_eq!(found.map(|known| known.key.as_str()), expected);
        }
        // Another sample, or none, spares the hash that would have matched.
        for sample in [sha256(b"other"), Sha256::default()] {
            let other = [KnownFile { sample, ..stored[0].clone() }];
            assert_eq!(ByContent::of(other.iter()).find_large(&[], &write(1), size).unwrap(), None);
        }
    }

    #[test]
    fn file_with_the_same_size_and_time_is_compared_by_its_bytes() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("a");
        std::fs::write(&path, "0123456789").unwrap();
        let stamp = Stamp::of_file(&File::open(&path).unwrap()).unwrap();
        let (young, old) =
            (known(&path, stamp.modified.0 * 1_000 + 1_999), known(&path, (stamp.modified.0 + 3) * 1_000));
        assert_eq!((young.stamp, old.stamp), (None, Some(stamp)));
        // A change that the stamp does not show.
        std::fs::write(&path, "0123456780").unwrap();
        let times = std::fs::FileTimes::new().set_modified(
            std::time::UNIX_EPOCH
                + std::time::Duration::new(u64::try_from(stamp.modified.0).unwrap(), stamp.modified.1),
        );
        File::options().write(true).open(&path).unwrap().set_times(times).unwrap();
        assert!(!is(&young, &path) && !is(&old, &path));
    }

    #[test]
    fn file_stamp_is_not_trusted_for_another_path() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("a");
        std::fs::write(&path, "0123456789").unwrap();
        let file = File::open(&path).unwrap();
        let stamp = Stamp::of_file(&file).unwrap();
        let old = known(&path, (stamp.modified.0 + 3) * 1_000);
        assert_eq!(old.stamp, Some(stamp));
        // The inode and the time are the same, but not the content.
        let other = KnownFile { sample: sha256(b"x"), sha256: Some(sha256(b"x")), ..old.clone() };
        for (known, expected) in [(old, true), (other, false)] {
            let base = Base::new(of(), [known]);
            assert_eq!(has(&base, "y", &file, &stamp), expected);
        }
    }

    #[test]
    fn file_copy_is_recognized_only_if_all_bytes_are_equal() {
        let top = tempfile::tempdir().unwrap();
        let (a, b) = (top.path().join("a"), top.path().join("b"));
        let bytes: Vec<u8> = (0..40_000u32).flat_map(u32::to_le_bytes).collect();
        std::fs::write(&a, &bytes).unwrap();
        let known = known(&a, 0);
        std::fs::write(&b, &bytes).unwrap();
        assert!(is(&known, &b));
        for at in [0, 4_097, 79_999, 120_000, bytes.len() - 1] {
            let mut other = bytes.clone();
            other[at] ^= 1;
            std::fs::write(&b, &other).unwrap();
            assert!(!is(&known, &b), "{at}");
        }
        std::fs::write(&b, &bytes[1..]).unwrap();
        assert!(!is(&known, &b));
    }
}
