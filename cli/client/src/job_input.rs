//! Reads job files and scripts: detects the format, checks size and encoding, and parses them with
//! the coordinator's code.

pub mod beside;
pub mod definition;
pub mod home;
pub mod ignored;
pub mod stale;

mod schemas;
mod slurm_surroundings;
mod submitter;

use crate::failure::Failure;
use crate::jobs::{interpreter, ship};
use crate::output;
use clap::ValueEnum;
use muster_job_file::fields::batch::options_in;
use muster_job_file::fields::batch::{CallFlags, CommandLine, Export};
use muster_job_file::{Format, JobFile, SpecCode, SpecError, SpecErrors, WorkdirFile};
use muster_job_file::{parse, script};
use muster_model::jobs::batch::SEGMENT_SIZE;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::jobs::short_id;
use muster_model::jobs::warning::SpecWarning;
use muster_model::values::shell::quoted;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Maximum size of a job file, bytes.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Format of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum InputFormat {
    Yaml,
    Toml,
    Json,
    /// A program with #MUSTER lines.
    Script,
}

/// Input options of `submit` and `validate`.
#[derive(Debug, Default, clap::Args)]
pub struct InputArgs {
    /// Override a parameter of the job file.
    #[arg(long = "param", short, value_name = "K=V")]
    params: Vec<String>,
    /// Format of the file [default: detected from its name or first bytes].
    #[arg(long, value_enum, value_name = "FORMAT")]
    format: Option<InputFormat>,
    /// Also read the #SBATCH lines of scripts; ignored ones are listed.
    #[arg(long, value_name = "SYSTEM", value_parser = ["slurm"])]
    compat: Option<String>,
    /// Replace {{ … }} templates in scripts; job files always have them.
    #[arg(long)]
    templates: bool,
    /// Directory to ship with the job, relative to the current one [default: that of the file].
    #[arg(long, value_name = "DIR")]
    workdir: Option<PathBuf>,
    /// Directory whose files are shipped in addition. The Python client adds its own package to a pipeline.
    #[arg(long, value_name = "DIR", hide = true)]
    add_files: Option<PathBuf>,
    /// Arguments of a script. With --compat slurm, everything after the first FILE.
    #[arg(last = true, value_name = "ARG")]
    arguments: Vec<String>,
    /// The options on the command line of `sbatch`, after those of its variables.
    #[arg(skip)]
    sbatch: Option<Vec<String>>,
}

impl InputArgs {
    /// Takes the arguments of a script out of the `files`, of which the first one is the script. Slurm has
    /// no other meaning for them.
    ///
    /// # Errors
    /// There are arguments and several files.
    pub fn take_arguments(&mut self, files: &mut Vec<String>) -> Result<(), Failure> {
        if self.compat.is_some() {
            let more = files.split_off(files.len().min(1));
            self.arguments.splice(0..0, more);
        } else if files.len() > 1 && !self.arguments.is_empty() {
            let message = "arguments after `--` belong to one script, but there are several files";
            return Err(Failure::usage(message).hint("submit each script separately"));
        }
        Ok(())
    }

    /// The directory of `--workdir`.
    fn workdir(&self) -> Result<Option<PathBuf>, Failure> {
        let Some(dir) = &self.workdir else { return Ok(None) };
        let dir = home::directory(Path::new(""), dir);
        if dir.is_dir() {
            return Ok(Some(dir));
        }
        let message = format!("--workdir: there is no directory {}", dir.display());
        Err(Failure::new("WORKDIR", message).hint("the path is relative to the current directory"))
    }

    /// Writes the path of `--workdir` into the job. What the file excludes stays excluded.
    fn replace_workdir(&self, job: &mut JobFile) {
        if let Some(dir) = &self.workdir {
            let path = dir.display().to_string();
            let start = job.workdir.as_ref().and_then(|old| old.start.clone());
            let old = job.workdir.take().map(|old| (old.ignore, old.gitignore));
            let (ignore, gitignore) = old.unwrap_or((Vec::new(), true));
            job.workdir = Some(WorkdirFile { path, start, ignore, gitignore });
        }
    }
}

/// A checked job, ready to be submitted.
#[derive(Debug)]
pub struct Loaded {
    /// Name of the file, as on the command line.
    pub source: String,
    /// JSON text of the public schema, with the parameters set.
    pub json: String,
    pub spec: JobSpec,
    pub warnings: Vec<SpecWarning>,
    /// Directives of other systems that have no effect here.
    pub ignored: Vec<String>,
    /// Whether a script asks to be submitted on hold.
    pub hold: bool,
    /// What a script asks of the program `sbatch`.
    pub call_flags: CallFlags,
    /// Whether the job has a schedule or triggers.
    pub is_automatic: bool,
    /// Whether a script expects the variables of this shell.
    needs_environment: bool,
    /// The variables of this shell that a batch job gets.
    export: Option<Export>,
    /// Whether the file is a script that has its own directives.
    is_script: bool,
    /// Directory to ship.
    pub workdir: Option<PathBuf>,
    pub ignore: Vec<String>,
    pub gitignore: bool,
    /// Directory whose files are shipped in addition.
    pub added: Option<PathBuf>,
    /// What [`Self::compare_with_here`] has selected of the directory to ship.
    pub selection: Option<Box<muster_blobs::Selection>>,
}

impl Loaded {
    /// The commit of the directory to ship.
    #[must_use]
    pub fn commit(&self) -> Option<muster_proto::api::GitCommit> {
        let dir = self.workdir.as_deref()?;
        ship::commit(
            &ship::Workdir { dir, ignore: &self.ignore, gitignore: self.gitignore, times: false },
            self.selection.as_deref(),
        )
    }

    /// Adds warnings about files and variables that the job does not get from this machine. Call it when no
    /// option changes the job any more.
    ///
    /// # Errors
    /// The files cannot be selected, or a script for Slurm names files here and no directory is shipped.
    pub fn compare_with_here(&mut self) -> Result<(), Failure> {
        if self.spec.directory.is_some() {
            return Ok(());
        }
        let source = Path::new(&self.source);
        let base = source.parent().filter(|_| self.source != "-").unwrap_or(Path::new("."));
        let is_of_slurm = self.is_script && self.spec.compat_slurm;
        if !is_of_slurm {
            let shipped = self.workdir.as_deref();
            self.warnings.extend(beside::unread_directives(&self.spec, shipped.unwrap_or(base)));
        }
        match (&self.workdir, is_of_slurm) {
            (None, true) => self.warnings.extend(slurm_surroundings::directory(&self.spec, Path::new("."))?),
            (None, false) => self.warnings.extend(beside::warnings(&self.spec, base)),
            (Some(_), _) => {}
        }
        if let Some(dir) = &self.workdir {
            let files =
                muster_blobs::Workdir { dir, ignore: &self.ignore, gitignore: self.gitignore, times: false };
            let selection = files.select().map_err(|error| ship::unpackable(dir, &error))?;
            let message = ignored::warning_of(&selection, dir, ignored::PatternPlace::JobFile, Some(source));
            self.selection = Some(Box::new(selection));
            let old = stale::warnings(&self.spec, &files, ignored::PatternPlace::JobFile);
            let messages = message.into_iter().chain(old);
            self.warnings
                .extend(messages.map(|message| SpecWarning { field: "workdir".to_owned(), message }));
        }
        if self.needs_environment {
            let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
            self.warnings.extend(slurm_surroundings::variables(&self.spec, names));
        }
        Ok(())
    }

    /// The JSON text and the file of a batch job that gets variables of this shell.
    ///
    /// # Errors
    /// The variables are too large.
    pub fn with_environment(&self, request_id: &str) -> Result<Option<(String, Vec<u8>)>, Failure> {
        let Some(export) = &self.export else { return Ok(None) };
        let (bytes, key) = submitter::sealed(export, request_id)?;
        let mut job = parse(self.json.as_bytes(), Format::Json, &self.source)?;
        job.slurm.get_or_insert_default().environment_key = Some(key);
        Ok(Some((job.to_json(), bytes)))
    }

    /// Warns of `#SBATCH --segment`, for a command that asks no cluster whether it has a tree.
    pub fn warn_of_unchecked_segment(&mut self) {
        let Some(common) = self.spec.commons.first().filter(|_| self.spec.is_batch()) else { return };
        let Some(text) = common.env.get(SEGMENT_SIZE).filter(|text| *text != "0") else { return };
        let message = format!(
            "--segment={text} is not checked here: it is ignored until an operator runs `muster topology import`, \
             and must then divide the nodes of the job"
        );
        self.warnings.push(SpecWarning { field: "slurm.segment".to_owned(), message });
    }

    /// Prints the warnings to stderr.
    pub fn print_warnings(&self) {
        for warning in &self.warnings {
            output::talk(&format!("warning: {}: {}", warning.field, warning.message));
        }
        for line in &self.ignored {
            output::talk(&format!("warning: ignored: {line}"));
        }
    }
}

/// Reads and checks one file, or stdin for `-`.
///
/// # Errors
/// The source is a directory, missing, too large, not UTF-8 or invalid. Each error has a hint.
pub fn load(source: &str, args: &InputArgs) -> Result<Loaded, Failure> {
    check_params(&args.params)?;
    load_bytes(source, &read(source)?, args)
}

/// Reads and checks the script of a call of `sbatch`.
///
/// # Errors
/// As for [`load`].
pub fn load_batch(line: &CommandLine) -> Result<Loaded, Failure> {
    let args = InputArgs {
        format: Some(InputFormat::Script),
        compat: Some("slurm".to_owned()),
        arguments: line.arguments.clone(),
        sbatch: Some(line.options.clone()),
        ..InputArgs::default()
    };
    match &line.wrap {
        // The empty command ends the directives.
        Some(command) => load_bytes("wrap", format!("#!/bin/sh\n:\n{command}\n").as_bytes(), &args),
        None => load(line.script.as_deref().unwrap_or("-"), &args),
    }
}

fn load_bytes(source: &str, bytes: &[u8], args: &InputArgs) -> Result<Loaded, Failure> {
    let text = muster_job_file::read_text(bytes, source)?;
    let bytes = text.as_bytes();
    let format = args.format.map_or_else(|| format_of(source, bytes), Ok)?;
    let base =
        if source == "-" { Path::new(".") } else { Path::new(source).parent().unwrap_or(Path::new(".")) };
    if !matches!(format, InputFormat::Script) && !args.arguments.is_empty() {
        let message = format!("{source} is a job file, and only scripts have arguments");
        return Err(Failure::usage(message).hint(arguments_hint(args)));
    }
    let (mut ignored, mut hold, mut needs_environment) = (Vec::new(), false, false);
    let mut export = None;
    let mut call_flags = CallFlags::default();
    let (job, checked) = match format {
        InputFormat::Script => {
            let variable = |name: &str| std::env::var(name).ok();
            let options = args.sbatch.clone().unwrap_or_else(|| options_in("sbatch", variable));
            let short = variable(short_id::VARIABLE).filter(|_| args.compat.is_some());
            let script = script::parse_submitted(
                bytes,
                source,
                args.compat.is_some(),
                &muster_job_file::RunOptions {
                    templates: args.templates,
                    env: short.iter().map(|value| format!("{}={value}", short_id::VARIABLE)).collect(),
                    arguments: args.arguments.clone(),
                    ..Default::default()
                },
                &submitter::here(args.workdir.is_some(), &options),
            )?;
            let mut job = script.job;
            job.slurm_exports.extend(script.export.iter().flat_map(submitter::slurm_names));
            job.set_params(&args.params)?;
            args.replace_workdir(&mut job);
            let mut checked = muster_job_file::check(&job, None)?;
            checked.warnings.splice(0..0, script.warnings);
            (ignored, hold) = (script.ignored, script.hold);
            call_flags = script.call_flags;
            if call_flags.wait && args.sbatch.is_none() {
                ignored.push("#SBATCH --wait: `muster submit --wait` waits for the job".to_owned());
            }
            (needs_environment, export) = (script.needs_environment, script.export);
            if let Some(error) = missing_workdir(&job, base).filter(|_| args.workdir.is_none()) {
                let (line, file) = (workdir_line(bytes), Some(source.to_owned()));
                return Err(SpecErrors::from(SpecError { line, file, ..error }).into());
            }
            (job, checked)
        }
        InputFormat::Yaml => with(bytes, Format::Yaml, source, base, args)?,
        InputFormat::Toml => with(bytes, Format::Toml, source, base, args)?,
        InputFormat::Json => with(bytes, Format::Json, source, base, args)?,
    };
    let own = || job.workdir_path().map(|dir| home::directory(base, Path::new(dir)));
    let workdir = args.workdir()?.or_else(own);
    workdir.as_deref().map_or(Ok(()), |workdir| schemas::check(&job, workdir, source))?;
    crate::jobs::packages::check(&job, workdir.as_deref())?;
    Ok(Loaded {
        source: source.to_owned(),
        workdir,
        ignore: job.ignore_globs(),
        gitignore: job.gitignore(),
        added: args.add_files.clone(),
        selection: None,
        json: job.to_json(),
        spec: checked.spec,
        warnings: checked.warnings,
        ignored,
        hold,
        call_flags,
        is_automatic: job.is_automatic(),
        needs_environment,
        export,
        is_script: matches!(format, InputFormat::Script),
    })
}

/// What to write in place of arguments after a job file.
fn arguments_hint(args: &InputArgs) -> String {
    if args.compat.is_some() {
        return "set a parameter with --param NAME=VALUE; several files need no --compat slurm".to_owned();
    }
    let option = args.arguments.iter().enumerate().find_map(|(at, word)| {
        let word = word.strip_prefix("--")?;
        word.split_once('=').or_else(|| Some((word, args.arguments.get(at + 1)?.as_str())))
    });
    let (name, value) = option.unwrap_or(("NAME", "VALUE"));
    let name = name.replace('-', "_");
    format!(
        "write them in `run`; to change one at each submission, use {{{{ params.{name} }}}} there, declare it in \
         `params`, and submit with --param {}",
        quoted(&format!("{name}={value}"))
    )
}

/// Rejects `NAME:VALUE`, the notation of the job file, with a hint that has the correct text.
fn check_params(params: &[String]) -> Result<(), Failure> {
    for text in params.iter().filter(|text| !text.contains('=')) {
        if let Some((name, value)) = text.split_once(':') {
            let message = format!("parameter \"{text}\" has no value");
            let hint = format!("write --param {}={}", name.trim(), value.trim());
            return Err(Failure::new(SpecCode::InvalidValue.as_str(), message).hint(hint));
        }
    }
    Ok(())
}

/// Parses and checks a job file, and checks that its working directory exists.
fn with(
    bytes: &[u8],
    format: Format,
    source: &str,
    base: &Path,
    args: &InputArgs,
) -> Result<(muster_job_file::JobFile, muster_job_file::Checked), Failure> {
    let loaded = muster_job_file::load_with(bytes, format, source, &args.params, &|path| {
        definition::import(base, path)
    });
    let missing = match &loaded {
        Ok((job, _)) => missing_workdir(job, base),
        Err(_) => parse(bytes, format, source).ok().and_then(|job| missing_workdir(&job, base)),
    };
    let missing = missing.filter(|_| args.workdir.is_none()).map(|error| SpecError {
        line: muster_job_file::line_of(bytes, format, "workdir"),
        file: Some(source.to_owned()),
        ..error
    });
    match (loaded, missing) {
        (Ok((mut job, first)), None) if args.workdir.is_some() => {
            // Warnings about the text of the file are kept, because `check` cannot find them again.
            let before = muster_job_file::check(&job, None)?.warnings;
            args.replace_workdir(&mut job);
            let mut checked = muster_job_file::check(&job, None)?;
            checked.warnings.extend(first.warnings.into_iter().filter(|warning| !before.contains(warning)));
            Ok((job, checked))
        }
        (Ok(loaded), None) => Ok(loaded),
        (Ok(_), Some(error)) => Err(SpecErrors::from(error).into()),
        (Err(mut errors), missing) => {
            errors.0.extend(missing);
            Err(errors.into())
        }
    }
}

fn missing_workdir(job: &muster_job_file::JobFile, base: &Path) -> Option<SpecError> {
    let written = Path::new(job.workdir_path()?);
    let dir = home::directory(base, written);
    if dir.is_dir() {
        return None;
    }
    let message = format!("there is no directory {}", dir.display());
    let error = SpecError::at(SpecCode::InvalidValue, "workdir", message);
    Some(error.hint(if dir == base.join(written) && written.is_relative() {
        "the path of workdir is relative to the job file"
    } else {
        "check the path of workdir"
    }))
}

/// The line of a script that names its working directory.
fn workdir_line(script: &[u8]) -> Option<u32> {
    let text = String::from_utf8_lossy(script);
    let at = text.lines().position(|line| line.starts_with("#MUSTER") && line.contains("--workdir"))?;
    u32::try_from(at + 1).ok()
}

fn read(source: &str) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    if source == "-" {
        std::io::stdin()
            .lock()
            .take(FILE_BYTES_MAX + 1)
            .read_to_end(&mut bytes)
            .map_err(|error| Failure::new("IO", format!("cannot read stdin: {error}")))?;
    } else {
        let path = Path::new(source);
        let meta = std::fs::metadata(path).map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => {
                let hint = "give the path of a job file, or - for stdin";
                let stored = format!("; `muster submit @{source}` runs a stored job");
                let stored = if source.contains(['.', '/', '@']) { "" } else { stored.as_str() };
                Failure::new("NO_FILE", format!("there is no file {source}")).hint(format!("{hint}{stored}"))
            }
            _ => Failure::io("read", path, &error),
        })?;
        if meta.is_dir() {
            return Err(Failure::new("IS_DIRECTORY", format!("{source} is a directory, not a job file"))
                .hint(format!(
                    "give the path of a file, for example {}/job.yaml",
                    source.trim_end_matches('/')
                )));
        }
        std::fs::File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|error| Failure::io("read", path, &error))?;
    }
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(Failure::new(
            "FILE_TOO_LARGE",
            format!("{source} is larger than 64 MiB, the maximum size of a job file"),
        )
        .hint("use an array for similar tasks, and put data into files in the workdir"));
    }
    Ok(bytes)
}

/// The next step for a file of an unknown format.
fn format_hint(source: &str) -> String {
    match interpreter::by_name(source) {
        Some(program) => format!(
            "run a program with `muster run --here {program} {}`, or begin it with a `#!` line",
            quoted(source)
        ),
        None => "give a job file the extension .yaml, .toml or .json, begin a script with a `#!` line, or \
                 set --format"
            .to_owned(),
    }
}

fn format_of(source: &str, bytes: &[u8]) -> Result<InputFormat, Failure> {
    let by_name = if source == "-" { None } else { Format::of_path(source) };
    match by_name {
        Some(Format::Yaml) => return Ok(InputFormat::Yaml),
        Some(Format::Toml) => return Ok(InputFormat::Toml),
        Some(Format::Json) => return Ok(InputFormat::Json),
        None if muster_job_file::is_script(bytes) => return Ok(InputFormat::Script),
        None => {}
    }
    if source != "-" {
        return Err(Failure::new(
            "UNKNOWN_FORMAT",
            format!("cannot tell whether {source} is a job file or a script"),
        )
        .hint(format_hint(source)));
    }
    let text = std::str::from_utf8(bytes).unwrap_or_default();
    Ok(match text.trim_start().chars().next() {
        Some('{') => InputFormat::Json,
        Some(_) if toml::from_str::<toml::Table>(text).is_ok() => InputFormat::Toml,
        _ => InputFormat::Yaml,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn param_with_a_colon_gets_the_correct_notation() {
        let error = check_params(&["epochs:5".to_owned()]).unwrap_err();
        assert_eq!(error.hint.as_deref(), Some("write --param epochs=5"));
        assert_eq!(check_params(&["url=http://a".to_owned(), "epochs".to_owned()]), Ok(()));
    }

    #[test]
    fn arguments_of_a_job_file_get_the_form_of_a_parameter() {
        for words in [&["--max-lr", "0.1"][..], &["fit", "--max-lr=0.1"]] {
            let arguments = words.iter().map(|word| (*word).to_owned()).collect();
            let hint = arguments_hint(&InputArgs { arguments, ..InputArgs::default() });
            assert!(hint.contains("{{ params.max_lr }}") && hint.ends_with("--param max_lr=0.1"), "{hint}");
        }
    }

    #[test]
    fn job_format_is_detected_by_name_or_first_bytes() {
        for (source, bytes, format) in [
            ("a.yml", "", InputFormat::Yaml),
            ("a.toml", "", InputFormat::Toml),
            ("a.json", "", InputFormat::Json),
            ("a.sh", "#!/bin/sh\n", InputFormat::Script),
            ("-", "#!/bin/sh\n", InputFormat::Script),
            ("-", " {\"name\": \"x\"}", InputFormat::Json),
            ("-", "name = \"x\"\n", InputFormat::Toml),
            ("-", "name: x\n", InputFormat::Yaml),
        ] {
            assert_eq!(format_of(source, bytes.as_bytes()), Ok(format), "{source} {bytes}");
        }
        assert_eq!(format_of("a.txt", b"name: x").unwrap_err().code, "UNKNOWN_FORMAT");
    }

    #[test]
    fn submit_of_a_program_names_run() {
        let hint = format_of("train.py", b"import os").unwrap_err().hint.unwrap();
        assert!(hint.contains("`muster run --here python3 train.py`"), "{hint}");
    }
}
