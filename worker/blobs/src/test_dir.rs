//! Directories for the tests of this module.

use crate::select::repository;
use std::path::Path;

/// A temporary directory with these files. Each contains its own path.
pub fn directory(files: &[&str]) -> tempfile::TempDir {
    let top = tempfile::tempdir().unwrap();
    for file in files {
        let path = top.path().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, file).unwrap();
    }
    top
}

/// Writes these files below `dir`.
pub fn write(dir: &Path, files: &[(&str, &str)]) {
    for (name, text) in files {
        let path = dir.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
}

/// Runs git without the user's settings, and returns its output.
pub fn git(dir: &Path, line: &str) -> String {
    let settings = "-c user.name=a -c user.email=a@example.org -c protocol.file.allow=always";
    let mut git = repository::git(dir);
    git.env("GIT_CONFIG_GLOBAL", "/dev/null").args(settings.split(' ')).args(line.split(' '));
    String::from_utf8(repository::output(&mut git).unwrap_or_else(|error| panic!("git {line}: {error}")))
        .unwrap()
}
