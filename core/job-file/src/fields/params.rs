//! Parameters of a job: `--param NAME=VALUE`, and checks at submission.

use super::param_file::ParamFile;
use crate::error::{SpecCode, SpecError, SpecErrors};
use crate::file::JobFile;
use muster_expr::template::Checker;
use muster_model::jobs::limits;

/// Filters for lists that also accept a text, and then work on its characters.
const LIST_FILTERS: [&str; 15] = [
    "batch", "count", "first", "join", "last", "length", "list", "map", "max", "min", "reject", "reverse",
    "select", "sort", "unique",
];

impl JobFile {
    /// Overrides parameters with texts of the form `NAME=VALUE`. Only parameters that the file
    /// declares can be set. [`ParamFile`] describes the types of values.
    ///
    /// # Errors
    /// A text has no `=`, or its name is unknown. The error contains the most similar name, or all
    /// names. Or a text replaces a list that the job uses as one.
    pub fn set_params(&mut self, texts: &[impl AsRef<str>]) -> Result<(), SpecErrors> {
        let mut errors = Vec::new();
        for text in texts.iter().map(AsRef::as_ref) {
            if errors.len() == limits::ERRORS {
                break;
            }
            let Some((name, value)) = text.split_once('=') else {
                let error =
                    SpecError::new(SpecCode::InvalidValue, format!("parameter \"{text}\" has no value"));
                errors.push(error.hint(format!("write --param {text}=VALUE")));
                continue;
            };
            let name = name.trim();
            match self.params.get(name) {
                Some(declared) => {
                    let typed = ParamFile::typed(value, declared);
                    // A text of one character has the same elements as a list of it.
                    let is_text = typed.0.is_string() && typed.0.plain().chars().count() > 1;
                    if is_text && declared.0.0.starts_with('[') && is_used_as_list(&self.to_json(), name) {
                        errors.push(no_list(name, &typed.0.plain()));
                    } else {
                        self.params.insert(name.to_owned(), typed);
                    }
                }
                None => {
                    let known: Vec<&str> = self.params.keys().map(String::as_str).collect();
                    let mut error = SpecError::new(
                        SpecCode::UnknownParam,
                        format!("the job has no parameter \"{name}\""),
                    );
                    error.hint = Some(if known.is_empty() {
                        format!("declare it in the file: params: {{{name}: …}}")
                    } else {
                        format!("its parameters are: {}", known.join(", "))
                    });
                    errors.push(error.nearest(name, known));
                }
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(SpecErrors(errors)) }
    }

    /// A function that puts the values of the parameters into a text of this job. An expression stays as it is if it
    /// has no parameter, or needs more, such as the index of an array.
    pub fn param_inserter(&self) -> impl Fn(&str) -> String {
        let params = self.params.iter().map(|(name, value)| (name, &value.0));
        let templates = Checker::new(self.name.as_deref().unwrap_or("job"), params);
        move |text: &str| text.split_inclusive("}}").map(|part| with_value(part, &templates)).collect()
    }
}

/// A `part` of a template that ends with its only expression, with the value of that if parameters decide it.
fn with_value(part: &str, templates: &Checker<'_>) -> String {
    let (before, expression) = part.split_at(part.find("{{").unwrap_or(part.len()));
    if !expression.contains("params") {
        return part.to_owned();
    }
    // The check of the job reports an invalid expression.
    templates
        .render("run", expression, None)
        .map_or_else(|_| part.to_owned(), |value| format!("{before}{value}"))
}

/// Whether `job`, as JSON, uses the elements or the length of a parameter. A job that only inserts the
/// parameter, or that tests its type, also works with a text.
fn is_used_as_list(job: &str, name: &str) -> bool {
    let paths = [format!("params.{name}"), format!("params['{name}']"), format!("params[\\\"{name}\\\"]")];
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut is_used = false;
    for path in &paths {
        for (at, _) in job.match_indices(path.as_str()) {
            let (before, after) = (&job[..at], &job[at + path.len()..]);
            if after.starts_with(is_in_name) {
                continue;
            }
            let after = after.trim_start();
            if before.rfind("{{") <= before.rfind("}}") {
                // Outside a template, only `when` has parameters.
                is_used |=
                    after.starts_with(".size()") || (before.ends_with("size(") && after.starts_with(')'));
                continue;
            }
            if after.starts_with("is ") {
                return false;
            }
            let filter = after
                .strip_prefix('|')
                .and_then(|rest| rest.trim_start().split(|c: char| !is_in_name(c)).next());
            is_used |= after.starts_with('[') || filter.is_some_and(|filter| LIST_FILTERS.contains(&filter));
        }
    }
    is_used
}

/// The error for a text in the place of a list.
fn no_list(name: &str, text: &str) -> SpecError {
    let items: Vec<&str> = text.trim_matches(['[', ']']).split(',').map(str::trim).collect();
    let message = format!("parameter \"{name}\" is a list, but \"{text}\" is a text");
    SpecError::new(SpecCode::InvalidValue, message)
        .hint(format!("write --param '{name}=[{}]'", items.join(", ")))
}

/// Errors in the parameters themselves.
pub(crate) fn faults(job: &JobFile) -> Vec<SpecError> {
    let mut found = Vec::new();
    for (name, value) in &job.params {
        let path = format!("params.{name}");
        if !is_identifier(name) {
            let message = format!(
                "invalid parameter name \"{name}\": use letters, digits and _, and do not begin with a digit"
            );
            found.push(SpecError::at(SpecCode::InvalidName, &path, message));
        }
        if value.is_null() {
            let error =
                SpecError::at(SpecCode::UnknownParam, &path, format!("parameter \"{name}\" has no value"));
            found.push(error.hint(format!("pass --param {name}=VALUE, or set a default in the job file")));
        }
    }
    let bytes: usize = job.params.iter().map(|(k, v)| k.len() + v.0.0.len()).sum();
    if bytes > limits::PARAMS_BYTES {
        let message = format!(
            "the parameters have {bytes} bytes in total; the maximum is {} (1 MiB)",
            limits::PARAMS_BYTES
        );
        found.push(
            SpecError::at(SpecCode::TooLarge, "params", message)
                .hint("put large data into files in `workdir`"),
        );
    }
    found
}

/// Whether the name consists of letters, digits and `_`, and does not begin with a digit.
pub(crate) fn is_identifier(name: &str) -> bool {
    !name.is_empty()
        && !name.starts_with(|c: char| c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn param_that_is_used_as_a_list_rejects_a_text() {
        let set = |task: &serde_json::Value, param: &str| {
            let file = json!({"name": "x", "params": {"lst": [4, 5], "lst2": [6]}, "tasks": {"t": task}});
            let format = crate::Format::Json;
            let mut job = crate::parse(file.to_string().as_bytes(), format, "x").expect("a job");
            job.set_params(&[param])
        };
        for task in [
            json!({"run": "echo {{ params.lst | join(' ') }}"}),
            json!({"run": ["echo", "{{ params.lst[0] }}"]}),
            json!({"run": "true", "env": {"N": "{{ params[\"lst\"]|length }}"}}),
            json!({"run": "true", "when": "size(params.lst) > 3"}),
        ] {
            let errors = set(&task, "lst=1,2,3").expect_err("a text");
            assert_eq!(errors.0[0].message, "parameter \"lst\" is a list, but \"1,2,3\" is a text");
            assert_eq!(errors.0[0].hint.as_deref(), Some("write --param 'lst=[1, 2, 3]'"));
            for param in ["lst=[1, 2, 3]", "lst=a", "lst="] {
                set(&task, param).expect(param);
            }
        }
        for run in [
            "echo {{ params.lst }} {{ params.lst | quote }} {{ params.lst2 | join(' ') }}",
            "echo {{ params.lst if params.lst is string else params.lst | join(',') }}",
            "echo {{ params.lst }} params.lst[0]",
        ] {
            set(&json!({"run": run}), "lst=1,2,3").expect(run);
        }
    }

    #[test]
    fn param_inserter_leaves_other_expressions() {
        let mut job = JobFile::default();
        job.params.insert("root".into(), json!("/a").into());
        job.set_params(&["root=/b"]).expect("known");
        let insert = job.param_inserter();
        assert_eq!(insert("x {{ params.root }}/{{ params['root'] ~ '/c' }} y"), "x /b//b/c y");
        for text in ["params }}", "{{ job.id }}", "{{ params.other }}", "{{ params.root"] {
            assert_eq!(insert(text), text);
        }
    }

    #[test]
    fn param_must_be_declared_in_the_file() {
        let mut job = JobFile::default();
        job.params.insert("epochs".into(), json!(20).into());
        job.set_params(&["epochs=3"]).expect("known");
        assert_eq!(job.params["epochs"], json!(3).into());
        let errors = job.set_params(&["epoch=3", "epochs"]).expect_err("unknown");
        assert_eq!(errors.0[0].code, SpecCode::UnknownParam);
        assert_eq!(errors.0[0].hint.as_deref(), Some("did you mean \"epochs\"?"));
        assert_eq!(errors.0[1].message, "parameter \"epochs\" has no value");
        job.params.insert("n".into(), json!(1).into());
        let errors = job.set_params(&["x=1"]).expect_err("unknown");
        assert_eq!(errors.0[0].hint.as_deref(), Some("its parameters are: epochs, n"));
    }
}
