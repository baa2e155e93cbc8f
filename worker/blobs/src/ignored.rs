//! Names what the selection leaves out of a working directory and a task may need, such as data. Caches, environments
//! and the files of editors do not count, nor does what the user's own patterns leave out.

use crate::Selection;
use crate::select::{Reason, Withheld};
use crate::shipped::plain;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use walkdir::{DirEntry, WalkDir};

/// Names of files and folders that tools write for themselves, and the ends of such names.
const TOOL_NAMES: &[&str] = &[
    ".DS_Store",
    ".cache",
    ".coverage",
    ".direnv",
    ".eggs",
    ".git",
    ".hypothesis",
    ".idea",
    ".ipynb_checkpoints",
    ".muster",
    ".mypy_cache",
    ".nox",
    ".pdm-build",
    ".pdm-python",
    ".pixi",
    ".pytest_cache",
    ".ruff_cache",
    ".tox",
    ".venv",
    ".vscode",
    "Thumbs.db",
    "__pycache__",
    "__pypackages__",
    "htmlcov",
    "node_modules",
    "venv",
];
const TOOL_ENDS: [&str; 6] = [".pyc", ".pyo", ".egg-info", ".o", ".swp", "~"];
/// Entries that mark a folder with any name as an environment or a cache.
const TOOL_MARKS: [&str; 3] = ["pyvenv.cfg", "conda-meta", "CACHEDIR.TAG"];
/// More files of one type in one folder are named by a pattern.
const ALIKE_MAX: usize = 3;

/// A file, a folder, or the files of one type in a folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IgnoredPath {
    /// As in `data/input.txt`, `data/` or `data/*.png`.
    pub shown: String,
    /// The patterns for `ignore` that ship it together.
    pub shipping: Vec<String>,
}

impl Selection {
    /// The entries that may be data and that only git's rules leave out, the upper ones first. No file is read.
    #[must_use]
    pub fn ignored_data(&self) -> Vec<IgnoredPath> {
        let mut all = Vec::new();
        let mut files = BTreeMap::<PathBuf, Vec<IgnoredPath>>::new();
        for entry in self.withheld.iter().filter(|entry| entry.reason == Reason::Git) {
            let Some(data) = first_data(&entry.real) else { continue };
            let found = IgnoredPath::of(entry, is_ignored_inside(entry, &data));
            match entry.name.extension() {
                Some(end) if !entry.is_dir => {
                    let kind = entry.name.with_file_name("*").with_extension(end);
                    files.entry(kind).or_default().push(found);
                }
                _ => all.push(found),
            }
        }
        for (kind, paths) in files {
            if paths.len() > ALIKE_MAX {
                let end = escaped(Path::new(kind.extension().unwrap_or_default()));
                let dir = escaped(&kind.with_file_name(""));
                // The last pattern is that of the file itself.
                let mut shipping = paths[0].shipping.clone();
                shipping.pop();
                shipping.push(format!("!/{dir}*.{end}"));
                all.push(IgnoredPath { shown: kind.display().to_string(), shipping });
            } else {
                all.extend(paths);
            }
        }
        all.sort_by_cached_key(|one| {
            (one.shown.trim_end_matches('/').matches('/').count(), one.shown.clone())
        });
        all
    }

    /// What Muster has downloaded to a place that the user has named, and where a program may expect it.
    #[must_use]
    pub fn downloaded_paths(&self) -> Vec<IgnoredPath> {
        let downloads = self.withheld.iter().filter(|entry| entry.reason == Reason::Download);
        downloads.map(|entry| IgnoredPath::of(entry, entry.is_dir)).collect()
    }

    /// The files with credentials, and the environments, that stay behind and that the user may expect in a task.
    #[must_use]
    pub fn private_paths(&self) -> Vec<IgnoredPath> {
        let private = self.withheld.iter().filter(|entry| entry.reason == Reason::Private);
        private.map(|entry| IgnoredPath::of(entry, entry.is_dir)).collect()
    }
}

impl IgnoredPath {
    /// `with_content`: the content of the folder needs a pattern too.
    fn of(entry: &Withheld, with_content: bool) -> Self {
        let end = if entry.is_dir { "/" } else { "" };
        let pattern = format!("!/{}{end}", escaped(&entry.name));
        // An ignored folder is walked if git tracks a file in it, but nothing else in it can be included.
        let closed = entry.name.ancestors().skip(1).take(entry.closed_folders);
        let mut shipping: Vec<String> = closed.map(|dir| format!("!/{}/", escaped(dir))).collect();
        shipping.reverse();
        let content = with_content.then(|| format!("{pattern}**"));
        shipping.extend([pattern].into_iter().chain(content));
        Self { shown: format!("{}{end}", entry.name.display()), shipping }
    }
}

/// Whether the file `data` in an ignored folder stays ignored if the folder is included again, by a rule such as
/// `data/**` or `*.bin`, or perhaps by one in the folder.
fn is_ignored_inside(folder: &Withheld, data: &Path) -> bool {
    let mut inside = data.ancestors().take_while(|path| *path != folder.real);
    inside.any(|path| folder.rules.ignore(path, path != data) || path.with_file_name(".gitignore").exists())
}

/// The pattern for `ignore` that leaves out the content of a folder of the working directory.
#[must_use]
pub fn content_pattern(folder: &Path) -> String {
    format!("/{}/*", escaped(&plain(folder)))
}

/// The path as a pattern that matches nothing else.
#[must_use]
pub fn escaped(path: &Path) -> String {
    let text = path.to_string_lossy();
    text.chars().flat_map(|c| "\\*?[]{}".contains(c).then_some('\\').into_iter().chain([c])).collect()
}

/// Whether a path of a tree has a name that tools use for their own files.
pub(crate) fn is_in_folder_of_tool(path: &str) -> bool {
    path.split('/').any(|name| TOOL_NAMES.contains(&name))
}

pub(crate) fn is_of_tool(entry: &DirEntry) -> bool {
    let name = entry.file_name().to_string_lossy();
    let is_marked = || TOOL_MARKS.iter().any(|mark| entry.path().join(mark).exists());
    TOOL_NAMES.contains(&&*name)
        || TOOL_ENDS.iter().any(|end| name.ends_with(end))
        || (entry.file_type().is_dir() && is_marked())
}

/// The first file at or below this path that no tool has written for itself. The path itself if a part of it
/// cannot be read.
fn first_data(path: &Path) -> Option<PathBuf> {
    let mut below =
        WalkDir::new(path).follow_root_links(false).into_iter().filter_entry(|it| !is_of_tool(it));
    let found = below.find(|entry| !entry.as_ref().is_ok_and(|entry| entry.file_type().is_dir()))?;
    Some(found.map_or_else(|_| path.to_owned(), DirEntry::into_path))
}

#[cfg(test)]
mod tests {
    use crate::Workdir;
    use crate::test_dir::directory;

    #[test]
    fn ignored_data_is_named_and_its_patterns_ship_it() {
        let top = directory(&[
            "train.py",
            "data/input [1].txt",
            "images/1.png",
            "images/2.png",
            "images/3.png",
            "images/4.png",
            "weights/deep/a",
            "listed.bin",
            "env/pyvenv.cfg",
            "build/__pycache__/a.pyc",
            "src/a.egg-info/PKG-INFO",
            "src/a.pyc",
        ]);
        let rules = "*.txt\n*.png\n*.bin\n*.pyc\n*.egg-info\nweights/\nenv\nbuild\n";
        std::fs::write(top.path().join(".gitignore"), rules).unwrap();
        let found = |ignore: &[String], gitignore| {
            Workdir { dir: top.path(), ignore, gitignore, times: false }.select().unwrap().ignored_data()
        };
        let mut ignore = vec!["listed.bin".to_owned()];
        let all = found(&ignore, true);
        let shown: Vec<&str> = all.iter().map(|one| one.shown.as_str()).collect();
        assert_eq!(shown, ["weights/", "data/input [1].txt", "images/*.png"]);
        assert_eq!(found(&ignore, false), []);
        ignore.extend(all.iter().flat_map(|one| one.shipping.clone()));
        assert_eq!(found(&ignore, true), []);
    }
}
