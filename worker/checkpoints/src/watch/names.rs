//! Finds watched checkpoints by their names: directories, or files if there are no directories.

use super::found::{Found, FoundFile};
use super::links;
use crate::listing::{Entry, Kind, Listing, Stamp};
use globset::{GlobBuilder, GlobMatcher};
use muster_model::artifacts::tree::times::Modified;
use std::collections::BTreeSet;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// The pattern for the checkpoint directory itself, and its path.
pub const WHOLE: &str = ".";
/// The checkpoint directory at the begin of a pattern.
const VARIABLES: [&str; 2] = ["$MUSTER_CHECKPOINT_DIR", "${MUSTER_CHECKPOINT_DIR}"];
/// Maximum depth below the checkpoint directory for a pattern with `**`.
const DEPTH_MAX: usize = 16;
/// Extensions of checkpoint files that end in a digit, which is not the step.
const DIGIT_EXTENSIONS: [&str; 2] = ["h5", "hdf5"];
/// Ends of names that programs give to what they are writing.
const TEMPORARY: [&str; 7] = [".tmp", ".temp", "_tmp", "_temp", ".part", ".partial", "~"];
/// Extensions of logs, and the begin of the names that TensorBoard gives to them. `*` leaves them
/// out, because programs write to them all the time.
const LOGS: [&str; 6] = ["log", "out", "err", "csv", "tsv", "jsonl"];
const EVENTS: &str = "events.out.tfevents";
/// Names of directories with logs, which `*` leaves out too.
const LOG_DIRS: [&str; 6] = ["runs", "logs", "tensorboard", "wandb", "mlruns", "__pycache__"];
/// Extensions of files that usually describe a checkpoint or show its results. For `*`, they are
/// one by themselves only if there are no others.
const TEXTS: [&str; 14] =
    ["json", "yaml", "yml", "toml", "ini", "txt", "md", "py", "sh", "html", "svg", "png", "jpg", "jpeg"];
/// Names of files that describe a model or a run. Programs write them before the first checkpoint.
const DESCRIPTIONS: [&str; 9] = [
    "args",
    "hparams",
    "hyperparameters",
    "options",
    "settings",
    "tokenizer",
    "vocab",
    "readme",
    "requirements",
];
/// The end of the names of other such files, as in `config.json` and `generation_config.json`.
const CONFIG: &str = "config";
/// Words before the number of a part. Any other number that grows from save to save is a step.
const PARTS: [&str; 6] = ["rank", "shard", "part", "fold", "agent", "worker"];
/// Words before the number of a step, and those that only directories have.
const STEPS: [&str; 5] = ["step", "epoch", "iter", "iteration", "update"];
const STEP_DIRS: [&str; 2] = ["checkpoint", "ckpt"];

/// The names of the watched checkpoints.
#[derive(Debug, Clone)]
pub struct Pattern {
    matcher: GlobMatcher,
    depth: usize,
}

impl Pattern {
    pub fn new(pattern: &str) -> Result<Self, globset::Error> {
        // No shell expands the variable, but what it means is clear.
        let below = VARIABLES.into_iter().find_map(|variable| pattern.strip_prefix(variable));
        let mut trimmed = below.unwrap_or(pattern).trim_matches('/');
        while let Some(rest) = trimmed.strip_prefix("./") {
            trimmed = rest.trim_start_matches('/');
        }
        let trimmed = if trimmed.is_empty() { WHOLE } else { trimmed };
        let glob = GlobBuilder::new(trimmed).literal_separator(true).build()?;
        let depth = if trimmed.contains("**") { DEPTH_MAX } else { trimmed.split('/').count() };
        Ok(Self { matcher: glob.compile_matcher(), depth })
    }

    /// The matching checkpoints below `dir`. Blocks.
    pub fn find(&self, dir: &Path) -> Vec<Found> {
        if self.is_whole() {
            return found_dir(dir, WHOLE.to_owned()).into_iter().collect();
        }
        let walk = walkdir::WalkDir::new(dir).min_depth(1).max_depth(self.depth).follow_links(false);
        let is_skipped = |entry: &walkdir::DirEntry| {
            let Some(name) = entry.file_name().to_str() else { return false };
            // `**` matches everything below a directory.
            let is_below = self.depth == DEPTH_MAX && entry.file_type().is_dir();
            let is_named = self.matcher.glob().glob().contains(name);
            links::is_own(name) || (is_below && self.is_temporary(name) && !is_named)
        };
        let (mut dirs, mut files) = (Vec::new(), Vec::new());
        for entry in walk.into_iter().filter_entry(|entry| !is_skipped(entry)).flatten() {
            let Some(path) = entry.path().strip_prefix(dir).ok().and_then(Path::to_str) else { continue };
            if !self.is_match(path) {
                continue;
            }
            if entry.file_type().is_dir() {
                dirs.push(path.to_owned());
            } else if entry.file_type().is_file()
                && let Ok(metadata) = entry.metadata()
            {
                files.push((path.to_owned(), metadata));
            }
        }
        // A file next to checkpoint directories is a log or a list.
        if !dirs.is_empty() {
            return outermost(&dirs).into_iter().filter_map(|path| found_dir(dir, path)).collect();
        }
        // Without other files, texts are checkpoints too, but descriptions never are.
        let has_data = files.iter().any(|(path, _)| !self.is_minor(path));
        let is_minor = |path: &str| if has_data { self.is_minor(path) } else { self.is_description(path) };
        if files.iter().all(|(path, _)| is_minor(path)) {
            return Vec::new();
        }
        let found = |(path, metadata): (String, Metadata)| {
            let is_minor = is_minor(&path);
            found_file(path, &metadata, is_minor)
        };
        files.into_iter().map(found).collect()
    }

    /// Whether the pattern selects this path, relative to the checkpoint directory.
    pub fn is_match(&self, path: &str) -> bool {
        self.matcher.is_match(path) && !self.is_temporary(path) && !(self.is_open() && is_log(path))
    }

    /// Whether the path is selected, or a directory above it.
    pub fn is_watched(&self, path: &str) -> bool {
        let mut above = path.match_indices('/').map(|(at, _)| &path[..at]);
        self.is_whole() || self.is_match(path) || above.any(|path| self.is_match(path))
    }

    /// Whether a file only describes a checkpoint.
    pub fn is_minor(&self, path: &str) -> bool {
        (self.is_open() && has_extension(path, &TEXTS)) || self.is_description(path)
    }

    /// Whether a file describes a model or a run, unless the pattern asks for its name.
    pub fn is_description(&self, path: &str) -> bool {
        let stem = name_of(path).split('.').next().unwrap_or_default().to_ascii_lowercase();
        let is_named = self.name().to_ascii_lowercase().contains(&stem);
        !is_named && (stem.ends_with(CONFIG) || DESCRIPTIONS.contains(&stem.as_str()))
    }

    /// Whether the whole checkpoint directory is one checkpoint.
    pub fn is_whole(&self) -> bool {
        self.matcher.glob().glob() == WHOLE
    }

    /// Whether the pattern is a name and no glob, so that it selects one path at most.
    pub fn is_single(&self) -> bool {
        !self.is_whole() && !self.matcher.glob().glob().contains(['*', '?', '[', '{'])
    }

    /// Whether the pattern selects all names.
    pub fn is_open(&self) -> bool {
        self.name().chars().all(|c| c == '*')
    }

    /// Whether a program is still writing the checkpoint, unless the pattern asks for such names.
    fn is_temporary(&self, path: &str) -> bool {
        let (name, named) = (name_of(path), self.name());
        let ends = |end: &&str| name.ends_with(*end) && !named.ends_with(*end);
        (name.starts_with('.') && !named.starts_with('.'))
            || TEMPORARY.iter().any(ends)
            || has_tmp(name) && !has_tmp(named)
    }

    /// The last part of the pattern.
    fn name(&self) -> &str {
        name_of(self.matcher.glob().glob())
    }
}

fn name_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

fn has_tmp(name: &str) -> bool {
    name.split(|c: char| !c.is_alphanumeric()).any(|word| word == "tmp")
}

/// Whether a file inside a checkpoint has a temporary name, or is in a directory that has one.
/// Names that begin with a dot are not temporary there: `torch.distributed.checkpoint` needs its
/// `.metadata`.
pub fn is_temporary_inside(path: &str) -> bool {
    path.split('/').any(|name| has_tmp(name) || TEMPORARY.iter().any(|end| name.ends_with(*end)))
}

fn has_extension(path: &str, extensions: &[&str]) -> bool {
    let extension = name_of(path).rsplit_once('.').map(|(_, end)| end.to_ascii_lowercase());
    extension.is_some_and(|end| extensions.contains(&end.as_str()))
}

/// Whether the size of a file tells nothing, because it is a text.
pub fn is_text(path: &str) -> bool {
    has_extension(path, &TEXTS) || is_log(path)
}

pub fn is_log(path: &str) -> bool {
    let name = name_of(path);
    has_extension(path, &LOGS) || name.starts_with(EVENTS) || LOG_DIRS.contains(&name)
}

/// The directories that are checkpoints, of all that match a pattern with `**`: not those inside
/// others, nor those without a number that contain numbered ones.
fn outermost(dirs: &[String]) -> Vec<String> {
    let above = |path: &str| -> Vec<String> {
        path.match_indices('/').map(|(at, _)| path[..at].to_owned()).collect()
    };
    let numbered = dirs.iter().filter(|path| number_of(path).is_some());
    let mut containers: BTreeSet<String> = numbered.flat_map(|path| above(path)).collect();
    containers.retain(|path| number_of(path).is_none());
    let all: BTreeSet<&String> = dirs.iter().filter(|path| !containers.contains(*path)).collect();
    let is_outermost = |path: &&&String| !above(path).iter().any(|above| all.contains(above));
    all.iter().filter(is_outermost).map(|path| (*path).clone()).collect()
}

/// A directory that matches. `None` if it is empty, because the program has only begun to save. It
/// has no entries if it cannot be listed, because the program removes files from it.
fn found_dir(dir: &Path, path: String) -> Option<Found> {
    let (entries, modified) = match Listing::of(dir, Path::new(&path)) {
        Ok(listing) if listing.entries.iter().all(|entry| matches!(entry.kind, Kind::Dir { .. })) => {
            return None;
        }
        Ok(listing) => {
            let modified = listing.files().map(|(_, _, stamp)| stamp.modified).max().unwrap_or_default();
            (listing.entries, modified)
        }
        Err(error) => {
            tracing::debug!(path, %error, "cannot read a watched checkpoint yet");
            (Vec::new(), Modified::default())
        }
    };
    Some(Found { number: number_of(&path), path, entries, modified, file: None })
}

/// A file that matches. The entry is that of its [`Listing`], which would take much longer for
/// thousands of files.
fn found_file(path: String, found: &Metadata, is_minor: bool) -> Found {
    let modified = (found.mtime(), u32::try_from(found.mtime_nsec()).unwrap_or(0));
    let stamp = Stamp { dev: found.dev(), ino: found.ino(), size: found.size(), modified };
    let kind = Kind::File { mode: found.mode() & 0o777, stamp };
    let entries = vec![Entry { path: name_of(&path).to_owned(), kind }];
    let file = FoundFile { created: found.created().ok().and_then(since_1970), is_minor };
    Found { number: number_of(&path), path, entries, modified, file: Some(file) }
}

/// The time as file systems count it.
pub fn since_1970(time: SystemTime) -> Option<Modified> {
    let since = time.duration_since(UNIX_EPOCH).ok()?;
    Some((i64::try_from(since.as_secs()).ok()?, since.subsec_nanos()))
}

/// The step in a name: the number after `step`, else the last one before the extension. 500 for
/// `out/checkpoint-500`, 10 for `epoch=3-step=10.ckpt`. A name without an extension needs the
/// number at its end. The number of a part is not the step.
pub fn number_of(path: &str) -> Option<u64> {
    number_in(&without_part(name_of(path)))
}

/// The number after a word such as `shard`, if the name has no other. Some programs mean the step
/// with it, as in `shard-500.pkl`, and most a part, as in `shard-0.pt` and `shard-1.pt`.
pub fn part_of(path: &str) -> Option<u64> {
    let name = name_of(path);
    let is_part = without_total(name).is_none() && without_part(name) != name;
    if is_part && number_of(path).is_none() { number_in(name) } else { None }
}

/// The number after the word `fold`. No file replaces that of another fold.
pub fn fold_of(path: &str) -> Option<u64> {
    let name = name_of(path).to_ascii_lowercase();
    let (before, after) = name.rsplit_once("fold")?;
    let number = after.trim_start_matches(['-', '_', '=']).split(|c: char| !c.is_ascii_digit()).next()?;
    // The number in `alphafold_500.pt` is a step.
    number.parse().ok().filter(|_| !before.ends_with(|c: char| c.is_ascii_alphabetic()))
}

/// Whether the name states that its number is a step, as `step-500.pt` does. The 50 in
/// `resnet50.pt` never changes. Directories such as `checkpoint-500` and `500` are named after
/// steps too.
pub fn tells_step(path: &str, is_dir: bool) -> bool {
    let name = without_part(name_of(path));
    let Some(stem) = stem_of(&name) else { return false };
    if after_step(stem).is_some() {
        return true;
    }
    let Some((at, _)) = last_integer(stem) else { return false };
    let word = stem[..at].trim_end_matches(|c: char| !c.is_alphanumeric()).to_ascii_lowercase();
    let ends = |end: &&str| word.ends_with(*end);
    STEPS.iter().any(ends) || is_dir && (word.is_empty() || STEP_DIRS.iter().any(ends))
}

fn number_in(name: &str) -> Option<u64> {
    let stem = stem_of(name)?;
    after_step(stem).or_else(|| last_integer(stem).map(|(_, number)| number))
}

/// The part of a name that can have the step.
fn stem_of(name: &str) -> Option<&str> {
    let is_extension = |end: &str| {
        let is_word = !end.is_empty() && end.chars().all(|c| c.is_ascii_alphabetic());
        is_word || DIGIT_EXTENSIONS.contains(&end)
    };
    match name.rsplit_once('.') {
        // Lightning adds `-v1` to a name that exists.
        Some((stem, end)) if is_extension(end) => match stem.rsplit_once("-v") {
            Some((first, version)) if version.parse::<u64>().is_ok() => Some(first),
            _ => Some(stem),
        },
        _ if name.ends_with(|c: char| c.is_ascii_digit()) => Some(name),
        _ => None,
    }
}

/// The number after the word `step`.
fn after_step(stem: &str) -> Option<u64> {
    let at = stem.to_ascii_lowercase().rfind("step")?;
    let rest = stem[at + "step".len()..].trim_start_matches(['s', '=', '-', '_']);
    let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    rest[..digits].parse().ok()
}

/// The name without the number of a part: `model.safetensors` for
/// `model-00001-of-00004.safetensors`, and `step5_.pt` for `step5_rank0.pt`.
fn without_part(name: &str) -> String {
    let is_digit = |c: char| c.is_ascii_digit();
    if let Some(rest) = without_total(name) {
        return rest;
    }
    for word in PARTS {
        let Some(at) = name.to_ascii_lowercase().rfind(word) else { continue };
        let number = name[at + word.len()..].trim_start_matches(['-', '_', '=']);
        let rest = number.trim_start_matches(is_digit);
        if rest.len() < number.len() && !name[..at].ends_with(|c: char| c.is_ascii_alphabetic()) {
            return format!("{}{rest}", &name[..at]);
        }
    }
    name.to_owned()
}

/// The same for names that also have the number of all parts. `None` for others.
fn without_total(name: &str) -> Option<String> {
    let is_digit = |c: char| c.is_ascii_digit();
    let (before, after) = name.split_once("-of-")?;
    let (first, last) = (before.trim_end_matches(is_digit), after.trim_start_matches(is_digit));
    let has_numbers = first.len() < before.len() && last.len() < after.len();
    has_numbers.then(|| format!("{}{last}", first.trim_end_matches(['-', '_', '.'])))
}

/// The last number of a text that is not a part of a decimal one, such as a loss, and its place.
fn last_integer(text: &str) -> Option<(usize, u64)> {
    let bytes = text.as_bytes();
    let is_digit = |at: usize| bytes.get(at).is_some_and(u8::is_ascii_digit);
    let mut end = bytes.len();
    while end > 0 {
        let start = (0..end).rev().take_while(|at| is_digit(*at)).last().unwrap_or(end);
        let is_fraction = start >= 2 && bytes[start - 1] == b'.' && is_digit(start - 2);
        let has_fraction = bytes.get(end) == Some(&b'.') && is_digit(end + 1);
        if start < end && !is_fraction && !has_fraction {
            return Some((start, text[start..end].parse().ok()?));
        }
        end = start.min(end - 1);
    }
    None
}

/// A greater number in a name is a time or an ID, and no step. Programs can read all steps up to
/// this one from JSON.
pub const STEP_MAX: u64 = 1 << 53;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watched_checkpoint_step_is_the_number_in_its_name() {
        for (path, number) in [
            ("checkpoint-500", Some(500)),
            ("run-7/step_0012", Some(12)),
            ("epoch=3-step=40", Some(40)),
            ("latest", None),
            ("12-final", None),
            ("99999999999999999999999", None),
            ("9", Some(9)),
            ("epoch=0-step=10.ckpt", Some(10)),
            ("epoch=0-step=10-v1.ckpt", Some(10)),
            ("step=20-epoch=1.ckpt", Some(20)),
            ("global_step300.pt", Some(300)),
            ("epoch=2-val_loss=0.55.ckpt", Some(2)),
            ("weights.07-1.25.hdf5", Some(7)),
            ("model.ckpt-100", Some(100)),
            ("last.ckpt", None),
            ("last-v1.ckpt", None),
            ("resnet50.pth", Some(50)),
            ("ckpt-5.index", Some(5)),
            ("ckpt-5.data-00000-of-00002", Some(5)),
            ("model-00001-of-00004.safetensors", None),
            ("step5_rank3.pt", Some(5)),
            ("rank_3", None),
            ("crank3.pt", Some(3)),
            ("shard-500.pkl", None),
        ] {
            assert_eq!(number_of(path), number, "{path}");
        }
    }

    #[test]
    fn watched_number_after_shard_can_be_a_step() {
        for (path, part) in [
            ("out/shard-500.pkl", Some(500)),
            ("rank_3", Some(3)),
            ("rank0_model.pt", Some(0)),
            ("step5_rank3.pt", None),
            ("model-00001-of-00004.safetensors", None),
            ("model_5.pt", None),
            ("last.pt", None),
        ] {
            assert_eq!(part_of(path), part, "{path}");
        }
    }

    #[test]
    fn watched_name_tells_whether_its_number_is_a_step() {
        for (path, is_dir, expected) in [
            ("step-500.pt", false, true),
            ("step5_rank3.pt", false, true),
            ("epoch=2-val_loss=0.55.ckpt", false, true),
            ("epoch3_resnet50.pt", false, false),
            ("resnet50.pt", false, false),
            ("model_500.pkl", false, false),
            ("checkpoint-500", true, true),
            ("checkpoint1.pkl", false, false),
            ("500", true, true),
            ("last.pt", false, false),
        ] {
            assert_eq!(tells_step(path, is_dir), expected, "{path}");
        }
    }

    #[test]
    fn watch_pattern_matches_checkpoints_at_its_depth() {
        let top = tempfile::tempdir().unwrap();
        // The last one has no files yet.
        for dir in
            ["checkpoint-1/sub", "out/checkpoint-2", "out/deep/checkpoint-3", "files", "checkpoint-6/sub"]
        {
            std::fs::create_dir_all(top.path().join(dir)).unwrap();
        }
        for file in [
            "checkpoint-1/sub/model",
            "out/checkpoint-2/model",
            "out/deep/checkpoint-3/model",
            "checkpoint-4",
            "files/step=10.ckpt",
            "files/step=20.ckpt",
            "files/.step=30.ckpt",
            "files/step=40.ckpt.tmp",
            "files/step=50.ckpt.part",
            "files/step=60.ckpt~",
            "files/step=65_temp",
            "files/step=70.orbax-checkpoint-tmp-17.ckpt",
            "files/last.ckpt",
            "files/log.txt",
        ] {
            std::fs::write(top.path().join(file), "a file").unwrap();
        }
        std::os::unix::fs::symlink("checkpoint-1", top.path().join("checkpoint-5")).unwrap();
        for (pattern, names) in [
            ("checkpoint-*", vec!["checkpoint-1"]),
            ("*/checkpoint-*", vec!["out/checkpoint-2"]),
            ("**/checkpoint-*", vec!["checkpoint-1", "out/checkpoint-2", "out/deep/checkpoint-3"]),
            ("nothing", vec![]),
            ("files/*.ckpt", vec!["files/last.ckpt", "files/step=10.ckpt", "files/step=20.ckpt"]),
            ("files/last*", vec!["files/last.ckpt"]),
            ("files/step*", vec!["files/step=10.ckpt", "files/step=20.ckpt"]),
            ("files/*.tmp", vec!["files/step=40.ckpt.tmp"]),
            ("files/*tmp-17*", vec!["files/step=70.orbax-checkpoint-tmp-17.ckpt"]),
            ("files/.*", vec!["files/.step=30.ckpt"]),
            ("files/*", vec!["files/last.ckpt", "files/log.txt", "files/step=10.ckpt", "files/step=20.ckpt"]),
            ("./files/last*", vec!["files/last.ckpt"]),
            ("$MUSTER_CHECKPOINT_DIR/files/last*", vec!["files/last.ckpt"]),
            ("${MUSTER_CHECKPOINT_DIR}", vec!["."]),
            (".", vec!["."]),
        ] {
            let found = Pattern::new(pattern).unwrap().find(top.path());
            let mut seen: Vec<_> = found.into_iter().map(|found| found.path).collect();
            seen.sort();
            assert_eq!(seen, names, "{pattern}");
        }
    }

    #[test]
    fn watched_temporary_names_inside_a_checkpoint_do_not_include_metadata() {
        for (path, expected) in [
            ("state.txt.tmp", true),
            ("5.orbax-checkpoint-tmp-17/weights", true),
            (".model.pt.part", true),
            (".metadata", false),
            ("temperature.pt", false),
        ] {
            assert_eq!(is_temporary_inside(path), expected, "{path}");
        }
    }

    #[test]
    fn watched_directory_is_no_checkpoint_inside_another_one() {
        for (dirs, expected) in [
            ("models training_states", "models training_states"),
            ("last last/unet last/vae", "last"),
            ("run run/step-5 run/step-5/global_step5 run/step-6", "run/step-5 run/step-6"),
        ] {
            let dirs: Vec<String> = dirs.split(' ').map(str::to_owned).collect();
            assert_eq!(outermost(&dirs).join(" "), expected);
        }
    }

    #[test]
    fn watched_file_has_the_entry_of_its_listing() {
        let top = tempfile::tempdir().unwrap();
        std::fs::create_dir(top.path().join("run")).unwrap();
        std::fs::write(top.path().join("run/model.pt"), "weights").unwrap();
        let found = Pattern::new("run/*.pt").unwrap().find(top.path());
        let listing = Listing::of(top.path(), Path::new("run/model.pt")).unwrap();
        assert_eq!(found[0].entries, listing.entries);
    }

    #[test]
    fn watch_pattern_for_all_names_leaves_out_logs_and_lone_descriptions() {
        let top = tempfile::tempdir().unwrap();
        let find = |pattern: &str, files: &str| {
            let dir = tempfile::tempdir_in(top.path()).unwrap();
            for file in files.split(' ') {
                let path = dir.path().join(file);
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, "x").unwrap();
            }
            let mark = |found: Found| match found.file {
                Some(file) if file.is_minor => format!("({})", found.path),
                _ => found.path,
            };
            let mut found: Vec<_> =
                Pattern::new(pattern).unwrap().find(dir.path()).into_iter().map(mark).collect();
            found.sort();
            found.join(" ")
        };
        for (pattern, files, expected) in [
            ("*", "model.pt optimizer.pt", "model.pt optimizer.pt"),
            ("*", "model.pt config.json train.log loss.csv runs/x", "(config.json) model.pt"),
            ("*", "state.json config.json", "(config.json) state.json"),
            ("*", "config.json args.pt", ""),
            ("*", "1000/model notes.txt logs/x", "1000"),
            ("*.pt", "config.pt", ""),
            ("*.pt", "config.pt model.pt", "(config.pt) model.pt"),
            ("config.*", "config.json", "config.json"),
            ("*.log", "state.log", "state.log"),
            (".", "model/a train.log", "."),
            ("**", "ckpt-5_temp/part ckpt-4.index", "ckpt-4.index"),
        ] {
            assert_eq!(find(pattern, files), expected, "{pattern}: {files}");
        }
        let empty = tempfile::tempdir().unwrap();
        assert!(Pattern::new(".").unwrap().find(empty.path()).is_empty());
    }
}
