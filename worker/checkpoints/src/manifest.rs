//! The manifest of a rank's checkpoint: a JSON object that is stored last and whose digest is in
//! the log.

use crate::folder::notes::FolderNotes;
use crate::listing::{FILES_MAX, PATH_MAX};
use crate::snapshot::scan::ENTRIES_MAX;
use muster_grading::Habits;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::file_key::FileKey;
use muster_model::artifacts::tree::stays_inside;
use muster_model::artifacts::tree::times::Modified;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::checkpoint::{Sha256, manifest_key, prefix};
use muster_model::training::grade::Doubt;
use muster_store::Digest;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeSet;

/// Maximum size of a manifest in bytes.
pub const MANIFEST_MAX: usize = 64 << 20;
/// The format version that this program writes.
const VERSION: u32 = 1;

/// The identity of a rank's checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Of {
    pub at: IndexRef,
    pub token: Token,
    pub rank: u32,
    pub step: u64,
    /// Above 0 if it replaces an earlier checkpoint of the same step.
    pub revision: u32,
}

/// The content of the manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub version: u32,
    pub job: u64,
    /// The task's position in its job file.
    pub task: u32,
    pub index: u32,
    pub attempt: u32,
    pub token: u64,
    pub rank: u32,
    pub step: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub revision: u32,
    pub files: Vec<FileRow>,
    #[serde(default)]
    pub dirs: Vec<DirRow>,
    #[serde(default)]
    pub links: Vec<LinkRow>,
    /// Links that lead out of the checkpoint. Released workers reject them in `links`, and leave
    /// them out here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outside: Vec<LinkRow>,
    /// When the `files` and then the `dirs` were written. Released workers ignore it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub times: Vec<Modified>,
    /// Only with `checkpoint.dir`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder: Option<FolderNotes>,
    /// What the saves of the program look like, for the next attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub habits: Option<Habits>,
    /// Why it is doubtful. A restore from a backup has no other source for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt: Option<Doubt>,
    /// The same for the results that go with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub results: Option<NamedCapture>,
}

/// Identifies a capture of the results of the rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedCapture {
    pub token: u64,
    pub serial: u64,
}

fn is_zero(revision: &u32) -> bool {
    *revision == 0
}

/// A file and the key of its object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRow {
    pub path: String,
    pub size: u64,
    pub mode: u32,
    /// Only small files have it, and the large ones of releases before 0.5.0. Each file has at least one hash.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "optional_sha256")]
    pub sha256: Option<Sha256>,
    /// Of a large file, because a download verifies it faster.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "optional_hex")]
    pub blake3: Option<BlobId>,
    /// Its object in the store, or its range in a pack: a [`FileKey`].
    pub key: String,
}

impl FileRow {
    pub(crate) fn is_uploaded_by(&self, rank: u32) -> bool {
        is_uploaded_by(&self.key, rank)
    }

    /// The digest that identifies and verifies the content.
    #[must_use]
    pub fn digest(&self) -> Digest {
        Digest::fastest(self.sha256, self.blake3)
    }

    /// Whether both files have the same bytes. A large file of 0.1.0 has only SHA-256.
    #[must_use]
    pub fn has_content_of(&self, other: &Self) -> bool {
        self.digest() == other.digest() || (self.sha256.is_some() && self.sha256 == other.sha256)
    }
}

/// Whether the key is in [`Of::files_folder`] of this rank, in any step.
pub(crate) fn is_uploaded_by(key: &str, rank: u32) -> bool {
    let part = key.rsplit('/').nth(1).and_then(|part| part.split('.').next());
    part.and_then(|part| part.strip_prefix("rank-")?.parse::<u32>().ok()) == Some(rank)
}

/// A directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirRow {
    pub path: String,
    pub mode: u32,
}

/// A symbolic link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkRow {
    pub path: String,
    pub to: String,
}

/// Reasons why a manifest cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BadManifest {
    #[error("its manifest is not the one that was committed")]
    Digest,
    #[error("its manifest cannot be read: {0}")]
    Unreadable(#[from] serde_json::Error),
    #[error("its manifest has version {0}; this program supports {VERSION}")]
    Newer(u32),
    #[error("its manifest belongs to {found}, not to {expected}")]
    Foreign { found: String, expected: String },
    #[error(
        "its manifest contains the path {0:?}, which is not normalized, a duplicate, or without its parent \
         directory"
    )]
    Path(String),
    #[error("its manifest contains a link {path:?} that points outside the checkpoint, to {to:?}")]
    Link { path: String, to: String },
    #[error("its manifest refers to the object {0:?}, which belongs to another index")]
    Key(String),
    #[error("its manifest has {0} entries; at most {FILES_MAX} are allowed")]
    TooMany(usize),
    #[error("its manifest has no hash of the file {0:?}")]
    NoHash(String),
}

impl Of {
    /// The key of the manifest.
    pub fn manifest_key(&self) -> String {
        manifest_key(self.at, self.token, self.step, self.rank, self.revision)
    }

    /// The prefix of the objects that this checkpoint uploads.
    pub fn files_folder(&self) -> String {
        self.manifest_key().trim_end_matches(".json").to_owned()
    }

    #[cfg(test)]
    pub fn file_key(&self, path: &str) -> String {
        crate::sending::key_in(&self.files_folder(), path)
    }
}

impl Manifest {
    /// A manifest without entries.
    pub fn new(of: Of, attempt: u32) -> Self {
        Self {
            version: VERSION,
            job: of.at.job.0,
            task: of.at.task.0,
            index: of.at.index,
            attempt,
            token: of.token.0,
            rank: of.rank,
            step: of.step,
            revision: of.revision,
            files: Vec::new(),
            dirs: Vec::new(),
            links: Vec::new(),
            outside: Vec::new(),
            times: Vec::new(),
            folder: None,
            habits: None,
            doubt: None,
            results: None,
        }
    }

    /// Encodes the manifest. Equal manifests have equal bytes.
    pub fn encode(&self) -> Vec<u8> {
        // Encoding plain data into memory cannot fail.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Decodes the manifest `of`, and verifies `digest` if there is one.
    ///
    /// # Errors
    /// [`BadManifest`] if it is a different manifest, or if it could write outside of the target
    /// directory.
    pub fn decode(bytes: &[u8], of: Of, digest: Option<Sha256>) -> Result<Self, BadManifest> {
        if digest.is_some_and(|digest| digest != sha256(bytes)) {
            return Err(BadManifest::Digest);
        }
        let manifest: Self = serde_json::from_slice(bytes)?;
        manifest.check(of)?;
        Ok(manifest)
    }

    /// The keys of all files.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.files.iter().map(|file| file.key.as_str())
    }

    /// The key of each object once, with one of its files.
    pub fn objects(&self) -> Vec<(FileKey<'_>, &FileRow)> {
        let mut seen = BTreeSet::new();
        let all = self.files.iter().map(|row| (FileKey::parse(&row.key), row));
        all.filter(|(key, _)| seen.insert(key.object)).collect()
    }

    /// The total size of all files in bytes.
    pub fn size(&self) -> u64 {
        self.files.iter().map(|file| file.size).fold(0, u64::saturating_add)
    }

    /// The checkpoint that the manifest claims to describe.
    pub(crate) fn named(&self) -> Of {
        Of {
            at: IndexRef::new(self.job.into(), self.task.into(), self.index),
            token: Token(self.token),
            rank: self.rank,
            step: self.step,
            revision: self.revision,
        }
    }

    pub(crate) fn check(&self, of: Of) -> Result<(), BadManifest> {
        if self.version != VERSION {
            return Err(BadManifest::Newer(self.version));
        }
        let named = self.named();
        if named != of {
            return Err(BadManifest::Foreign { found: named.manifest_key(), expected: of.manifest_key() });
        }
        let total = self.files.len() + self.dirs.len() + self.links.len() + self.outside.len();
        if total > if self.folder.is_some() { ENTRIES_MAX } else { FILES_MAX } {
            return Err(BadManifest::TooMany(total));
        }
        let dirs: BTreeSet<&str> = self.dirs.iter().map(|dir| dir.path.as_str()).collect();
        let mut seen = BTreeSet::new();
        let paths = self.files.iter().map(|file| &file.path);
        let links = self.links.iter().chain(&self.outside);
        let paths = paths.chain(self.dirs.iter().map(|d| &d.path)).chain(links.map(|l| &l.path));
        for path in paths {
            // The parent must be a directory of the manifest, so that nothing is written through a
            // link.
            let parent = path.rsplit_once('/').is_none_or(|(parent, _)| dirs.contains(parent));
            if !is_plain(path) || !parent || !seen.insert(path.as_str()) {
                return Err(BadManifest::Path(path.clone()));
            }
        }
        if let Some(LinkRow { path, to }) = self.links.iter().find(|link| !stays_inside(&link.path, &link.to))
        {
            return Err(BadManifest::Link { path: path.clone(), to: to.clone() });
        }
        if let Some(file) = self.files.iter().find(|file| file.sha256.is_none() && file.blake3.is_none()) {
            return Err(BadManifest::NoHash(file.path.clone()));
        }
        let own = format!("{}/", prefix(of.at));
        let is_own = |key: &str| key.strip_prefix(&own).is_some_and(is_plain);
        match self.keys().find(|key| !is_own(key)) {
            Some(key) => Err(BadManifest::Key(key.to_owned())),
            None => Ok(()),
        }
    }
}

/// The SHA-256 of `bytes`.
pub fn sha256(bytes: &[u8]) -> Sha256 {
    // Without the SHA instructions of the processor, `ring` is faster than `sha2`.
    let mut digest = [0; 32];
    digest.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref());
    Sha256(digest)
}

/// The digits that a digest displays, without the cost of formatting each byte.
fn hex_digits(digest: Sha256) -> impl std::ops::Deref<Target = str> {
    blake3::Hash::from_bytes(digest.0).to_hex()
}

/// Whether a path is relative and has no empty names, `.`, `..` or zero bytes.
pub(crate) fn is_plain(path: &str) -> bool {
    path.len() <= PATH_MAX
        && !path.contains('\0')
        && path.split('/').all(|name| !matches!(name, "" | "." | ".."))
}

/// Serializes a digest as 64 hexadecimal digits.
pub fn to_hex<S: Serializer>(digest: &Sha256, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&hex_digits(*digest))
}

/// Deserializes a digest from 64 hexadecimal digits.
pub fn from_hex<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Sha256, D::Error> {
    let text = String::deserialize(deserializer)?;
    let mut digest = [0; 32];
    let digits = text.as_bytes();
    let is_hex = digits.len() == 64 && digits.iter().all(u8::is_ascii_hexdigit);
    if !is_hex {
        return Err(serde::de::Error::custom("a digest is 64 hexadecimal digits"));
    }
    for (byte, pair) in digest.iter_mut().zip(text.as_bytes().chunks(2)) {
        let pair = std::str::from_utf8(pair).map_err(serde::de::Error::custom)?;
        *byte = u8::from_str_radix(pair, 16).map_err(serde::de::Error::custom)?;
    }
    Ok(Sha256(digest))
}

/// A SHA-256 that may be missing, as 64 hexadecimal digits.
pub mod optional_sha256 {
    use super::{Deserializer, Serialize, Serializer, Sha256, from_hex, hex_digits};

    pub fn serialize<S: Serializer>(hash: &Option<Sha256>, serializer: S) -> Result<S::Ok, S::Error> {
        hash.map(hex_digits).as_deref().serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Sha256>, D::Error> {
        from_hex(deserializer).map(Some)
    }
}

/// A BLAKE3 hash that may be missing, as 64 hexadecimal digits.
pub mod optional_hex {
    use super::{Deserializer, Serialize, Serializer, from_hex};
    use muster_model::artifacts::blob::BlobId;

    pub fn serialize<S: Serializer>(hash: &Option<BlobId>, serializer: S) -> Result<S::Ok, S::Error> {
        hash.map(|hash| hash.to_string()).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<BlobId>, D::Error> {
        from_hex(deserializer).map(|digest| Some(BlobId(digest.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of() -> Of {
        Of { at: IndexRef::new(7.into(), 1.into(), 3), token: Token(99), rank: 0, step: 500, revision: 0 }
    }

    fn manifest() -> Manifest {
        let file = |path: &str| FileRow {
            path: path.into(),
            size: 5,
            mode: 0o644,
            sha256: Some(sha256(path.as_bytes())),
            blake3: None,
            key: of().file_key(path),
        };
        Manifest {
            files: vec![file("a"), file("d/b")],
            dirs: vec![DirRow { path: "d".into(), mode: 0o755 }],
            links: vec![LinkRow { path: "l".into(), to: "d/b".into() }],
            ..Manifest::new(of(), 2)
        }
    }

    #[test]
    fn manifest_round_trips_with_hex_digests() {
        let bytes = manifest().encode();
        let text = String::from_utf8(bytes.clone()).unwrap();
        let start = r#"{"version":1,"job":7,"task":1,"index":3,"attempt":2,"token":99,"rank":0,"step":500,"files":[{"path":"a","size":5,"mode":420,"sha256":"ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb","key":"checkpoints/7/1/3/99/500/rank-0/ca978112ca1bbdcafac231b39a23dc4d"}"#;
        assert!(text.starts_with(start), "{text}");
        assert_eq!(Manifest::decode(&bytes, of(), Some(sha256(&bytes))).unwrap(), manifest());
        assert_eq!(manifest().size(), 10);
    }

    #[test]
    fn manifest_has_the_blake3_hash_of_a_file_in_a_field_of_its_own() {
        let (mut manifest, hash) = (manifest(), BlobId::of(b"a"));
        let without = String::from_utf8(manifest.encode()).unwrap();
        manifest.files[0].blake3 = Some(hash);
        let text = String::from_utf8(manifest.encode()).unwrap();
        assert_eq!(Manifest::decode(text.as_bytes(), of(), None).unwrap(), manifest);
        assert!(text != without && text.replace(&format!(r#""blake3":"{hash}","#), "") == without, "{text}");
    }

    #[test]
    fn manifest_needs_one_hash_of_each_file() {
        let mut manifest = manifest();
        manifest.files[0].sha256 = None;
        assert!(matches!(Manifest::decode(&manifest.encode(), of(), None), Err(BadManifest::NoHash(_))));
        manifest.files[0].blake3 = Some(BlobId::of(b"a"));
        assert_eq!(Manifest::decode(&manifest.encode(), of(), None).unwrap(), manifest);
    }

    #[test]
    fn manifest_names_outside_links_separately() {
        let mut manifest = manifest();
        assert!(!String::from_utf8(manifest.encode()).unwrap().contains("outside"));
        manifest.outside.push(LinkRow { path: "d/out".into(), to: "/data".into() });
        assert_eq!(Manifest::decode(&manifest.encode(), of(), None).unwrap(), manifest);
        // Nothing is written through such a link.
        manifest.files[1].path = "d/out/b".into();
        assert!(matches!(Manifest::decode(&manifest.encode(), of(), None), Err(BadManifest::Path(_))));
    }

    #[test]
    fn manifest_without_times_is_still_read() {
        let mut manifest = manifest();
        assert!(!String::from_utf8(manifest.encode()).unwrap().contains("times"));
        manifest.times = vec![(1_700_000_000, 5), (1, 0), (-1, 0)];
        let text = String::from_utf8(manifest.encode()).unwrap();
        assert!(text.ends_with(r#""times":[[1700000000,5],[1,0],[-1,0]]}"#), "{text}");
        assert_eq!(Manifest::decode(text.as_bytes(), of(), None).unwrap(), manifest);
    }

    #[test]
    fn manifest_digest_detects_every_changed_byte() {
        let bytes = manifest().encode();
        let digest = sha256(&bytes);
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 1;
            assert!(matches!(Manifest::decode(&bad, of(), Some(digest)), Err(BadManifest::Digest)), "{at}");
            // Without the digest, decoding may succeed, but must never panic.
            let _ = Manifest::decode(&bad, of(), None);
            let _ = Manifest::decode(&bytes[..at], of(), None);
        }
    }

    #[test]
    fn manifest_of_another_checkpoint_is_rejected() {
        let other = |change: fn(&mut Of)| {
            let mut other = of();
            change(&mut other);
            Manifest::decode(&manifest().encode(), other, None)
        };
        let changes: [fn(&mut Of); 6] = [
            |of| of.at.job.0 += 1,
            |of| of.at.task.0 += 1,
            |of| of.at.index += 1,
            |of| of.token.0 += 1,
            |of| of.rank += 1,
            |of| of.step += 1,
        ];
        for change in changes {
            assert!(matches!(other(change), Err(BadManifest::Foreign { .. })));
        }
        let newer = Manifest { version: 2, ..manifest() };
        assert!(matches!(Manifest::decode(&newer.encode(), of(), None), Err(BadManifest::Newer(2))));
    }

    #[test]
    fn manifest_with_unsafe_paths_links_or_keys_is_rejected() {
        let refused = |change: &dyn Fn(&mut Manifest)| {
            let mut bad = manifest();
            change(&mut bad);
            Manifest::decode(&bad.encode(), of(), None).unwrap_err()
        };
        for path in
            ["", "/etc/passwd", "..", "d/../../x", "./a", "d//b", "d/", "a\0", "x/b", "a/b", "l/b", "a"]
        {
            let error = refused(&|m| m.files[1].path = path.into());
            assert!(matches!(error, BadManifest::Path(_)), "{path:?}: {error}");
        }
        for to in ["/etc/passwd", "../x", "d/../..", ""] {
            let error = refused(&|m| m.links[0].to = to.into());
            assert!(matches!(error, BadManifest::Link { .. }), "{to:?}: {error}");
        }
        for key in [
            "checkpoints/7/1/4/99/500/x",
            "blobs/aa",
            "checkpoints/7/1/3/../4/x",
            "checkpoints/7/1/3/",
            "checkpoints/7/1/33/x",
        ] {
            let error = refused(&|m| m.files[0].key = key.into());
            assert!(matches!(error, BadManifest::Key(_)), "{key:?}: {error}");
        }
    }

    #[test]
    fn fuzz_checkpoint_manifest() {
        let words =
            ["..", "/", "\\u0000", "\"links\":[", "\"dirs\":[", "{\"path\":\"a\",\"to\":\"b\"}", "d/b"];
        let target = muster_fuzz::Fuzz::new("checkpoint_manifest").input(manifest().encode()).words(&words);
        target.run(|bytes| {
            let read = Manifest::decode(bytes, of(), None);
            if let Ok(manifest) = &read {
                assert!(manifest.keys().all(|key| key.starts_with("checkpoints/7/1/3/")), "a foreign object");
            }
            muster_fuzz::result(read)
        });
    }
}
