//! The steps in the names of saves.

use super::{ancestors, name_of};
use muster_model::training::bearing::{SLOT_MAX, SaveNumber, name_hash};

/// A greater number in a name is a time or an ID, and no step. Programs can read all steps up to this one from JSON.
pub const STEP_MAX: u64 = 1 << 53;
/// The same for a number that no word calls a step.
const NUMBER_MAX: u64 = 1_000_000_000;
/// Extensions of checkpoint files that end in a digit, which is not the step.
const DIGIT_EXTENSIONS: [&str; 2] = ["h5", "hdf5"];
/// Words before the number of a part. Any other number that grows from save to save is a step.
const PARTS: [&str; 6] = ["rank", "shard", "part", "fold", "agent", "worker"];
/// Words before the number of a step, and those that only directories have.
const STEPS: [&str; 5] = ["step", "epoch", "iter", "iteration", "update"];
const STEP_DIRS: [&str; 2] = ["checkpoint", "ckpt"];

/// The innermost name on the path that a word calls a step, as the path up to it, and that step.
pub fn step_in_name(path: &str) -> Option<(&str, u64)> {
    ancestors(path).find_map(|above| {
        let has_word = name_of(above).contains(char::is_alphabetic);
        let number = number_of(above).filter(|number| *number <= STEP_MAX)?;
        (has_word && names_a_step(above, above.len() < path.len())).then_some((above, number))
    })
}

/// The innermost number on the path that may be a step: 500 in `model_500.pkl`, but no part of a date.
pub fn likely_step(path: &str) -> Option<u64> {
    // The name of a file can have several numbers beside a word, as in `model_12_0.98765.pt`.
    let has_word = stem_of(name_of(path)).is_some_and(|stem| stem.contains(char::is_alphabetic));
    let mut names =
        ancestors(path).filter(|above| (above.len() == path.len() && has_word) || !is_of_run(name_of(above)));
    names.find_map(number_of).filter(|number| *number < NUMBER_MAX)
}

/// Whether a directory is named after a run: by a date, or by Lightning's count of versions.
fn is_of_run(dir: &str) -> bool {
    let numbers = dir.split(|c: char| !c.is_ascii_digit()).filter(|number| !number.is_empty());
    let is_date = numbers.count() > 1 && dir.chars().filter(char::is_ascii_digit).count() > 5;
    dir.starts_with("version") || is_date
}

/// The number of the save with this file, by which the state sees whether a program has started over.
pub fn save_number(file: &str) -> Option<SaveNumber> {
    let likely = step_in_name(file).map(|(_, step)| step).or_else(|| likely_step(file))?;
    let path = ancestors(file).find(|path| number_of(path) == Some(likely))?;
    let is_step = names_a_step(path, likely > SLOT_MAX && path.len() < file.len());
    Some(SaveNumber { number: likely, series: name_hash(&series_of(path)), is_step })
}

/// What the saves of one count have in common. A directory such as `seed-2` has its own count, but each run has
/// a new date or, with Lightning, a new `version_N` and a `-v1` after a name that exists.
fn series_of(path: &str) -> String {
    let letters =
        |text: &str| text.replace("-v", "").chars().filter(|c| c.is_alphabetic()).collect::<String>();
    let (above, name) = path.rsplit_once('/').unwrap_or(("", path));
    let dirs: Vec<String> =
        above.split('/').map(|dir| if is_of_run(dir) { letters(dir) } else { dir.to_owned() }).collect();
    format!("{}/{}{}", dirs.join("/"), letters(name), fold_of(path).unwrap_or(0))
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
pub fn names_a_step(path: &str, is_dir: bool) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn step_is_found_in_a_path() {
        for (path, named, likely) in [
            ("epoch=3-step=10.ckpt", Some(10), Some(10)),
            ("epoch=3-v1.ckpt", Some(3), Some(3)),
            ("checkpoint-500/model-00001-of-00004.safetensors", Some(500), Some(500)),
            ("step5_rank0.pt", Some(5), Some(5)),
            ("model_500.h5", None, Some(500)),
            ("model_7_0.25.pt", None, Some(7)),
            ("shard-3.pt", None, None),
            ("2026-12-01_10-20-56/last.pt", None, None),
            ("20261201_102056/20261201_102056.json", None, None),
            ("version_3/last.ckpt", None, None),
        ] {
            assert_eq!((step_in_name(path).map(|it| it.1), likely_step(path)), (named, likely), "{path}");
        }
    }

    #[test]
    fn save_number_has_one_series_for_all_runs() {
        let series = |path| save_number(path).unwrap().series;
        assert_eq!(series("version_0/epoch=3.ckpt"), series("version_1/epoch=0-v1.ckpt"));
        assert_ne!(series("seed-1/epoch=3.ckpt"), series("seed-2/epoch=3.ckpt"));
    }
}
