//! Finds the best checkpoint that a resumed one names: that of the `Trainer` of transformers, and that of
//! Lightning's `ModelCheckpoint`. A program that lacks it delivers its last model, and only logs that.

use muster_model::jobs::flaw::listed;
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

const TRAINER_STATE: &str = "trainer_state.json";
/// Both have the name near the beginning of their file, before the history or the tensors, bytes.
const READ_MAX: u64 = 16 << 20;
/// Maximum number of entries that are searched, and of files that are read.
const ENTRIES_MAX: usize = 10_000;
const FILES_MAX: usize = 4;

/// A best checkpoint that is not where the program will look for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Best {
    pub name: String,
    /// It is the resumed one, which has come back without its name. That only matters if it stays the best.
    pub is_resumed: bool,
}

impl Best {
    /// The best checkpoint that the `copies` of the resumed one name and lack. `root`: the attempt's directory.
    pub fn missing(copies: &[PathBuf], root: &Path) -> Option<Self> {
        let entries: Vec<walkdir::DirEntry> = copies.iter().flat_map(|copy| entries(copy)).collect();
        let states = entries.iter().filter(|it| is_state(it)).take(FILES_MAX);
        let (path, is_resumed) = states.filter_map(|state| named_in(state.path())).next()?;
        let name = Path::new(&path).file_name()?;
        // The directory of the last attempt may not be removed yet.
        let is_outside = Path::new(&path).is_absolute() && !Path::new(&path).starts_with(root.parent()?);
        let is_there =
            entries.iter().any(|it| it.file_name() == name) || (is_outside && Path::new(&path).exists());
        (!is_there).then(|| Self { name: shown(&path), is_resumed })
    }

    /// Whether the newest save in `dir` still names it, and `dir` lacks it.
    pub fn is_lacking_in(&self, dir: &Path) -> bool {
        let entries: Vec<walkdir::DirEntry> = entries(dir).collect();
        let states = entries.iter().filter(|it| is_state(it));
        let newest = states.max_by_key(|it| it.metadata().ok().and_then(|found| found.modified().ok()));
        newest.and_then(|state| named_in(state.path())).is_some_and(|(path, _)| shown(&path) == self.name)
            && entries.iter().all(|it| it.file_name() != self.name.as_str())
    }
}

fn shown(path: &str) -> String {
    listed(path.trim_end_matches('/').rsplit('/').take(1).map(str::to_owned))
}

fn entries(dir: &Path) -> impl Iterator<Item = walkdir::DirEntry> + use<> {
    walkdir::WalkDir::new(dir).follow_root_links(false).min_depth(1).into_iter().flatten().take(ENTRIES_MAX)
}

fn is_state(entry: &walkdir::DirEntry) -> bool {
    let is_of_lightning = entry.path().extension().is_some_and(|end| end == "ckpt");
    entry.file_type().is_file() && (entry.file_name() == TRAINER_STATE || is_of_lightning)
}

/// The path of the best checkpoint in this file, and whether that is the checkpoint of the file.
fn named_in(file: &Path) -> Option<(String, bool)> {
    let opened =
        std::fs::File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(file);
    let mut bytes = Vec::new();
    opened.ok()?.take(READ_MAX).read_to_end(&mut bytes).ok()?;
    if file.ends_with(TRAINER_STATE) { of_trainer(&bytes) } else { Some((of_lightning(&bytes)?, false)) }
}

fn after<'a>(bytes: &'a [u8], word: &str) -> Option<&'a [u8]> {
    let at = bytes.windows(word.len()).position(|window| window == word.as_bytes())?;
    Some(&bytes[at + word.len()..])
}

/// Python writes `NaN`, so the file as a whole may not be JSON.
fn of_trainer(bytes: &[u8]) -> Option<(String, bool)> {
    let value = |key: &str| {
        let rest = after(bytes, &format!("\"{key}\""))?.trim_ascii_start().strip_prefix(b":")?;
        serde_json::Deserializer::from_slice(rest).into_iter::<serde_json::Value>().next()?.ok()
    };
    let path = value("best_model_checkpoint")?.as_str()?.to_owned();
    let is_itself =
        value("global_step").is_some_and(|step| path.trim_end_matches('/').ends_with(&format!("-{step}")));
    Some((path, is_itself))
}

/// The archive begins with a pickle that is not compressed. In it, a value follows its key.
fn of_lightning(bytes: &[u8]) -> Option<String> {
    let value = |key: &str| match after(bytes, key)? {
        // The instructions that remember the key.
        [b'q', _, rest @ ..] | [b'r', _, _, _, _, rest @ ..] | [0x94, rest @ ..] => Some(rest),
        _ => None,
    };
    // Without a monitored metric, the score is `None`, and the best checkpoint is just the last one.
    value("best_model_score").filter(|score| !score.starts_with(b"N"))?;
    let text = match value("best_model_path")? {
        [b'X', a, b, c, d, rest @ ..] => rest.get(..u32::from_le_bytes([*a, *b, *c, *d]) as usize)?,
        [0x8C, length, rest @ ..] => rest.get(..usize::from(*length))?,
        _ => return None,
    };
    String::from_utf8(text.to_vec()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn state(step: u64, best: &str) -> String {
        format!(
            "{{\"best_global_step\": 1, \"best_model_checkpoint\": {best}, \"global_step\": {step}, \"x\": NaN}}"
        )
    }

    #[test]
    fn best_checkpoint_of_the_trainer_is_missing_unless_it_has_come_back() {
        let top = tempfile::tempdir().unwrap();
        let (root, shared) = (top.path().join("attempts/2"), top.path().join("shared/checkpoint-5"));
        let resume = root.join("resume");
        for dir in [&resume, &shared] {
            fs::create_dir_all(dir).unwrap();
        }
        let missing = |best: &str| {
            fs::write(resume.join(TRAINER_STATE), state(20, best)).unwrap();
            Best::missing(std::slice::from_ref(&resume), &root)
        };
        let best = |name: &str, is_resumed| Best { name: name.to_owned(), is_resumed };
        assert_eq!(missing("\"/gone/checkpoint-10\""), Some(best("checkpoint-10", false)));
        assert_eq!(missing("\"out/checkpoint-20\""), Some(best("checkpoint-20", true)));
        assert_eq!([missing("null"), missing(&format!("\"{}\"", shared.display()))], [None, None]);

        let (saves, resumed) = (root.join("ckpt"), best("checkpoint-20", true));
        fs::create_dir_all(saves.join("checkpoint-30")).unwrap();
        for (named, is_lacking) in [("\"out/checkpoint-20\"", true), ("\"out/checkpoint-30\"", false)] {
            fs::write(saves.join("checkpoint-30").join(TRAINER_STATE), state(30, named)).unwrap();
            assert_eq!(resumed.is_lacking_in(&saves), is_lacking, "{named}");
        }
    }

    #[test]
    fn best_checkpoint_of_lightning_needs_a_score() {
        let pickle = |score: &[u8]| {
            [b"best_model_scoreq\x07", score, b"X\x0f\0\0\0best_model_pathr\0\x01\0\0X\x08\0\0\0a/b.ckptq"]
                .concat()
        };
        assert_eq!(of_lightning(&pickle(b"h\x03")).as_deref(), Some("a/b.ckpt"));
        assert_eq!([of_lightning(&pickle(b"N")), of_lightning(b"best_model_score")], [None, None]);
    }
}
