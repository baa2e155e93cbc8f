//! `muster run --here`: the settings that follow from the current folder and the command. The files and the
//! packages are those that `muster init` chooses.

use super::init::place::{Place, is_too_wide};
use super::init::shipping::{NONE, Shipping, Wishes, job_name};
use muster_blobs::{Selection, ShippedSize, content_pattern};
use muster_client::failure::Failure;
use muster_client::job_input::ignored::{self, PatternPlace};
use muster_client::jobs::own_paths::{self, Fate};
use muster_client::jobs::sent_code::{in_environment, shared_folder};
use muster_client::jobs::ship::{Workdir, unpackable};
use muster_client::output::time::size;
use muster_client::output::visible::visible;
use muster_job_file::{JobFile, OutputFile, RunOptions, WorkdirFile};
use muster_model::artifacts::shipped_code::CHANGED_FILES;
use muster_model::values::shell::in_quotes;
use std::path::{Path, PathBuf};

/// The name of the output with the new and changed files.
const OUTPUT: &str = "files";
/// More than any project's code. Such a folder has data, which would be read and hashed for each run.
const SHIPPED_MAX: ShippedSize = ShippedSize { files: 100_000, bytes: 2 << 30 };
const SCRIPT_ENDS: [&str; 9] = ["py", "sh", "bash", "ipynb", "R", "jl", "js", "lua", "pl"];

/// The folder of a run with `--here`.
#[derive(Debug)]
pub struct HereFolder {
    pub place: Place,
    /// Whether the user has named the folder that is sent, which may then have any size.
    is_named: bool,
    /// Whether the changed files are an output.
    keeps_changes: bool,
    /// The patterns that the job records.
    ignore: Vec<String>,
    gitignore: bool,
    /// The folder of `--checkpoint-dir`, relative to the root, if it lies in the copy.
    saves: Option<PathBuf>,
    notes: Vec<String>,
}

impl HereFolder {
    /// Completes the options of a run of `command` in the current folder, and makes its paths lead to the copy.
    /// `workdir`: the folder to send in place of the project.
    ///
    /// # Errors
    /// The folder cannot be read or is not that of a project, or the command names a part of it that is not sent.
    pub fn current(
        options: &mut RunOptions,
        command: &mut [String],
        workdir: Option<&Path>,
    ) -> Result<Self, Failure> {
        let real = |dir: &Path| dir.canonicalize().map_err(|error| Failure::io("read", dir, &error));
        let dir = real(Path::new("."))?;
        let place = match workdir {
            Some(root) => Place::within(&real(root)?, &dir),
            None => Place::of(&dir),
        };
        if workdir.is_none() && is_too_wide(&place.root) {
            let message =
                format!("--here would send all of {}, with its keys and settings", place.root.display());
            return Err(Failure::new("WORKDIR", message).hint("change to the folder of your project"));
        }
        let here = Self { is_named: workdir.is_some(), ..Self::of(place, options, command) };
        here.lead_to_copy(command, options.checkpoint_dir.as_deref())?;
        Ok(here)
    }

    fn of(place: Place, options: &mut RunOptions, command: &[String]) -> Self {
        let script =
            script_of(command).filter(|name| Path::new(name).extension().is_some_and(|end| end == "py"));
        let own: Vec<String> =
            options.ignore.drain(..).flat_map(|pattern| place.patterns_for(&pattern)).collect();
        let gitignore = options.gitignore.unwrap_or(true);
        let wishes = Wishes { script, packages: options.packages.as_deref(), ignore: &own, gitignore };
        let Shipping { packages, mut ignore, mut notes, .. } = Shipping::of(&place, wishes);
        if packages.is_none() && options.packages.is_none() && script.is_some() && options.container.is_none()
        {
            let note = "found no list of packages, such as uv.lock or requirements.txt, so the task gets only those \
                        of the worker";
            notes.push(note.to_owned());
        }
        let saves = options.checkpoint_dir.as_deref().map(|saves| fixed_part(saves, options.templates));
        let saves = saves.filter(|saves| saves.is_relative() && saves.file_name().is_some());
        let saves = saves.map(|saves| place.start.join(saves));
        // The folder itself is shipped, because a program may expect it. The user's patterns come last, and win.
        ignore.extend(saves.as_deref().map(content_pattern));
        ignore.extend(own);
        options.name.get_or_insert_with(|| name_of(command, &place.root.join(&place.start)));
        options.packages = packages;
        options.strict.get_or_insert(true);
        let keeps_changes = options.keep.iter().all(|path| path != NONE);
        options.keep.retain(|path| path != NONE);
        Self { place, is_named: false, keeps_changes, ignore, gitignore, saves, notes }
    }

    /// Replaces each argument that is an absolute path into the project, as `$PWD/train.py` is, by a relative one.
    /// A text for a shell stays as it is, and the check of the job refuses such a path in it.
    fn lead_to_copy(&self, command: &mut [String], checkpoint_dir: Option<&str>) -> Result<(), Failure> {
        let Place { root, start, .. } = &self.place;
        let files = Workdir { dir: root, ignore: &self.ignore, gitignore: self.gitignore, times: false };
        if let Some(program) = command.first().filter(|word| word.contains('/'))
            && let Some(below) = own_paths::below(&root.join(start).join(program), root)
            && Fate::of(&below, &files) == Fate::Environment
        {
            return Err(in_environment(program));
        }
        let shared = checkpoint_dir.and_then(|dir| shared_folder(dir, root));
        let mut follows_c = false;
        for (at, word) in command.iter_mut().enumerate() {
            // After `-c` comes a text, if the program is a shell.
            let is_text = follows_c;
            follows_c = word.starts_with('-') && !word.starts_with("--") && word.ends_with('c');
            let Some(own) = own_paths::in_word(word, root) else { continue };
            let is_shared = shared.as_ref().is_some_and(|shared| own.below.starts_with(shared));
            let path = own_paths::relative(&own.below, start);
            match Fate::of(&own.below, &files) {
                _ if is_shared => continue,
                Fate::Absent if is_text => continue,
                Fate::Sent | Fate::Absent => {}
                Fate::Environment => return Err(in_environment(own.written)),
                Fate::LeftOut => return Err(left_out(own.written, &own.below, &files)),
            }
            // A program without a slash would be searched in PATH.
            let dot = if (at == 0 || is_text) && !path.starts_with("..") { "./" } else { "" };
            let end = if own.written.ends_with('/') { "/" } else { "" };
            *word = format!("{}{dot}{}{end}", &word[..word.len() - own.written.len()], path.display());
        }
        Ok(())
    }

    /// Adds the files and the output to the job of the options.
    pub fn complete(&self, job: &mut JobFile) {
        job.workdir = Some(WorkdirFile {
            path: ".".to_owned(),
            start: self.place.start_text(),
            ignore: self.ignore.clone(),
            gitignore: self.gitignore,
        });
        if !self.keeps_changes {
            return;
        }
        for (_, task) in &mut job.tasks.0 {
            let mut name = OUTPUT.to_owned();
            while task.outputs.contains_key(&name) {
                name.insert_str(0, "other-");
            }
            let path = CHANGED_FILES.to_owned();
            task.outputs.insert(name, OutputFile { path, changed: true, ..OutputFile::default() });
        }
    }

    /// What the job gets. `ignore` has its patterns.
    ///
    /// # Errors
    /// The folder is too large, or cannot be read.
    pub fn select(&self, ignore: &[String]) -> Result<Selection, Failure> {
        let files = Workdir { dir: &self.place.root, ignore, gitignore: self.gitignore, times: false };
        let selected = if self.is_named { files.select().map(Ok) } else { files.select_within(SHIPPED_MAX) };
        let selected = selected.map_err(|error| unpackable(files.dir, &error))?;
        let mut selection = selected.map_err(|beyond| too_large(&beyond.largest))?;
        if let Some(saves) = &self.saves {
            selection.excuse(saves);
        }
        Ok(selection)
    }

    /// What the job does not get although the folder has it. `selection` was made with `ignore`.
    pub fn warnings(&self, ignore: &[String], selection: &Selection) -> Vec<String> {
        let files = Workdir { dir: &self.place.root, ignore, gitignore: self.gitignore, times: false };
        let mut all = self.notes.clone();
        if let Some(saves) = &self.saves {
            let first = |files: Workdir<'_>| files.first_shipped_in(saves).ok().flatten();
            if let (Some(save), None) =
                (first(Workdir { ignore: &[], gitignore: false, ..files }), first(files))
            {
                all.push(visible(&format!(
                    "the job starts with an empty {}: it gets none of your local saves, such as {}",
                    saves.display(),
                    save.display()
                )));
            }
        }
        all.extend(ignored::warning_of(selection, files.dir, PatternPlace::Options, None));
        all
    }
}

fn left_out(written: &str, below: &Path, files: &Workdir<'_>) -> Failure {
    // Nothing in a folder that is left out can be sent by itself.
    let upper = below.ancestors().take_while(|step| Fate::of(step, files) == Fate::LeftOut).last();
    let message =
        visible(&format!("the command names {written}, which is a part of the project that is not sent"));
    Failure::new("WORKDIR", message).hint(visible(&format!(
        "send it with --ignore {}, write a relative path for a result, or pass a path that workers share in a \
         variable with --env",
        in_quotes(&format!("!/{}", muster_blobs::escaped(upper.unwrap_or(below))))
    )))
}

/// The folder above the first template of a path, without `.`.
fn fixed_part(path: &str, has_templates: bool) -> PathBuf {
    let parts = Path::new(path).components().filter(|part| *part != std::path::Component::CurDir);
    parts.take_while(|part| !(has_templates && part.as_os_str().to_string_lossy().contains("{{"))).collect()
}

fn too_large(largest: &Path) -> Failure {
    let name = visible(&largest.to_string_lossy());
    let message = format!(
        "the project has over {} or {} files to send; its largest part is {name}",
        size(SHIPPED_MAX.bytes),
        SHIPPED_MAX.files
    );
    Failure::new("WORKDIR", message).hint(format!(
        "leave it out with --ignore {}; upload data once with `muster artifact put`, and name it with --input; \
         a folder that you name with --workdir has no limit",
        in_quotes(&format!("/{name}"))
    ))
}

/// The first word of a command that is the name of a script.
fn script_of(command: &[String]) -> Option<&str> {
    let is_script = |word: &&str| {
        let end = Path::new(word).extension().unwrap_or_default();
        !word.starts_with('-') && !word.contains('=') && SCRIPT_ENDS.iter().any(|known| end == *known)
    };
    // After a module come its own arguments.
    command.iter().take_while(|word| *word != "-m").flat_map(|word| word.split_whitespace()).find(is_script)
}

/// The name of the script or the module, or else that of the folder.
fn name_of(command: &[String], dir: &Path) -> String {
    let is_module = |pair: &&[String]| pair[0] == "-m";
    let module = command.windows(2).find(is_module).and_then(|pair| pair[1].rsplit('.').next());
    let launched = command.iter().skip_while(|word| *word != "-m").skip(2).cloned().collect::<Vec<_>>();
    // A module such as `torch.distributed.run` only starts the script.
    let script = script_of(command).or_else(|| script_of(&launched));
    let stem = script.and_then(|script| Path::new(script).file_stem()?.to_str());
    job_name(stem.or(module).unwrap_or(&dir.file_name().unwrap_or_default().to_string_lossy()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn here_names_the_job_after_its_script() {
        for (line, name) in [
            ("python src/Train_GPT.v2.py --config a.py", "train-gpt-v2"),
            ("torchrun --nproc-per-node 2 ./01_fit.py", "job-01-fit"),
            ("python -m pkg.evaluate --lr 0.1", "evaluate"),
            ("python -m torch.distributed.run fit.py", "fit"),
            ("make all", "my-model"),
        ] {
            assert_eq!(name_of(&words(line), Path::new("/src/My_Model")), name, "{line}");
        }
    }

    /// A project with these files. A name can have its text after `=`.
    fn project(files: &str) -> tempfile::TempDir {
        let top = tempfile::tempdir().unwrap();
        for (name, text) in files.split(' ').map(|file| file.split_once('=').unwrap_or((file, ""))) {
            let path = top.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        top
    }

    #[test]
    fn here_chooses_no_list_that_it_leaves_out() {
        for (files, start, ignore, named, expected) in [
            ("requirements.txt", "", None, Some("none"), None),
            ("requirements.txt", "", Some("requirements.txt"), None, None),
            ("uv.lock requirements.txt .musterignore=uv.lock", "", None, None, Some("requirements.txt")),
            ("uv.lock pyproject.toml", "", Some("*.toml"), None, None),
            ("uv.lock .gitignore=uv.lock", "", None, None, Some("uv.lock")),
            ("uv.lock pyproject.toml=[project] a/requirements.txt", "a", None, None, Some("uv.lock")),
            ("uv.lock pyproject.toml=[project] a/r.txt", "a", None, Some("r.txt"), Some("a/r.txt")),
            ("pyproject.toml=[tool.ruff] a/requirements.txt", "a", None, None, Some("requirements.txt")),
        ] {
            let top = project(files);
            let ignore = Vec::from_iter(ignore.map(str::to_owned));
            let mut options =
                RunOptions { ignore, packages: named.map(str::to_owned), ..RunOptions::default() };
            HereFolder::of(Place::of(&top.path().join(start)), &mut options, &words("true"));
            assert_eq!(options.packages.as_deref(), expected, "{files}");
        }
    }

    #[test]
    fn here_installs_a_package_in_src_that_its_requirements_lack() {
        for (files, expected) in [
            ("src/a/__init__.py requirements.txt=pytest", "pyproject.toml"),
            ("src/a/__init__.py requirements.txt=-e.", "requirements.txt"),
            ("a/__init__.py requirements.txt=numpy", "requirements.txt"),
        ] {
            let top = project(&format!("pyproject.toml=[project]\n[build-system] {files}"));
            let mut options = RunOptions::default();
            HereFolder::of(Place::of(top.path()), &mut options, &words("true"));
            assert_eq!(options.packages.as_deref(), Some(expected), "{files}");
        }
    }

    #[test]
    fn here_sends_its_own_folder_although_the_project_ignores_it() {
        for rule in ["trials/", "trials/*", "trials/a/*"] {
            let top =
                project(&format!("pyproject.toml=[project] trials/a/fit.py trials/a/.env .gitignore={rule}"));
            let here = HereFolder::of(
                Place::of(&top.path().join("trials/a")),
                &mut RunOptions::default(),
                &words("true"),
            );
            let files = Workdir { dir: top.path(), ignore: &here.ignore, gitignore: true, times: false };
            let ships = |name: &str| files.ships(Path::new(name)).unwrap();
            assert_eq!(["trials/a/fit.py", "trials/a/.env"].map(ships), [true, false], "{rule}");
        }
    }

    #[test]
    fn here_leads_absolute_paths_to_the_copy_or_refuses_them() {
        let top =
            project("pyproject.toml=[project] a/fit.sh base.yaml .venv/pyvenv.cfg data/x .gitignore=data");
        let root = top.path().canonicalize().unwrap();
        let led = |line: &str| {
            let mut command = words(&line.replace("TOP", root.to_str().unwrap()));
            let here = HereFolder::of(Place::of(&root.join("a")), &mut RunOptions::default(), &command);
            here.lead_to_copy(&mut command, None).ok().map(|()| command.join(" "))
        };
        let line = led("TOP/a/fit.sh --config=TOP/base.yaml TOP/a/new/ /etc/hosts");
        assert_eq!(line.as_deref(), Some("./fit.sh --config=../base.yaml new/ /etc/hosts"));
        assert_eq!(
            ["TOP/.venv/bin/python", "../.venv/bin/python", "cat TOP/data/x"].map(led),
            [None, None, None]
        );
    }

    #[test]
    fn here_has_the_packages_of_init_and_no_local_saves() {
        let top = tempfile::tempdir().unwrap();
        for file in
            ["train.py", "uv.lock", "requirements.txt", "out/step-9.pt", "env/pyvenv.cfg", "data/a.csv"]
        {
            let path = top.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        for rules in ["data/", "data/\nout/"] {
            std::fs::write(top.path().join(".gitignore"), rules).unwrap();
            let mut options = RunOptions { checkpoint_dir: Some("./out/".into()), ..RunOptions::default() };
            let here = HereFolder::of(Place::of(top.path()), &mut options, &words("python train.py"));
            assert_eq!((options.packages.as_deref(), options.strict), (Some("uv.lock"), Some(true)));
            assert_eq!(here.ignore, ["/out/*"]);
            let said = here.warnings(&here.ignore, &here.select(&here.ignore).unwrap()).join("\n");
            assert!(
                said.contains("such as out/step-9.pt") && said.contains("do not get them: data/;"),
                "{said}"
            );
        }
    }

    #[test]
    fn here_refuses_a_huge_folder_until_its_data_is_ignored() {
        let top = tempfile::tempdir().unwrap();
        std::fs::File::create(top.path().join("set.bin")).unwrap().set_len(SHIPPED_MAX.bytes + 1).unwrap();
        let here = HereFolder::of(Place::of(top.path()), &mut RunOptions::default(), &words("true"));
        assert!(here.select(&[]).unwrap_err().hint.unwrap().contains("--ignore '/set.bin'"));
        let ignore = ["/set.bin".to_owned()];
        assert_eq!(here.warnings(&ignore, &here.select(&ignore).unwrap()), Vec::<String>::new());
    }
}
