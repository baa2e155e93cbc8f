//! What the name of a file in the folder tells: whether it belongs to a save, its role there, and its step.

use super::scan::{ancestors, name_of};
use crate::watch::group::is_best;
use crate::watch::names::{Pattern, STEP_MAX, is_log, is_temporary_inside, is_text, number_of, tells_step};
use crate::watch::roles::shape;

/// Extensions of trajectories, and of other files that a running program keeps open.
const LOGS: [&str; 11] =
    ["xtc", "trr", "edr", "tng", "xvg", "dcd", "lammpstrj", "lock", "pid", "wandb", "pyc"];
const LOG_STEMS: [&str; 4] = ["log", "stdout", "stderr", "lock"];
/// Directories that never have a save. Many programs save below `runs` or `logs`.
const LOG_DIRS: [&str; 2] = ["wandb", "__pycache__"];
const IMAGES: [&str; 6] = ["png", "jpg", "jpeg", "svg", "html", "md"];
/// A greater number that no word calls a step is a time or an ID.
const NUMBER_MAX: u64 = 1_000_000_000;
/// Words that count saves with a number right after them, as in `ep5.pkl`.
const COUNTERS: [&str; 10] =
    ["e", "ep", "it", "ckpt", "chk", "checkpoint", "save", "snapshot", "gen", "round"];
/// A word of at least this many hexadecimal digits is a hash.
const HASH_MIN: usize = 16;

/// What a file is for its program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// A change is a save.
    Data,
    /// A change is a save only in a program that does not save other files again and again.
    Text,
    /// It can be a part of each save, but is none by itself.
    Companion,
    /// A save does not need it.
    Description,
    /// It is about to get another name.
    Temporary,
    /// The program writes it at any time.
    Log,
}

/// The rules for names, with the pattern of `checkpoint.watch` if there is one.
#[derive(Debug)]
pub struct Naming {
    watch: Option<Pattern>,
    any: Pattern,
}

impl Naming {
    /// `dir`: the folder as the job names it. The pattern may begin with it.
    pub fn new(watch: Option<&str>, dir: &str) -> Result<Self, globset::Error> {
        let below = watch.map(|watch| {
            let watch = watch.trim_start_matches("./");
            watch.strip_prefix(dir).and_then(|rest| rest.strip_prefix('/')).unwrap_or(watch)
        });
        Ok(Self { watch: below.map(Pattern::new).transpose()?, any: Pattern::new("*")? })
    }

    pub fn has_watch(&self) -> bool {
        self.watch.is_some()
    }

    pub fn class(&self, path: &str, is_link: bool) -> Class {
        let is_named = |watch: &Pattern| !watch.is_open() && watch.is_match(path);
        let name = name_of(path).to_ascii_lowercase();
        let (stem, extension) = name.rsplit_once('.').unwrap_or((&name, ""));
        // `tempfile` of Python and of Rust.
        let is_random =
            name.trim_start_matches('.').starts_with("tmp") && name.rfind('.').is_none_or(|at| at == 0);
        if !is_link && self.watch.as_ref().is_some_and(is_named) {
            Class::Data
        } else if (is_log(path) && !is_link)
            || LOGS.contains(&extension)
            || LOG_STEMS.contains(&if extension == "txt" { stem } else { name.as_str() })
            || name.starts_with(".nfs")
            || path.split('/').any(|name| LOG_DIRS.contains(&name))
        {
            Class::Log
        } else if is_temporary_inside(path) || is_random {
            Class::Temporary
        } else if self.any.is_description(path) || IMAGES.contains(&extension) || name.starts_with('#') {
            Class::Description
        } else if is_link || self.watch.as_ref().is_some_and(|watch| !watch.is_watched(path)) {
            Class::Companion
        } else if is_text(path) || is_database(path) {
            Class::Text
        } else {
            Class::Data
        }
    }
}

/// Whether the program may keep the file open and change it at any time, as trackers of experiments do.
pub fn is_database(path: &str) -> bool {
    let name = ["-wal", "-shm", "-journal"].iter().find_map(|end| path.strip_suffix(end)).unwrap_or(path);
    [".db", ".sqlite", ".sqlite3"].iter().any(|end| name.ends_with(end))
}

/// The path without numbers and hashes, which is the same in each save.
pub fn role_of(path: &str) -> String {
    let is_hash =
        |word: &str| word.len() >= HASH_MIN && word.bytes().all(|c| c.is_ascii_hexdigit() || c == b'-');
    let mut plain = String::with_capacity(path.len());
    for piece in path.split_inclusive(['/', '.', '_']) {
        let word = piece.trim_end_matches(['/', '.', '_']);
        plain.push_str(if is_hash(word) { "0" } else { word });
        plain.push_str(&piece[word.len()..]);
    }
    shape(&plain)
}

/// Whether the program writes this file only if its model has become better.
pub fn is_occasional(path: &str) -> bool {
    path.split('/').any(is_best)
}

/// The innermost name on the path that a word calls a step, as the path up to it, and that step.
pub fn told_step(path: &str) -> Option<(&str, u64)> {
    ancestors(path).find_map(|above| {
        let has_word = name_of(above).contains(char::is_alphabetic);
        let number = number_of(above).filter(|number| *number <= STEP_MAX)?;
        (has_word && tells_step(above, above.len() < path.len())).then_some((above, number))
    })
}

/// The innermost number on the path that may be a step: 500 in `model_500.pkl`, but not 50 in `resnet50.pt`.
pub fn likely_step(path: &str) -> Option<u64> {
    ancestors(path).find_map(|above| {
        let number = number_of(above).filter(|number| *number < NUMBER_MAX)?;
        let mut words = name_of(above).split(|c: char| !c.is_alphanumeric());
        let is_step = |word: &str| {
            let digits = word.trim_start_matches(char::is_alphabetic);
            let letters = word[..word.len() - digits.len()].to_ascii_lowercase();
            digits.parse() == Ok(number) && (letters.is_empty() || COUNTERS.contains(&letters.as_str()))
        };
        words.any(is_step).then_some(number)
    })
}

/// The number in a path such as `net7.pt`, if it is greater than in the `earlier` paths of the same role.
/// Without such paths, only 0 and 1 begin a count.
pub fn rising_step<'a>(path: &str, earlier: impl Iterator<Item = &'a String>) -> Option<u64> {
    let number_in = |path: &str| ancestors(path).find_map(number_of).filter(|number| *number < NUMBER_MAX);
    let number = number_in(path)?;
    let role = role_of(path);
    let before = earlier.filter(|other| role_of(other) == role).filter_map(|other| number_in(other)).max();
    before.map_or(number <= 1, |before| number > before).then_some(number)
}

/// Whether the name calls the file the part of the first of several ranks.
pub fn is_first_part(path: &str) -> bool {
    let path = path.to_ascii_lowercase();
    let is_first = |(at, word): (usize, &str)| {
        let number = path[at + word.len()..].trim_start_matches(['-', '_', '=']);
        let rest = number.trim_start_matches('0');
        // DeepSpeed calls the one file of a model that is not split `mp_rank_00_model_states.pt`.
        rest.len() < number.len()
            && !rest.starts_with(|c: char| c.is_ascii_digit())
            && !path[..at].ends_with("mp_")
    };
    path.match_indices("rank").any(is_first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_names_tell_saves_from_logs() {
        let plain = Naming::new(None, "out").unwrap();
        let watched = Naming::new(Some("out/*.csv"), "out").unwrap();
        for (path, class, with_watch) in [
            ("runs/train/weights/last.pt", Class::Data, Class::Companion),
            ("runs/events.out.tfevents.17.host", Class::Log, Class::Log),
            ("state.csv", Class::Log, Class::Data),
            ("md.xtc", Class::Log, Class::Log),
            ("step-5/.metadata", Class::Data, Class::Companion),
            ("step-5/.tmpAb12Cd", Class::Temporary, Class::Temporary),
            ("state.json", Class::Text, Class::Companion),
            ("hparams.yaml", Class::Description, Class::Description),
        ] {
            assert_eq!((plain.class(path, false), watched.class(path, false)), (class, with_watch), "{path}");
        }
    }

    #[test]
    fn folder_names_tell_steps_from_other_numbers() {
        assert_eq!(told_step("version_3/epoch=1-step=20.ckpt").map(|it| it.1), Some(20));
        assert_eq!(told_step("checkpoint-40/rng_state_1.pth"), Some(("checkpoint-40", 40)));
        assert_eq!(told_step("42/model.pt"), None);
        assert_eq!(likely_step("500/state/data"), Some(500));
        assert_eq!(likely_step("resnet50.pt"), None);
        assert_eq!(likely_step("ep5.pkl"), Some(5));
        let earlier = ["net7.pt".to_owned(), "resnet50.pt".to_owned()];
        for (path, step) in
            [("net8.pt", Some(8)), ("w1.pt", Some(1)), ("resnet50.pt", None), ("vgg16.pt", None)]
        {
            assert_eq!(rising_step(path, earlier.iter()), step, "{path}");
        }
        assert_eq!(likely_step("model_1700000000.pt"), None);
        assert_eq!(role_of("7/d/0123456789abcdef0123"), role_of("9/d/fedcba9876543210fedc"));
        assert!(is_first_part("step-5/rank0.pt") && !is_first_part("rank01.pt"));
        assert!(!is_first_part("mp_rank_00_model_states.pt"));
    }
}
