//! Saves of a program that writes its files again before they have settled.

use super::{Due, Look, Seen};
use crate::committed;
use crate::watch::group::is_best;
use crate::watch::roles::{self, Roles};
use muster_model::artifacts::tree::times::Modified;
use muster_model::jobs::checkpoint::Sha256;

impl Seen {
    /// A file or directory of the save that the program has written again before it had settled.
    pub fn endless<'a>(&self, due: &'a Due) -> Option<&'a str> {
        let is_again =
            |path: &&String| self.all.get(*path).is_some_and(|look| look.is_again && !look.is_minor);
        due.paths.iter().find(is_again).map(String::as_str)
    }

    /// The files that the program may write in each save. `None` if one of them is a directory.
    pub fn written_again(&self, due: &Due) -> Option<Vec<String>> {
        // Programs save the best model only when it has become better.
        let is_written = |(path, look): &(&String, &Look)| {
            !look.is_minor && !look.is_done && !self.is_restless(look) && !is_best(path)
        };
        let looks = due.paths.iter().filter_map(|path| Some((path, self.all.get(path)?)));
        let all: Vec<(&String, &Look)> = looks.filter(is_written).collect();
        let is_file = all.iter().all(|(_, look)| look.is_file);
        is_file.then(|| all.into_iter().map(|(path, _)| path.clone()).collect())
    }

    /// The files into which the program may write again while they are uploaded. `is_usual`: it has done
    /// so before, although it saves rarely.
    pub fn overwritten(&self, due: &Due, is_usual: bool) -> Vec<String> {
        let is_overwritten = |path: &&String| {
            let look = self.all.get(*path).filter(|look| look.is_file && !look.is_minor);
            let may_change = |look: &Look| is_usual && !look.is_replaced && !self.counts(look);
            look.is_some_and(|look| look.is_overwritten || may_change(look))
        };
        due.paths.iter().filter(is_overwritten).cloned().collect()
    }

    /// Handles the commit of copies of these `files`, which the program wrote at these times. It
    /// has usually changed them since.
    pub fn copied(&mut self, due: &Due, files: &[(String, Modified)]) {
        let mut roles = Roles::saved(due.saved.0);
        for path in &due.paths {
            let written = files.iter().find(|(file, _)| file == path).map(|(_, written)| *written);
            let is_aside = |look: &Look| look.is_minor || (written.is_none() && self.is_restless(look));
            if !self.all.get(path).is_some_and(is_aside) {
                roles.add(path, path, written);
            }
            if let Some(look) = self.all.get_mut(path) {
                look.was_committed = true;
                look.is_part |= written.is_some();
            }
        }
        roles::add(&mut self.last, roles);
        self.all.values_mut().filter(|look| look.saved <= due.saved).for_each(|look| look.is_done = true);
    }

    /// Omits this content of the files, of which links or copies were committed, also if only the next
    /// look finds it.
    pub fn omit(&mut self, marks: &[(String, Sha256)]) {
        for (path, mark) in marks {
            let look = self.all.get_mut(path).filter(|look| committed::mark(&look.entries) == *mark);
            look.into_iter().for_each(|look| look.is_done = true);
        }
        self.copied = marks.iter().cloned().collect();
    }
}
