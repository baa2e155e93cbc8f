//! Parses bytes to a `JobFile`, for the CLI and the members. A valid file is parsed directly into
//! the structs. An invalid one is parsed again as a tree, to report every error with its line.

use super::short_form::{self, JobPart, TaskPart};
use super::size;
use super::text::{correct_line_ends, read_text};
use super::{self as syntax, diagnose, tables, tree};
use crate::error::{SpecCode, SpecError, SpecErrors};
use crate::fields::param_file;
use crate::file::JobFile;
use crate::options::TASK;
use crate::syntax::format::{Format, yaml_options};
use crate::value::Ordered;
use muster_model::jobs::limits;
use serde::de::{DeserializeOwned, IgnoredAny};
use std::collections::BTreeMap;

/// A file with more values gets only its first error.
const DIAGNOSED_VALUES: usize = 500_000;

/// The part of [`parse`] that needs no memory.
///
/// # Errors
/// The file is not UTF-8, or has too many bytes or values.
pub fn check_size(bytes: &[u8], format: Format, file: &str) -> Result<(), SpecErrors> {
    let counted = size::values(&read_text(bytes, file)?, format);
    counted.map(drop).map_err(|error| SpecErrors::from(error).in_file(file))
}

/// Parses the structure of a job file. A job without a name gets the name of the file. Checks that
/// concern several fields come later.
///
/// # Errors
/// All errors in the structure with their lines: not UTF-8, over 64 MiB, invalid YAML, TOML or
/// JSON, unknown keys, and wrong types.
pub fn parse(bytes: &[u8], format: Format, file: &str) -> Result<JobFile, SpecErrors> {
    parse_as_long(bytes, format, file).map_err(|errors| as_written(errors, bytes, format))
}

/// The errors with the fields as they stand in the file, which may have the short form.
pub(crate) fn as_written(errors: SpecErrors, bytes: &[u8], format: Format) -> SpecErrors {
    match read_text(bytes, "") {
        Ok(text) if size::values(&text, format).is_ok_and(|values| values <= DIAGNOSED_VALUES) => {
            short_form::as_written(errors, &text, format)
        }
        _ => errors,
    }
}

/// The message of a typed parser, and its place.
type ParserFault = (String, Option<syntax::Place>);

fn typed<T: DeserializeOwned>(text: &str, format: Format, is_diagnosed: bool) -> Result<T, ParserFault> {
    match format {
        Format::Yaml => {
            serde_saphyr::from_str_with_options::<T>(text, yaml_options(text.len())).map_err(|e| {
                let error = e.without_snippet();
                (error.to_string(), error.location().map(|l| (l.line(), l.column())))
            })
        }
        Format::Json if !text.trim_start().starts_with('{') => {
            Err(("expected a table in braces".to_owned(), None))
        }
        Format::Json => json(text).or_else(|e| {
            json_with_numbers_as_text(text, is_diagnosed).ok_or_else(|| {
                (syntax::without_json_place(&e.to_string()), Some((e.line() as u64, e.column() as u64)))
            })
        }),
        Format::Toml => toml::Deserializer::parse(text).and_then(tables::read::<T, _>).map_err(|e| {
            (e.message().to_owned(), e.span().map(|s| (u64::from(tree::Lines::of(text).at(s.start)), 0)))
        }),
    }
}

/// Reads a job in either form. A valid file in the long form, which can be large, is read only once.
fn either_form(text: &str, format: Format, is_diagnosed: bool) -> Result<JobFile, ParserFault> {
    let long = typed::<JobFile>(text, format, is_diagnosed);
    if long.as_ref().is_ok_and(|job| !job.tasks.is_empty()) {
        return long;
    }
    let keys = match (typed::<BTreeMap<String, IgnoredAny>>(text, format, is_diagnosed), &long) {
        (Ok(keys), _) => keys,
        (Err(_), Err((message, _))) if !message.contains("unknown field") => return long,
        // The first field of a task may stand above an error of the syntax, and is none itself.
        (Err(fault), _) => return Err(fault),
    };
    if keys.contains_key("tasks") {
        return long;
    }
    if !short_form::is_short(keys.keys().map(String::as_str)) {
        return long.and_then(|_| Err(("missing field `tasks`".to_owned(), None)));
    }
    let JobPart(job) = typed(text, format, is_diagnosed)?;
    let TaskPart(task) = typed(text, format, is_diagnosed)?;
    Ok(JobFile { tasks: Ordered(vec![(TASK.to_owned(), task)]), ..job })
}

/// As [`parse`]. The fields of its errors are those of the long form.
pub(crate) fn parse_as_long(bytes: &[u8], format: Format, file: &str) -> Result<JobFile, SpecErrors> {
    let text = read_text(bytes, file)?;
    let text = &*text;
    let values = size::values(text, format).map_err(|error| SpecErrors::from(error).in_file(file))?;
    let is_diagnosed = values <= DIAGNOSED_VALUES;
    match either_form(text, format, is_diagnosed) {
        Ok(mut job) => {
            if format == Format::Yaml
                && let Some(error) = super::joined_lines::dropped_interpreter(text)
                    .or_else(|| empty_service(text))
                    .or_else(|| crate::checks::run_text::cut_by_comment(&job, text))
            {
                return Err(SpecErrors::from(error).in_file(file));
            }
            if job.name.is_none() {
                job.name = Some(name_of_file(file));
            }
            param_file::restore(&mut job, text, format);
            correct_line_ends(&mut job);
            Ok(job)
        }
        Err((message, place)) if !is_diagnosed => Err(syntax::first_fault(&message, place).in_file(file)),
        Err((message, place)) => Err(syntax::faults(text, format, &message, place).in_file(file)),
    }
}

/// Finds a `service:`, `canary:` or `shadow:` in YAML that lacks its value. It would count as absent, like the
/// `null` that programs write.
fn empty_service(text: &str) -> Option<SpecError> {
    let keys = ["service", "deploy.canary", "deploy.shadow"];
    if !["service:", "canary:", "shadow:"].iter().any(|key| text.contains(key)) {
        return None;
    }
    let root = short_form::long_tree(text, Format::Yaml)?;
    let tree::Kind::Table(tasks) = &root.get("tasks")?.kind else { return None };
    tasks.iter().find_map(|task| {
        let is_null = |key: &&str| task.value.get(key).is_some_and(|it| matches!(it.kind, tree::Kind::Null));
        let key = keys.into_iter().find(is_null)?;
        let (path, name) = (format!("tasks.{}.{key}", task.key), key.trim_start_matches("deploy."));
        let line = Some(root.line_of(&path));
        let error = SpecError::at(SpecCode::InvalidValue, path, format!("`{name}` is empty"));
        let hint = format!("write {name}: {{}} for the defaults, indent its fields, or remove it");
        Some(SpecError { line, ..error.hint(hint) })
    })
}

/// Reads a job or a task from JSON. Each further kind of parser would compile the readers of all fields again.
pub(super) fn json<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    let mut parser = serde_json::Deserializer::from_str(text);
    let value = tables::read(&mut parser)?;
    parser.end()?;
    Ok(value)
}

/// Parses JSON in which a number or truth value stands for a text, as in `"env": {"A": 1.50}`. The
/// YAML parser reads it as the text `1.50`; the JSON parser would reject it. `None` if the file has
/// another error.
fn json_with_numbers_as_text<T: DeserializeOwned>(text: &str, is_diagnosed: bool) -> Option<T> {
    // The YAML parser accepts more than JSON.
    serde_json::from_str::<IgnoredAny>(text).ok()?;
    if is_diagnosed && !diagnose::faults(&short_form::long_tree(text, Format::Yaml)?).is_empty() {
        return None;
    }
    serde_saphyr::from_str_with_options(text, yaml_options(text.len())).ok()
}

/// Converts a file name to a job name: `jobs/My Job.yaml` → `my-job`.
pub(crate) fn name_of_file(file: &str) -> String {
    let base = file.rsplit(['/', '\\']).next().unwrap_or(file);
    let stem = base.split_once('.').map_or(base, |(stem, _)| stem);
    let mut name = String::new();
    for c in stem.chars().take(limits::JOB_NAME) {
        let c = c.to_ascii_lowercase();
        if c.is_ascii_lowercase() || c.is_ascii_digit() {
            name.push(c);
        } else if !name.ends_with('-') {
            name.push('-');
        }
    }
    let name = name.trim_matches('-');
    if name.is_empty() { "job".to_owned() } else { name.to_owned() }
}
