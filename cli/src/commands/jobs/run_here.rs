//! `muster run --here`: the settings that follow from the current folder and the command. The files and the
//! packages are those that `muster init` chooses.

use super::init::shipping::{Shipping, job_name};
use muster_blobs::{ShippedSize, content_pattern};
use muster_client::failure::Failure;
use muster_client::job_input::ignored::{self, PatternPlace};
use muster_client::jobs::ship::{Workdir, patterns_in_use};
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
    dir: PathBuf,
    /// The patterns that the job records.
    ignore: Vec<String>,
    gitignore: bool,
    /// The folder of `--checkpoint-dir`, if it lies in this one.
    saves: Option<PathBuf>,
    notes: Vec<String>,
}

impl HereFolder {
    /// Completes the options of a run of `command` in the current folder.
    ///
    /// # Errors
    /// The folder cannot be read, or is not that of a project.
    pub fn current(options: &mut RunOptions, command: &[String]) -> Result<Self, Failure> {
        let dir = std::env::current_dir().map_err(|error| Failure::io("read", Path::new("."), &error))?;
        let home = std::env::var_os("HOME").and_then(|home| Path::new(&home).canonicalize().ok());
        if has_whole_home(&dir, home.as_deref()) {
            let message = format!("--here would send all of {}, with its keys and settings", dir.display());
            return Err(Failure::new("WORKDIR", message).hint("change to the folder of your project"));
        }
        Ok(Self::of(dir, options, command))
    }

    fn of(dir: PathBuf, options: &mut RunOptions, command: &[String]) -> Self {
        let script = script_of(command);
        let python = script.filter(|name| Path::new(name).extension().is_some_and(|end| end == "py"));
        let own =
            python.map(|name| name.trim_start_matches("./")).filter(|name| !name.starts_with(['/', '.']));
        let Shipping { packages, mut ignore, mut notes, .. } =
            Shipping::of(&dir, own, options.packages.as_deref());
        if packages.is_none() && python.is_some() && options.container.is_none() {
            let note = "found no list of packages, such as uv.lock or requirements.txt, so the task gets only those \
                        of the worker";
            notes.push(note.to_owned());
        }
        let saves = options.checkpoint_dir.as_deref().map(|saves| fixed_part(saves, options.templates));
        let saves = saves.filter(|saves| saves.is_relative() && saves.file_name().is_some());
        // The folder itself is shipped, because a program may expect it. The user's patterns come last, and win.
        ignore.extend(saves.as_deref().map(content_pattern));
        ignore.append(&mut options.ignore);
        options.name.get_or_insert_with(|| name_of(command, &dir));
        options.packages = packages;
        options.strict.get_or_insert(true);
        Self { dir, ignore, gitignore: options.gitignore.unwrap_or(true), saves, notes }
    }

    /// Adds the files and the output to the job of the options.
    pub fn complete(&self, job: &mut JobFile) {
        job.workdir = Some(WorkdirFile {
            path: ".".to_owned(),
            start: None,
            ignore: self.ignore.clone(),
            gitignore: self.gitignore,
        });
        for (_, task) in &mut job.tasks.0 {
            let mut name = OUTPUT.to_owned();
            while task.outputs.contains_key(&name) {
                name.insert_str(0, "other-");
            }
            let path = CHANGED_FILES.to_owned();
            task.outputs.insert(name, OutputFile { path, changed: true, ..OutputFile::default() });
        }
    }

    /// What the job does not get although the folder has it. `ignore` has all patterns of the job.
    ///
    /// # Errors
    /// The folder is too large.
    pub fn warnings(&self, ignore: &[String]) -> Result<Vec<String>, Failure> {
        let files = Workdir { dir: &self.dir, ignore, gitignore: self.gitignore, times: false };
        // Shipping fails with the same error.
        if let Ok(Some(largest)) = files.largest_beyond(SHIPPED_MAX) {
            return Err(too_large(&largest));
        }
        let mut all = self.notes.clone();
        let mut listed = patterns_in_use(&self.dir, ignore);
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
            listed.push(content_pattern(saves).trim_end_matches("/*").to_owned());
        }
        all.extend(ignored::warning(&Workdir { ignore: &listed, ..files }, PatternPlace::Options, None));
        Ok(all)
    }
}

/// Whether `dir` is the home directory, or a folder such as `/` or `/home` above it. Some CI systems put the home
/// directory into the project, which is further down.
fn has_whole_home(dir: &Path, home: Option<&Path>) -> bool {
    let is_at_top = dir.components().count() <= 2;
    dir.parent().is_none() || home.is_some_and(|home| home == dir || (is_at_top && home.starts_with(dir)))
}

/// The folder above the first template of a path, without `.`.
fn fixed_part(path: &str, has_templates: bool) -> PathBuf {
    let parts = Path::new(path).components().filter(|part| *part != std::path::Component::CurDir);
    parts.take_while(|part| !(has_templates && part.as_os_str().to_string_lossy().contains("{{"))).collect()
}

fn too_large(largest: &Path) -> Failure {
    let name = visible(&largest.to_string_lossy());
    let message = format!(
        "this folder has over {} or {} files to send; its largest part is {name}",
        size(SHIPPED_MAX.bytes),
        SHIPPED_MAX.files
    );
    Failure::new("WORKDIR", message).hint(format!(
        "leave it out with --ignore {}; upload data once with `muster artifact put`, and name it with --input; \
         --workdir . in place of --here has no limit",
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

    #[test]
    fn here_refuses_the_home_directory_and_what_is_far_above_it() {
        let refused = |dir: &str, home: &str| has_whole_home(Path::new(dir), Some(Path::new(home)));
        assert_eq!(
            ["/", "/home", "/home/ann", "/home/ann/x"].map(|dir| refused(dir, "/home/ann")),
            [true, true, true, false]
        );
        assert!(!refused("/builds/x", "/builds/x/.home") && !refused("/app", "/root"));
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
            let here = HereFolder::of(top.path().to_owned(), &mut options, &words("python train.py"));
            assert_eq!((options.packages.as_deref(), options.strict), (Some("uv.lock"), Some(true)));
            assert_eq!(here.ignore, ["/out/*"]);
            let said = here.warnings(&here.ignore).unwrap().join("\n");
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
        let here = HereFolder::of(top.path().to_owned(), &mut RunOptions::default(), &words("true"));
        assert!(here.warnings(&[]).unwrap_err().hint.unwrap().contains("--ignore '/set.bin'"));
        assert_eq!(here.warnings(&["/set.bin".to_owned()]), Ok(Vec::new()));
    }
}
