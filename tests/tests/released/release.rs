//! The interface of the last release: files in `tests/released/COMMIT/interface/`.

use muster_tests::in_checkout;
use serde_json::Value;
use std::path::PathBuf;

/// The interface of one released commit.
#[derive(Debug, Clone)]
pub struct Release {
    pub commit: String,
    folder: PathBuf,
}

impl Release {
    /// The last release, which is the only one whose interface is recorded.
    ///
    /// # Panics
    /// No release has an interface, or several have one.
    pub fn last() -> Self {
        let root = in_checkout("tests/released");
        let entries = std::fs::read_dir(&root)
            .unwrap_or_else(|error| panic!("cannot read {}: {error}", root.display()));
        let releases = entries.map(|entry| entry.expect("an entry of the folder")).map(|entry| Self {
            commit: entry.file_name().to_string_lossy().into_owned(),
            folder: entry.path().join("interface"),
        });
        let mut recorded: Vec<Self> = releases.filter(|release| release.folder.is_dir()).collect();
        assert!(
            recorded.len() == 1,
            "exactly one release needs an interface: {recorded:?}\n\
             hint: tests/released/README.md describes how to record an interface"
        );
        recorded.remove(0)
    }

    /// The path of a file or folder of this interface.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// A JSON document of this interface.
    pub fn json(&self, name: &str) -> Value {
        serde_json::from_str(&self.text(name)).unwrap_or_else(|error| panic!("{name} is not JSON: {error}"))
    }

    /// The lines of a list, without comments.
    pub fn lines(&self, name: &str) -> Vec<String> {
        let text = self.text(name);
        text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
    }

    /// The lines of a table with `N` columns, which two or more spaces separate.
    pub fn rows<const N: usize>(&self, name: &str) -> Vec<[String; N]> {
        let lines = self.lines(name);
        assert!(!lines.is_empty(), "{name} of {} is empty", self.commit);
        lines
            .iter()
            .map(|line| cells(line).unwrap_or_else(|| panic!("{name}: not {N} columns: {line}")))
            .collect()
    }

    fn text(&self, name: &str) -> String {
        let path = self.path(name);
        std::fs::read_to_string(&path)
            .unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()))
    }
}

fn cells<const N: usize>(line: &str) -> Option<[String; N]> {
    let cells = line.split("  ").map(str::trim).filter(|cell| !cell.is_empty());
    cells.map(str::to_owned).collect::<Vec<String>>().try_into().ok()
}

#[test]
fn table_cells_may_contain_single_spaces() {
    assert_eq!(cells::<3>("a    b = 1   c"), Some(["a".to_owned(), "b = 1".to_owned(), "c".to_owned()]));
    assert_eq!(cells::<2>("a"), None);
}
