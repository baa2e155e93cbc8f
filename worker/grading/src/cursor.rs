//! Finds the states of many files without a search for each.

use super::files::FileState;
use std::collections::btree_map::{BTreeMap, Range};
use std::ops::Bound;

/// Looks up paths in any order. One that directly follows the last one in the map costs a single comparison.
pub(crate) struct FileCursor<'a> {
    files: &'a BTreeMap<String, FileState>,
    following: Range<'a, String, FileState>,
}

impl<'a> FileCursor<'a> {
    pub fn new(files: &'a BTreeMap<String, FileState>) -> Self {
        Self { files, following: Range::default() }
    }

    pub fn seek(&mut self, path: &str) -> Option<(&'a String, &'a FileState)> {
        let mut next = self.following.next();
        if next.is_some_and(|(own, _)| own.as_str() == path) {
            return next;
        }
        self.following = self.files.range::<str, _>((Bound::Included(path), Bound::Unbounded));
        next = self.following.next();
        next.filter(|(own, _)| own.as_str() == path)
    }
}
