//! Finds a requirement that is newer than `uv.lock`. `uv lock --check` would also refuse a good file on a
//! worker that uses a mirror of the index.

use muster_model::jobs::packages::{Selection, normal_name};
use muster_portable::indexes::address;
use muster_portable::project::{at, texts};
use toml::Value;

/// The keys of a locked requirement that does not come from an index.
const PLACES: [&str; 6] = ["git", "url", "path", "directory", "editable", "virtual"];

/// A requirement that the lock file does not record as it is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnlockedLine {
    line: String,
    has_other_source: bool,
}

impl UnlockedLine {
    /// What the lock file does, as the rest of a sentence. `file` has the requirement.
    pub fn fault(&self, file: &str) -> String {
        let line = &self.line;
        if self.has_other_source {
            format!("takes {line:?} from another index or source than {file} does")
        } else {
            format!("lacks {line:?} of {file}")
        }
    }
}

/// The first of these lines of `project` that the list `locked` does not record.
fn first_unlocked(project: &Value, lines: &[&str], locked: Option<&Value>) -> Option<UnlockedLine> {
    lines.iter().find_map(|line| {
        let all = locked.and_then(Value::as_array).into_iter().flatten();
        let same: Vec<&Value> = all.filter(|it| has_same_versions(it, line)).collect();
        let is_locked = same.iter().any(|it| has_same_source(project, it, line));
        (!is_locked).then(|| UnlockedLine { line: (*line).to_owned(), has_other_source: !same.is_empty() })
    })
}

/// The first requirement of `project` that its `entry` in the lock file does not record.
pub fn unlocked(project: &Value, entry: &Value) -> Option<UnlockedLine> {
    [
        ("project.dependencies", "metadata.requires-dist"),
        ("dependency-groups.dev", "metadata.requires-dev.dev"),
    ]
    .into_iter()
    .find_map(|(wanted, locked)| first_unlocked(project, &texts(at(project, wanted)), at(entry, locked)))
}

/// Like [`unlocked`], for the metadata of a script.
pub fn unlocked_of_script(script: &Value, lock: &Value) -> Option<UnlockedLine> {
    first_unlocked(script, &texts(script.get("dependencies")), at(lock, "manifest.requirements"))
}

/// A member of a workspace with an empty source, which fits all, for each package whose source `root` supplies.
pub fn with_sources_of(root: Option<&Value>, mut member: Value) -> Value {
    let supplied = root.and_then(|root| at(root, "tool.uv.sources")).and_then(Value::as_table);
    let empty = || Value::Table(toml::Table::new());
    let own = ["tool", "uv", "sources"]
        .into_iter()
        .try_fold(&mut member, |value, key| Some(value.as_table_mut()?.entry(key).or_insert_with(empty)));
    if let Some(own) = own.and_then(Value::as_table_mut) {
        for (name, _) in supplied.into_iter().flatten() {
            own.entry(name.as_str()).or_insert_with(empty);
        }
    }
    member
}

/// An extra, a requirement or an extra of a requirement that `entry` has, and `project` no longer.
pub fn removed(project: &Value, entry: &Value) -> Option<String> {
    let own = normal_name(at(project, "project.name")?.as_str()?);
    if texts(at(project, "project.dynamic")).iter().any(|it| it.ends_with("dependencies")) {
        return None;
    }
    let mut lines = texts(at(project, "project.dependencies"));
    let mut extras = Vec::new();
    for (name, listed) in
        at(project, "project.optional-dependencies").and_then(Value::as_table).into_iter().flatten()
    {
        extras.push(normal_name(name));
        lines.extend(texts(Some(listed)));
    }
    let provided = texts(at(entry, "metadata.provides-extras"));
    if let Some(extra) = provided.into_iter().find(|it| !extras.contains(&normal_name(it))) {
        return Some(format!("the extra {extra}"));
    }
    at(entry, "metadata.requires-dist")?.as_array()?.iter().find_map(|locked| {
        let name = normal_name(locked.get("name")?.as_str()?);
        if name == own {
            return None;
        }
        let same: Vec<&str> =
            lines.iter().copied().filter(|line| normal_name(name_in(line)) == name).collect();
        if same.is_empty() {
            return Some(name);
        }
        let wanted: Vec<String> = same.into_iter().flat_map(extras_in).collect();
        let extra = texts(locked.get("extras")).into_iter().find(|it| !wanted.contains(&normal_name(it)))?;
        Some(format!("{name}[{extra}]"))
    })
}

/// A requirement of an extra or a group that the lock file lacks. Only tasks that install that part fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnlockedPart {
    pub part: Selection,
    pub line: UnlockedLine,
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
            // uv can replace a reference to another extra of the project by its requirements.
            let is_own = |line: &str| {
                line.split_once('[').map(|(name, _)| normal_name(name.trim())) == own && own.is_some()
            };
            let lines: Vec<&str> = texts(Some(lines)).into_iter().filter(|line| !is_own(line)).collect();
            if let Some(line) = first_unlocked(project, &lines, locked) {
                found.push(UnlockedPart { part, line });
            }
        }
    }
    found
}

fn name_in(line: &str) -> &str {
    line.trim().split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c)).next().unwrap_or_default()
}

fn extras_in(line: &str) -> Vec<String> {
    let line = line.split([';', '@']).next().unwrap_or_default();
    let extras = line.split(['[', ']']).nth(1).unwrap_or_default();
    extras.split(',').map(str::trim).filter(|it| !it.is_empty()).map(normal_name).collect()
}

fn has_same_versions(locked: &Value, line: &str) -> bool {
    let line = line.split([';', '@']).next().unwrap_or_default().trim();
    let name = name_in(line);
    let plain = |name: &str| name.to_lowercase().replace(['-', '_', '.'], "");
    let field = |key: &str| locked.get(key).and_then(Value::as_str);
    // With such a source, uv records no versions.
    let has_source = PLACES.into_iter().any(|key| field(key).is_some());
    let known = bounds(field("specifier").unwrap_or_default());
    let wanted = bounds(line[name.len()..].rsplit(']').next().unwrap_or_default());
    let known_extras: Vec<String> = texts(locked.get("extras")).into_iter().map(plain).collect();
    field("name").map(plain) == Some(plain(name))
        && extras_in(line).iter().all(|it| known_extras.contains(&plain(it)))
        && (has_source || wanted.iter().all(|it| known.contains(it)))
}

/// Whether `[tool.uv.sources]` agrees with a locked requirement. A source that holds only for some
/// platforms, extras or groups counts as the same.
fn has_same_source(project: &Value, locked: &Value, line: &str) -> bool {
    let name = normal_name(name_in(line));
    let mut sources = at(project, "tool.uv.sources").and_then(Value::as_table).into_iter().flatten();
    let Some((_, source)) = sources.find(|(key, _)| normal_name(key) == name) else {
        let has_address = line.split(';').next().is_some_and(|it| it.contains('@'));
        let is_own = at(project, "project.name").and_then(Value::as_str).map(normal_name) == Some(name);
        return has_address
            || is_own
            || PLACES.into_iter().chain(["index"]).all(|key| locked.get(key).is_none());
    };
    let is_partial = ["marker", "extra", "group"].into_iter().any(|key| source.get(key).is_some());
    if is_partial || at(project, "tool.uv.no-sources").is_some() {
        return true;
    }
    let wanted = |key: &str| source.get(key).and_then(Value::as_str);
    let known = |key: &str| locked.get(key).and_then(Value::as_str);
    if let Some(index) = wanted("index") {
        let mut all = at(project, "tool.uv.index").and_then(Value::as_array).into_iter().flatten();
        let named = all.find(|it| it.get("name").and_then(Value::as_str) == Some(index));
        // A member of a workspace can use an index of the root. uv rewrites local paths.
        let url = named.and_then(|it| it.get("url")?.as_str()).filter(|it| it.starts_with("http"));
        return url.is_none_or(|url| known("index").map(spelling) == Some(spelling(url)));
    }
    let Some(repository) = wanted("git") else { return true };
    let Some(url) = known("git") else { return false };
    let url = url.split('#').next().unwrap_or(url);
    let (place, query) = url.split_once('?').unwrap_or((url, ""));
    let keys = ["rev", "tag", "branch"];
    let revision = query.split('&').filter_map(|it| it.split_once('=')).find(|(key, _)| keys.contains(key));
    // uv moves a revision or a folder out of the address.
    repository.splitn(4, '/').nth(3).is_some_and(|path| path.contains(['#', '?', '@']))
        || (spelling(place) == spelling(repository)
            && revision.map(|(_, it)| spelling(it)) == keys.into_iter().find_map(wanted).map(spelling))
}

/// An address or a revision without what uv may write differently.
fn spelling(text: &str) -> String {
    let text = text.to_lowercase().replace("%2f", "/").replace("%2b", "+").replace("%40", "@");
    address(&text).trim_end_matches(".git").replace(":443/", "/").replace(":80/", "/")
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
    fn packages_with_a_new_source_are_found() {
        let parse = |text: &str| Value::Table(toml::from_str(text).unwrap());
        for (source, locked, is_new) in [
            ("index = 'p'", "index = 'https://p/simple'", false),
            ("index = 'p'", "index = 'https://q/simple'", true),
            ("index = 'p'", "specifier = '>1'", true),
            ("git = 'https://g/a', branch = 'x/y'", "git = 'https://g/a.git?branch=x%2Fy'", false),
            ("git = 'https://g/a', rev = '2'", "git = 'https://g/a?rev=1'", true),
        ] {
            let project = parse(&format!(
                "project.dependencies = ['a']\ntool.uv.sources.a = {{{source}}}\n\
                 tool.uv.index = [{{name = 'p', url = 'https://u:s@p/simple/'}}]"
            ));
            let entry = parse(&format!("metadata.requires-dist = [{{name = 'a', {locked}}}]"));
            assert_eq!(unlocked(&project, &entry).is_some(), is_new, "{source} {locked}");
        }
    }

    #[test]
    fn packages_whose_source_was_removed_are_found_unless_the_workspace_has_it() {
        let parse = |text: &str| Value::Table(toml::from_str(text).unwrap());
        let project = parse("project.dependencies = ['a']");
        let entry = parse("metadata.requires-dist = [{name = 'a', index = 'https://p/simple'}]");
        assert!(unlocked(&project, &entry).unwrap().fault("f").contains("another index"));
        let root = parse("tool.uv.sources.a = {index = 'p'}");
        assert_eq!(unlocked(&with_sources_of(Some(&root), project), &entry), None);
    }

    #[test]
    fn packages_that_only_the_lock_file_has_are_found() {
        let parse = |text: &str| Value::Table(toml::from_str(text).unwrap());
        let entry =
            parse("metadata = {requires-dist = [{name = 'a', extras = ['x']}], provides-extras = ['g']}");
        for (fields, expected) in [
            ("optional-dependencies.G = ['A[X]>1']", None),
            ("optional-dependencies.g = ['a']", Some("a[x]")),
            ("optional-dependencies.g = []", Some("a")),
            ("dependencies = ['a[x]']", Some("the extra g")),
            ("dynamic = ['dependencies']", None),
        ] {
            let project = parse(&format!("project = {{name = 'p', {fields}}}"));
            assert_eq!(removed(&project, &entry).as_deref(), expected, "{fields}");
        }
    }

    #[test]
    fn packages_that_the_lock_file_lacks_are_found() {
        let parse = |text: &str| Value::Table(toml::from_str(text).unwrap());
        let entry = parse(
            "metadata.requires-dist = [{name = 'a-b', extras = ['x'], specifier = '>=1.2,<2'}, {name = 'c', git = 'x'}]",
        );
        for (line, is_new) in [
            ("A_b[x] (<2.0, >= 1.02) ; os_name == 'posix'", false),
            ("c>=3", true),
            ("c @ git+x", false),
            ("a-b>=1.20", true),
            ("a-b[y]", true),
            ("idna", true),
        ] {
            let project = parse(&format!("project.dependencies = [\"{line}\"]"));
            assert_eq!(unlocked(&project, &entry).map(|it| it.line).as_deref(), is_new.then_some(line));
            let project =
                parse(&format!("project = {{name = 'p', optional-dependencies.x = ['p[y]', \"{line}\"]}}"));
            assert_eq!(unlocked_parts(&project, &entry).len(), usize::from(is_new), "{line}");
        }
    }
}
