//! `--keep PATH`: outputs that have only a path. Their names are made from it.

use crate::checks::names::{below_output_dir, path_fault};
use crate::file::OutputFile;
use std::collections::BTreeMap;

/// Maximum length of a name, without the number that makes it unique.
const NAME_CHARS: usize = 40;

/// The outputs for these paths, by their names.
///
/// # Errors
/// Why a path cannot be an output.
pub(crate) fn outputs(paths: &[String]) -> Result<BTreeMap<String, OutputFile>, String> {
    let mut all = BTreeMap::<String, OutputFile>::new();
    for typed in paths {
        let path = checked(typed)?;
        if all.values().any(|output| output.path == path) {
            continue;
        }
        let stem = name_of(&path);
        let mut name = stem.clone();
        let mut number = 1;
        while all.contains_key(&name) {
            number += 1;
            name = format!("{stem}-{number}");
        }
        all.insert(name, OutputFile { path, ..OutputFile::default() });
    }
    Ok(all)
}

/// The path without `./` and without a final slash.
fn checked(typed: &str) -> Result<String, String> {
    let parts: Vec<&str> =
        below_output_dir(typed).split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let path = parts.join("/");
    if typed.starts_with('/') || typed.starts_with("~/") || parts.contains(&"..") {
        Err(format!("{typed:?} is not in the directory in which the command starts; write a path below it"))
    } else if path.is_empty() {
        Err(format!("{typed:?} names no file or folder; name a result, as in `--keep model.pt`"))
    } else if path.contains(['*', '?']) {
        Err(format!("{typed:?} has a wildcard; repeat --keep for each file, or name their folder"))
    } else {
        path_fault(&path).map_or(Ok(path), Err)
    }
}

/// `model` for `out/model.pt`.
fn name_of(path: &str) -> String {
    let file = path.rsplit('/').next().unwrap_or_default().trim_start_matches('.');
    let stem = file.split('.').next().unwrap_or_default();
    let words = stem.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| !word.is_empty());
    let name: String = words.collect::<Vec<_>>().join("-").chars().take(NAME_CHARS).collect();
    if name.is_empty() { "result".to_owned() } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keep_waits_for_a_worker_that_knows_it() {
        let options = crate::RunOptions { keep: vec!["a".to_owned()], ..crate::RunOptions::default() };
        let job = options.job(crate::value::RunFile::Shell("x".to_owned())).unwrap();
        let spec = crate::check(&job, None).unwrap().spec;
        assert_eq!(spec.commons[0].constraints[0], muster_model::stored::constraints::WORKER_0_4);
    }

    #[test]
    fn keep_gives_each_path_its_own_valid_name() {
        let paths = ["./model.pt", "model.pt", "a/model.tar.gz", "out/", "my plot (1).png", "模型", ".state"];
        let all = outputs(&paths.map(str::to_owned)).unwrap();
        let found: Vec<_> = all.iter().map(|(name, output)| (name.as_str(), output.path.as_str())).collect();
        let expected = [
            ("model", "model.pt"),
            ("model-2", "a/model.tar.gz"),
            ("my-plot-1", "my plot (1).png"),
            ("out", "out"),
            ("result", "模型"),
            ("state", ".state"),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn keep_refuses_what_is_no_path_below_the_working_directory() {
        for path in ["", ".", "./", "/tmp/a", "~/a", "a/../../b", "*.pt", "$OUT/a", "{{ index }}"] {
            assert!(outputs(&[path.to_owned()]).is_err(), "{path}");
        }
    }
}
