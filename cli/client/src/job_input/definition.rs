//! Reads a job file that is stored as a definition. Unlike a job, it may have parameters without a value.

use super::ignored::{PatternPlace, checked_warning};
use super::{InputArgs, InputFormat, Loaded, check_params, format_of, home, missing_workdir, read};
use crate::failure::Failure;
use muster_blobs::Workdir;
use muster_job_file::parse;
use muster_job_file::{Format, SpecErrors};
use muster_model::jobs::warning::SpecWarning;
use std::collections::HashMap;
use std::path::{Path, PathBuf};

/// A checked job file, ready to be stored.
#[derive(Debug)]
pub struct Storable {
    pub json: String,
    pub warnings: Vec<SpecWarning>,
    /// Directory to ship.
    pub workdir: Option<PathBuf>,
    pub ignore: Vec<String>,
    pub gitignore: bool,
    /// Directory whose files are shipped in addition.
    pub added: Option<PathBuf>,
}

impl From<&Loaded> for Storable {
    fn from(job: &Loaded) -> Self {
        let (json, warnings) = (job.json.clone(), job.warnings.clone());
        Self {
            json,
            warnings,
            workdir: job.workdir.clone(),
            ignore: job.ignore.clone(),
            gitignore: job.gitignore,
            added: job.added.clone(),
        }
    }
}

/// Reads and checks one file, or stdin for `-`.
///
/// # Errors
/// As for [`super::load`].
pub fn load(source: &str, args: &InputArgs) -> Result<Storable, Failure> {
    check_params(&args.params)?;
    let bytes = read(source)?;
    let as_job = || {
        let mut job = super::load_bytes(source, &bytes, args)?;
        job.compare_with_here()?;
        Ok(Storable::from(&job))
    };
    let format = match args.format.map_or_else(|| format_of(source, &bytes), Ok) {
        Ok(InputFormat::Yaml) => Format::Yaml,
        Ok(InputFormat::Toml) => Format::Toml,
        Ok(InputFormat::Json) => Format::Json,
        Ok(InputFormat::Script) | Err(_) => return as_job(),
    };
    let base = Path::new(source).parent().unwrap_or(Path::new("."));
    let Ok(mut job) = parse(&bytes, format, source) else { return as_job() };
    job.resolve_imports(source, &|path| import(base, path))?;
    job.set_params(&args.params)?;
    if !job.waits_for_params() {
        return as_job();
    }
    if let Some(error) = missing_workdir(&job, base).filter(|_| args.workdir.is_none()) {
        return Err(SpecErrors::from(error).in_file(source).into());
    }
    let workdir =
        args.workdir()?.or_else(|| job.workdir_path().map(|dir| home::directory(base, Path::new(dir))));
    args.replace_workdir(&mut job);
    let mut warnings = muster_job_file::check_definition(&job).map_err(|errors| errors.in_file(source))?;
    let ignore = job.ignore_globs();
    let gitignore = job.gitignore();
    if let Some(dir) = &workdir {
        crate::jobs::sent_code::check(&job, dir)?;
        let files = Workdir { dir, ignore: &ignore, gitignore, times: false };
        let message = checked_warning(&files, PatternPlace::JobFile, Some(Path::new(source)))?;
        warnings.extend(message.map(|message| SpecWarning { field: "workdir".to_owned(), message }));
    }
    Ok(Storable { json: job.to_json(), warnings, workdir, ignore, gitignore, added: args.add_files.clone() })
}

/// Reads an imported file. `base` is the directory of the job file.
pub(super) fn import(base: &Path, path: &str) -> Result<Vec<u8>, String> {
    let path = Path::new(".").join(home::directory(base, Path::new(path)));
    read(&path.to_string_lossy()).map_err(|failure| failure.message)
}

impl InputArgs {
    /// The parameters for the submission of a definition.
    ///
    /// # Errors
    /// A parameter has no value, or another option is set, which only a file can have.
    pub fn params_alone(&self) -> Result<HashMap<String, String>, Failure> {
        let of_file =
            self.format.is_some() || self.compat.is_some() || self.templates || self.workdir.is_some();
        if of_file || !self.arguments.is_empty() {
            return Err(fixed_definition());
        }
        check_params(&self.params)?;
        let pair = |text: &String| {
            let (name, value) = text.split_once('=').ok_or_else(|| {
                Failure::usage(format!("parameter \"{text}\" has no value"))
                    .hint(format!("write --param {text}=VALUE"))
            })?;
            Ok((name.to_owned(), value.to_owned()))
        };
        self.params.iter().map(pair).collect()
    }
}

/// The error for an option that would change a stored job.
#[must_use]
pub fn fixed_definition() -> Failure {
    Failure::usage("of a definition, only --param and --date can be changed at the submission")
        .hint("change the job file, and store it again with `muster job put FILE`")
}
