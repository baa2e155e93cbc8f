//! Refuses a job that would run other code than its copy of the workdir: the files of this machine, which a worker
//! with the same file system would find at their absolute paths, or a package from an index in place of a member of
//! the workspace.

use super::own_paths::{self, Fate, OwnPath, relative};
use super::ship::{Workdir, unpackable};
use crate::failure::Failure;
use crate::output::visible::visible;
use muster_blobs::control_file::{self, PROJECT_FILE_MAX};
use muster_job_file::{JobFile, RunFile};
use muster_model::jobs::packages::Kind;
use muster_model::values::text_file;
use muster_portable::project::at;
use muster_portable::workspace::{Member, path_dependencies};
use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};

/// The tables of `pyproject.toml` that can name the path of a package.
const REQUIREMENTS: [&str; 6] = [
    "project.dependencies",
    "project.optional-dependencies",
    "dependency-groups",
    "tool.uv.sources",
    "tool.poetry.dependencies",
    "tool.poetry.group",
];

const SCRIPT_ENDINGS: [&str; 9] = ["py", "ipynb", "sh", "bash", "R", "jl", "js", "pl", "lua"];
/// Maximum number of entries of a folder among which a script is searched.
const SEARCHED_MAX: usize = 1_000;

/// The text of a file that describes a project. `None` if there is none, or if it is no such file, which
/// [`check`] reports.
#[must_use]
pub fn project_text(path: &Path) -> Option<String> {
    control_file::read(path, PROJECT_FILE_MAX).ok()?.map(|bytes| text_file::searchable(&bytes).into_owned())
}

fn refused(message: &str, hint: &str) -> Failure {
    Failure::new("WORKDIR", visible(message)).hint(visible(hint))
}

/// The refusal of a command with this `path` in an environment of the project.
#[must_use]
pub fn in_environment(path: &str) -> Failure {
    let name = Path::new(path).file_name().unwrap_or_default().to_string_lossy();
    let name = if name.starts_with("activate") { "no such line".into() } else { format!("`{name}`") };
    refused(
        &format!(
            "{path} is in an environment of this machine, which does not use the job's copy of the project"
        ),
        &format!("write {name}; the environment that the worker builds from `packages` is first on PATH"),
    )
}

/// `dir`: the workdir of the job.
///
/// # Errors
/// The job lacks the folder in which it starts, its list of packages or its workspace, or names its own files by
/// absolute paths, also through a parameter.
pub fn check(job: &JobFile, dir: &Path) -> Result<(), Failure> {
    let top = dir.canonicalize().map_err(|error| Failure::io("read", dir, &error))?;
    let ignore = job.ignore_globs();
    let files = Workdir { dir: &top, ignore: &ignore, gitignore: job.gitignore(), times: false };
    let start = PathBuf::from(job.start_folder().unwrap_or_default());
    let is_sent = |path: &Path| files.ships(path).map_err(|error| unpackable(dir, &error));
    if job.start_folder().is_some() && !(top.join(&start).is_dir() && is_sent(&start)?) {
        let message = format!("the tasks start in {}, but no such folder is sent", start.display());
        return Err(refused(
            &message,
            "`start` is relative to the workdir; check it, and the patterns of `ignore`",
        ));
    }
    let lists: BTreeSet<&str> = job.packages().map(|(_, packages)| packages.file.as_str()).collect();
    for list in lists {
        let path = top.join(list);
        control_file::read(&path, PROJECT_FILE_MAX).map_err(|error| unpackable(dir, &error))?;
        if path.is_file() && Fate::of(Path::new(list), &files) == Fate::LeftOut {
            let hint = "remove the pattern that leaves it out, or name another list";
            return Err(refused(&format!("packages: {list} is not sent"), hint));
        }
        check_list(&path, &top.join(&start), &top)?;
    }
    let with_params = job.param_inserter();
    for (_, task) in &job.tasks.0 {
        let saves =
            task.checkpoint.as_deref().or(job.defaults.as_ref().and_then(|it| it.checkpoint.as_ref()));
        let shared = saves.and_then(|saves| shared_folder(&with_params(saves.dir.as_deref()?), &top));
        for run in task.run.iter().chain(saves.and_then(|saves| saves.resume.as_ref())) {
            let (filled, written) = match run {
                RunFile::Shell(text) => (RunFile::Shell(with_params(text)), text.clone()),
                RunFile::Exec(words) => {
                    (RunFile::Exec(words.iter().map(|word| with_params(word)).collect()), words.join(" "))
                }
            };
            let mut paths = paths_in(&filled, &top);
            paths.retain(|own| shared.as_ref().is_none_or(|shared| !own.below.starts_with(shared)));
            paths.iter().try_for_each(|own| {
                check_in_command(own, &start, &files).map_err(|failure| with_origin(failure, own, &written))
            })?;
        }
    }
    if let Some(warning) = super::outer_project::warning(&files) {
        crate::output::talk(&format!("warning: workdir: {warning}"));
    }
    check_variables(job, dir)
}

/// `dir`: the workdir of the job.
///
/// # Errors
/// A variable names the sent code or an environment in it by an absolute path, also through a parameter.
pub fn check_variables(job: &JobFile, dir: &Path) -> Result<(), Failure> {
    let top = dir.canonicalize().map_err(|error| Failure::io("read", dir, &error))?;
    let ignore = job.ignore_globs();
    let files = Workdir { dir: &top, ignore: &ignore, gitignore: job.gitignore(), times: false };
    let start = PathBuf::from(job.start_folder().unwrap_or_default());
    let tasks = || job.tasks.0.iter().map(|(_, task)| task);
    let saves = tasks().filter_map(|task| task.checkpoint.as_deref());
    let saves = saves.chain(job.defaults.as_ref().and_then(|it| it.checkpoint.as_ref()));
    let with_params = job.param_inserter();
    let shared: Vec<PathBuf> =
        saves.filter_map(|saves| shared_folder(&with_params(saves.dir.as_deref()?), &top)).collect();
    let tables = tasks().map(|task| &task.env).chain(job.defaults.iter().map(|defaults| &defaults.env));
    for (name, written) in tables.chain([&job.env]).flatten() {
        let value = with_params(written);
        // In another variable, a colon can follow the name of a machine.
        let parts = value.split(|c: char| c == ':' && name.ends_with("PATH"));
        let mut paths: Vec<OwnPath<'_>> = parts.filter_map(|part| own_paths::in_word(part, &top)).collect();
        paths.extend(own_paths::in_text(&value, &top));
        paths.retain(|own| !shared.iter().any(|folder| own.below.starts_with(folder)));
        paths.iter().try_for_each(|own| {
            check_in_variable(name, own, &start, &files).map_err(|failure| with_origin(failure, own, written))
        })?;
    }
    Ok(())
}

/// Whether the value of a parameter has an absolute path, and so needs [`check_params`].
#[must_use]
pub fn has_absolute_path(value: &str) -> bool {
    !own_paths::in_text(value, Path::new("/")).is_empty()
}

/// Checks new `params` for a job whose files the cluster has already. `texts` are its known commands and variables.
///
/// `files.dir`, an absolute path without links, is only presumed to be the origin of these files, and could be a
/// folder of data. So a folder counts if it has scripts, and another file than a script only in a project.
///
/// # Errors
/// A parameter makes the job name this code or an environment in it by an absolute path.
pub fn check_params<'a>(
    params: impl IntoIterator<Item = (&'a str, &'a str)>,
    texts: &[&str],
    files: &Workdir<'_>,
    start: &Path,
) -> Result<(), Failure> {
    let top = files.dir;
    let is_project =
        top.ancestors().any(|dir| dir.join(".git").exists() || dir.join("pyproject.toml").exists());
    for (name, value) in params {
        let mut job = JobFile::default();
        job.params.insert(name.to_owned(), serde_json::json!(value).into());
        let with_param = job.param_inserter();
        let filled = texts.iter().map(|text| (with_param(text), *text));
        let mut uses: Vec<(String, &str)> = filled.filter(|(filled, written)| filled != written).collect();
        // In an unknown use, the top can also be the beginning of a path to data.
        if uses.is_empty() && Path::new(value).canonicalize().ok().as_deref() != Some(top) {
            uses.push((value.to_owned(), ""));
        }
        for (filled, written) in &uses {
            for own in own_paths::in_text(filled, top).into_iter().chain(own_paths::in_word(filled, top)) {
                if written.contains(own.written) {
                    continue;
                }
                let Err(failure) = check_in_command(&own, start, files) else { continue };
                let path = top.join(&own.below);
                let is_code = (is_project && path.is_file()) || has_script(&path);
                if is_code || Fate::of(&own.below, files) == Fate::Environment {
                    return Err(with_origin(failure, &own, written));
                }
            }
        }
    }
    Ok(())
}

/// Whether `path` is a script, or a folder with one among its uppermost entries.
fn has_script(path: &Path) -> bool {
    let mut open = VecDeque::from([path.to_owned()]);
    let mut left = SEARCHED_MAX;
    while let Some(path) = open.pop_front() {
        if path.extension().is_some_and(|end| SCRIPT_ENDINGS.iter().any(|known| end == *known)) {
            return true;
        }
        let before = open.len();
        open.extend(path.read_dir().into_iter().flatten().flatten().take(left).map(|entry| entry.path()));
        left -= open.len() - before;
    }
    false
}

/// Adds to the refusal of a path where it comes from, if the text that the user has `written` does not show it.
fn with_origin(mut failure: Failure, own: &OwnPath<'_>, written: &str) -> Failure {
    if !written.contains(own.written) {
        failure.message.push_str("; the path comes from a parameter");
    }
    failure
}

fn check_in_variable(
    name: &str,
    own: &OwnPath<'_>,
    start: &Path,
    files: &Workdir<'_>,
) -> Result<(), Failure> {
    let (what, hint) = match Fate::of(&own.below, files) {
        Fate::Environment => (
            "in an environment of this machine",
            "remove it; the environment that the worker builds from `packages` is first on PATH".to_owned(),
        ),
        Fate::Sent => (
            "the original and not the job's copy",
            format!(
                "write `{}`, or set the variable in the command, with a path that begins with $MUSTER_WORKDIR",
                relative(&own.below, start).display()
            ),
        ),
        Fate::LeftOut | Fate::Absent => return Ok(()),
    };
    Err(refused(&format!("the variable {name} names {}, which is {what}", own.written), &hint))
}

/// The folder of the project that an absolute `checkpoint.dir` names. Its user has chosen a shared file system, and
/// the command must name the same folder.
#[must_use]
pub fn shared_folder(checkpoint_dir: &str, top: &Path) -> Option<PathBuf> {
    let fixed = Path::new(checkpoint_dir).iter().take_while(|name| !name.to_string_lossy().contains("{{"));
    own_paths::below(&fixed.collect::<PathBuf>(), top).filter(|_| checkpoint_dir.starts_with('/'))
}

fn paths_in<'a>(run: &'a RunFile, top: &Path) -> Vec<OwnPath<'a>> {
    match run {
        RunFile::Shell(text) => own_paths::in_text(text, top),
        RunFile::Exec(words) => {
            let whole = words.iter().filter_map(|word| own_paths::in_word(word, top));
            whole.chain(words.iter().flat_map(|word| own_paths::in_text(word, top))).collect()
        }
    }
}

fn check_in_command(own: &OwnPath<'_>, start: &Path, files: &Workdir<'_>) -> Result<(), Failure> {
    match Fate::of(&own.below, files) {
        Fate::Environment => Err(in_environment(own.written)),
        Fate::Sent => Err(refused(
            &format!("the command names {}, which is the original and not the job's copy", own.written),
            &format!(
                "write `{}`, or begin the path with $MUSTER_WORKDIR",
                relative(&own.below, start).display()
            ),
        )),
        // The job has no copy, so this is data or a result on a shared file system.
        Fate::LeftOut | Fate::Absent => Ok(()),
    }
}

/// Checks the file of packages at `path`, for a task that starts in `start`. All paths are absolute.
fn check_list(path: &Path, start: &Path, top: &Path) -> Result<(), Failure> {
    let folder = path.parent().unwrap_or(top);
    let text = project_text(path).unwrap_or_default();
    match Kind::of(&path.to_string_lossy()) {
        Some(Kind::Requirements) => {
            check_requirements(path, if path.starts_with(start) { start } else { top }, top)
        }
        Some(Kind::Conda) => check_requirements(path, folder, top),
        Some(Kind::Script) => {
            let block = text.lines().skip_while(|line| line.trim_end() != "# /// script").skip(1);
            let block: Vec<&str> = block.map_while(|line| line.strip_prefix('#')).collect();
            check_relative(&block.join("\n"), path, folder, top)
        }
        Some(Kind::Lock | Kind::Poetry) => {
            check_project(folder, top)?;
            check_relative(&text, path, folder, top)
        }
        Some(Kind::Project) => check_project(folder, top),
        None => Ok(()),
    }
}

/// Checks a list with those that it includes, and the project that it installs. The installer runs in `base`.
fn check_requirements(list: &Path, base: &Path, top: &Path) -> Result<(), Failure> {
    let mut open = vec![list.to_owned()];
    let mut seen = BTreeSet::new();
    while let Some(file) = open.pop() {
        let Some(file) = file.canonicalize().ok().filter(|file| seen.insert(file.clone())) else { continue };
        let text = project_text(&file).unwrap_or_default();
        // `conda env export` writes the place of the environment, which no build reads.
        for line in text.lines().filter(|line| !line.starts_with("prefix:")) {
            check_relative(line, &file, base, top)?;
            let words: Vec<&str> = line.trim().trim_start_matches("- ").split([' ', '=']).collect();
            match words[..] {
                ["-r" | "-c" | "--requirement" | "--constraint", name, ..] => {
                    open.push(file.with_file_name(name))
                }
                ["-e" | "--editable", local, ..] | [local, ..] if local.starts_with('.') => {
                    let local = local.split('[').next().unwrap_or_default();
                    // Installers differ in where such a path begins.
                    if own_paths::below(&file.with_file_name(local), top).is_none() {
                        check_inside(&base.join(local), &file, top)?;
                    }
                    check_project(&base.join(local), top)?;
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// Checks the `pyproject.toml` in a folder.
fn check_project(folder: &Path, top: &Path) -> Result<(), Failure> {
    let file = folder.join("pyproject.toml");
    control_file::read(&file, PROJECT_FILE_MAX).map_err(|error| unpackable(top, &error))?;
    let Ok(folder) = folder.canonicalize() else { return Ok(()) };
    // The build explains a syntax error.
    let table = toml::Value::Table(
        project_text(&file).and_then(|text| toml::from_str(&text).ok()).unwrap_or_default(),
    );
    for listed in REQUIREMENTS.iter().filter_map(|keys| at(&table, keys)) {
        check_relative(&listed.to_string(), &file, &folder, top)?;
    }
    for dependency in path_dependencies(&folder, &project_text).iter().filter(|it| it.is_required) {
        check_inside(&dependency.path, &file, top)?;
    }
    let outside =
        Member::at(&folder, &project_text).filter(|it| it.dir == folder && !it.root.starts_with(top));
    let Some(member) = outside else { return Ok(()) };
    let Some(name) = member.dependency_from_workspace() else { return Ok(()) };
    let start = member.dir.strip_prefix(&member.root).unwrap_or(&member.dir);
    Err(refused(
        &format!(
            "packages: the project gets {name} from its workspace {}, which is not sent, so the task could get a \
             package of that name from an index",
            member.root.display()
        ),
        &format!(
            "use `muster run --here` without --workdir, or write `workdir: {{path: {}, start: {}}}` as `muster init` does",
            relative(Path::new(""), start).display(),
            start.display()
        ),
    ))
}

/// Refuses the `path` of a package that `file` names, if it lies outside of the workdir.
fn check_inside(path: &Path, file: &Path, top: &Path) -> Result<(), Failure> {
    if own_paths::below(path, top).is_some() {
        return Ok(());
    }
    // The build names a path that does not exist.
    let Ok(real) = path.canonicalize() else { return Ok(()) };
    let shared = top.ancestors().find(|above| real.starts_with(above)).unwrap_or(top);
    Err(refused(
        &format!(
            "packages: {} takes a package from {}, which is outside of the folder that is sent",
            file.strip_prefix(top).unwrap_or(file).display(),
            real.display()
        ),
        &format!(
            "send a folder that has both, with `muster run --here --workdir {0}` or `workdir: {{path: {0}, start: {1}}}`",
            relative(shared, top).display(),
            relative(top, shared).display()
        ),
    ))
}

/// Refuses the first absolute path into the project in a `text` of `file`. Relative ones there begin at `base`.
fn check_relative(text: &str, file: &Path, base: &Path, top: &Path) -> Result<(), Failure> {
    let Some(own) = own_paths::in_text(text, top).into_iter().next() else { return Ok(()) };
    let path = relative(&top.join(&own.below), base);
    let dot = if path.starts_with(".") || path.starts_with("..") { "" } else { "./" };
    Err(refused(
        &format!(
            "packages: {} names {}, so the task would run the files of this machine, and not its copy",
            file.strip_prefix(top).unwrap_or(file).display(),
            top.join(own.below).components().as_path().display()
        ),
        &format!("write the relative path there, as in `-e {dot}{}`", path.display()),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::{Format, parse};

    /// The refusal of a job in the folder `app` with these files. `TOP` stands for that folder.
    fn refusal(job: &str, files: &[(&str, &str)]) -> Option<String> {
        let outer = tempfile::tempdir().unwrap();
        let top = outer.path().canonicalize().unwrap().join("app");
        let filled = |text: &str| text.replace("TOP", top.to_str().unwrap());
        let usual = [("train.py", ""), ("env/pyvenv.cfg", ""), ("data/a", ""), (".gitignore", "data")];
        for (name, text) in usual.iter().chain(files) {
            std::fs::create_dir_all(top.join(name).parent().unwrap()).unwrap();
            std::fs::write(top.join(name), filled(text)).unwrap();
        }
        let job = parse(filled(&format!("workdir: .\n{job}")).as_bytes(), Format::Yaml, "x.yaml").unwrap();
        check(&job, &top).err().map(|failure| format!("{}; {}", failure.message, failure.hint.unwrap()))
    }

    #[test]
    fn sent_code_is_not_named_by_its_absolute_path_in_a_command() {
        assert!(refusal("run: python TOP/train.py", &[]).unwrap().contains("write `train.py`,"));
        assert!(refusal("run: [TOP/env/bin/python, train.py]", &[]).unwrap().contains("write `python`"));
        assert_eq!(refusal("run: python train.py --data TOP/data --out TOP/new", &[]), None);
        assert_eq!(refusal("run: fit TOP/out\ncheckpoint: {dir: TOP/out}", &[("out/a.pt", "")]), None);
    }

    #[test]
    fn sent_code_is_not_named_by_its_absolute_path_in_a_variable() {
        for (job, advice) in [
            ("run: x\nenv: {PYTHONPATH: 'lib:TOP/src'}", Some("write `src`,")),
            ("tasks: {a: {run: x, env: {OPTIONS: '--config TOP/train.py'}}}", Some("write `train.py`,")),
            ("defaults: {env: {PATH: 'TOP/env/bin:/bin'}}\ntasks: {a: {run: x}}", Some("remove it")),
            ("run: x\nenv: {DATA: TOP/data, OUT: TOP/new, TO: 'laptop:TOP/src'}", None),
        ] {
            let said = refusal(job, &[("src/a.py", "")]);
            assert_eq!(said.is_some(), advice.is_some(), "{job}: {said:?}");
            assert!(said.unwrap_or_default().contains(advice.unwrap_or_default()), "{job}");
        }
    }

    #[test]
    fn sent_code_is_not_named_by_its_absolute_path_in_a_parameter() {
        for (task, advice) in [
            ("run: x, env: {PYTHONPATH: '{{ params.root }}/src'}", Some("a parameter; write `src`,")),
            ("run: 'python {{ params.root }}/train.py {{ index }}'", Some("a parameter; write `train.py`,")),
            ("run: ['{{ params.all[0] }}/bin/python']", Some("a parameter; write `python`")),
            ("run: 'x {{ params.root }}/data', env: {OUT: '{{ params.root }}/new'}", None),
            ("run: 'x {{ params.root }}/out', checkpoint: {dir: '{{ params.root }}/out'}", None),
        ] {
            let job = format!("params: {{root: TOP, all: [TOP/env]}}\ntasks: {{a: {{{task}}}}}");
            let said = refusal(&job, &[("src/a.py", ""), ("out/a.pt", "")]);
            assert_eq!(said.is_some(), advice.is_some(), "{task}: {said:?}");
            assert!(said.unwrap_or_default().contains(advice.unwrap_or_default()), "{task}");
        }
    }

    #[test]
    fn stored_code_is_not_named_by_its_absolute_path_in_a_parameter() {
        let top = tempfile::tempdir().unwrap();
        let top = top.path().canonicalize().unwrap();
        for name in ["tool.py", "src/lib/a.py", "env/pyvenv.cfg", "runs/a.py", "out/a.pt", "a.csv"] {
            std::fs::create_dir_all(top.join(name).parent().unwrap()).unwrap();
            std::fs::write(top.join(name), "").unwrap();
        }
        std::fs::write(top.join(".gitignore"), "runs").unwrap();
        let files = Workdir { dir: &top, ignore: &[], gitignore: true, times: false };
        let hint = |text: &str, value: &str| {
            let value = value.replace("TOP", top.to_str().unwrap());
            check_params([("s", value.as_str())], &[text], &files, Path::new("")).err().and_then(|it| it.hint)
        };
        for (text, value, advice) in [
            ("python {{ params.s }}", "TOP/tool.py", Some("write `tool.py`,")),
            ("python {{ params.s }}/tool.py", "TOP", Some("write `tool.py`,")),
            ("{{ params.s }} tool.py", "TOP/env/bin/python", Some("write `python`")),
            ("x", "TOP/src", Some("write `src`,")),
            ("x", "TOP", None),
            ("x {{ params.s }}/runs", "TOP", None),
            ("x {{ params.s }}", "TOP/out", None),
            ("x {{ params.s }}", "TOP/new.py", None),
            ("x {{ params.s }}", "TOP/a.csv", None),
            ("x {{ params.s }}", "/data/train.csv", None),
        ] {
            let said = hint(text, value);
            assert_eq!(said.is_some(), advice.is_some(), "{text} with {value}: {said:?}");
            assert!(said.unwrap_or_default().contains(advice.unwrap_or_default()), "{text} with {value}");
        }
        std::fs::write(top.join("pyproject.toml"), "").unwrap();
        assert!(hint("x {{ params.s }}", "TOP/a.csv").is_some());
    }

    #[test]
    fn sent_code_is_not_named_by_its_absolute_path_in_a_requirement() {
        for (list, text, is_refused) in [
            ("r.txt", "-e file://TOP", true),
            ("r.txt", "-r more.txt", true),
            ("r.txt", "-r r.txt\n-e .\n# TOP\n/opt/wheels/a.whl", false),
            ("e.yml", "dependencies:\n  - pip:\n    - -e TOP", true),
            ("e.yml", "dependencies: [a]\nprefix: TOP/env", false),
            ("pyproject.toml", "tool.uv.sources.lib = {path = 'TOP/lib'}", true),
            ("pyproject.toml", "tool.mypy.cache_dir = 'TOP/cache'", false),
            ("s.py", "# /// script\n# dependencies = ['lib @ file://TOP/lib']\n# ///", true),
        ] {
            let said = refusal(
                &format!("run: x\npackages: {list}"),
                &[(list, text), ("more.txt", "a @ file://TOP/a")],
            );
            assert_eq!(said.is_some(), is_refused, "{text}: {said:?}");
        }
    }

    #[test]
    fn sent_code_has_the_packages_that_it_takes_from_paths() {
        for (list, text, is_refused) in [
            ("r.txt", "-e ../lib", true),
            ("pyproject.toml", "project.dependencies = ['lib']\ntool.uv.sources.lib.path = '../lib'", true),
            ("pyproject.toml", "tool.poetry.dependencies.lib.path = '../lib'", true),
            ("pyproject.toml", "tool.poetry.dependencies.lib.path = 'lib'", false),
            ("pyproject.toml", "tool.uv.sources.unused.path = '../lib'", false),
        ] {
            let said = refusal(&format!("run: x\npackages: {list}"), &[(list, text), ("../lib/a.py", "")]);
            assert_eq!(said.map(|said| said.contains("--workdir ..`")), is_refused.then_some(true), "{text}");
        }
    }

    #[test]
    fn sent_code_has_the_workspace_from_which_it_gets_a_package() {
        let workspace =
            ("../pyproject.toml", "tool.uv = {workspace.members = ['app'], sources.base.workspace = true}");
        let of =
            |project| refusal("run: x\npackages: pyproject.toml", &[workspace, ("pyproject.toml", project)]);
        assert!(of("project.dependencies = ['base']").unwrap().contains("{path: .., start: app}"));
        assert_eq!(of("project.dependencies = ['numpy']"), None);
    }
}
