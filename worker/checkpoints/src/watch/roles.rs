//! Decides whether a save is whole, by comparing it with the last ones. A program that is
//! interrupted while it saves several files leaves only some of them, or new ones next to old ones,
//! and cannot continue from that.
//!
//! The role of a file is its path without numbers, because only numbers differ between the
//! checkpoints of a program: `G_10.pth` and `G_20.pth` have the same role.

use super::group::{PAUSE, TOGETHER, between, continues, is_best, is_replacement};
use super::names::{is_log, is_text};
use muster_model::artifacts::tree::times::Modified;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Number of saves with which the next one is compared. A file that is new in only one of them is
/// not written each time.
const SAVES_MAX: usize = 2;
/// Programs that write several files at the same time finish them within less than this.
const CLEAR: Duration = Duration::from_millis(200);

/// The files of one save by their roles. Without its times, it is also in a file, see `remembered`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roles {
    /// When the newest file was saved. `None` for the checkpoint from which the attempt resumed.
    #[serde(skip)]
    pub at: Option<Instant>,
    /// The roles of all files, each with the path of one of them.
    all: BTreeMap<String, String>,
    /// The roles and the names of the files that the program has written since the save before, and
    /// when.
    written: BTreeMap<String, Modified>,
    /// The paths of the texts that the program has written since the save before, and when. They
    /// are separate, because many texts are no part of a save, such as results of an evaluation.
    texts: BTreeMap<String, Modified>,
    /// If the program writes its files in turn, the next one follows until then.
    #[serde(skip)]
    pub turn: Option<Instant>,
}

/// The result of a comparison with the last saves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Compared {
    Whole,
    /// A new file like this one is missing.
    Lacks(String),
    /// There is no earlier save, or none of this kind.
    Other,
}

impl Roles {
    /// A save without files, whose newest one was saved at this time.
    pub fn saved(at: Instant) -> Self {
        Self { at: Some(at), ..Self::default() }
    }

    /// Number of files.
    pub fn count(&self) -> usize {
        self.all.len() + self.written.len() + self.texts.len()
    }

    /// Adds the file at `path`. `name`: its path without the number of the directory that is the
    /// checkpoint. `written`: when the program wrote it, if it is new and is written each time.
    pub fn add(&mut self, path: &str, name: &str, written: Option<Modified>) {
        let role = shape(name);
        if let Some(at) = written {
            for name in [name, &role] {
                let last = self.written.entry(name.to_owned()).or_insert(at);
                *last = at.max(*last);
            }
        }
        self.all.insert(role, path.to_owned());
    }

    /// Adds the file at `path` if it is a text, but no log. `written`: when the program wrote it, if
    /// it is new.
    pub fn add_text(&mut self, path: &str, written: Option<Modified>) {
        if let Some(at) = written
            && is_text(path)
            && !is_log(path)
            && !is_best(path)
        {
            self.texts.insert(path.to_owned(), at);
        }
    }

    /// The name under which this save knows a role or a file of the next one. The paths of a
    /// resumed checkpoint begin in the directory that contains all its files, so they may be
    /// shorter.
    fn known<'a>(&self, name: &'a str) -> &'a str {
        let mut end = name;
        loop {
            if self.all.contains_key(end) || self.written.contains_key(end) {
                return end;
            }
            match end.split_once('/') {
                Some((_, below)) => end = below,
                None => return name,
            }
        }
    }
}

/// Compares a save with the `last` ones, which begin with the oldest. It is whole if it has every
/// role of the newest one, and if everything that was new in each of them is new in this one too.
pub fn compare(last: &[Roles], this: &Roles) -> Compared {
    let Some(newest) = last.last() else { return Compared::Other };
    let all: BTreeSet<&str> = this.all.keys().map(|role| newest.known(role)).collect();
    let written: BTreeMap<&str, Modified> =
        this.written.iter().map(|(name, at)| (newest.known(name), *at)).collect();
    // 1. `on_exception.ckpt` is no part of the other saves.
    let is_other = !written.is_empty() && written.keys().all(|name| !newest.written.contains_key(*name));
    // 2. `last.ckpt` can be saved more often than `step=10.ckpt`.
    let is_last = !written.is_empty() && written.keys().all(|name| is_replacement(name));
    let is_needed = |role: &str| !(is_last && has_number(role));
    // 3. Every role must exist.
    let missing = newest.all.iter().find(|(role, _)| !all.contains(role.as_str()) && is_needed(role));
    match missing {
        Some(_) if is_other => return Compared::Other,
        Some((_, path)) => return Compared::Lacks(path.clone()),
        None => {}
    }
    if is_other || newest.turn.is_some_and(|turn| this.at <= Some(turn)) {
        return Compared::Whole;
    }
    // 4. Files that are written each time must be new. After one save, a name with a number is known
    //    to stay the same if this save has used it or another one of its kind again.
    let has_digit = |name: &str| name.contains(|c: char| c.is_ascii_digit());
    let numbered = written.keys().filter(|name| has_digit(name));
    let (again, next): (Vec<&&str>, Vec<&&str>) =
        numbered.partition(|name| newest.written.contains_key(**name));
    let shapes =
        |names: Vec<&&str>| -> BTreeSet<String> { names.into_iter().map(|name| shape(name)).collect() };
    let (again, next) = (shapes(again), shapes(next));
    let is_usual = |name: &str| {
        // Both of the last saves can be of one step, which the program has written again.
        let is_fixed = !has_digit(name)
            || again.contains(&shape(name))
            || (last.len() > 1 && !next.contains(&shape(name)));
        is_fixed && last.iter().all(|save| save.written.contains_key(name))
    };
    // 5. They may be new, but from a save that was not committed. A program writes its files in the
    //    same order each time, so what follows the newest one is still missing.
    let order = written.iter().filter(|(name, _)| !again.contains(**name));
    let order = order.filter_map(|(name, at)| Some((*at, *newest.written.get(*name)?)));
    let Some((ended, usual)) = order.max() else { return Compared::Whole };
    let is_old = |name: &str, before: Modified| match written.get(name) {
        Some(at) => before > usual && !continues(*at, ended),
        None => true,
    };
    let is_missing = |name: &str, before| is_usual(name) && is_needed(name) && is_old(name, before);
    if let Some((name, _)) = newest.written.iter().find(|(name, before)| is_missing(name, **before)) {
        return Compared::Lacks(newest.all.get(name).unwrap_or(name).clone());
    }
    // 6. So must texts that the program has written again in each save. One save does not show
    //    which ones these are.
    let is_rewritten = |path: &str| last.len() > 1 && last.iter().all(|save| save.texts.contains_key(path));
    match newest.texts.keys().find(|path| is_rewritten(path) && !this.texts.contains_key(*path)) {
        Some(path) => Compared::Lacks(path.clone()),
        None => Compared::Whole,
    }
}

/// Whether a save has the same files as the last one, written in the same order. It may have others that
/// follow them, or that have not changed for long, as `is_settled` tells for the time of a file.
pub fn is_usual(last: &[Roles], this: &Roles, is_settled: impl Fn(Modified) -> bool) -> bool {
    let Some(newest) = last.last() else { return false };
    let before = |name: &str| newest.written.get(newest.known(name)).copied();
    let is_fixed = |name: &str| !name.contains(|c: char| c == '#' || c.is_ascii_digit());
    let mut order: Vec<(Modified, Modified, bool)> =
        this.written.iter().filter_map(|(name, at)| Some((before(name)?, *at, is_fixed(name)))).collect();
    order.sort_unstable();
    // Files that were written within one tick of the kernel belong close together. An old version of Muster
    // has stored the resumed files without their times, so all of them are equal.
    let follows = |two: &[(Modified, Modified, bool)]| {
        let is_equal = two[0].0 == two[1].0 && two[0].2 && two[1].2;
        let most = if two[0].0 == Modified::default() { PAUSE } else { TOGETHER };
        two[0].1 <= two[1].1 && (!is_equal || between(two[0].1, two[1].1) <= most)
    };
    let Some(begun) = order.first().map(|(_, at, _)| *at) else { return false };
    // If a number has been used again, it is that of a part, and the others belong to the save too.
    let is_part = |role: &str| {
        this.written.keys().any(|name| *name != *role && shape(name) == role && before(name).is_some())
    };
    let is_from_before = |(name, at): (&String, &Modified)| {
        let role = shape(name);
        let is_other = before(name).is_none() && (before(&role).is_none() || is_part(&role));
        is_other && *at < begun && !is_settled(*at)
    };
    order.windows(2).all(follows)
        && !this.written.iter().any(is_from_before)
        && compare(last, this) == Compared::Whole
}

/// Whether a file is older than another one that the last save has written clearly before it. It is then from
/// an earlier save, also if the program pauses only shortly between two of them.
pub fn is_mixed(last: &[Roles], this: &Roles) -> bool {
    let Some(newest) = last.last() else { return false };
    let is_fixed = |name: &str| !name.contains(|c: char| c == '#' || c.is_ascii_digit());
    let fixed = this.written.iter().filter(|(name, _)| is_fixed(name));
    let mut order: Vec<(Modified, Modified)> =
        fixed.filter_map(|(name, at)| Some((*newest.written.get(newest.known(name))?, *at))).collect();
    order.sort_unstable();
    order.windows(2).any(|two| {
        let usual = between(two[0].0, two[1].0);
        usual >= CLEAR && between(two[1].1, two[0].1) >= usual / 2
    })
}

/// Whether this save has everything again that the program wrote for its first committed one. That
/// one was complete, so the files of a save are known without a second one.
pub fn repeats(last: &[Roles], this: &Roles) -> bool {
    let [first] = last else { return false };
    let texts: BTreeSet<String> = this.texts.keys().map(|path| shape(path)).collect();
    first.at.is_some()
        && !first.written.is_empty()
        && first.written.keys().all(|name| this.written.contains_key(&shape(name)))
        && first.texts.keys().all(|path| texts.contains(&shape(path)))
}

/// Adds a committed save to the `last` ones.
pub fn add(last: &mut Vec<Roles>, mut this: Roles) {
    if this.written.is_empty() {
        // Only the best model has changed.
        if let Some(newest) = last.last_mut().filter(|save| save.at.is_some()) {
            newest.all.extend(this.all);
        }
        return;
    }
    // Texts that were written before the other files are no part of this save.
    let begun = this.written.values().min().copied();
    this.texts.retain(|_, at| begun.is_some_and(|begun| continues(*at, begun)));
    // From now on, there are complete paths.
    last.retain(|save| save.at.is_some());
    if let Some(newest) = last.last_mut()
        && let (Some(before), Some(at)) = (newest.at, this.at)
        && this.written.keys().all(|name| !newest.written.contains_key(name))
        && newest.all.keys().all(|role| this.all.contains_key(role))
    {
        // The rest of a save whose first files were committed before, or the next turn. The pauses
        // before two turns are about equal. Files that belong together follow each other quickly,
        // and the next save begins much later.
        newest.turn = at.checked_add((at - before) * 3 / 2);
        newest.at = this.at;
        newest.all = this.all;
        newest.written.extend(this.written);
        newest.texts.extend(this.texts);
        return;
    }
    last.push(this);
    if last.len() > SAVES_MAX {
        last.remove(0);
    }
}

/// The path with `#` for each number, also for one with a sign, a fraction or an exponent.
pub fn shape(path: &str) -> String {
    let mut shape = String::with_capacity(path.len());
    for c in path.chars() {
        if !c.is_ascii_digit() {
            shape.push(c);
            continue;
        }
        for (end, rest) in [("#", ""), ("#.", ""), ("#e-", ""), ("=-", "=")] {
            if shape.ends_with(end) {
                shape.truncate(shape.len() - end.len());
                shape.push_str(rest);
                break;
            }
        }
        shape.push('#');
    }
    shape
}

/// Whether the name has a number before its extension.
fn has_number(name: &str) -> bool {
    let stem = name.rsplit_once('.').map_or(name, |(stem, _)| stem);
    stem.contains(|c: char| c == '#' || c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A save: its time in seconds, and its files. Those with `~` are old. A number after `@` is
    /// the time of a file.
    fn save(start: Instant, text: &str) -> Roles {
        let (seconds, files) = text.split_once(' ').unwrap();
        let at = start.checked_add(Duration::from_secs(seconds.parse().unwrap()));
        let mut save = Roles { at, ..Roles::default() };
        for file in files.split(' ') {
            let (file, written) = file.split_once('@').unwrap_or((file, seconds));
            let path = file.trim_end_matches('~');
            let new: Option<Modified> = (path == file).then(|| (written.parse().unwrap(), 0));
            save.add(path, path, new.filter(|_| !is_text(path)));
            save.add_text(path, new);
        }
        save
    }

    #[test]
    fn save_is_whole_if_it_has_all_new_files_of_the_last_ones() {
        let lacks = |path: &str| Compared::Lacks(path.to_owned());
        let start = Instant::now();
        for (last, this, expected) in [
            (vec![], "0 G_10.pth", Compared::Other),
            (vec!["0 G_10.pth D_10.pth"], "60 G_20.pth D_20.pth", Compared::Whole),
            (vec!["0 G_10.pth D_10.pth"], "60 G_20.pth", lacks("D_10.pth")),
            (vec!["0 G.pth D.pth"], "60 G.pth D.pth~", lacks("D.pth")),
            (vec!["0 latest_G.pth latest_D.pth"], "60 latest_G.pth latest_D.pth~", lacks("latest_D.pth")),
            (vec!["0 a/m.pt b/m.pt"], "60 a/m.pt b/m.pt~", lacks("b/m.pt")),
            (vec!["0 m_loss=0.5.pt o_1.pt"], "60 m_loss=-1e-05.pt", lacks("o_1.pt")),
            // `D.pth` is new, but older than `G.pth`, which is written first.
            (vec!["0 G.pth@0 D.pth@1"], "60 G.pth@60 D.pth@31", lacks("D.pth")),
            (vec!["0 G.pth@0 D.pth@1"], "60 G.pth@59 D.pth@60", Compared::Whole),
            (vec!["0 G_1.pth@0 D.pth@1"], "60 G_3.pth@60 D.pth@31", lacks("D.pth")),
            // The best model is saved once, but it must not get lost.
            (vec!["0 last.pt best.pt~"], "60 last.pt best.pt~", Compared::Whole),
            (vec!["0 last.pt best.pt~"], "60 last.pt", lacks("best.pt")),
            (vec!["0 last.pt best.pt~"], "60 last.pt~ best.pt~", Compared::Whole),
            // Some files are not written each time.
            (vec!["0 t.pt m_1.pt"], "60 t.pt~ m_2.pt", lacks("t.pt")),
            (vec!["0 t.pt m_1.pt", "60 t.pt~ m_2.pt"], "120 t.pt~ m_3.pt", Compared::Whole),
            (vec!["0 m_5.pt last.pt"], "60 last.pt", Compared::Whole),
            (vec!["0 m_5.pt last.pt"], "60 m_6.pt", lacks("last.pt")),
            // These numbers are no steps.
            (vec!["0 c_1.pt c_2.pt"], "60 c_1.pt c_2.pt~", lacks("c_2.pt")),
            (vec!["0 c_1.pt c_2.pt", "60 c_1.pt c_2.pt"], "120 c_1.pt c_2.pt~", lacks("c_2.pt")),
            // A step was committed twice, because the program has written it again.
            (vec!["0 m_20.pt", "9 m_20.pt"], "60 m_30.pt", Compared::Whole),
            (vec!["0 m_20.pt o.pt", "9 m_20.pt o.pt"], "60 m_30.pt o.pt~", lacks("o.pt")),
            // Texts that are written again in each save, and others.
            (vec!["0 m.pt s.json", "60 m.pt s.json"], "120 m.pt s.json~", lacks("s.json")),
            (vec!["0 m.pt s.json", "60 m.pt s.json"], "120 m.pt s.json", Compared::Whole),
            (vec!["0 m.pt s.json"], "60 m.pt s.json~", Compared::Whole),
            (vec!["0 m.pt s.json", "60 m.pt s.json~"], "120 m.pt s.json~", Compared::Whole),
            (vec!["0 m.pt s.json", "60 m.pt s.json@30"], "120 m.pt s.json~", Compared::Whole),
            (vec!["0 m.pt l.csv", "60 m.pt l.csv"], "120 m.pt l.csv~", Compared::Whole),
            // The program saves something else.
            (vec!["0 m_5.pt last.pt"], "60 on_exception.pt", Compared::Other),
            (vec!["0 m_5.pt o_5.pt"], "60 m_5.pt~ o_5.pt~ final.pt", Compared::Whole),
            // The optimizer followed late, or the program writes two files in turn.
            (vec!["1 m.pt", "8 m.pt~ o.pt"], "60 m.pt o.pt~", lacks("o.pt")),
            (vec!["1 a.pt", "20 a.pt~ b.pt"], "40 a.pt b.pt~", Compared::Whole),
        ] {
            let mut before = Vec::new();
            last.iter().for_each(|text| add(&mut before, save(start, text)));
            assert_eq!(compare(&before, &save(start, this)), expected, "{last:?} {this}");
        }
    }

    #[test]
    fn save_repeats_the_first_one_if_all_its_files_are_new() {
        let start = Instant::now();
        for (last, this, expected) in [
            (vec![], "60 last.pkl", false),
            (vec!["0 last.pkl"], "60 last.pkl", true),
            (vec!["0 a.pkl b.pkl"], "60 a.pkl b.pkl~", false),
            (vec!["0 a.pkl b.pkl"], "60 a.pkl b.pkl", true),
            (vec!["0 m_10.pkl o_10.pkl"], "60 m_20.pkl o_20.pkl", true),
            (vec!["0 m_10.pkl o_10.pkl"], "60 m_20.pkl", false),
            // One save does not show yet whether the program writes its texts each time.
            (vec!["0 m.pkl s.json"], "60 m.pkl s.json~", false),
            (vec!["0 m.pkl s.json"], "60 m.pkl s.json", true),
        ] {
            let mut before = Vec::new();
            last.iter().for_each(|text| add(&mut before, save(start, text)));
            assert_eq!(repeats(&before, &save(start, this)), expected, "{last:?} {this}");
        }
        let resumed = Roles { at: None, ..save(start, "0 last.pkl") };
        assert!(!repeats(&[resumed], &save(start, "60 last.pkl")));
    }

    #[test]
    fn save_is_compared_with_a_resumed_checkpoint_from_another_directory() {
        let mut resumed = Roles::default();
        for path in ["models/G_40.pth", "states/40.state"] {
            resumed.add(path, path, Some((0, 0)));
        }
        let mut last = Vec::new();
        add(&mut last, resumed);
        let start = Instant::now();
        let half = save(start, "0 run/models/G_50.pth");
        assert_eq!(compare(&last, &half), Compared::Lacks("states/40.state".to_owned()));
        let whole = save(start, "0 run/models/G_50.pth run/states/50.state");
        assert_eq!(compare(&last, &whole), Compared::Whole);
        add(&mut last, whole);
        assert_eq!(last.len(), 1, "the resumed one is no longer needed");
    }

    #[test]
    fn save_shape_has_no_numbers() {
        for (path, expected) in [
            ("epoch=3-val_loss=0.60.ckpt", "epoch=#-val_loss=#.ckpt"),
            ("epoch=12-val_loss=-1.5e-05.ckpt", "epoch=#-val_loss=#.ckpt"),
            ("weights.07-1.25.hdf5", "weights.#-#.hdf#"),
            ("step-5/model.pt", "step-#/model.pt"),
        ] {
            assert_eq!(shape(path), expected);
        }
    }
}
