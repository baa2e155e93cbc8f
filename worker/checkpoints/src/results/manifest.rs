//! What the store has of one capture, as JSON: `list.json` names its entries before the upload, and `manifest.json`
//! also names their objects. The log has the digest of the manifest.

use super::debts::{Beginning, Debts};
use super::places::{AREAS, WORK, area_of};
use crate::known::KnownFile;
use crate::manifest::{BadManifest, is_plain, optional_hex, optional_sha256, sha256};
use muster_grading::names::parent_of;
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::file_key::FileKey;
use muster_model::artifacts::tree::times::Modified;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::checkpoint::Sha256;
use muster_model::training::results::{ResultsId, results_prefix};
use muster_store::Digest;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of files, directories and links that are listed. An output has fewer.
pub(super) const ENTRIES_MAX: usize = 1_000_000;
/// The format version that this program writes.
const VERSION: u32 = 1;

/// The results of one rank of an index in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RankKeys {
    pub at: IndexRef,
    pub rank: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Document {
    List,
    Manifest,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ResultsManifest {
    pub version: u32,
    /// The prefix of the capture's keys, which names its index, rank, token and serial.
    pub capture: String,
    pub size: u64,
    pub files_count: u32,
    pub files: BTreeMap<String, FileFacts>,
    pub layout: Layout,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileFacts {
    pub mode: u32,
    pub modified: Modified,
    /// All that is kept of the file.
    pub content: Beginning,
    pub origin: Origin,
    /// The program was seen to replace its content.
    pub was_rewritten: bool,
    /// `None` in a list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<StoredObject>,
}

/// The capture that has read a file. It stays the same while the file is unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    pub attempt: u32,
    pub token: u64,
    pub serial: u64,
}

/// It has at least one hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredObject {
    /// A [`FileKey`].
    pub key: String,
    #[serde(default, skip_serializing_if = "Option::is_none", with = "optional_sha256")]
    pub sha256: Option<Sha256>,
    #[serde(default, skip_serializing_if = "Option::is_none", with = "optional_hex")]
    pub blake3: Option<BlobId>,
}

/// All of a capture besides its files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Layout {
    pub dirs: BTreeMap<String, DirFacts>,
    pub links: BTreeMap<String, LinkFacts>,
    /// By changed directory of the workdir. A shipped entry that it does not name was removed.
    pub others: BTreeMap<String, OtherNames>,
    /// The declared outputs that were shipped and removed.
    pub removed: BTreeSet<String>,
    pub debts: Debts,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DirFacts {
    pub mode: u32,
    pub modified: Modified,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LinkFacts {
    pub to: String,
    pub modified: Modified,
}

/// The entries of a directory that are no results.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OtherNames {
    /// They are as the workdir has them.
    pub shipped: BTreeSet<String>,
    /// Caches, credentials and `checkpoint.dir`.
    pub left_out: BTreeSet<String>,
}

impl Document {
    fn name(self) -> &'static str {
        match self {
            Self::List => "list.json",
            Self::Manifest => "manifest.json",
        }
    }
}

impl RankKeys {
    pub fn prefix(self) -> String {
        format!("{}/{}", results_prefix(self.at), self.rank)
    }

    pub fn document(self, id: ResultsId, document: Document) -> String {
        format!("{}/{}", id.prefix(self.at, self.rank), document.name())
    }

    /// The prefix of the objects that this capture uploads.
    pub fn folder(self, id: ResultsId) -> String {
        id.prefix(self.at, self.rank)
    }

    /// The capture that has uploaded an object. `None` if it is no object of this rank.
    pub fn capture_of(self, key: &str) -> Option<ResultsId> {
        let below = key.strip_prefix(&self.prefix())?.strip_prefix('/').filter(|below| is_plain(below))?;
        let mut names = below.split('/');
        let id = ResultsId { token: Token(names.next()?.parse().ok()?), serial: names.next()?.parse().ok()? };
        (names.count() == 1).then_some(id)
    }

    /// Which document a key is, if it is one.
    pub fn document_at(self, key: &str) -> Option<(ResultsId, Document)> {
        let document =
            [Document::List, Document::Manifest].into_iter().find(|it| key.ends_with(it.name()))?;
        Some((self.capture_of(key)?, document))
    }
}

impl StoredObject {
    pub fn of(file: &KnownFile) -> Self {
        Self { key: file.key.clone(), sha256: file.sha256, blake3: file.blake3 }
    }

    pub fn digest(&self) -> Digest {
        Digest::fastest(self.sha256, self.blake3)
    }
}

impl Layout {
    /// Whether both differ at most in the times of directories, which each temporary file changes.
    pub fn is_like(&self, other: &Self) -> bool {
        let modes = self.dirs.iter().map(|(path, dir)| (path, dir.mode));
        modes.eq(other.dirs.iter().map(|(path, dir)| (path, dir.mode)))
            && (&self.links, &self.others) == (&other.links, &other.others)
            && (&self.removed, &self.debts) == (&other.removed, &other.debts)
    }
}

impl ResultsManifest {
    pub fn new(keys: RankKeys, id: ResultsId, files: BTreeMap<String, FileFacts>, layout: Layout) -> Self {
        Self {
            version: VERSION,
            capture: id.prefix(keys.at, keys.rank),
            size: files.values().map(|file| file.content.size).fold(0, u64::saturating_add),
            files_count: u32::try_from(files.len()).unwrap_or(u32::MAX),
            files,
            layout,
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain data with texts as keys")
    }

    /// Decodes a document of the capture `id`, and verifies `digest` if there is one.
    ///
    /// # Errors
    /// It is another document, or it could reach other files or objects than the results of this rank.
    pub fn decode(
        bytes: &[u8],
        keys: RankKeys,
        id: ResultsId,
        digest: Option<Sha256>,
    ) -> Result<Self, BadManifest> {
        if digest.is_some_and(|digest| digest != sha256(bytes)) {
            return Err(BadManifest::Digest);
        }
        let manifest: Self = serde_json::from_slice(bytes)?;
        if manifest.version != VERSION {
            return Err(BadManifest::Newer(manifest.version));
        }
        let expected = id.prefix(keys.at, keys.rank);
        if manifest.capture != expected {
            return Err(BadManifest::Foreign { found: manifest.capture, expected });
        }
        manifest.check_paths()?;
        manifest.check_objects(keys)?;
        Ok(manifest)
    }

    /// The keys of the objects that have its files.
    pub fn objects(&self) -> impl Iterator<Item = &str> {
        self.files.values().filter_map(|file| Some(FileKey::parse(&file.object.as_ref()?.key).object))
    }

    fn check_paths(&self) -> Result<(), BadManifest> {
        let Layout { dirs, links, others, removed, .. } = &self.layout;
        // Each parent is a directory of the manifest, so that nothing is written through a link.
        let is_dir = |path: &str| AREAS.contains(&path) || dirs.contains_key(path);
        let is_placed = |path: &str| is_plain(path) && is_dir(parent_of(path));
        let is_in_workdir = |path: &str| is_plain(path) && area_of(path) == WORK;
        let bad_dirs = dirs.keys().filter(|path| !is_placed(path));
        let bad_files = self.files.keys().filter(|path| !is_placed(path) || is_dir(path));
        let bad_links =
            links.keys().filter(|path| !is_placed(path) || is_dir(path) || self.files.contains_key(*path));
        let bad_others = others.keys().filter(|path| !is_in_workdir(path) || !is_dir(path));
        let bad_removed = removed.iter().filter(|path| !is_in_workdir(path) || *path == WORK);
        if let Some(path) =
            bad_dirs.chain(bad_files).chain(bad_links).chain(bad_others).chain(bad_removed).next()
        {
            return Err(BadManifest::Path(path.clone()));
        }
        match links.iter().find(|(_, link)| link.to.is_empty() || link.to.contains('\0')) {
            Some((path, link)) => Err(BadManifest::Link { path: path.clone(), to: link.to.clone() }),
            None => Ok(()),
        }
    }

    fn check_objects(&self, keys: RankKeys) -> Result<(), BadManifest> {
        for (path, file) in &self.files {
            let Some(object) = &file.object else { continue };
            if object.sha256.is_none() && object.blake3.is_none() {
                return Err(BadManifest::NoHash(path.clone()));
            }
            if keys.capture_of(&object.key).is_none() {
                return Err(BadManifest::Key(object.key.clone()));
            }
        }
        Ok(())
    }
}
