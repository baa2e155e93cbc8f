//! Divides the changes of a folder into saves. Everything here blocks.

use super::history::{Fit, Layout};
use super::naming::Class;
use super::round::{Next, Round, Written};
use super::scan::{ms, ms_of};
use super::trace::{How, Trace};
use super::tracker::{Change, RoundStep, Save, Tracker};
use crate::watch::group::PAUSE;
use std::collections::HashSet;
use std::time::{Duration, Instant, SystemTime};

/// A disk with less free space is full, bytes.
const FREE_MIN: u64 = 1 << 20;
/// No program makes its first two saves within this time, unless it goes on like that.
const FIRST_BLIND_MAX: Duration = Duration::from_secs(1);

impl Tracker {
    /// Adds the changes to the round, and ends it where the next save begins.
    pub(super) fn divide(&mut self, changes: Vec<Change>) {
        if changes.is_empty() {
            return;
        }
        let now = Instant::now();
        if self.round.files.is_empty() {
            self.round = Round::new(now);
        }
        // A description or a report can come at any time between two saves.
        let has_text_saves = !self.history.has_recurring_data && !self.round.has_data;
        let is_main = |it: &Change| {
            it.written.class == Class::Data || (it.written.class == Class::Text && has_text_saves)
        };
        let has_main = changes.iter().any(is_main);
        if has_main && !self.round.is_begun {
            self.round.began = now;
            self.round.blind = now - self.looked;
            self.round.idle = self.looked.saturating_duration_since(self.active);
            // A long pause between two looks may hide a whole save.
            let blind_max = if self.save.is_some() { self.round.idle } else { FIRST_BLIND_MAX };
            self.counter.is_exact &= now - self.looked <= blind_max;
        }
        let is_full = rustix::fs::statvfs(&self.place.path)
            .is_ok_and(|disk| disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_MIN);
        let spoiled = changes.last().filter(|_| is_full).map(|change| change.path.clone());
        // The look can be late. The times of a renamed directory's files and of a clock that was set are wrong.
        let last_ms = changes.last().map_or(0, |change| change.written.last_ms);
        let age = Duration::from_millis(u64::try_from(ms_of(SystemTime::now()) - last_ms).unwrap_or(0));
        let since = now - age.min(now - self.looked);
        let roles: HashSet<String> = changes.iter().map(|change| change.written.role.clone()).collect();
        // The time of a file that was overwritten twice since the last look hides its first version. So
        // each file counts for the round, unless its name tells that it is of the next save.
        let is_sure = |change: &Change| {
            !self.round.files.contains_key(&change.path)
                && !self.is_moved_aside(&change.path)
                && (change.how != How::New || !change.written.role.contains('#'))
        };
        let (sure, others): (Vec<Change>, Vec<Change>) = changes.into_iter().partition(is_sure);
        for Change { path, written, how } in sure {
            self.round.add(&path, written, how);
        }
        for Change { path, mut written, how } in others {
            let aside = self.is_moved_aside(&path).then_some(Next::Path);
            if let Some(next) = aside.or_else(|| self.round.next(&path, &written, how, self.settle)) {
                self.end_round(next, written.first_ms, &roles);
                written.is_new &= next != Next::Path;
            }
            self.round.add(&path, written, how);
        }
        self.round.spoiled = spoiled.or(self.round.spoiled.take());
        self.round.since = since;
        if has_main {
            self.round.is_begun = true;
            self.active = since;
        }
    }

    /// Whether the program has renamed a file of the round to make room for its next version.
    fn is_moved_aside(&self, path: &str) -> bool {
        let former = self.traces.get(path).and_then(|trace| trace.former.as_ref());
        former.is_some_and(|former| {
            self.round
                .files
                .get(former)
                .is_some_and(|it| it.step.is_none() && it.last_ms < self.begun_ms(former))
        })
    }

    /// When the program began the file that has this name now, ms since 1970. 0 if there is none.
    fn begun_ms(&self, path: &str) -> i64 {
        self.traces.get(path).filter(|_| self.now.tree.contains_key(path)).map_or(0, |trace| trace.begun_ms)
    }

    /// The program has begun its next save at this time, so it regards the round as complete. `roles`: those
    /// that have changed since the last look.
    fn end_round(&mut self, next: Next, begun_ms: i64, roles: &HashSet<String>) {
        let fit = self.history.fit(&self.round.layout(false));
        let is_open = |path: &String| self.traces.get(path).is_some_and(Trace::is_open);
        // The looks have missed the end of a save, or another process is still saving.
        let is_unclear = matches!(fit, Fit::Mixed(_)) && next == Next::Path;
        if self.round.spoiled.is_none() && (is_unclear || self.round.files.keys().any(is_open)) {
            self.round.repeated_ms = Some(begun_ms);
            self.counter.is_exact = false;
            return;
        }
        // Only files that are overwritten in place show in which order the program has created them.
        let is_replaced = |path: &String| self.traces.get(path).is_some_and(|trace| trace.is_renamed);
        if fit == Fit::Unknown
            && next == Next::Path
            && self.round.files.keys().any(is_replaced)
            && self.round.drop_earlier_save(begun_ms)
        {
            return;
        }
        // The change of a file that this look has still to add is not in the round yet.
        let is_added = |path: &String, it: &Written| {
            self.traces.get(path).is_some_and(|trace| trace.look < self.looks)
                || self.now.tree.get(path).is_some_and(|node| ms(node.changed) == it.last_ms)
        };
        let is_later = |(path, it): &(&String, &Written)| {
            it.step.is_none() && (it.last_ms >= begun_ms || it.is_repeated) && is_added(path, it)
        };
        let later = self.round.files.iter().filter(is_later);
        let later: Vec<(String, Written)> = later.map(|(path, it)| (path.clone(), it.clone())).collect();
        let is_partial = matches!(&fit, Fit::Lacks(role) if roles.contains(role));
        if self.round.spoiled.is_some() || is_partial || !self.is_save() {
            self.counter.is_exact &= !self.is_save();
            // The folder no longer shows which files are newer than the last save.
            self.save.iter_mut().for_each(|save| save.is_superseded = true);
            self.round = Round::new(Instant::now());
        } else {
            let mut layout = self.round.layout(fit == Fit::Unknown);
            if next == Next::Number {
                layout.values_mut().for_each(|role| role.count = 1);
            }
            self.accept_as(layout);
        }
        if let Some(save) = &mut self.save {
            save.ended_ms = save.ended_ms.min(begun_ms);
        }
        for (path, it) in later {
            let written = Written { first_ms: it.last_ms, is_new: false, is_repeated: false, ..it };
            self.round.add(&path, written, How::New);
        }
    }

    /// Whether the round has more than descriptions and reports.
    pub fn is_save(&self) -> bool {
        self.round.has_data || (!self.history.has_recurring_data && self.round.last().is_some())
    }

    /// Notes the step of a first save. When it has settled, the program is several steps further.
    pub fn note_first_step(&mut self) {
        let ended_ms = self.round.ended_ms();
        // Many programs report a step just after its save.
        let is_due = self.save.is_none() && self.round.since.elapsed() >= PAUSE;
        if is_due && self.round_step.is_none_or(|noted| noted.ended_ms != ended_ms) {
            self.round_step = Some(RoundStep { ended_ms, step: self.present_step() });
        }
    }

    fn present_step(&self) -> Option<u64> {
        // With an older step, a save that holds a NaN would count as one from before it.
        if let Some(copy) = self.copy_metrics {
            copy(&self.root);
        }
        super::signs::reported_step(&self.root)
    }

    /// Makes the round the last complete save.
    pub fn accept(&mut self) {
        self.accept_as(self.round.layout(false));
    }

    fn accept_as(&mut self, layout: Layout) {
        let round = std::mem::replace(&mut self.round, Round::new(Instant::now()));
        let saved = self.save.iter().flat_map(|save| save.files.keys());
        let number = round.number(saved.chain(self.start.keys()));
        let before = self.save.take().map(|save| save.id);
        let is_sequel = round.told().is_some() && round.told() == before.as_ref().and_then(|id| id.told);
        let id = self.counter.identify(&round, &layout, number, before);
        self.history.has_recurring_data |= round.has_data && round.told().is_some();
        self.history.learn(layout, is_sequel);
        let noted = self.round_step.take().filter(|noted| noted.ended_ms == round.ended_ms());
        let reported = noted.and_then(|noted| noted.step).or_else(|| self.present_step());
        self.save = Some(Save {
            id,
            ended_ms: round.ended_ms(),
            files: round.files,
            reported,
            is_held: false,
            is_superseded: false,
        });
    }
}
