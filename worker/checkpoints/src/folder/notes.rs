//! What the manifest of a folder has besides its files, and how the parts of a gang become one folder.
//!
//! The part of rank 0 has its whole folder, and that of another rank the files which that rank has written.
//! After a resume, a rank can have copies of the others' files. Those never replace a file that was written
//! since, and never bring one back that was removed.

use crate::manifest::{DirRow, LinkRow, Manifest};
use muster_blobs::times;
use muster_grading::names::ancestors;
use muster_grading::pairing::Rotation;
use muster_model::artifacts::tree::times::Modified;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// The part of a manifest that only a folder has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FolderNotes {
    /// The folder on a shared file system. The checkpoint then has no files.
    pub shared: Option<String>,
    /// The mode and the time of the folder itself.
    pub top: Option<(u32, Modified)>,
    /// Files that are hard links, each with the first name of its content.
    pub hard_links: BTreeMap<String, String>,
    pub link_times: BTreeMap<String, Modified>,
    /// In a gang: the files and links that the rank has not written in its attempt, and what it has removed.
    pub inherited: BTreeSet<String>,
    pub removed: BTreeSet<String>,
    /// The newest save is that of a gang of another size, so each rank needs all parts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_resized: bool,
}

impl FolderNotes {
    /// Gives the complete copy of `manifest` in `to` its hard links, and its links their times.
    pub(crate) fn restore_links(&self, to: &Path, manifest: &Manifest) -> io::Result<()> {
        for (path, original) in self.hard_links_in(manifest) {
            // It exists if the caller has downloaded it too.
            let _ = std::fs::remove_file(to.join(path));
            let (original, path) = (to.join(original), to.join(path));
            std::fs::hard_link(&original, &path).or_else(|_| std::fs::copy(&original, &path).map(drop))?;
        }
        for link in manifest.links.iter().chain(&manifest.outside) {
            if let Some(modified) = self.link_times.get(&link.path) {
                times::set(&to.join(&link.path), *modified);
            }
        }
        Ok(())
    }

    /// Gives the folder itself its mode and its time.
    pub(crate) fn restore_top(&self, to: &Path) -> io::Result<()> {
        let Some((mode, modified)) = self.top else { return Ok(()) };
        std::fs::set_permissions(to, Permissions::from_mode((mode & 0o777) | 0o700))?;
        times::set(to, modified);
        Ok(())
    }

    /// The hard links whose two names are files of `manifest` with the same content.
    pub(crate) fn hard_links_in<'a>(&'a self, manifest: &Manifest) -> HashMap<&'a str, &'a str> {
        if self.hard_links.is_empty() {
            return HashMap::new();
        }
        let digests: HashMap<&str, _> =
            manifest.files.iter().map(|row| (row.path.as_str(), row.digest())).collect();
        let is_same = |(path, original): &(&str, &str)| {
            let is_first = !self.hard_links.contains_key(*original);
            is_first && digests.get(path).is_some_and(|digest| digests.get(original) == Some(digest))
        };
        self.hard_links
            .iter()
            .map(|(path, original)| (path.as_str(), original.as_str()))
            .filter(is_same)
            .collect()
    }
}

pub(crate) fn paths(part: &Manifest) -> impl Iterator<Item = &str> {
    let links = part.links.iter().chain(&part.outside).map(|row| row.path.as_str());
    part.files.iter().map(|row| row.path.as_str()).chain(links)
}

/// The files of the merged folder that this rank has not written.
pub(crate) fn written_by_others(parts: &[Manifest], rank: usize) -> BTreeSet<String> {
    let mut own: HashSet<&str> = parts.get(rank).into_iter().flat_map(paths).collect();
    // The part of rank 0 also has its copies of the others' files.
    if let Some(notes) = parts.first().and_then(|part| part.folder.as_ref()).filter(|_| rank == 0) {
        for copy in parts[1..].iter().flat_map(paths).filter(|path| notes.inherited.contains(*path)) {
            own.remove(copy);
        }
    }
    parts.iter().flat_map(paths).filter(|path| !own.contains(path)).map(str::to_owned).collect()
}

/// Removes from the parts of a folder what a shared file system would not have any more. Returns the notes
/// of the merged folder, or `None` if the parts are not of a folder.
pub(crate) fn drop_stale(parts: &mut [Manifest]) -> Option<FolderNotes> {
    let notes: Vec<FolderNotes> = parts.iter().map(|part| part.folder.clone().unwrap_or_default()).collect();
    let mut merged = parts.first()?.folder.clone()?;
    if parts.len() == 1 {
        return Some(merged);
    }
    let mut written: HashSet<String> = HashSet::new();
    for (part, notes) in parts.iter().zip(&notes) {
        written.extend(paths(part).filter(|path| !notes.inherited.contains(*path)).map(str::to_owned));
        for (path, original) in &notes.hard_links {
            merged.hard_links.entry(path.clone()).or_insert_with(|| original.clone());
        }
        for (path, modified) in &notes.link_times {
            merged.link_times.entry(path.clone()).or_insert(*modified);
        }
    }
    let removed: HashSet<&str> = notes.iter().flat_map(|notes| &notes.removed).map(String::as_str).collect();
    let dirs = parts[0].dirs.iter().map(|row| (row.path.as_str(), true));
    let rotation = Rotation::of(dirs.chain(paths(&parts[0]).map(|path| (path, false))), &notes[0].removed);
    for (rank, part) in parts.iter_mut().enumerate() {
        let own = &notes[rank];
        let is_rotated = |path: &str, is_dir: bool| rank > 0 && rotation.drops(path, is_dir);
        let is_stale = |path: &str| {
            own.inherited.contains(path)
                && (written.contains(path) || ancestors(path).any(|it| removed.contains(it)))
        };
        retain(
            part,
            |path| !is_stale(path) && !is_rotated(path, false),
            |path| is_rotated(path, true) || removed.contains(path),
        );
    }
    Some(merged)
}

/// Keeps the files and links that `keeps` selects, and the directories that have one or are not `is_gone`.
pub(crate) fn retain(part: &mut Manifest, keeps: impl Fn(&str) -> bool, is_gone: impl Fn(&str) -> bool) {
    let mut times = std::mem::take(&mut part.times).into_iter();
    let mut kept = Vec::new();
    let mut keep = |is_kept: bool| {
        kept.extend(times.next().filter(|_| is_kept));
        is_kept
    };
    part.files.retain(|row| keep(keeps(&row.path)));
    part.links.retain(|row: &LinkRow| keeps(&row.path));
    part.outside.retain(|row| keeps(&row.path));
    let used: HashSet<String> = paths(part).flat_map(ancestors).map(str::to_owned).collect();
    part.dirs.retain(|row: &DirRow| keep(used.contains(&row.path) || !ancestors(&row.path).any(&is_gone)));
    part.times = kept;
}
