//! `checkpoint.dir` with `resume_all: false`: a rank gets its own files, and those of rank 0 that have no
//! counterpart in the other parts. Each file thus stays with a rank that stores it again.

use crate::folder::notes::{drop_stale, paths, retain};
use crate::manifest::{FileRow, Manifest};
use muster_grading::names::{ancestors, role_of};
use muster_model::artifacts::tree::times::Modified;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// What the other parts say about the files of rank 0. Its size does not depend on the number of ranks.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Outline {
    /// Another part has the same path, apart from its numbers. Only rank 0 gets these.
    shards: BTreeSet<String>,
    /// Copies from an earlier resume, whose ranks have stored or removed the originals. No rank gets these.
    copies: BTreeSet<String>,
}

impl Outline {
    pub fn of(parts: &[Manifest]) -> Self {
        let Some((first, others)) = parts.split_first() else { return Self::default() };
        let names: HashSet<&str> = others.iter().flat_map(paths).collect();
        let roles: HashSet<String> = names.iter().copied().map(role_of).collect();
        let notes = others.iter().filter_map(|part| part.folder.as_ref());
        let removed: HashSet<&str> = notes.flat_map(|notes| &notes.removed).map(String::as_str).collect();
        let copies =
            first.files.iter().filter(|row| is_from_other_rank(first, row)).map(|row| row.path.as_str());
        Self {
            shards: paths(first).filter(|path| roles.contains(&role_of(path))).map(str::to_owned).collect(),
            copies: copies
                .filter(|path| names.contains(*path) || ancestors(path).any(|it| removed.contains(it)))
                .map(str::to_owned)
                .collect(),
        }
    }

    /// The files that only rank 0 gets, with their times.
    pub fn shards_in(&self, first: &Manifest) -> BTreeMap<String, Modified> {
        let rows = first.files.iter().enumerate().filter(|(_, row)| self.shards.contains(&row.path));
        rows.map(|(number, row)| (row.path.clone(), first.times.get(number).copied().unwrap_or_default()))
            .collect()
    }

    /// Reduces the part of rank 0, and that of another rank if it follows, to what the last of them gets.
    pub fn select(&self, parts: &mut [Manifest]) {
        let Some((first, rest)) = parts.split_first_mut() else { return };
        if let Some(own) = rest.first_mut() {
            // Only the rotation of rank 0 takes files from a rank. A newer file of the same name does not.
            if let Some(notes) = &mut own.folder {
                notes.inherited.clear();
            }
            let mut pair = [first.clone(), own.clone()];
            let notes = drop_stale(&mut pair);
            [*first, *own] = pair;
            first.folder = notes;
        }
        let filled: HashSet<String> = paths(first).flat_map(ancestors).map(str::to_owned).collect();
        let mut emptied: HashSet<&str> = filled.iter().map(String::as_str).collect();
        let keeps =
            |path: &str| !self.copies.contains(path) && (rest.is_empty() || !self.shards.contains(path));
        for used in paths(first).filter(|path| keeps(path)).flat_map(ancestors) {
            emptied.remove(used);
        }
        retain(first, keeps, |dir| emptied.contains(dir));
    }
}

/// Whether rank 0 has got a file at a resume, and another rank has uploaded it.
fn is_from_other_rank(first: &Manifest, row: &FileRow) -> bool {
    first.folder.as_ref().is_some_and(|notes| notes.inherited.contains(&row.path)) && !row.is_uploaded_by(0)
}
