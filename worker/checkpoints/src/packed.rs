//! The objects that hold small files: how they are made, read, and found to be mostly unused. The format of a pack is
//! that of [`muster_model::artifacts::pack`], and the key of a file names its range ([`FileKey`]).
//!
//! These objects are named by their content, so no retry replaces one with other bytes. Out of scope: which files are
//! sent ([`crate::sending`]), and the removal, for which a pack is an object like any other.

use crate::known::KnownFile;
use bytes::Bytes;
use muster_blobs::{BlobError, Store};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::file_key::{FileKey, PackRange};
use muster_model::artifacts::pack::{MEMBER_BYTES, PackLayout, Packing, layouts};
use muster_store::stoppable::{blocking, is_stopped};
use muster_store::{Digest, Load, StoreError};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::convert::Infallible;
use std::ops::Range;
use std::path::PathBuf;

/// The name of a pack begins with this.
pub(crate) const PACK_PREFIX: &str = "pack-";
/// Fewer unused bytes than a block of a disk are not worth a new pack.
const UNUSED_MIN: u64 = 4 << 10;

/// Small files with their new keys, and the objects that these name.
pub(crate) struct NewObjects {
    pub files: Vec<KnownFile>,
    pub objects: Vec<(String, Bytes)>,
}

fn name_of(id: BlobId) -> String {
    id.to_string()[..32].to_owned()
}

impl NewObjects {
    /// Puts each content into one object in `folder`. Blocks.
    pub fn of(folder: &str, packing: Packing, contents: Vec<(KnownFile, Bytes)>) -> Self {
        let ids: Vec<BlobId> = contents.iter().map(|(_, bytes)| BlobId::of(bytes)).collect();
        let by_id: HashMap<BlobId, &Bytes> = ids.iter().zip(&contents).map(|(id, it)| (*id, &it.1)).collect();
        let listed = contents.iter().zip(&ids).map(|((file, _), id)| (file.path.as_str(), *id, file.size));
        let packs = match packing {
            Packing::Packs => layouts(listed),
            Packing::Single => Vec::new(),
        };
        let mut keys: HashMap<BlobId, String> = HashMap::new();
        let mut objects = Vec::new();
        for layout in packs {
            let object = format!("{folder}/{PACK_PREFIX}{}", name_of(layout.id()));
            let pack_bytes = layout.size();
            for (id, range) in layout.members() {
                let key = FileKey { object: &object, packed: Some(PackRange { range, pack_bytes }) };
                keys.insert(id, key.to_string());
            }
            let Ok(bytes) = layout.encode(|id| Ok::<_, Infallible>(by_id[&id]));
            objects.push((object, Bytes::from(bytes)));
        }
        let mut files = Vec::new();
        for ((file, bytes), id) in contents.into_iter().zip(ids) {
            let key = keys.entry(id).or_insert_with(|| {
                let key = format!("{folder}/{}", name_of(id));
                objects.push((key.clone(), bytes));
                key
            });
            files.push(KnownFile { key: key.clone(), ..file });
        }
        Self { files, objects }
    }
}

/// Whether the bytes are the whole pack with this key.
pub(crate) fn is_pack(object: &str, bytes: &[u8]) -> bool {
    PackLayout::check(bytes).is_ok_and(|layout| object.ends_with(&name_of(layout.id())))
}

/// The packs of which these files use less than half. A writer moves its files out of them, so that the packs of a
/// save take at most twice the space of its files, and each moved byte frees more than one.
pub(crate) fn sparse_packs<'a>(keys: impl Iterator<Item = &'a str>) -> HashSet<String> {
    let mut used: HashMap<(&str, u64), u64> = HashMap::new();
    for key in keys.collect::<HashSet<&str>>() {
        if let FileKey { object, packed: Some(PackRange { range, pack_bytes }) } = FileKey::parse(key) {
            *used.entry((object, pack_bytes)).or_default() += range.end - range.start + MEMBER_BYTES as u64;
        }
    }
    let sparse = used.into_iter().filter(|((_, pack_bytes), used)| *pack_bytes > 2 * used + UNUSED_MIN);
    sparse.map(|((object, _), _)| object.to_owned()).collect()
}

/// Groups the items whose keys name the same object, and keeps their order.
pub(crate) fn by_object<T>(items: impl IntoIterator<Item = T>, key: impl Fn(&T) -> &str) -> Vec<Vec<T>> {
    let mut groups: BTreeMap<String, Vec<T>> = BTreeMap::new();
    for item in items {
        let object = FileKey::parse(key(&item)).object.to_owned();
        groups.entry(object).or_default().push(item);
    }
    groups.into_values().collect()
}

/// The load of a download from the object of this file.
pub(crate) fn load_of(key: &str, size: u64) -> Load {
    FileKey::parse(key).packed.map_or_else(|| Load::of_download(size), |it| Load::of_blob(it.pack_bytes))
}

/// Some files of one pack, which one request fetches.
#[derive(Debug, Clone)]
pub(crate) struct PackRead {
    pub object: String,
    /// From the first of them to the last.
    span: PackRange,
    members: Vec<(Range<u64>, Digest)>,
}

impl PackRead {
    /// `files`: keys of one object, each with its digest. `None` if that is no pack.
    pub fn of<'a>(files: impl IntoIterator<Item = (&'a str, Digest)>) -> Option<Self> {
        let mut read: Option<Self> = None;
        for (key, digest) in files {
            let FileKey { object, packed } = FileKey::parse(key);
            let packed = packed?;
            let Self { span, members, .. } = read.get_or_insert_with(|| Self {
                object: object.to_owned(),
                span: packed.clone(),
                members: Vec::new(),
            });
            span.range = span.range.start.min(packed.range.start)..span.range.end.max(packed.range.end);
            members.push((packed.range, digest));
        }
        read
    }

    /// The key for which a member sends the span.
    pub fn key(&self) -> String {
        FileKey { object: &self.object, packed: Some(self.span.clone()) }.to_string()
    }

    /// The verified files in the bytes of the span.
    pub fn cut_span(&self, span: &Bytes) -> Result<Vec<Bytes>, StoreError> {
        self.cut(span, self.span.range.start)
    }

    /// The same from the bytes of the pack that begin at `offset`.
    pub fn cut(&self, bytes: &Bytes, offset: u64) -> Result<Vec<Bytes>, StoreError> {
        let mut contents = Vec::new();
        for (range, digest) in &self.members {
            let content = bytes.get((range.start - offset) as usize..(range.end - offset) as usize);
            let content = content.ok_or_else(|| StoreError::Damaged {
                key: self.object.clone(),
                reason: format!("it has less than {} bytes", range.end),
            })?;
            digest.verify(content, &self.object)?;
            contents.push(bytes.slice_ref(content));
        }
        Ok(contents)
    }

    /// The verified files, from the store.
    pub async fn fetch(&self, store: &Store) -> Result<Vec<Bytes>, BlobError> {
        let verify = |span: Bytes| self.cut_span(&span).ok();
        Ok(store.get_verified(&self.object, self.span.range.clone(), verify).await?)
    }
}

/// A stored file, and its place on this machine.
#[derive(Debug, Clone)]
pub(crate) struct Target<'a> {
    pub key: &'a str,
    pub size: u64,
    pub digest: Digest,
    pub to: PathBuf,
}

/// `None` unless these files of one object are in a pack.
pub(crate) fn pack_of(files: &[Target<'_>]) -> Option<PackRead> {
    PackRead::of(files.iter().map(|file| (file.key, file.digest)))
}

/// Downloads and verifies files of one object.
pub(crate) async fn download(store: &Store, files: &[Target<'_>]) -> Result<(), BlobError> {
    if let Some(pack) = pack_of(files) {
        let contents = pack.fetch(store).await?;
        return write_all(files, contents).await;
    }
    for file in files {
        store.get_file(file.key, &file.to, (file.size, file.digest)).await?;
    }
    Ok(())
}

/// Writes the content of each file to its place.
pub(crate) async fn write_all(files: &[Target<'_>], contents: Vec<Bytes>) -> Result<(), BlobError> {
    let places: Vec<PathBuf> = files.iter().map(|file| file.to.clone()).collect();
    let write = move || {
        for (path, bytes) in places.into_iter().zip(contents) {
            if is_stopped() {
                return Err(BlobError::Stopped);
            }
            std::fs::write(&path, bytes).map_err(|source| BlobError::File { what: "write", path, source })?;
        }
        Ok(())
    };
    blocking(write).await.map_err(|_| BlobError::Stopped)?
}
