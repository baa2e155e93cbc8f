//! Where the current folder lies in its project: the folder that is sent, and the one in which tasks start.

use muster_client::jobs::own_paths::below;
use muster_client::jobs::sent_code::project_text;
use muster_portable::workspace::{Member, path_dependencies, project_of};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// A folder in its project.
#[derive(Debug)]
pub struct Place {
    /// The absolute path of the folder that is sent. The others are relative to it, and empty for that folder.
    pub root: PathBuf,
    pub start: PathBuf,
    /// The folder with the `pyproject.toml` that `uv run` uses. Without one, it is `start`.
    pub project: PathBuf,
    /// The folder with the lock file, if the project is a member of a workspace.
    pub workspace: Option<PathBuf>,
}

impl Place {
    /// The folder `dir` in its project or workspace. A project that is the home directory does not count, because
    /// such a file is mostly left from a trial.
    pub fn of(dir: &Path) -> Self {
        let root = Member::at(dir, &project_text).map(|member| member.root);
        let root = root.or_else(|| project_of(dir, &project_text).filter(|project| !is_too_wide(project)));
        Self::within(&root.map_or_else(|| dir.to_owned(), |root| with_dependencies(root, dir)), dir)
    }

    /// The folder `dir` if `root` is sent. If it lies elsewhere, tasks start at the top.
    pub fn within(root: &Path, dir: &Path) -> Self {
        let dir = if dir.starts_with(root) { dir } else { root };
        let inside = |path: &Path| path.strip_prefix(root).ok().map(Path::to_owned);
        let start = inside(dir).unwrap_or_default();
        let project = project_of(dir, &project_text).and_then(|project| inside(&project));
        let workspace = Member::at(dir, &project_text).and_then(|member| inside(&member.root));
        Self { root: root.to_owned(), project: project.unwrap_or_else(|| start.clone()), start, workspace }
    }

    /// The value of `workdir.start`.
    pub fn start_text(&self) -> Option<String> {
        Some(self.start.to_string_lossy().into_owned()).filter(|text| !text.is_empty())
    }

    /// The path in the root of an existing file that the user names: relative to the start, or absolute.
    pub fn file_named(&self, name: &str) -> Option<String> {
        let path = Some(self.root.join(&self.start).join(name)).filter(|path| path.is_file())?;
        let real = path.parent()?.canonicalize().ok()?.join(path.file_name()?);
        Some(real.strip_prefix(&self.root).ok()?.to_str()?.to_owned())
    }

    /// The user's pattern for the root. One with a path also applies below the start, if that has its first name:
    /// users write paths as they see them, and hints as the job does.
    pub fn patterns_for(&self, pattern: &str) -> Vec<String> {
        let (not, rest) = pattern.strip_prefix('!').map_or(("", pattern), |rest| ("!", rest));
        let is_anchored = rest.trim_end_matches('/').contains('/') && !rest.starts_with("**/");
        let path = rest.trim_start_matches("./").trim_start_matches('/');
        let first = path.split('/').next().unwrap_or_default();
        let is_in =
            |dir: &Path| first.contains(['*', '?', '[']) || dir.join(first).symlink_metadata().is_ok();
        if !is_anchored || self.start_text().is_none() || !is_in(&self.root.join(&self.start)) {
            return vec![pattern.to_owned()];
        }
        let own = format!("{not}/{}/{path}", muster_blobs::escaped(&self.start));
        if is_in(&self.root) { vec![pattern.to_owned(), own] } else { vec![own] }
    }
}

/// The nearest folder at or above `root` that also has the packages which the project of `dir` takes from paths in its
/// repository. The check of the job refuses another path.
fn with_dependencies(mut root: PathBuf, dir: &Path) -> PathBuf {
    let Some(repository) = root.ancestors().find(|top| top.join(".git").exists()).map(Path::to_owned) else {
        return root;
    };
    let mut open = vec![root.clone()];
    open.extend(project_of(dir, &project_text));
    let mut seen = BTreeSet::new();
    while let Some(project) = open.pop() {
        for dependency in path_dependencies(&project, &project_text) {
            let inside = below(&dependency.path, &repository).map(|path| repository.join(path));
            let Some(path) = inside.filter(|path| path.exists() && seen.insert(path.clone())) else {
                continue;
            };
            let shared = root.ancestors().find(|above| path.starts_with(above));
            if let Some(wider) = shared.filter(|above| !is_too_wide(above)).map(Path::to_owned) {
                root = wider;
            }
            open.push(path);
        }
    }
    root
}

/// The folder from which a job of the cluster presumably has its files, if the user now works in `dir`. The tasks
/// start in the folder `start` of these files. `None` if no folder fits.
pub fn presumed_workdir(dir: &Path, start: &Path) -> Option<PathBuf> {
    let dir = dir.canonicalize().ok()?;
    dir.ancestors().find(|top| top.join(start).is_dir()).filter(|top| !is_too_wide(top)).map(Path::to_owned)
}

/// Whether a folder has all of the user's keys and settings.
pub fn is_too_wide(dir: &Path) -> bool {
    let home = std::env::var_os("HOME").and_then(|home| Path::new(&home).canonicalize().ok());
    has_whole_home(dir, home.as_deref())
}

/// Whether `dir` is the home directory, or a folder such as `/` or `/home` above it. Some CI systems put the home
/// directory into the project, which is further down.
fn has_whole_home(dir: &Path, home: Option<&Path>) -> bool {
    let is_at_top = dir.components().count() <= 2;
    dir.parent().is_none() || home.is_some_and(|home| home == dir || (is_at_top && home.starts_with(dir)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn here_refuses_the_home_directory_and_what_is_far_above_it() {
        let refused = |dir: &str, home: &str| has_whole_home(Path::new(dir), Some(Path::new(home)));
        assert_eq!(
            ["/", "/home", "/home/ann", "/home/ann/x"].map(|dir| refused(dir, "/home/ann")),
            [true, true, true, false]
        );
        assert!(!refused("/builds/x", "/builds/x/.home") && !refused("/app", "/root"));
    }

    #[test]
    fn here_sends_the_dependencies_from_paths_in_its_repository() {
        let top = tempfile::tempdir().unwrap();
        let top = top.path().canonicalize().unwrap();
        let app = top.join("examples/app");
        for (dir, path) in [("examples/app", "../lib"), ("examples/lib", "../..")] {
            std::fs::create_dir_all(top.join(dir)).unwrap();
            let text = format!("project.dependencies = ['a']\ntool.uv.sources.a.path = '{path}'");
            std::fs::write(top.join(dir).join("pyproject.toml"), text).unwrap();
        }
        assert_eq!(Place::of(&app).root, app, "there is no repository");
        std::fs::create_dir(top.join(".git")).unwrap();
        let place = Place::of(&app);
        assert_eq!(
            [place.root, place.start, place.project],
            [top, "examples/app".into(), "examples/app".into()]
        );
    }

    #[test]
    fn here_pattern_with_a_path_applies_where_it_has_a_match() {
        let top = tempfile::tempdir().unwrap();
        for dir in ["app/data", "app/both", "both"] {
            std::fs::create_dir_all(top.path().join(dir)).unwrap();
        }
        let place = Place::within(top.path(), &top.path().join("app"));
        for (pattern, expected) in [
            ("data/", "data/"),
            ("!/data/", "!/app/data/"),
            ("!/app/data/", "!/app/data/"),
            ("both/a", "both/a /app/both/a"),
        ] {
            assert_eq!(place.patterns_for(pattern).join(" "), expected);
        }
    }
}
