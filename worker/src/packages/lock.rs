//! Finds a requirement that is newer than `uv.lock`. `uv lock --check` would also refuse a good file on a
//! worker that uses a mirror of the index.

use muster_model::jobs::packages::{Selection, normal_name};
use muster_portable::indexes::address;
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
        let is_locked = |line: &str| locked.into_iter().flatten().any(|it| records(project, it, line));
        texts(at(project, wanted)).into_iter().find(|line| !is_locked(line))
    })
}

/// Like [`unlocked`], for the metadata of a script.
pub fn unlocked_of_script<'a>(script: &'a Value, lock: &Value) -> Option<&'a str> {
    let locked = at(lock, "manifest.requirements").and_then(Value::as_array);
    let is_locked = |line: &str| locked.into_iter().flatten().any(|it| records(script, it, line));
    texts(script.get("dependencies")).into_iter().find(|line| !is_locked(line))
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
            let is_new = |line: &&str| {
                !is_own(line) && !locked.into_iter().flatten().any(|it| records(project, it, line))
            };
            if let Some(line) = texts(Some(lines)).into_iter().find(is_new) {
                found.push(UnlockedPart { part, line: line.to_owned() });
            }
        }
    }
    found
}

fn records(project: &Value, locked: &Value, line: &str) -> bool {
    let line = line.split([';', '@']).next().unwrap_or_default().trim();
    let name = line.split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c)).next().unwrap_or_default();
    let plain = |name: &str| name.to_lowercase().replace(['-', '_', '.'], "");
    let field = |key: &str| locked.get(key).and_then(Value::as_str);
    // With such a source, uv records no versions.
    let has_source = "git url path directory editable virtual".split(' ').any(|key| field(key).is_some());
    let known = bounds(field("specifier").unwrap_or_default());
    let wanted = bounds(line[name.len()..].rsplit(']').next().unwrap_or_default());
    let extras = line.split(['[', ']']).nth(1).unwrap_or_default();
    let mut extras = extras.split(',').map(str::trim).filter(|it| !it.is_empty());
    let known_extras: Vec<String> = texts(locked.get("extras")).into_iter().map(plain).collect();
    field("name").map(plain) == Some(plain(name))
        && extras.all(|it| known_extras.contains(&plain(it)))
        && has_same_source(project, locked, name)
        && (has_source || wanted.iter().all(|it| known.contains(it)))
}

/// Whether `[tool.uv.sources]` agrees with a locked requirement. A source that holds only for some
/// platforms, extras or groups counts as the same, and so does none: a workspace can supply it.
fn has_same_source(project: &Value, locked: &Value, name: &str) -> bool {
    let mut sources = at(project, "tool.uv.sources").and_then(Value::as_table).into_iter().flatten();
    let Some((_, source)) = sources.find(|(key, _)| normal_name(key) == normal_name(name)) else {
        return true;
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
        // uv rewrites local paths.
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
    fn packages_that_the_lock_file_lacks_are_found() {
        let parse = |text: &str| Value::Table(toml::from_str(text).unwrap());
        let entry = parse(
            "metadata.requires-dist = [{name = 'a-b', extras = ['x'], specifier = '>=1.2,<2'}, {name = 'c', git = 'x'}]",
        );
        for (line, is_new) in [
            ("A_b[x] (<2.0, >= 1.02) ; os_name == 'posix'", false),
            ("c>=3", false),
            ("c @ git+x", false),
            ("a-b>=1.20", true),
            ("a-b[y]", true),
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
