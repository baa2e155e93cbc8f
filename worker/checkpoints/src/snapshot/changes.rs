//! Compares two listings, and tells the grader how each file has changed.

use super::held::open_original;
use super::scan::{Node, Tree, ms};
use crate::listing::Kind;
use muster_grading::{Change, Removal, Writing};
use std::collections::HashMap;
use std::fs::File;
use std::hash::{DefaultHasher, Hasher};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

/// Size of the two pieces of a file that show whether it has only grown, bytes.
const PIECE: u64 = 256;
/// Maximum number of files that one scan reads for that.
const READ_MAX: usize = 1_024;

/// What the listings so far have shown.
#[derive(Debug, Default)]
pub(crate) struct Differ {
    /// A digest of the first and the last bytes of each changed file.
    ends: HashMap<String, u64>,
    /// The earlier names of renamed files.
    pub former: HashMap<String, String>,
}

#[derive(Debug, Default)]
pub(crate) struct Difference {
    pub changes: Vec<Change>,
    pub removals: Vec<Removal>,
}

/// The files and links that are new or have other content.
pub(crate) fn changed<'a>(old: &'a Tree, new: &'a Tree) -> impl Iterator<Item = (&'a String, &'a Node)> {
    new.iter()
        .filter(|(path, node)| !node.is_dir() && old.get(*path).is_none_or(|it| !it.has_same_content(node)))
}

impl Differ {
    /// `place` gives the path at which a file can be read.
    pub fn compare(&mut self, old: &Tree, new: &Tree, place: impl Fn(&str) -> PathBuf) -> Difference {
        let mut difference = Difference::default();
        let mut vacated: HashMap<u64, (&String, &Node)> = HashMap::new();
        for (path, node) in old.iter().filter(|(_, node)| !node.is_dir()) {
            let now = new.get(path).filter(|now| !now.is_dir());
            if now.is_none() {
                difference.removals.push(Removal { path: path.clone(), size: node.size() });
                self.ends.remove(path);
                self.former.remove(path);
            }
            if let Some(stamp) = node.stamp().filter(|_| now.is_none_or(|now| !now.is_same_file(node))) {
                vacated.insert(stamp.ino, (path, node));
            }
        }
        for (number, (path, node)) in changed(old, new).enumerate() {
            let before = old.get(path).filter(|before| !before.is_dir());
            let is_read = number < READ_MAX && node.stamp().is_some();
            let file = is_read.then(|| open_original(&place(path)).ok()).flatten();
            let former =
                node.stamp().and_then(|it| vacated.get(&it.ino)).filter(|(_, it)| it.is_same_file(node));
            self.former.extend(former.map(|(former, _)| (path.clone(), String::clone(former))));
            let is_same_file = before.is_some_and(|before| before.is_same_file(node));
            difference.changes.push(Change {
                path: path.clone(),
                at_ms: ms(node.changed),
                written_ms: ms(node.modified),
                size: node.size(),
                writing: self.writing(path, before, node, file.as_ref()),
                // A rename changes only one of the two times.
                is_renamed: former.is_some()
                    || (!is_same_file && node.changed > node.modified && node.size() > 0),
                is_link: matches!(node.kind, Kind::Link { .. }),
            });
        }
        difference
    }

    fn writing(&mut self, path: &str, before: Option<&Node>, node: &Node, file: Option<&File>) -> Writing {
        let known = match file.and_then(|file| ends(file, node.size())) {
            Some(ends) => self.ends.insert(path.to_owned(), ends),
            None => self.ends.remove(path),
        };
        let Some(before) = before else { return Writing::New };
        if !before.is_same_file(node) || node.size() < before.size() {
            return Writing::Replaced;
        }
        // No scan has read a file that was there at the start. Only its name then tells that it grows.
        let has_old_bytes = match known {
            Some(known) => file.and_then(|file| ends(file, before.size())) == Some(known),
            None => before.size() == 0 || muster_grading::names::FileClass::of(path).only_grows(),
        };
        if has_old_bytes && node.size() > before.size() { Writing::Grown } else { Writing::Updated }
    }
}

/// A hash of the first and the last piece of a file of this size.
pub(crate) fn ends(file: &File, size: u64) -> Option<u64> {
    let mut hasher = DefaultHasher::new();
    let mut piece = vec![0; size.min(PIECE) as usize];
    for at in [0, size.saturating_sub(PIECE)] {
        file.read_exact_at(&mut piece, at).ok()?;
        hasher.write(&piece);
    }
    Some(hasher.finish())
}
