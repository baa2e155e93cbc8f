//! The indexes that the settings of pip, uv and conda name on this machine.

use crate::project::{at, texts};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use toml::Value;

/// The names of one setting.
pub const MAIN_INDEX: [&str; 3] = ["UV_DEFAULT_INDEX", "UV_INDEX_URL", "PIP_INDEX_URL"];
/// The same for the indexes that uv asks before the main one.
pub const EXTRA_INDEX: [&str; 3] = ["UV_INDEX", "UV_EXTRA_INDEX_URL", "PIP_EXTRA_INDEX_URL"];

fn path_in(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).filter(|it| !it.is_empty()).map(PathBuf::from)
}

fn user_dir() -> Option<PathBuf> {
    path_in("XDG_CONFIG_HOME").or_else(|| Some(path_in("HOME")?.join(".config")))
}

fn system_dirs() -> Vec<PathBuf> {
    let dirs = path_in("XDG_CONFIG_DIRS").unwrap_or_else(|| "/etc/xdg".into());
    std::env::split_paths(&dirs).chain([PathBuf::from("/etc")]).collect()
}

/// The settings of `pip install` in its files, as variables.
#[must_use]
pub fn of_pip() -> BTreeMap<String, String> {
    let named = path_in("PIP_CONFIG_FILE");
    if named.as_deref() == Some(Path::new("/dev/null")) {
        return BTreeMap::new();
    }
    let mut files: Vec<PathBuf> = system_dirs().iter().map(|dir| dir.join("pip/pip.conf")).collect();
    files.push("/etc/pip.conf".into());
    if !named.as_deref().is_some_and(Path::exists) {
        files.extend(path_in("HOME").map(|home| home.join(".pip/pip.conf")));
        files.extend(user_dir().map(|dir| dir.join("pip/pip.conf")));
    }
    files.extend(named);
    let all: Vec<String> = files.iter().flat_map(std::fs::read_to_string).collect();
    pip_variables(&all)
}

/// Later files replace earlier ones, and `[install]` of any file replaces `[global]`.
fn pip_variables(files: &[String]) -> BTreeMap<String, String> {
    let of = |name: &'static str| files.iter().flat_map(move |text| section(text, name));
    of("global").chain(of("install")).filter(|(_, value)| !value.is_empty()).collect()
}

fn section(text: &str, wanted: &str) -> BTreeMap<String, String> {
    let mut found: BTreeMap<String, String> = BTreeMap::new();
    let mut is_wanted = false;
    // A line continues a value if it is indented more than the key.
    let mut open: Option<(usize, String)> = None;
    for raw in text.lines() {
        let line = raw.trim();
        let indent = raw.len() - raw.trim_start().len();
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if let Some((_, name)) = open.as_ref().filter(|(depth, _)| indent > *depth) {
            if let Some(value) = found.get_mut(name).filter(|_| is_wanted) {
                *value = format!("{value} {line}").trim_start().to_owned();
            }
        } else if let Some(rest) = line.strip_prefix('[') {
            is_wanted = rest.split(']').next() == Some(wanted);
            open = None;
        } else if let Some((key, value)) = line.split_once(['=', ':']) {
            let name = format!("PIP_{}", key.trim().trim_start_matches('-').to_uppercase().replace('-', "_"));
            if is_wanted {
                found.insert(name.clone(), value.trim().to_owned());
            }
            open = Some((indent, name));
        }
    }
    found
}

/// The text of the user's `uv.toml`, or else of the machine's.
#[must_use]
pub fn of_uv() -> Option<String> {
    let usual = user_dir().into_iter().chain(system_dirs()).map(|dir| dir.join("uv/uv.toml"));
    path_in("UV_CONFIG_FILE").into_iter().chain(usual).find_map(|file| std::fs::read_to_string(file).ok())
}

/// The text of the user's `.condarc`, or else of the machine's.
#[must_use]
pub fn of_conda() -> Option<String> {
    let own = path_in("HOME").map(|home| home.join(".condarc"));
    let mut files = path_in("CONDARC").into_iter().chain(own).chain([PathBuf::from("/etc/conda/.condarc")]);
    files.find_map(|file| std::fs::read_to_string(file).ok())
}

/// The indexes in settings of uv that can supply any package.
#[must_use]
pub fn in_uv_settings(uv: &Value) -> Vec<&str> {
    let listed = uv.get("index").and_then(Value::as_array).into_iter().flatten();
    let listed = listed.filter(|it| it.get("explicit").and_then(Value::as_bool) != Some(true));
    let keys = ["index-url", "extra-index-url", "pip.index-url", "pip.extra-index-url"];
    let plain = keys.into_iter().flat_map(|key| texts(at(uv, key)));
    listed.filter_map(|it| it.get("url")?.as_str()).chain(plain).collect()
}

/// The host and the path, which all spellings of an index share. The path can contain a token.
#[must_use]
pub fn address(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let rest = rest.rsplit_once('@').map_or(rest, |(_, rest)| rest);
    rest.trim_end_matches('/')
}

#[must_use]
pub fn is_pypi(url: &str) -> bool {
    matches!(address(url), "pypi.org/simple" | "pypi.python.org/simple")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_those_of_pip_install() {
        let first = "[install]\n  timeout = 2\n  index-url = http://a/\n[download]\nindex-url = http://d/";
        let second = "[global]\nindex-url = http://g/\nextra-index-url =\n http://b/\n# x\n http://c/\n";
        let all = pip_variables(&[first.to_owned(), second.to_owned()]);
        assert_eq!(all["PIP_TIMEOUT"], "2");
        assert_eq!(all["PIP_INDEX_URL"], "http://a/");
        assert_eq!(all["PIP_EXTRA_INDEX_URL"], "http://b/ http://c/");
    }

    #[test]
    fn address_has_no_password() {
        assert_eq!(address("name=https://u:p@a/simple/"), "a/simple");
        assert!(is_pypi("https://pypi.org/simple/"));
    }
}
