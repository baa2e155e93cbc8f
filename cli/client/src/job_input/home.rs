//! Directories that begin with `~`. A shell replaces it only at the beginning of a word, so neither in a job file
//! nor in `--workdir=~/src`.

use std::path::{Path, PathBuf};

/// The directory `dir` relative to `base`, with `~` and `~/…` as the home directory. A directory whose own name
/// is `~` comes first.
pub fn directory(base: &Path, dir: &Path) -> PathBuf {
    expanded(base, dir, std::env::var_os("HOME").map(PathBuf::from))
}

fn expanded(base: &Path, dir: &Path, home: Option<PathBuf>) -> PathBuf {
    let beside = base.join(dir);
    match (dir.strip_prefix("~"), home) {
        (Ok(rest), Some(home)) if home.is_absolute() && !beside.is_dir() => home.join(rest),
        _ => beside,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workdir_in_the_home_directory_is_expanded() {
        for (dir, expected) in [
            ("~/src", "/home/ada/src"),
            ("~", "/home/ada/"),
            ("src", "jobs/src"),
            ("~bob/src", "jobs/~bob/src"),
            ("/data", "/data"),
        ] {
            let found = expanded(Path::new("jobs"), Path::new(dir), Some("/home/ada".into()));
            assert_eq!(found, Path::new(expected), "{dir}");
        }
        assert_eq!(expanded(Path::new("jobs"), Path::new("~/src"), None), Path::new("jobs/~/src"));
    }
}
