//! Checks the files that `packages` names before a submission, and warns of those that a build does not read.

use super::sent_code::project_text;
use crate::failure::Failure;
use crate::output;
use muster_job_file::JobFile;
use muster_model::jobs::packages::Kind;
use muster_portable::indexes::{self, EXTRA_INDEX, MAIN_INDEX, address, is_pypi};
use muster_portable::project::{Project, Refusal};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// `dir`: the workdir of the job. Returns the printed warnings that the log of a task has too.
///
/// # Errors
/// A file, an extra or a group does not exist, the build would ignore a private index, or the job
/// would run other code than it sends.
pub fn check(job: &JobFile, dir: Option<&Path>) -> Result<BTreeSet<String>, Failure> {
    let Some(dir) = dir else { return Ok(BTreeSet::new()) };
    super::sent_code::check(job, dir)?;
    let refused = |why: Refusal| Failure::new("WORKDIR", format!("packages: {}", why.message)).hint(why.hint);
    let mut projects = BTreeMap::new();
    let mut named = String::new();
    for (_, packages) in job.packages() {
        let path = dir.join(&packages.file);
        if !path.is_file() {
            let failure = Failure::new("WORKDIR", format!("packages: there is no file {}", path.display()));
            return Err(failure.hint("the path is relative to the workdir"));
        }
        let Some(kind) = Kind::of(&packages.file) else { continue };
        if matches!(kind, Kind::Script) {
            check_script(&path)?;
        }
        let read = |name: &str| project_text(&path.with_file_name(name));
        if kind == Kind::Lock && !projects.contains_key(&packages.file) {
            let own = own_indexes().into_iter().map(|it| it.url);
            let known: String =
                ["pyproject.toml", "uv.toml"].into_iter().filter_map(read).chain(own).collect();
            if let Some(host) = unnamed_index(&read("uv.lock").unwrap_or_default(), &known) {
                output::talk(&format!(
                    "warning: packages: {} takes packages from an index at {host} that neither the project nor \
                     this machine names; if it was removed, run `uv lock`",
                    packages.file
                ));
            }
        }
        if kind == Kind::Conda && !projects.contains_key(&packages.file) {
            let file = read(packages.file.rsplit('/').next().unwrap_or_default()).unwrap_or_default();
            for channel in indexes::of_conda().iter().flat_map(|settings| unnamed_channels(settings, &file)) {
                output::talk(&format!(
                    "warning: packages: this machine uses the conda channel {channel}, so the task can get other \
                     packages; unless the workers use it too, add it to `channels` in {}",
                    packages.file
                ));
            }
        }
        // A lock file has the address of each package.
        if !matches!(kind, Kind::Lock | Kind::Poetry) && !projects.contains_key(&packages.file) {
            let own = packages.file.rsplit('/').next().unwrap_or_default();
            named.extend([own, "pyproject.toml", "uv.toml"].into_iter().filter_map(read));
        }
        let project = projects.entry(&packages.file).or_insert_with(|| {
            let project = Project::of(&packages.file, kind, read)?;
            let start = dir.join(job.start_folder().unwrap_or_default()).canonicalize();
            Ok::<_, Refusal>(match (kind, start, path.with_file_name("").canonicalize()) {
                (Kind::Lock, Ok(start), Ok(folder)) => project.locked_for(&start, &folder, &project_text),
                _ => project,
            })
        });
        let project = project.as_ref().map_err(|why| refused(why.clone()))?;
        project.check(&packages.selection().unwrap_or_default()).map_err(refused)?;
    }
    let warnings: BTreeSet<String> = projects.into_values().flatten().flat_map(|it| it.warnings).collect();
    for warning in &warnings {
        output::talk(&format!("warning: packages: {warning}"));
    }
    if !named.is_empty() {
        let job = job.to_json();
        for warning in own_indexes().iter().filter_map(|it| it.warning(&job, &named)).collect::<BTreeSet<_>>()
        {
            output::talk(&format!("warning: packages: {warning}"));
        }
    }
    Ok(warnings)
}

/// The host of an index in a `uv.lock` that is not in the text `known`. A worker cannot tell an index that was
/// removed from one in the settings of this machine. It does check those that a source names.
fn unnamed_index<'a>(lock: &'a str, known: &str) -> Option<&'a str> {
    let urls: BTreeSet<&str> =
        lock.split("registry = \"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    let is_named = |url: &str| known.contains(address(url)) || lock.contains(&format!("index = \"{url}"));
    let url = urls.into_iter().find(|url| url.starts_with("http") && !is_pypi(url) && !is_named(url))?;
    // The path can contain a token.
    address(url).split(['/', '?', '#']).next()
}

/// The channels in the settings of conda that an environment file neither names nor excludes, except the usual ones.
fn unnamed_channels(settings: &str, file: &str) -> Vec<String> {
    #[derive(serde::Deserialize)]
    struct ChannelList {
        channels: Vec<String>,
    }
    // Conda and the build explain a syntax error.
    let channels =
        |text: &str| serde_saphyr::from_str::<ChannelList>(text).map(|it| it.channels).unwrap_or_default();
    let named = channels(file);
    let is_covered = |own: &str| {
        matches!(own, "conda-forge" | "defaults" | "nodefaults")
            || named.iter().any(|it| it == "nodefaults" || address(it) == address(own))
    };
    // The path can contain a token.
    let shown = |own: &String| address(own).split('/').find(|part| !part.is_empty()).map(str::to_owned);
    channels(settings).iter().filter(|own| !is_covered(own)).filter_map(shown).collect()
}

/// Refuses a script that lists no packages. The build reports a file that cannot be read.
fn check_script(path: &Path) -> Result<(), Failure> {
    let Some(text) = project_text(path) else { return Ok(()) };
    if text.lines().any(|line| line.trim_end() == "# /// script") {
        return Ok(());
    }
    let hint = if path.ends_with("setup.py") {
        "to install this project, run `echo '-e .' > requirements.txt`, and name that file"
    } else {
        "`uv add --script` adds one; or list what the script imports in requirements.txt, and name that file"
    };
    let message = format!("packages: {} has no `# /// script` block", path.display());
    Err(Failure::new("WORKDIR", message).hint(hint))
}

/// An index that installers use on this machine.
struct OwnIndex {
    /// The variable that gives it to a build.
    variable: &'static str,
    url: String,
}

impl OwnIndex {
    /// `job` and `files`: the texts that can name the index.
    fn warning(&self, job: &str, files: &str) -> Option<String> {
        let variable = self.variable;
        let place = address(&self.url);
        let same = if MAIN_INDEX.contains(&variable) { MAIN_INDEX } else { EXTRA_INDEX };
        let is_set = job.split(['"', '=']).any(|word| same.contains(&word));
        // The path can contain a token.
        let host = place.split(['/', '?', '#']).next().filter(|it| !it.is_empty()).unwrap_or("a local path");
        (!is_set && !is_pypi(&self.url) && !files.contains(place) && !job.contains(place)).then(|| {
            format!(
                "this machine uses an index at {host} that the job does not name, so the task can get other \
                 packages; unless the workers use it too, add `--secret {variable}=env` with its URL in {variable}"
            )
        })
    }
}

fn own_indexes() -> Vec<OwnIndex> {
    let of_pip = indexes::of_pip();
    let mut found = Vec::new();
    for variable in MAIN_INDEX.into_iter().chain(EXTRA_INDEX) {
        let urls = std::env::var(variable).ok().or_else(|| of_pip.get(variable).cloned()).unwrap_or_default();
        found.extend(urls.split_whitespace().map(|url| OwnIndex { variable, url: url.to_owned() }));
    }
    if let Some(settings) = indexes::of_uv().and_then(|text| toml::from_str::<toml::Table>(&text).ok()) {
        let settings = toml::Value::Table(settings);
        let urls = indexes::in_uv_settings(&settings).into_iter();
        found.extend(urls.map(|url| OwnIndex { variable: "PIP_INDEX_URL", url: url.to_owned() }));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conda_channel_that_only_this_machine_names_is_found() {
        let settings = "ssl_verify: true\nchannels: [conda-forge, 'https://u:s3@ours/t/t0k/ml', nvidia]";
        assert_eq!(unnamed_channels(settings, "dependencies: [a]"), ["ours", "nvidia"]);
        assert_eq!(unnamed_channels(settings, "channels: [nvidia]"), ["ours"]);
        assert!(unnamed_channels(settings, "channels: [conda-forge, nodefaults]").is_empty());
    }

    #[test]
    fn index_that_only_the_lock_file_names_is_found() {
        let lock = "source = { registry = \"https://pypi.org/simple\" }\nsource = { registry = \"https://ours/t0k/\" }";
        assert_eq!(unnamed_index(lock, ""), Some("ours"));
        assert_eq!(unnamed_index(lock, "url = 'https://u@ours/t0k'"), None);
    }

    #[test]
    fn index_that_the_job_does_not_name_is_reported_without_credentials() {
        let index = OwnIndex { variable: "PIP_INDEX_URL", url: "https://u:s3@ours/t0k/simple".to_owned() };
        let warning = index.warning("{}", "a").unwrap();
        assert!(warning.contains("at ours that") && warning.contains("--secret PIP_INDEX_URL=env"));
        assert!(!warning.contains("s3") && !warning.contains("t0k"));
        assert_eq!(index.warning("{\"UV_INDEX_URL\":1}", "a"), None);
        assert_eq!(index.warning("{}", "-i https://ours/t0k/simple/"), None);
    }
}
