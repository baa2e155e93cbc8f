//! The files that a program has written since its last complete save.

use super::history::{Layout, Role};
use super::naming::{Class, likely_step, rising_step, role_of, told_step};
use super::trace::How;
use crate::watch::group::parent;
use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

/// Numbered files that follow each other within this time are parts of one save, ms.
const PARTS_MS: i64 = 100;
/// After this many such files, a pause between two others is an accident.
const QUICK_MAX: u32 = 3;
/// Maximum number of overwritten files of one role whose order is compared.
const ORDERED_MAX: u32 = 32;
/// In a round with more files, their numbers count them.
const FEW: usize = 1_024;
/// A file that is only appended to counts as saved again if it is smaller than this, bytes.
const SMALL: u64 = 64 << 10;

/// One file of the round.
#[derive(Debug, Clone)]
pub struct Written {
    pub class: Class,
    pub role: String,
    /// The name with the step, without numbers, and that step.
    pub step: Option<(String, u64)>,
    pub size: u64,
    /// When the program began its first version in this round, and when it changed it last, ms since 1970.
    pub first_ms: i64,
    pub last_ms: i64,
    /// The folder had no such path at the last complete save.
    pub is_new: bool,
    /// The round has seen more than one version.
    pub is_repeated: bool,
}

impl Written {
    pub fn new(path: &str, class: Class, how: How, size: u64, [first_ms, last_ms]: [i64; 2]) -> Self {
        // A name that is overwritten has no step, whatever its number.
        let step = told_step(path).filter(|_| how == How::New).map(|(name, step)| (role_of(name), step));
        Self {
            class,
            role: role_of(path),
            step,
            size,
            first_ms,
            last_ms,
            is_new: how == How::New,
            is_repeated: false,
        }
    }
}

/// What shows that the program has begun its next save.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// It writes a file again.
    Path,
    /// A name has a greater step.
    Step,
    /// A name has another number, which may also count the parts of a save.
    Number,
}

#[derive(Debug)]
pub struct Round {
    pub files: BTreeMap<String, Written>,
    /// The greatest step of each name that has one.
    steps: HashMap<String, u64>,
    /// The newest file of each role.
    newest: HashMap<String, String>,
    /// How often a name with another number has followed at once, by that name without numbers.
    quick: HashMap<String, u32>,
    pub has_data: bool,
    /// When the first and the last change were seen.
    pub began: Instant,
    pub since: Instant,
    /// For how long the looks had found no change before the first one.
    pub idle: Duration,
    /// It has a file that can make a save.
    pub is_begun: bool,
    /// The time between the look that found the first change and the one before.
    pub blind: Duration,
    /// When the program began another save although this one was not seen to end, ms since 1970.
    pub repeated_ms: Option<i64>,
    /// The greatest number in a new name that may be a step.
    number_max: Option<u64>,
    /// The disk was full while the program wrote this file.
    pub spoiled: Option<String>,
}

impl Round {
    pub fn new(now: Instant) -> Self {
        Self {
            files: BTreeMap::new(),
            steps: HashMap::new(),
            newest: HashMap::new(),
            quick: HashMap::new(),
            has_data: false,
            began: now,
            since: now,
            idle: Duration::ZERO,
            is_begun: false,
            blind: Duration::ZERO,
            repeated_ms: None,
            number_max: None,
            spoiled: None,
        }
    }

    pub fn add(&mut self, path: &str, written: Written, how: How) {
        self.has_data |= written.class == Class::Data;
        if let Some((name, step)) = &written.step {
            let greatest = self.steps.entry(name.clone()).or_default();
            *greatest = (*greatest).max(*step);
        }
        if written.is_new && written.step.is_none() && self.files.len() < FEW {
            self.number_max = self.number_max.max(likely_step(path));
        }
        if let Some(other) = self.newest.insert(written.role.clone(), path.to_owned())
            && self.files.get(&other).is_some_and(|before| written.first_ms - before.last_ms <= PARTS_MS)
            && let Some((name, _)) = differing(path, &other)
        {
            *self.quick.entry(role_of(name)).or_default() += 1;
        }
        match self.files.get_mut(path) {
            Some(known) => {
                known.size = written.size;
                known.last_ms = written.last_ms;
                known.is_repeated |= how == How::Again;
            }
            None => drop(self.files.insert(path.to_owned(), written)),
        }
    }

    /// Keeps only these files.
    pub fn retain(&mut self, mut keeps: impl FnMut(&str, &Written) -> bool) {
        let count = self.files.len();
        self.files.retain(|path, written| keeps(path, written));
        if self.files.len() < count {
            self.has_data = self.files.values().any(|written| written.class == Class::Data);
        }
        if self.files.is_empty() {
            self.steps.clear();
            self.spoiled = None;
        }
    }

    /// Removes the files before the longest pause, if the first look may have found the end of one save and
    /// the beginning of another. `next_ms`: when the program wrote a file again. Returns whether it has.
    pub fn drop_earlier_save(&mut self, next_ms: i64) -> bool {
        let mut times: Vec<i64> = self.files.values().map(|written| written.last_ms).collect();
        times.sort_unstable();
        let longest = times.windows(2).map(|pair| (pair[1] - pair[0], pair[0])).max();
        let (Some((pause_ms, ended_ms)), [first_ms, .., last_ms]) = (longest, &times[..]) else {
            return false;
        };
        let is_dropped =
            self.blind.as_millis() as i64 >= pause_ms.min(next_ms - first_ms) && pause_ms > next_ms - last_ms;
        if is_dropped {
            self.retain(|_, written| written.last_ms > ended_ms);
        }
        is_dropped
    }

    /// Whether this change belongs to the next save.
    pub fn next(&self, path: &str, written: &Written, how: How, settle: Duration) -> Option<Next> {
        if let Some((name, step)) = &written.step {
            return self.steps.get(name).filter(|known| step > known).map(|_| Next::Step);
        }
        // Texts are often written more than once in a save.
        if written.class != Class::Data && (self.has_data || written.class != Class::Text) {
            return None;
        }
        let is_long = self.began.elapsed() > settle;
        if self.files.contains_key(path) {
            let is_only_file = self.files.len() == 1 && written.size < SMALL && is_long;
            return (how == How::Again || is_only_file).then_some(Next::Path);
        }
        let (other, before) = self.files.get_key_value(self.newest.get(&written.role)?)?;
        let (name, earlier) = differing(path, other)?;
        let quick = self.quick.get(&role_of(name)).copied().unwrap_or(0);
        let has_paused = written.first_ms - before.last_ms > PARTS_MS && quick < QUICK_MAX;
        let (number, earlier) = (likely_step(name)?, likely_step(earlier)?);
        // `optimizer_5.pt` follows `model_5.pt`.
        let is_next =
            number > earlier && self.number_max != Some(number) && (is_long || number - earlier > 1);
        (how == How::New && has_paused && is_next).then_some(Next::Number)
    }

    /// The files that are needed in a save. `is_first`: with the times at which the program began their first versions.
    pub fn layout(&self, is_first: bool) -> Layout {
        let mut layout = Layout::new();
        let is_current = |written: &&Written| {
            written.step.as_ref().is_none_or(|(name, step)| self.steps.get(name) == Some(step))
        };
        for written in self.files.values().filter(|it| it.class != Class::Description).filter(is_current) {
            let at_ms = if is_first { written.first_ms } else { written.last_ms };
            if let Some(role) = layout.get_mut(&written.role) {
                role.count += 1;
                role.size = role.size.min(written.size);
                role.at_ms = role.at_ms.max(at_ms);
            } else {
                let role =
                    Role { count: 1, size: written.size, at_ms, is_data: written.class == Class::Data };
                layout.insert(written.role.clone(), role);
            }
        }
        // `shard-0.pt` can be of a later save than `shard-1.pt`.
        for (path, written) in self.files.iter().filter(|(_, it)| !it.is_new && it.class == Class::Data) {
            if layout.get(&written.role).is_some_and(|role| (2..=ORDERED_MAX).contains(&role.count)) {
                let at_ms = if is_first { written.first_ms } else { written.last_ms };
                layout.insert(path.clone(), Role { count: 1, size: written.size, at_ms, is_data: true });
            }
        }
        layout
    }

    /// The file that was written last, of those that make a save.
    pub fn last(&self) -> Option<(&String, &Written)> {
        let class = if self.has_data { Class::Data } else { Class::Text };
        self.files.iter().filter(|(_, written)| written.class == class).max_by_key(|(_, it)| it.last_ms)
    }

    /// When the last file was written, ms since 1970.
    pub fn ended_ms(&self) -> i64 {
        self.files.values().map(|written| written.last_ms).max().unwrap_or(0)
    }

    /// The step that a word in the names calls so.
    pub fn told(&self) -> Option<u64> {
        self.files.values().filter_map(|written| Some(written.step.as_ref()?.1)).max()
    }

    /// A number in the new names that may be the step. `earlier`: the paths of earlier saves.
    pub fn number<'a>(&self, earlier: impl Iterator<Item = &'a String>) -> Option<u64> {
        let class = self.last()?.1.class;
        let new = self.files.iter().filter(|(_, it)| it.is_new && it.class == class && it.role.contains('#'));
        let (path, written) = new.max_by_key(|(_, written)| written.last_ms)?;
        let is_beside =
            |(other, it): &(&String, &Written)| it.role == written.role && parent(other) == parent(path);
        // The numbers of several files in one directory count them.
        let is_part = self.files.iter().filter(is_beside).nth(1).is_some();
        if is_part {
            likely_step(parent(path))
        } else {
            likely_step(path).or_else(|| rising_step(path, earlier))
        }
    }
}

/// Both paths up to the first name in which they differ.
fn differing<'a>(a: &'a str, b: &'a str) -> Option<(&'a str, &'a str)> {
    let same: usize =
        a.split('/').zip(b.split('/')).take_while(|(a, b)| a == b).map(|(name, _)| name.len() + 1).sum();
    let cut = |path: &'a str| Some(&path[..path.get(same..)?.find('/').map_or(path.len(), |end| same + end)]);
    cut(a).zip(cut(b))
}
