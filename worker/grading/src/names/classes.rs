//! Classes and roles of files.

use super::name_of;

const LOGS: [&str; 7] = ["log", "out", "err", "lock", "pid", "wandb", "pyc"];
const LOG_STEMS: [&str; 4] = ["log", "stdout", "stderr", "lock"];
/// Directories that never have a save. Many programs save below `runs` or `logs`.
const LOG_DIRS: [&str; 2] = ["wandb", "__pycache__"];
const TABLES: [&str; 3] = ["csv", "tsv", "jsonl"];
/// Words in the paths of tables that report on a training. Other tables may be the work itself.
const REPORTS: [&str; 9] =
    ["log", "logs", "metrics", "loss", "losses", "history", "progress", "monitor", "events"];
const TRAJECTORIES: [&str; 7] = ["xtc", "trr", "edr", "tng", "xvg", "dcd", "lammpstrj"];
const DATABASES: [&str; 5] = ["db", "sqlite", "sqlite3", "duckdb", "mdb"];
/// What SQLite and DuckDB add to the name of a database for the files beside it.
const DATABASE_SCRATCH: [&str; 4] = ["-wal", "-shm", "-journal", ".wal"];
const TEXTS: [&str; 6] = ["json", "yaml", "yml", "toml", "ini", "txt"];
/// Extensions of pictures and code, and last words of names that describe a model or a run.
const ILLUSTRATIONS: [&str; 8] = ["md", "py", "sh", "html", "svg", "png", "jpg", "jpeg"];
const DESCRIPTIONS: [&str; 11] = [
    "config",
    "args",
    "hparams",
    "hyperparameters",
    "options",
    "settings",
    "tokenizer",
    "vocab",
    "readme",
    "requirements",
    "info",
];
/// Ends of names that programs give to what they are writing.
pub(super) const TEMPORARY: [&str; 7] = [".tmp", ".temp", "_tmp", "_temp", ".part", ".partial", "~"];
/// Extensions that programs use for saves, and hardly for the data that they download.
const SAVES: [&str; 11] =
    ["pt", "pth", "ckpt", "safetensors", "keras", "chk", "cpt", "distcp", "msgpack", "joblib", "ubj"];
const SAVE_WORDS: [&str; 6] = ["checkpoint", "ckpt", "model", "weights", "state", "snapshot"];
/// Words in the names of what a model has computed.
const RESULT_WORDS: [&str; 3] = ["predictions", "preds", "logits"];
/// Words in the names of results that are written one by one.
const ITEM_WORDS: [&str; 9] = ["part", "shard", "chunk", "batch", "sample", "item", "img", "image", "frame"];
/// Words before the number of a rank.
const RANK_WORDS: [&str; 4] = ["rank", "shard", "worker", "node"];
/// A word of at least this many hexadecimal digits is a hash.
const HASH_MIN: usize = 16;

/// What a file probably is for its program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileClass {
    /// A part of a save.
    Data,
    /// A save of a program without data, and otherwise an addition to one.
    Text,
    /// No save needs it.
    Description,
    /// The program writes it at any time, and never reads it.
    Log,
    /// A table or trajectory that grows beside the saves.
    Report,
    /// A table that may be the work itself.
    Rows,
    Database,
}

impl FileClass {
    #[must_use]
    pub fn of(path: &str) -> Self {
        let path = path.to_ascii_lowercase();
        let name = name_of(&path);
        let base = DATABASE_SCRATCH.iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name);
        let extension = extension_of(base);
        if is_log(&path) {
            Self::Log
        } else if TABLES.contains(&extension) {
            if words(&path).any(|word| REPORTS.contains(&word)) { Self::Report } else { Self::Rows }
        } else if TRAJECTORIES.contains(&extension) {
            Self::Report
        } else if DATABASES.contains(&extension) {
            Self::Database
        } else if ILLUSTRATIONS.contains(&extension) || is_description(name) {
            Self::Description
        } else if TEXTS.contains(&extension) {
            Self::Text
        } else {
            Self::Data
        }
    }

    /// Whether such a file changes at any time, so that no save waits for it.
    #[must_use]
    pub fn is_busy(self) -> bool {
        self.only_grows() || self == Self::Database
    }

    /// Whether its beginning stays as it is while the program writes more.
    #[must_use]
    pub fn only_grows(self) -> bool {
        matches!(self, Self::Log | Self::Report | Self::Rows)
    }
}

pub fn extension_of(name: &str) -> &str {
    name.rsplit_once('.').map_or("", |(_, extension)| extension)
}

fn words(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty())
}

fn is_log(path: &str) -> bool {
    let name = name_of(path);
    LOGS.contains(&extension_of(name))
        || LOG_STEMS.contains(&name.strip_suffix(".txt").unwrap_or(name))
        || name.starts_with("events.out.tfevents")
        || name.starts_with(".nfs")
        || path.split('/').any(|name| LOG_DIRS.contains(&name))
}

/// GROMACS calls its backups `#NAME.1#`.
fn is_description(name: &str) -> bool {
    let stem = name.split('.').next().unwrap_or_default();
    name.starts_with('#') || words(stem).next_back().is_some_and(|word| DESCRIPTIONS.contains(&word))
}

/// Whether the file consists of lines, each of which is a row.
pub fn is_table(path: &str) -> bool {
    TABLES.contains(&extension_of(&name_of(path).to_ascii_lowercase()))
}

/// Whether a database creates and removes this file as it goes.
pub fn is_scratch_of_database(path: &str) -> bool {
    DATABASE_SCRATCH.iter().any(|end| path.ends_with(end))
}

pub(super) fn has_tmp(name: &str) -> bool {
    name.split(|c: char| !c.is_alphanumeric()).any(|word| word == "tmp")
}

/// Whether a file has a temporary name, or is in a directory that has one. A dot at the beginning does not
/// count: `torch.distributed.checkpoint` needs its `.metadata`.
pub fn is_temporary(path: &str) -> bool {
    let name = name_of(path).trim_start_matches('.');
    // `tempfile` of Python and of Rust.
    let is_random = name.starts_with("tmp") && !name.contains('.');
    is_random || path.split('/').any(|name| has_tmp(name) || TEMPORARY.iter().any(|end| name.ends_with(*end)))
}

/// Whether the name is so typical of a save that a user should hear of it in the wrong place.
pub fn is_usual_save(path: &str) -> bool {
    let path = path.to_ascii_lowercase();
    let is_named =
        SAVES.contains(&extension_of(&path)) || words(&path).any(|word| SAVE_WORDS.contains(&word));
    is_named && FileClass::of(&path) == FileClass::Data
}

/// Whether the name is typical of the save from which a program resumes.
pub(crate) fn is_resume_point(path: &str) -> bool {
    let name = name_of(path).to_ascii_lowercase();
    is_usual_save(path) && !is_called_best(&name) && !RESULT_WORDS.iter().any(|word| name.contains(word))
}

/// Whether the name of a numbered file calls it one of many results.
pub(crate) fn is_called_item(name: &str) -> bool {
    ITEM_WORDS.iter().any(|word| name.contains(word))
}

/// Whether the name suggests that the program writes this file only if its model has become better.
pub fn is_called_best(path: &str) -> bool {
    words(path).any(|word| word.eq_ignore_ascii_case("best"))
}

/// Whether the name calls the file the part of the first of several ranks.
pub fn is_first_part(path: &str) -> bool {
    let path = path.to_ascii_lowercase();
    let mut found = RANK_WORDS.iter().flat_map(|word| path.match_indices(word));
    found.any(|(at, word)| {
        let number = path[at + word.len()..].trim_start_matches(['-', '_', '=']);
        let rest = number.trim_start_matches('0');
        // DeepSpeed calls the one file of a model that is not split `mp_rank_00_model_states.pt`.
        rest.len() < number.len()
            && !rest.starts_with(|c: char| c.is_ascii_digit())
            && !path[..at].ends_with("mp_")
    })
}

/// The path with `#` for each number and hash, which is the same in each save. The workers of a gang compare it.
pub fn role_of(path: &str) -> String {
    let mut role = String::with_capacity(path.len());
    for piece in path.split_inclusive(['/', '.', '_']) {
        let word = piece.trim_end_matches(['/', '.', '_']);
        let is_hash = word.len() >= HASH_MIN && word.bytes().all(|c| c.is_ascii_hexdigit() || c == b'-');
        let plain = if is_hash { "0" } else { word };
        plain.chars().chain(piece[word.len()..].chars()).for_each(|c| add_to_role(&mut role, c));
    }
    role
}

/// A number can have a sign, a fraction and an exponent.
fn add_to_role(role: &mut String, c: char) {
    if !c.is_ascii_digit() {
        return role.push(c);
    }
    let begun =
        [("#", ""), ("#.", ""), ("#e-", ""), ("=-", "=")].into_iter().find(|(end, _)| role.ends_with(end));
    if let Some((end, rest)) = begun {
        role.truncate(role.len() - end.len());
        role.push_str(rest);
    }
    role.push('#');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_class_follows_from_the_name() {
        use FileClass::*;
        for (path, class) in [
            ("step-5/model.pt", Data),
            ("runs/a/.metadata", Data),
            ("frames.h5", Data),
            ("state.json", Text),
            ("generation_config.json", Description),
            ("run_info.json", Description),
            ("sample_5.PNG", Description),
            ("train.log", Log),
            ("wandb/run/files.bin", Log),
            ("version_0/metrics.csv", Report),
            ("md.xtc", Report),
            ("predictions.jsonl", Rows),
            ("study.db-journal", Database),
        ] {
            assert_eq!(FileClass::of(path), class, "{path}");
        }
    }

    #[test]
    fn role_is_the_same_in_each_save() {
        for (path, role) in [
            ("epoch=3-step=10.ckpt", "epoch=#-step=#.ckpt"),
            ("loss=-1.5e-05.pt", "loss=#.pt"),
            ("d/0123456789abcdef0123", "d/#"),
        ] {
            assert_eq!(role_of(path), role);
        }
    }
}
