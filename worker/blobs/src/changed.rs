//! An output whose files are not declared by name: all of the output directory, and the new and changed files in
//! the working directory or in a folder of it. Only there, certain caches, environments and credentials do not count.

use crate::links::Root;
use crate::pack::{Part, pack_parts};
use crate::select::credentials::{has_credentials, target_of};
use crate::{BlobError, OutsideTarget, Packed, Warning, is_environment};
use muster_host::shipped_folders::Arrivals;
use muster_host::task_paths;
use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use walkdir::{DirEntry, WalkDir};

/// The folder for the files of the output directory, if the working directory has one of their names too.
const OF_OUTPUT_DIR: &str = "MUSTER_OUTPUT_DIR";

/// The folder for the files that a task has written outside of the folder of the workdir in which it has started.
const OF_WORKDIR: &str = "MUSTER_WORKDIR";

/// What venv, virtualenv, uv and conda create at the top of an environment. Other entries there are the user's.
const OF_ENVIRONMENT: &[&str] = &[
    ".gitignore",
    ".lock",
    "CACHEDIR.TAG",
    "bin",
    "compiler_compat",
    "conda-meta",
    "condabin",
    "etc",
    "include",
    "lib",
    "lib64",
    "libexec",
    "man",
    "pkgs",
    "pyvenv.cfg",
    "sbin",
    "share",
    "ssl",
];

/// Places on the disk, by their paths in the output.
type Selection = BTreeMap<PathBuf, PathBuf>;

/// Where an attempt has written.
#[derive(Clone, Debug, Default)]
pub struct ChangedFiles {
    /// The directory in which the program has started.
    pub start: PathBuf,
    /// The workdir, if `start` is a folder in it.
    pub above: Option<PathBuf>,
    /// The part of these two whose files count. `None` for no part.
    pub within: Option<PathBuf>,
    /// The output directory.
    pub out: PathBuf,
    /// The `ctime` from which on a file in `start` is not a shipped one.
    pub since: (i64, i64),
    pub arrivals: Arrivals,
    /// Files and folders in these directories that are stored in another way.
    pub except: HashSet<PathBuf>,
}

impl ChangedFiles {
    /// Packs the files, of which there may be none. Those that changed after `changing_since` are copied. A warning
    /// names those beyond the limit, and they are not read. `outside` decides on links out of the attempt.
    ///
    /// # Errors
    /// The files have grown beyond the limit while they were read.
    pub fn pack(
        &self,
        changing_since: Option<SystemTime>,
        outside: OutsideTarget<'_>,
    ) -> Result<Packed, BlobError> {
        let mut written = self.select(&self.start, outside);
        written.extend(self.select_above(outside));
        let withheld = remove_credentials(&mut written);
        let own = self.out.parent().unwrap_or(&self.out);
        let start = Root::within(&self.start, own);
        let of_out = self.select_out();
        let of_out = if of_out.keys().any(|name| written.contains_key(name)) {
            let mut root = start.clone();
            root.copied(OF_OUTPUT_DIR, self.out.canonicalize().unwrap_or_else(|_| self.out.clone()));
            Part { root, entries: in_order(&below(OF_OUTPUT_DIR, &self.out, of_out)) }
        } else {
            Part { root: Root::within(&self.out, own), entries: in_order(&of_out) }
        };
        let parts = vec![of_out, Part { root: start, entries: in_order(&written) }];
        let mut packed = pack_parts(parts, changing_since, outside)?;
        // The user has not asked for the targets of these links, or has shipped them.
        packed
            .warnings
            .retain(|warning| !matches!(warning, Warning::LeadsOut { .. } | Warning::LeftOut { .. }));
        packed.warnings.extend(withheld.into_iter().map(|path| Warning::Credentials { path }));
        Ok(packed)
    }

    /// The entries that have nothing of value once the output is stored with these `warnings`.
    #[must_use]
    pub fn covered(&self, warnings: &[Warning]) -> Vec<PathBuf> {
        // A link to a folder is packed by the folder's real path.
        let own = self.out.parent().unwrap_or(&self.out);
        let real = own.canonicalize().unwrap_or_else(|_| own.to_owned());
        let lost = warnings.iter().flat_map(Warning::lost).cloned();
        let lost = lost.chain(warnings.iter().flat_map(|warning| self.withheld(warning)));
        let lost =
            lost.map(|path| path.strip_prefix(&real).map_or_else(|_| path.clone(), |below| own.join(below)));
        let others: HashSet<PathBuf> = self.except.iter().cloned().chain(lost).collect();
        let mixed: HashSet<&Path> = others.iter().flat_map(|path| path.ancestors()).collect();
        let mut all = Vec::new();
        let mut open = vec![self.above.as_ref().unwrap_or(&self.start).clone(), self.out.clone()];
        while let Some(dir) = open.pop() {
            if others.contains(&dir) || !(dir.starts_with(&self.out) || self.reaches(&dir)) {
                continue;
            }
            let entries = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
            for path in entries.filter(|path| !path.is_symlink()) {
                let counts = path.starts_with(&self.out) || self.is_within(&path);
                if counts && !mixed.contains(path.as_path()) { all.push(path) } else { open.push(path) }
            }
        }
        all
    }

    /// Whether an entry never counts: a cache, or a part of an environment. `depth` is 1 in the top directory.
    #[must_use]
    pub fn is_of_tool(path: &Path, depth: usize, is_dir: bool) -> bool {
        // A name such as `venv`, `.cache` or `case1.o` proves nothing. uv marks an environment as a cache too.
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_cache = depth > 0
            && is_dir
            && (name == "__pycache__" || (path.join("CACHEDIR.TAG").exists() && !is_environment(path)));
        let has_usual_name = OF_ENVIRONMENT.contains(&&*name) || name.ends_with("-linux-gnu");
        is_cache || (depth > 1 && has_usual_name && path.parent().is_some_and(is_environment))
    }

    /// Whether an entry never counts, because its name shows credentials. Nor does the target of such a link.
    #[must_use]
    pub fn has_credentials(path: &Path) -> bool {
        has_credentials(path, false)
    }

    /// The place of the credentials that a warning names, and their target.
    fn withheld(&self, warning: &Warning) -> Vec<PathBuf> {
        let Warning::Credentials { path } = warning else { return Vec::new() };
        let place = match (&self.above, path.strip_prefix(OF_WORKDIR)) {
            (Some(workdir), Ok(below)) => workdir.join(below),
            _ => self.start.join(path),
        };
        target_of(&place).into_iter().chain([place]).collect()
    }

    fn is_within(&self, path: &Path) -> bool {
        self.within.as_ref().is_some_and(|within| path.starts_with(within))
    }

    /// Whether files that count can be at or below this path of the workdir.
    fn reaches(&self, path: &Path) -> bool {
        self.is_within(path) || self.within.as_ref().is_some_and(|within| within.starts_with(path))
    }

    /// The files and links of the output directory, and their folders. A link to a declared output adds nothing.
    fn select_out(&self) -> Selection {
        let declared = LazyCell::new(|| {
            self.except.iter().filter_map(|path| path.canonicalize().ok()).collect::<HashSet<_>>()
        });
        let is_declared = |link: &Path| {
            link.canonicalize().is_ok_and(|to| to.ancestors().any(|above| declared.contains(above)))
        };
        let walk = WalkDir::new(&self.out).follow_root_links(false).into_iter();
        let found =
            walk.filter_entry(|entry| !self.except.contains(entry.path())).filter_map(|entry| match entry {
                Ok(entry) if entry.file_type().is_file() => Some(entry.into_path()),
                Ok(entry) if entry.path_is_symlink() && !is_declared(entry.path()) => Some(entry.into_path()),
                Ok(_) => None,
                // The packer warns of a folder that it cannot read.
                Err(error) => error.path().map(Path::to_owned),
            });
        let names = found.flat_map(|path| with_folders(&self.out, &path));
        names.map(|name| (name.clone(), self.out.join(name))).collect()
    }

    /// The new files of the workdir that are not in `start`, and their folders.
    fn select_above(&self, outside: OutsideTarget<'_>) -> Selection {
        let Some(workdir) = &self.above else { return Selection::new() };
        let mut rest = self.clone();
        rest.except.insert(self.start.clone());
        let mut files = rest.select(workdir, outside);
        files.retain(|_, place| !place.is_symlink());
        below(OF_WORKDIR, workdir, files)
    }

    /// The new files below `top`, the new links within it, and their folders. A link into a temporary directory is
    /// replaced by its target. The target of another link outlasts the attempt, and loggers often create one to a cache.
    fn select(&self, top: &Path, outside: OutsideTarget<'_>) -> Selection {
        let counts = |entry: &DirEntry| {
            let is_tool = is_of_tool(entry);
            self.reaches(entry.path()) && !is_tool && !self.except.contains(entry.path())
        };
        // Unlike the time of modification, this one is also new for files that were unpacked or moved.
        let is_new = |entry: &DirEntry| {
            self.arrivals.contains(entry.path())
                || entry.metadata().is_ok_and(|found| (found.ctime(), found.ctime_nsec()) >= self.since)
        };
        let mut files = Vec::new();
        let mut links = Vec::new();
        for entry in WalkDir::new(top).into_iter().filter_entry(counts) {
            match entry {
                Ok(entry) if entry.file_type().is_file() && is_new(&entry) => files.push(entry.into_path()),
                Ok(entry) if entry.path_is_symlink() && is_new(&entry) => links.push(entry.into_path()),
                Ok(_) => {}
                // The packer warns of a folder that it cannot read.
                Err(error) => files.extend(error.path().map(Path::to_owned)),
            }
        }
        let mut names: BTreeSet<PathBuf> = files.iter().flat_map(|path| with_folders(top, path)).collect();
        let real_top = top.canonicalize().unwrap_or_else(|_| top.to_owned());
        let rescued: Vec<(PathBuf, PathBuf)> = links
            .iter()
            .filter_map(|link| Some(self.behind(link, &self.temporary_target(link, outside)?, outside)))
            .flatten()
            .collect();
        let is_own = |to: &Path| names.contains(to) || self.would_count(top, to);
        links.retain(|link| link.canonicalize().is_ok_and(|to| to.strip_prefix(&real_top).is_ok_and(is_own)));
        names.extend(links.iter().flat_map(|path| with_folders(top, path)));
        names.extend(rescued.iter().flat_map(|(path, _)| with_folders(top, path)));
        let mut all: Selection = names.into_iter().map(|name| (name.clone(), top.join(name))).collect();
        for (path, place) in rescued {
            all.extend(path.strip_prefix(top).ok().map(|name| (name.to_owned(), place)));
        }
        all
    }

    /// Whether the entry `name` below `top` would be stored if it were new.
    fn would_count(&self, top: &Path, name: &Path) -> bool {
        name.ancestors().all(|name| {
            let path = top.join(name);
            !self.except.contains(&path)
                && !Self::is_of_tool(&path, name.components().count(), path.is_dir())
                && !has_credentials(&path, false)
        })
    }

    /// The target of a link, if it is deleted when the attempt ends.
    fn temporary_target(&self, link: &Path, outside: OutsideTarget<'_>) -> Option<PathBuf> {
        let own = self.out.parent()?;
        let scratch = own.join("scratch");
        let is_temporary = |to: &PathBuf| {
            !self.start.starts_with(&scratch)
                && own.canonicalize().is_ok_and(|real| to.starts_with(real.join("scratch")))
        };
        task_paths::canonicalize(link, own).ok().filter(is_temporary).or_else(|| outside(link))
    }

    /// The entries of the `target` of a link, as (path through the link, place). Links among them count if they lead
    /// to temporary files, so there are no loops.
    fn behind(&self, link: &Path, target: &Path, outside: OutsideTarget<'_>) -> Vec<(PathBuf, PathBuf)> {
        let through_link = |place: &Path| match place.strip_prefix(target) {
            Ok(below) if !below.as_os_str().is_empty() => link.join(below),
            _ => link.to_owned(),
        };
        // Only the name of a link shows that it has credentials.
        if has_credentials(link, false) {
            return vec![(link.to_owned(), link.to_owned())];
        }
        let counts = |entry: &DirEntry| {
            let is_stored =
                self.except.contains(entry.path()) || self.except.contains(&through_link(entry.path()));
            !is_stored && !is_of_tool(entry)
        };
        let mut all = Vec::new();
        for entry in WalkDir::new(target).into_iter().filter_entry(counts).flatten() {
            let path = entry.path();
            let place = if entry.path_is_symlink() && !has_credentials(path, false) {
                self.temporary_target(path, outside).filter(|to| to.is_file())
            } else {
                Some(path.to_owned()).filter(|path| path.is_file() || path.is_dir())
            };
            all.extend(place.map(|place| (through_link(path), place)));
        }
        all
    }
}

/// Whether an entry below the top of a walk certainly has no results.
fn is_of_tool(entry: &DirEntry) -> bool {
    ChangedFiles::is_of_tool(entry.path(), entry.depth(), entry.file_type().is_dir())
}

/// The path of an entry below `top`, and those of its folders.
fn with_folders(top: &Path, path: &Path) -> Vec<PathBuf> {
    let below = path.strip_prefix(top).unwrap_or(Path::new(""));
    below.ancestors().filter(|name| !name.as_os_str().is_empty()).map(Path::to_owned).collect()
}

/// The entries of the directory `top` in a folder of the output.
fn below(folder: &str, top: &Path, entries: Selection) -> Selection {
    let mut all: Selection =
        entries.into_iter().map(|(name, place)| (Path::new(folder).join(name), place)).collect();
    if !all.is_empty() {
        all.insert(folder.into(), top.to_owned());
    }
    all
}

/// The order in which entries get room in the output, each after its folders. A folder with very many files is rather
/// a data set than the result, and a model is usually among the largest files.
fn in_order(all: &Selection) -> Vec<(PathBuf, PathBuf)> {
    let mut counts = BTreeMap::new();
    for name in all.keys() {
        *counts.entry(name.iter().next()).or_insert(0_usize) += 1;
    }
    let mut names: Vec<&PathBuf> = all.keys().collect();
    names.sort_by_cached_key(|name| {
        let size = all[*name].symlink_metadata().map_or(0, |found| found.len());
        (counts[&name.iter().next()], Reverse(size))
    });
    let mut seen = HashSet::new();
    let mut ordered = Vec::new();
    for name in names {
        let new: Vec<&Path> = name.ancestors().take_while(|path| seen.insert(*path)).collect();
        ordered
            .extend(new.into_iter().rev().filter_map(|path| Some((path.to_owned(), all.get(path)?.clone()))));
    }
    ordered
}

/// Removes the entries with credentials, their targets, and the links to these, because more users can read an output
/// than the secrets of its job. Returns the paths of the first.
fn remove_credentials(all: &mut Selection) -> Vec<PathBuf> {
    let private = all.iter().filter(|(_, place)| has_credentials(place, false));
    let names: Vec<PathBuf> = private.map(|(name, _)| name.clone()).collect();
    if names.is_empty() {
        return names;
    }
    let targets: Vec<PathBuf> = names.iter().filter_map(|name| target_of(&all[name])).collect();
    let is_below = |path: &Path, tops: &[PathBuf]| tops.iter().any(|top| path.starts_with(top));
    all.retain(|name, place| {
        !is_below(name, &names) && !place.canonicalize().is_ok_and(|end| is_below(&end, &targets))
    });
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_dir::directory;
    use std::os::unix::fs::symlink;

    fn changed(top: &Path, since: (i64, i64)) -> ChangedFiles {
        let start = top.join("work");
        ChangedFiles {
            except: [start.join("runs/saves")].into(),
            within: Some(start.clone()),
            start,
            above: None,
            out: top.join("out"),
            since,
            arrivals: Arrivals::default(),
        }
    }

    fn names(packed: &Packed) -> Vec<&str> {
        packed.tree.entries.iter().map(|entry| entry.path.as_str()).collect()
    }

    #[test]
    fn changed_files_outside_of_the_start_folder_are_stored_apart() {
        let top = directory(&["work/app/model.pt", "work/runs/log.txt", "out/report"]);
        let work = top.path().join("work");
        let files =
            ChangedFiles { start: work.join("app"), above: Some(work), ..changed(top.path(), (0, 0)) };
        assert_eq!(
            names(&files.pack(None, &|_| None).unwrap()),
            ["MUSTER_WORKDIR", "MUSTER_WORKDIR/runs", "MUSTER_WORKDIR/runs/log.txt", "model.pt", "report"]
        );
    }

    #[test]
    fn changed_files_have_neither_caches_nor_saves_nor_foreign_links() {
        let top = directory(&[
            "work/model.pt",
            "work/runs/log.txt",
            "work/runs/saves/step-1.pt",
            "work/__pycache__/a.pyc",
            "work/env/pyvenv.cfg",
            "out/report",
            "in/data",
        ]);
        let files = changed(top.path(), (0, 0));
        symlink("model.pt", files.start.join("best")).unwrap();
        symlink(top.path().join("in"), files.start.join("data")).unwrap();
        symlink("/etc/hosts", files.start.join("runs/debug.log")).unwrap();
        let packed = files.pack(None, &|_| None).unwrap();
        assert_eq!(names(&packed), ["best", "model.pt", "report", "runs", "runs/log.txt"]);
        assert_eq!(packed.warnings, []);
        let covered = files.covered(&[]);
        assert!(
            covered.contains(&files.start.join("runs/log.txt")) && covered.contains(&files.start.join("env"))
        );
        assert!(covered.iter().all(|path| !files.start.join("runs/saves").starts_with(path)), "{covered:?}");
    }

    #[test]
    fn changed_files_include_new_links_to_shipped_files() {
        let top = directory(&["work/data/a.txt", "work/runs/saves/step-1.pt", "work/__pycache__/a.pyc"]);
        let mut files = changed(top.path(), (0, 0));
        let changed_at =
            |path: &Path| path.symlink_metadata().map(|it| (it.ctime(), it.ctime_nsec())).unwrap();
        let shipped = changed_at(&files.start.join("data/a.txt"));
        let link = files.start.join("train/a");
        std::fs::create_dir(files.start.join("train")).unwrap();
        // Until the clock of the file system has moved on.
        while files.since <= shipped {
            let _ = std::fs::remove_file(&link);
            symlink("../data/a.txt", &link).unwrap();
            files.since = changed_at(&link);
        }
        for (name, to) in [("all", "data"), ("last", "runs/saves/step-1.pt"), ("cache", "__pycache__/a.pyc")]
        {
            symlink(to, files.start.join(name)).unwrap();
        }
        let packed = files.pack(None, &|_| None).unwrap();
        assert_eq!(names(&packed), ["all", "train", "train/a"]);
        assert_eq!(packed.warnings, []);
    }

    #[test]
    fn changed_files_have_no_credentials() {
        let top =
            directory(&["work/.env", "work/.env.example", "work/.envs/a", "work/token", "work/prod.env"]);
        let files = changed(top.path(), (0, 0));
        symlink("token", files.start.join(".envrc")).unwrap();
        symlink(".env", files.start.join("settings")).unwrap();
        let packed = files.pack(None, &|_| None).unwrap();
        assert_eq!(names(&packed), [".env.example"]);
        let withheld = [".env", ".envrc", ".envs", "prod.env"];
        assert_eq!(packed.warnings, withheld.map(|name| Warning::Credentials { path: name.into() }));
        assert_eq!(files.covered(&packed.warnings), [files.start.join(".env.example")]);
    }

    #[test]
    fn changed_files_include_those_of_the_user_in_an_environment() {
        let top = directory(&[
            "work/exp/pyvenv.cfg",
            "work/exp/CACHEDIR.TAG",
            "work/exp/lib/a.py",
            "work/exp/result.csv",
        ]);
        let packed = changed(top.path(), (0, 0)).pack(None, &|_| None).unwrap();
        assert_eq!(names(&packed), ["exp", "exp/result.csv"]);
    }

    #[test]
    fn changed_files_include_the_targets_of_links_into_the_scratch_directory() {
        let top = directory(&[
            "work/a",
            "scratch/m.bin",
            "scratch/run/w.pt",
            "scratch/run/.env",
            "scratch/temporary",
        ]);
        let files = changed(top.path(), (0, 0));
        symlink(top.path().join("scratch/m.bin"), files.start.join("m.bin")).unwrap();
        symlink("../scratch/run", files.start.join("best")).unwrap();
        let packed = files.pack(None, &|_| None).unwrap();
        assert_eq!(names(&packed), ["a", "best", "best/w.pt", "m.bin"]);
        assert!(packed.tree.entries.iter().all(|entry| entry.target().is_none()));
    }

    #[test]
    fn changed_files_are_not_judged_by_their_names() {
        let top = directory(&[
            "work/case1.o",
            "work/model.pt~",
            "work/.cache/features.npy",
            "work/venv/score.txt",
            "work/target/CACHEDIR.TAG",
            "work/conda/conda-meta/history",
            "out/__pycache__/a.pyc",
            "out/prod.env",
        ]);
        let files = changed(top.path(), (0, 0));
        symlink("/etc/hosts", files.out.join("hosts")).unwrap();
        let packed = files.pack(None, &|_| None).unwrap();
        let expected = ".cache .cache/features.npy __pycache__ __pycache__/a.pyc case1.o hosts model.pt~ prod.env \
                        venv venv/score.txt";
        assert_eq!((names(&packed).join(" ").as_str(), &packed.warnings[..]), (expected, &[][..]));
    }

    #[test]
    fn changed_files_of_one_folder_leave_the_rest_of_the_workdir_uncovered() {
        let top =
            directory(&["work/runs/a/saved", "work/runs/a/new", "work/runs/other", "out/model", "out/rest"]);
        let all = changed(top.path(), (0, 0));
        let folder = all.start.join("runs/a");
        let except = [folder.join("saved"), all.out.join("model")].into();
        let files = ChangedFiles { within: Some(folder.clone()), except, ..all };
        symlink("model", files.out.join("best")).unwrap();
        assert_eq!(names(&files.pack(None, &|_| None).unwrap()), ["rest", "runs", "runs/a", "runs/a/new"]);
        assert_eq!(files.covered(&[]), [files.out.join("rest"), folder.join("new")]);
    }

    #[test]
    fn changed_files_beyond_the_limit_are_named_and_not_covered() {
        let top = directory(&["work/maps/small"]);
        let files = changed(top.path(), (0, 0));
        std::fs::File::create(files.start.join("maps/huge")).unwrap().set_len(6 << 40).unwrap();
        let packed = files.pack(None, &|_| None).unwrap();
        assert_eq!(names(&packed), ["maps", "maps/small"]);
        let paths = vec![files.start.join("maps/huge")];
        assert_eq!(packed.warnings, [Warning::BeyondLimit { names: "maps/huge".into(), paths }]);
        assert_eq!(files.covered(&packed.warnings), [files.start.join("maps/small")]);
    }

    #[test]
    fn changed_files_can_be_none() {
        let top = directory(&["work/train.py"]);
        assert!(names(&changed(top.path(), (i64::MAX, 0)).pack(None, &|_| None).unwrap()).is_empty());
    }

    #[test]
    fn changed_files_of_both_directories_with_one_name_are_both_stored() {
        let top = directory(&["work/a", "out/a"]);
        let packed = changed(top.path(), (0, 0)).pack(None, &|_| None).unwrap();
        assert_eq!(names(&packed), ["MUSTER_OUTPUT_DIR", "MUSTER_OUTPUT_DIR/a", "a"]);
    }
}
