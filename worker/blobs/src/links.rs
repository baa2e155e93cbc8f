//! Where the links of a directory lead that is stored and restored elsewhere.
//!
//! A link to a place in the same directory gets a relative target, so that it still leads there in
//! the copy. The target of another link may be deleted together with the directory, for example a
//! model in the scratch directory of the attempt. It is then copied in place of the link. All other
//! links keep their target.

use muster_host::task_paths;
use muster_model::artifacts::tree::names::on_disk;
use muster_model::artifacts::tree::{Entry, stays_inside};
use std::collections::HashMap;
use std::fs::canonicalize;
use std::path::{Component, Path, PathBuf};

/// Maximum number of links between a link and its target, as in the kernel.
const LINKS_MAX: usize = 40;

/// A directory that is packed.
#[derive(Debug, Clone, Default)]
pub struct Root {
    /// The absolute path as given, which targets may contain, and the one without links.
    given: PathBuf,
    real: PathBuf,
    /// The directory whose content is deleted later, without links.
    own: Option<PathBuf>,
    /// Directories that are copied in place of a link: by the path of the link, and the reverse.
    by_name: HashMap<String, PathBuf>,
    by_path: HashMap<PathBuf, String>,
}

/// Where a link leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lead {
    /// To a place in the copy, with this target.
    Inside(String),
    /// To this file or directory, which is deleted later. The path contains no links.
    Copied(PathBuf),
    /// Elsewhere, with this target.
    Outside(String),
}

impl Root {
    pub(crate) fn of(dir: &Path) -> Self {
        let given = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
        let real = canonicalize(&given).unwrap_or_else(|_| given.clone());
        Self { given, real, ..Self::default() }
    }

    /// A directory that belongs to an attempt, whose directory is `own`.
    pub fn within(dir: &Path, own: &Path) -> Self {
        let mut root = Self { own: canonicalize(own).ok(), ..Self::of(dir) };
        root.real = root.resolved(&root.given).unwrap_or_else(|| root.given.clone());
        root
    }

    /// A path without links. Those of an attempt can have the paths of its task.
    fn resolved(&self, path: &Path) -> Option<PathBuf> {
        self.own.as_ref().map_or_else(|| canonicalize(path), |own| task_paths::canonicalize(path, own)).ok()
    }

    /// The same directory, before anything was copied into it.
    pub fn without_copies(&self) -> Self {
        Self { by_name: HashMap::new(), by_path: HashMap::new(), ..self.clone() }
    }

    /// Records that the directory `real` is copied to `name`. Other links to it lead there, which
    /// also ends loops.
    pub fn copied(&mut self, name: &str, real: PathBuf) {
        self.by_path.insert(real.clone(), name.to_owned());
        self.by_name.insert(name.to_owned(), real);
    }

    /// Where the link `name` leads, a path relative to the directory, whose target is `to`.
    pub fn lead(&self, name: &str, to: &str) -> Lead {
        let (given, real, below) = self.place(name);
        if stays_inside(below, to) {
            return Lead::Inside(to.to_owned());
        }
        let link = given.join(on_disk(below));
        let end = self.resolved(&link);
        // `..` after a link to another directory does not lead back, so the result is compared.
        let named = normal(&link.parent().unwrap_or(given).join(on_disk(to)));
        let known = self.own.as_ref().map_or_else(|| named.clone(), |own| task_paths::on_worker(&named, own));
        let same = known.strip_prefix(given).or_else(|_| known.strip_prefix(real)).ok();
        let same = same.filter(|below| self.resolved(&real.join(below)) == end);
        let place = same.and_then(|below| self.name_of(&real.join(below)));
        if let Some(place) = place.or_else(|| self.name_of(end.as_deref()?)) {
            let target = relative(name, &place);
            if stays_inside(name, &target) {
                return Lead::Inside(target);
            }
        }
        match end {
            Some(end) if self.is_lost(&end) => Lead::Copied(end),
            // A relative target is wrong in another directory.
            _ if real != self.real => Lead::Outside(named.to_str().unwrap_or(to).to_owned()),
            _ => Lead::Outside(to.to_owned()),
        }
    }

    /// The directory on the disk that contains the link `name`, as given and without links, and the
    /// path of the link in it.
    fn place<'a>(&'a self, name: &'a str) -> (&'a Path, &'a Path, &'a str) {
        let copied = name.rmatch_indices('/').find_map(|(at, _)| {
            let dir = self.by_name.get(&name[..at])?.as_path();
            Some((dir, dir, &name[at + 1..]))
        });
        copied.unwrap_or((self.given.as_path(), self.real.as_path(), name))
    }

    /// The path in the copy of a place on the disk.
    fn name_of(&self, place: &Path) -> Option<String> {
        place.ancestors().find_map(|dir| {
            let name = if dir == self.real { "" } else { self.by_path.get(dir)?.as_str() };
            let below = place.strip_prefix(dir).ok()?.to_str()?;
            Some([name, below].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/"))
        })
    }

    /// Whether a place is the packed directory, or contains it.
    pub(crate) fn is_around(&self, place: &Path) -> bool {
        self.real.starts_with(place)
    }

    /// Whether a place is deleted later. A directory that contains the packed one cannot be copied
    /// into it.
    fn is_lost(&self, place: &Path) -> bool {
        self.own.as_ref().is_some_and(|own| place.starts_with(own)) && !self.is_around(place)
    }
}

/// The target with which the link `name` leads to `place`, both relative to the same directory.
fn relative(name: &str, place: &str) -> String {
    let up = vec![".."; name.matches('/').count()];
    let steps: Vec<_> = up.into_iter().chain(Some(place).filter(|place| !place.is_empty())).collect();
    if steps.is_empty() { ".".to_owned() } else { steps.join("/") }
}

/// Whether `entries`, sorted by path, have the target of one of their links. A target elsewhere
/// counts too.
pub(crate) fn has_target(entries: &[Entry], link: &str) -> bool {
    let names = |path: &str| path.rsplit('/').map(str::to_owned).collect::<Vec<_>>();
    // The names that are left, the next one last.
    let (mut at, mut left, mut links) = (Vec::new(), names(link), 0);
    while let Some(name) = left.pop() {
        match name.as_str() {
            "" | "." => continue,
            ".." => {
                if at.pop().is_none() {
                    return true;
                }
                continue;
            }
            _ => at.push(name),
        }
        let path = at.join("/");
        let Ok(found) = entries.binary_search_by(|entry| entry.path.as_str().cmp(&path)) else {
            return false;
        };
        if let Some(to) = entries[found].target() {
            links += 1;
            if links > LINKS_MAX || to.starts_with('/') {
                return true;
            }
            at.pop();
            left.extend(names(&to));
        }
    }
    true
}

/// The path without `.` and `..`.
fn normal(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => drop(normal.pop()),
            part => normal.push(part),
        }
    }
    normal
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::artifacts::tree::EntryKind;
    use std::os::unix::fs::symlink;

    #[test]
    fn link_into_the_directory_becomes_relative() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("p");
        std::fs::create_dir_all(dir.join("a/b")).unwrap();
        std::fs::write(dir.join("a/file"), "x").unwrap();
        symlink("p", top.path().join("alias")).unwrap();
        let root = Root::of(&top.path().join("alias"));
        let absolute = |path: &str| top.path().join(path).display().to_string();
        for (name, to, stored) in [
            ("l", "a/file".to_owned(), "a/file"),
            ("l", absolute("p/a/file"), "a/file"),
            ("a/b/l", absolute("alias/a/file"), "../../a/file"),
            ("a/l", absolute("p"), ".."),
            ("l", absolute("p"), "."),
            ("l", absolute("p/gone"), "gone"),
            ("l", "../p/a/file".to_owned(), "a/file"),
            ("l", "a/../a/file".to_owned(), "a/file"),
        ] {
            let link = dir.join(name);
            symlink(&to, &link).unwrap();
            assert_eq!(root.lead(name, &to), Lead::Inside(stored.to_owned()), "{name} -> {to}");
            std::fs::remove_file(link).unwrap();
        }
        for to in ["/etc/hosts", "../elsewhere"] {
            assert_eq!(root.lead("l", to), Lead::Outside(to.to_owned()));
        }
    }

    #[test]
    fn link_to_what_is_deleted_is_copied_once() {
        let top = tempfile::tempdir().unwrap();
        let own = top.path().canonicalize().unwrap();
        let (out, run) = (own.join("out"), own.join("scratch/run"));
        std::fs::create_dir_all(&out).unwrap();
        std::fs::create_dir_all(&run).unwrap();
        std::fs::write(run.join("w.pt"), "x").unwrap();
        let mut root = Root::within(&out, &own);
        let lead = |root: &Root, link: PathBuf, name: &str, to: &str| {
            let _ = std::fs::remove_file(&link);
            symlink(to, &link).unwrap();
            root.lead(name, to)
        };
        assert_eq!(lead(&root, out.join("best"), "best", "../scratch/run"), Lead::Copied(run.clone()));
        let file = lead(&root, out.join("w"), "w", "../scratch/run/w.pt");
        assert_eq!(file, Lead::Copied(run.join("w.pt")));
        // A directory that contains the packed one, and one that stays.
        assert_eq!(lead(&root, out.join("up"), "up", ".."), Lead::Outside("..".into()));
        assert_eq!(lead(&root, out.join("etc"), "etc", "/etc"), Lead::Outside("/etc".into()));
        root.copied("best", run.clone());
        assert_eq!(lead(&root, out.join("again"), "again", "../scratch/run"), Lead::Inside("best".into()));
        // Links in the copied directory: to itself, to the packed directory, and elsewhere.
        assert_eq!(lead(&root, run.join("a"), "best/a", "w.pt"), Lead::Inside("w.pt".into()));
        assert_eq!(lead(&root, run.join("b"), "best/b", "../run"), Lead::Inside("../best".into()));
        assert_eq!(lead(&root, run.join("c"), "best/c", "../../out"), Lead::Inside("..".into()));
        let above = own.join("scratch").parent().unwrap().display().to_string();
        assert_eq!(lead(&root, run.join("d"), "best/d", "../.."), Lead::Outside(above));
        assert_eq!(root.without_copies().lead("best", "../scratch/run"), Lead::Copied(run));
    }

    #[test]
    fn link_target_is_searched_through_other_links() {
        let dir = |path: &str| Entry { path: path.into(), mode: 0o755, kind: EntryKind::Dir };
        let link = |path: &str, to: &str| Entry::link(path.into(), to).unwrap();
        let entries = [
            dir("a"),
            link("a/up", ".."),
            link("b", "a/up/a"),
            link("c", "b/gone"),
            link("d", "/etc"),
            link("e", "d/x"),
        ];
        let found: Vec<bool> = entries.iter().map(|entry| has_target(&entries, &entry.path)).collect();
        assert_eq!(found, [true, true, true, false, true, true]);
        let around = [link("x", "y"), link("y", "x")];
        assert!(has_target(&around, "x"));
    }
}
