//! Checks a job file that is stored as a definition, and hides its secret parts.

use crate::error::{SpecCode, SpecError, SpecErrors};
use crate::fields::param_file::ParamFile;
use crate::file::JobFile;
use crate::resolve::{check, resolve, review};
use crate::syntax::format::Format;
use crate::syntax::parse::parse;
use muster_model::automation::definition::{DefinitionFault, Trigger};
use muster_model::automation::notify::origin;
use muster_model::jobs::warning::SpecWarning;
use muster_model::values::json_text::JsonText;

/// Checks that a stored file can run without an event.
///
/// # Errors
/// An input begins with `run.event`, and has no other value.
pub fn check_without_event(json: &str) -> Result<(), DefinitionFault> {
    let parsed = json.contains("run.event").then(|| parse(json.as_bytes(), Format::Json, "job"));
    let Some(Ok(file)) = parsed else { return Ok(()) };
    let after_event = |source: &str| {
        source.split_whitespace().collect::<String>().strip_prefix("{{run.event}}").map(str::to_owned)
    };
    for (name, task) in &file.tasks.0 {
        let found = task.inputs.iter().find_map(|(input, source)| Some((input, after_event(source)?)));
        let Some((input, rest)) = found else { continue };
        let (verb, value) = if rest.is_empty() {
            ("is", "run.event or".to_owned())
        } else {
            ("begins with", format!("run.event ~ '{rest}' if run.event else"))
        };
        let collection = file.automation().triggers.into_iter().find_map(|trigger| match trigger {
            Trigger::Artifact(collection) => Some(collection),
            _ => None,
        });
        let collection = collection.unwrap_or_else(|| "COLLECTION".to_owned());
        return Err(DefinitionFault::invalid(
            format!(
                "input \"{input}\" of task \"{name}\" {verb} run.event, which is empty in runs by hand, \
                 backfills and scheduled runs"
            ),
            format!(
                "name a version for these runs, as in \"{{{{ {value} '{collection}@' ~ run.date }}}}\"; \
                 with '{collection}@latest' instead, all dates of a backfill read the same version"
            ),
        ));
    }
    Ok(())
}

/// Checks a file that is stored as a definition, and returns its warnings. Parameters may lack a value if
/// only users submit it. Templates, arrays and conditions are then checked at each submission.
///
/// # Errors
/// All errors with their fields.
pub fn check_definition(file: &JobFile) -> Result<Vec<SpecWarning>, SpecErrors> {
    if file.date.is_some() {
        let error =
            SpecError::at(SpecCode::InvalidValue, "date", "each run of a definition has its own date");
        return Err(error
            .hint("store it without a date; `muster submit @NAME --date DATE` then runs one")
            .into());
    }
    let is_open = file.waits_for_params();
    match check(file, None) {
        Ok(checked) => Ok(checked.warnings),
        Err(mut errors) if is_open => {
            use SpecCode::{InvalidArray, InvalidExpression, InvalidTemplate, UnknownParam};
            errors.0.retain(|e| {
                !matches!(e.code, UnknownParam | InvalidTemplate | InvalidArray | InvalidExpression)
            });
            if errors.0.is_empty() { review_sample(file) } else { Err(errors) }
        }
        Err(errors) => Err(errors),
    }
}

/// Looks for mistakes in a file whose open parameters are numbers, or else lists. If neither suits it, each
/// submission finds them.
fn review_sample(file: &JobFile) -> Result<Vec<SpecWarning>, SpecErrors> {
    for value in ["1", "[1]"] {
        let mut sample = file.clone();
        for param in sample.params.values_mut().filter(|param| param.is_null()) {
            *param = ParamFile(JsonText(value.into()));
        }
        if let Ok(spec) = resolve(&sample, None) {
            return review(&sample, &spec);
        }
    }
    Ok(Vec::new())
}

/// A stored job file in JSON for a view. Its URLs have only their hosts, in a form that cannot be stored again
/// by mistake.
#[must_use]
pub fn without_urls(json: &str) -> String {
    let file = parse(json.as_bytes(), Format::Json, "job").ok();
    let Some(mut file) = file.filter(|file| !file.notify.is_empty()) else { return json.to_owned() };
    for url in file.notify.iter_mut().flat_map(|one| one.webhook.iter_mut().chain(&mut one.slack)) {
        *url = format!("{} (the rest is hidden)", origin(url).unwrap_or_default());
    }
    file.to_json()
}

/// Whether a stored job file in JSON gives a variable a value. A file that cannot be read may do so.
#[must_use]
pub fn has_variables(json: &str) -> bool {
    let Ok(mut file) = parse(json.as_bytes(), Format::Json, "job") else { return true };
    variable_values(&mut file).any(|value| !value.is_empty())
}

fn variable_values(file: &mut JobFile) -> impl Iterator<Item = &mut String> {
    let of_tasks = file.tasks.0.iter_mut().map(|(_, task)| &mut task.env);
    let all = of_tasks.chain(file.defaults.as_mut().map(|it| &mut it.env)).chain([&mut file.env]);
    all.flat_map(|env| env.values_mut())
}

/// As [`without_urls`], and with only the names of its variables.
#[must_use]
pub fn without_variables(json: &str) -> String {
    let Ok(mut file) = parse(json.as_bytes(), Format::Json, "job") else { return "{}".to_owned() };
    variable_values(&mut file).for_each(|value| "{{ hidden }}".clone_into(value));
    without_urls(&file.to_json())
}
