//! What the names and files of watched saves tell about a resume. `resuming` keeps it.

use super::names::{fold_of, number_of, tells_step};
use super::seen::Due;
use super::{resumed, torn};
use muster_model::training::bearing::{SLOT_MAX, SaveNumber, name_hash};
use std::path::Path;

/// The files of the resumed checkpoint `dir`, and whether their formats show their ends. Blocks.
pub(crate) fn ends_of(dir: &Path) -> Vec<(String, bool)> {
    let end = |(name, _): (String, u64)| {
        let has_end = torn::has_end(&dir.join(&name));
        (name, has_end)
    };
    resumed::names(dir).into_iter().map(end).collect()
}

/// The number of a save in `dir`.
pub(super) fn number_of_save(dir: &Path, due: &Due) -> Option<SaveNumber> {
    let number = due.number?;
    let path = due.paths.iter().filter(|path| number_of(path) == Some(number)).min()?;
    let is_step = tells_step(path, number > SLOT_MAX && dir.join(path).is_dir());
    Some(SaveNumber { number, series: name_hash(&series_of(path)), is_step })
}

/// The number of a save in a folder. `file`: its last file. `likely`: a number in its names that no word calls a
/// step. A program that starts over overwrites names that exist, so these count too.
pub(crate) fn number_in_folder(file: &str, likely: Option<u64>) -> Option<SaveNumber> {
    let mut paths = std::iter::once(file).chain(file.rmatch_indices('/').map(|(at, _)| &file[..at]));
    let told = |path: &str| {
        let number = number_of(path)?;
        let is_step = tells_step(path, number > SLOT_MAX && path.len() < file.len());
        (is_step || Some(number) == likely).then(|| SaveNumber {
            number,
            series: name_hash(&series_of(path)),
            is_step,
        })
    };
    paths.find_map(told)
}

/// What the saves of one count have in common. A directory such as `seed-2` has its own count, but each run has
/// a new date or, with Lightning, a new `version_N` and a `-v1` after a name that exists.
fn series_of(path: &str) -> String {
    let letters =
        |text: &str| text.replace("-v", "").chars().filter(|c| c.is_alphabetic()).collect::<String>();
    let (above, name) = path.rsplit_once('/').unwrap_or(("", path));
    let is_of_run =
        |dir: &str| dir.starts_with("version") || dir.chars().filter(char::is_ascii_digit).count() > 5;
    let dirs: Vec<String> =
        above.split('/').map(|dir| if is_of_run(dir) { letters(dir) } else { dir.to_owned() }).collect();
    format!("{}/{}{}", dirs.join("/"), letters(name), fold_of(path).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_of_a_save_in_a_folder_is_on_the_path_of_its_last_file() {
        let number = |file, likely| number_in_folder(file, likely).map(|it| (it.number, it.is_step));
        assert_eq!(number("checkpoint-40/rng_state_1.pth", None), Some((40, true)));
        assert_eq!(number("model_500.pkl", Some(500)), Some((500, false)));
        assert_eq!([number("resnet50.pt", None), number("", None)], [None, None]);
    }

    #[test]
    fn series_of_saves_outlasts_a_run_but_not_a_phase() {
        for (a, b, is_same) in [
            ("checkpoint-9000", "checkpoint-10", true),
            ("version_0/epoch=9-step=900.ckpt", "version_1/epoch=0-step=90-v1.ckpt", true),
            ("2026-01-02/step_9.pt", "2026-01-03/step_1.pt", true),
            ("pretrain-step-9.pt", "finetune-step-1.pt", false),
            ("seed-1/step_9.pt", "seed-2/step_1.pt", false),
            ("fold1_step9.pt", "fold2_step1.pt", false),
        ] {
            assert_eq!(series_of(a) == series_of(b), is_same, "{a} {b}");
        }
    }
}
