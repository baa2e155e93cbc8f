//! Finds a requirement that is newer than `uv.lock`. `uv lock --check` would also refuse a good file on a
//! worker that uses a mirror of the index.

use muster_model::jobs::packages::{Selection, normal_name};
use muster_portable::project::{at, texts};
use toml::Value;

/// The first requirement of `project` that its `entry` in the lock file does not record.
pub fn unlocked<'a>(project: &'a Value, entry: &Value) -> Option<&'a str> {
    [
        ("project.dependencies", "metadata.requires-dist"),
        ("dependency-groups.dev", "metadata.requires-dev.dev"),
    ]
    .into_iter()
    .find_map(|(wanted, locked)| {
        let locked = at(entry, locked).and_then(Value::as_array);
        let is_locked = |line: &str| locked.into_iter().flatten().any(|it| records(it, line));
        texts(at(project, wanted)).into_iter().find(|line| !is_locked(line))
    })
}

/// A requirement of an extra or a group that the lock file lacks. Only tasks that install that part fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnlockedPart {
    pub part: Selection,
    pub line: String,
}

/// Like [`unlocked`], for each extra and group.
pub fn unlocked_parts(project: &Value, entry: &Value) -> Vec<UnlockedPart> {
    let own = at(project, "project.name").and_then(Value::as_str).map(normal_name);
    let mut found = Vec::new();
    for (keys, is_extra) in [("project.optional-dependencies", true), ("dependency-groups", false)] {
        for (name, lines) in at(project, keys).and_then(Value::as_table).into_iter().flatten() {
            let name = normal_name(name);
            let mut part = Selection::default();
            let locked = if is_extra {
                part.extras.push(name);
                at(entry, "metadata.requires-dist")
            } else {
                let locked = at(entry, "metadata.requires-dev").and_then(|groups| groups.get(name.as_str()));
                part.groups.push(name);
                locked
            };
            let locked = locked.and_then(Value::as_array);
            // uv can replace a reference to another extra of the project by its requirements.
            let is_own = |line: &str| {
                line.split_once('[').map(|(name, _)| normal_name(name.trim())) == own && own.is_some()
            };
            let is_new =
                |line: &&str| !is_own(line) && !locked.into_iter().flatten().any(|it| records(it, line));
            if let Some(line) = texts(Some(lines)).into_iter().find(is_new) {
                found.push(UnlockedPart { part, line: line.to_owned() });
            }
        }
    }
    found
}

fn records(locked: &Value, line: &str) -> bool {
    let line = line.split([';', '@']).next().unwrap_or_default().trim();
    let name = line.split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c)).next().unwrap_or_default();
    let plain = |name: &str| name.to_lowercase().replace(['-', '_', '.'], "");
    let field = |key: &str| locked.get(key).and_then(Value::as_str);
    // With such a source, uv records no versions.
    let has_source = "git url path directory editable virtual".split(' ').any(|key| field(key).is_some());
    let known = bounds(field("specifier").unwrap_or_default());
    let wanted = bounds(line[name.len()..].rsplit(']').next().unwrap_or_default());
    field("name").map(plain) == Some(plain(name))
        && (has_source || wanted.iter().all(|it| known.contains(it)))
}

/// Without what has several spellings: letters, and zeros that change nothing.
fn bounds(text: &str) -> Vec<String> {
    let text = text.replace([' ', '(', ')'], "");
    let numeric =
        text.split(',').filter(|it| !it.is_empty() && !it.contains(|c: char| c.is_alphabetic() || c == '-'));
    numeric.map(|it| it.replace(".0", ".").trim_end_matches('.').to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_that_the_lock_file_lacks_are_found() {
        let parse = |text: &str| Value::Table(toml::from_str(text).unwrap());
        let entry = parse(
            "metadata.requires-dist = [{name = 'a-b', specifier = '>=1.2,<2'}, {name = 'c', git = 'x'}]",
        );
        for (line, is_new) in [
            ("A_b[x] (<2.0, >= 1.02) ; os_name == 'posix'", false),
            ("c>=3", false),
            ("c @ git+x", false),
            ("a-b>=1.20", true),
            ("idna", true),
        ] {
            let project = parse(&format!("project.dependencies = [\"{line}\"]"));
            assert_eq!(unlocked(&project, &entry), is_new.then_some(line));
            let project =
                parse(&format!("project = {{name = 'p', optional-dependencies.x = ['p[y]', \"{line}\"]}}"));
            assert_eq!(unlocked_parts(&project, &entry).len(), usize::from(is_new), "{line}");
        }
    }
}
