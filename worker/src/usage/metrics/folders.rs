//! The folders of TensorBoard that have each tag. `FOLDER/TAG` always names a curve. The plain tag does so until a
//! second folder has it, and then never again, whatever the order. No I/O.

use muster_documents::in_first_version;
use muster_model::jobs::flaw::listed;
use std::collections::BTreeMap;

/// The key with the folder of the tags of a line.
pub const FOLDER_KEY: &str = "$folder";
/// The key with a table of the tags of earlier attempts. Each has its folders as keys.
pub const EARLIER_KEY: &str = "$earlier";
const TAGS_MAX: usize = 1_024;
const FOLDERS_MAX: usize = 8;
/// A name with this many digits has a time.
const TIME_DIGITS: usize = 8;

#[derive(Debug)]
struct Folder {
    path: String,
    is_earlier: bool,
}

#[derive(Debug, Default)]
pub struct Folders(BTreeMap<String, Vec<Folder>>);

/// What a value of a folder means for its tag.
#[derive(Debug, PartialEq, Eq)]
pub enum Claim {
    Sole,
    /// Until now, the plain tag has meant this other folder.
    Second(String),
    Shared,
}

impl Folder {
    /// Lightning numbers its runs, and other writers name them by the time, so each attempt has a new folder.
    fn is_continued_by(&self, path: &str) -> bool {
        let is_time = |part: &str| part.bytes().filter(u8::is_ascii_digit).count() >= TIME_DIGITS;
        let is_same = |(old, new): (&str, &str)| {
            old == new
                || in_first_version(old) == in_first_version(new)
                || (self.is_earlier && is_time(old) && is_time(new))
        };
        self.path.split('/').count() == path.split('/').count()
            && self.path.split('/').zip(path.split('/')).all(is_same)
    }
}

/// The folder in `name`, if `name` is `FOLDER/TAG` for this tag and for any `version_N` of the folder `path`.
pub fn folder_in<'n>(name: &'n str, tag: &str, path: &str) -> Option<&'n str> {
    let stated = name.strip_suffix(tag)?.strip_suffix('/')?;
    let folder = Folder { path: stated.to_owned(), is_earlier: false };
    folder.is_continued_by(path).then_some(stated)
}

impl Folders {
    pub fn add(&mut self, tag: &str, path: &str, is_earlier: bool) -> Claim {
        if self.0.len() >= TAGS_MAX && !self.0.contains_key(tag) {
            return Claim::Shared;
        }
        let all = self.0.entry(tag.to_owned()).or_default();
        let folder = Folder { path: path.to_owned(), is_earlier };
        // An earlier attempt has already told its own folders apart.
        let same = all.iter().position(|old| old.path == path || (!is_earlier && old.is_continued_by(path)));
        match same {
            Some(at) => all[at] = folder,
            None if all.len() < FOLDERS_MAX => all.push(folder),
            None => {}
        }
        match all.as_slice() {
            [_] => Claim::Sole,
            [first, _] if same.is_none() => Claim::Second(first.path.clone()),
            _ => Claim::Shared,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this folder was the first with the tag.
    pub fn is_first(&self, tag: &str, path: &str) -> bool {
        self.0.get(tag).and_then(|all| all.first()).is_some_and(|first| first.path == path)
    }

    /// `FOLDER/TAG` for a tag that one folder has.
    pub fn full_name(&self, tag: &str) -> Option<String> {
        let [only] = self.0.get(tag)?.as_slice() else { return None };
        Some(format!("{}/{tag}", only.path))
    }

    /// The tags of several folders, each with the reason for users.
    pub fn withdrawn(&self) -> impl Iterator<Item = (String, String)> {
        self.0.iter().filter(|(_, all)| all.len() > 1).map(|(tag, all)| {
            let mut choices: Vec<String> =
                all.iter().map(|folder| format!("{}/{tag}", in_first_version(&folder.path))).collect();
            choices.sort();
            (
                tag.clone(),
                format!("several folders have this tag; name one of {}", listed(choices.into_iter())),
            )
        })
    }

    pub fn doc(&self) -> BTreeMap<String, Vec<String>> {
        self.0
            .iter()
            .map(|(tag, all)| (tag.clone(), all.iter().map(|it| it.path.clone()).collect()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tensorboard_folders_of_one_run_count_as_one() {
        for (first, is_earlier, second, is_one) in [
            ("logs/version_0", false, "logs/version_12", true),
            ("version_0/train", false, "version_1/eval", false),
            ("train", true, "eval", false),
            ("Dec31_07-08-03_a", true, "Dec31_09-00-00_b", true),
            ("Dec31_07-08-03_a", false, "Dec31_09-00-00_b", false),
        ] {
            let mut folders = Folders::default();
            folders.add("loss", first, is_earlier);
            let expected = if is_one { Claim::Sole } else { Claim::Second(first.to_owned()) };
            assert_eq!(folders.add("loss", second, false), expected, "{first} {second}");
        }
    }
}
