//! Tells the files that a program is still saving from those that it writes beside its saves, whatever their
//! names: logs, trajectories and reports of progress. Everything here blocks.

use super::naming::Class;
use super::results::is_result;
use super::round::Written;
use super::scan::{Node, ms};
use super::trace::{How, Trace, Use, open_among};
use super::tracker::{Change, Tracker};

/// A text that changes this often without any data reports progress, and is no part of a save.
const RESTLESS: u32 = 3;
/// A file that the program began this long before a save, and still writes after it, is a log, ms.
const LEAD_MS: i64 = 500;
/// What grows faster is being saved, bytes for each millisecond.
const LOG_RATE: u64 = 1 << 10;
/// A larger file may grow from look to look although it is saved at once, bytes.
const LARGE: u64 = 1 << 20;
/// A signal has ended the programs without a handler within this time, ms.
pub(super) const SIGNAL_MS: i64 = 100;

impl Tracker {
    /// Counts the changes of texts that come without any data.
    pub(super) fn find_restless(&mut self, changes: &[Change]) {
        if changes.iter().any(|change| change.written.class == Class::Data) {
            self.traces.values_mut().for_each(|trace| trace.alone = 0);
            return;
        }
        for change in changes {
            let Some(trace) = self.traces.get_mut(&change.path) else { continue };
            trace.alone +=
                u32::from(change.how != How::Continued || trace.appends + trace.updates > RESTLESS);
            trace.is_restless |= trace.alone > RESTLESS;
        }
    }

    /// Finds out which files of the round, of a save that is not held yet and of the results are open for writing.
    pub(super) fn look_for_writers(&mut self) {
        let stopped_ms = self.stopped_ms;
        let saved = self.save.iter().filter(|save| !save.is_held).flat_map(|save| save.files.keys());
        let is_unsure = |path: &&String| {
            self.traces.get(*path).is_some_and(|trace| matches!(trace.used, Use::Unknown | Use::Open))
        };
        let results: Vec<String> = if self.has_only_results() {
            self.traces.keys().filter(is_unsure).filter(|path| is_result(path)).cloned().collect()
        } else {
            Vec::new()
        };
        let paths = self.round.files.keys().chain(saved).filter(is_unsure).chain(&results);
        let files: Vec<(&str, &Node)> =
            paths.filter_map(|path| Some((path.as_str(), self.now.tree.get(path)?))).collect();
        if files.is_empty() {
            return;
        }
        let open = open_among(files.iter().copied(), &self.strangers);
        let traces = &mut self.traces;
        self.place.with_rights(|| {
            for (path, node) in files {
                let Some(trace) = traces.get_mut(path) else { continue };
                let was_signalled = stopped_ms.is_some_and(|at| ms(node.changed) < at + SIGNAL_MS);
                if node.stamp().is_some_and(|stamp| open.contains(&(stamp.dev, stamp.ino))) {
                    trace.used = Use::Open;
                // The program may have written the rest and closed it since the look.
                } else if Node::at(&self.place.path.join(path)).is_some_and(|now| now.kind == node.kind) {
                    trace.used = if was_signalled { Use::Abandoned } else { Use::Closed };
                }
            }
        });
    }

    /// Takes those files out of the round that the program writes beside its saves.
    pub(super) fn find_logs(&mut self) {
        let is_whole = |(path, it): &(&String, &Written)| {
            let is_done = |trace: &Trace| trace.used == Use::Closed && (trace.appends < 2 || it.size > LARGE);
            matches!(it.class, Class::Data | Class::Text) && self.traces.get(*path).is_some_and(is_done)
        };
        let other = self.round.files.iter().filter(is_whole).map(|(_, it)| (it.first_ms, it.last_ms)).max();
        let is_log = |(path, it): &(&String, &Written)| {
            let Some(trace) = self.traces.get(*path).filter(|trace| trace.updates == 0) else { return false };
            if it.step.is_some() || trace.is_torn == Some(true) {
                return false;
            }
            // 1. It has grown since a save that had it.
            let saved_ms = self.save.as_ref().map_or(0, |save| save.ended_ms);
            let has_outlasted = trace.appends > 0 && !it.is_new && trace.begun_ms < saved_ms;
            if has_outlasted && self.history.has_recurring_data && self.history.has_other_data(&it.role) {
                return true;
            }
            if self.history.has(&it.role) && !has_outlasted {
                return false;
            }
            // 2. It is still open although the program has saved twice since it began.
            let is_same = trace.appends >= 2 || trace.look < self.looks;
            if trace.used == Use::Open
                && is_same
                && self.round.repeated_ms.is_some_and(|at_ms| trace.begun_ms < at_ms)
            {
                return true;
            }
            // 3. The program began it well before another file, and goes on with it slowly.
            let lasted_ms = u64::try_from(it.last_ms - trace.begun_ms).unwrap_or(0);
            other.is_some_and(|(begun_ms, ended_ms)| {
                let goes_on = trace.used == Use::Open || (trace.appends >= 2 && it.last_ms > ended_ms);
                goes_on && trace.begun_ms + LEAD_MS <= begun_ms && it.size <= LARGE.max(LOG_RATE * lasted_ms)
            })
        };
        let logs = self.round.files.iter().filter(is_log);
        let logs: Vec<(String, String)> = logs.map(|(path, it)| (path.clone(), it.role.clone())).collect();
        for (path, role) in &logs {
            self.history.add_log(path, role);
        }
        let has_data = self.round.has_data || self.history.has_recurring_data;
        let (traces, history) = (&self.traces, &mut self.history);
        self.round.retain(|path, it| {
            let is_restless = has_data && traces.get(path).is_some_and(|trace| trace.is_restless);
            if is_restless {
                history.forget(&it.role);
            }
            !is_restless && !history.logs.contains(path)
        });
    }
}
