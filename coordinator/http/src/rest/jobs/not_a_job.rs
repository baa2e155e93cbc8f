//! Bodies of a submission that are no job file, and what to send instead. The parser of job files
//! only sees a text that it cannot read.

use crate::rest::problem::Problem;
use axum::http::StatusCode;
use muster_job_file::{Format, SpecCode, SpecErrors, is_script};
use muster_model::values::text_file;
use serde::de::IgnoredAny;

const SCRIPT: &str = "put its text into a job file: {\"tasks\": {\"main\": {\"run\": \"…\"}}}; only \
    `muster submit` reads the #MUSTER lines of a script";
const LOST_LINES: &str = "the file arrived as one line: with curl, send it with `--data-binary @job.yaml`, \
    because `-d` removes the line ends";

/// What a body probably is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sent {
    JobFile,
    Script,
    /// YAML without its line ends.
    OneLine,
}

impl Sent {
    /// Looks at a body that was sent in this format.
    ///
    /// # Errors
    /// The body was sent as JSON and does not even begin like it.
    pub fn of(body: &[u8], format: Format) -> Result<Self, Problem> {
        match format {
            Format::Json if is_other_text(body) => {
                let (status, code) = (StatusCode::BAD_REQUEST, SpecCode::Syntax.as_str());
                let yaml = "for YAML, send `Content-Type: application/yaml`";
                let problem = Problem::new(status, code, "the body is not JSON");
                Err(problem.hint(if is_script(body) { SCRIPT } else { yaml }))
            }
            Format::Yaml if is_script(body) => Ok(Self::Script),
            Format::Yaml if has_lost_lines(body) => Ok(Self::OneLine),
            Format::Json | Format::Yaml | Format::Toml => Ok(Self::JobFile),
        }
    }

    /// Adds the next step to the problem for a rejected body.
    pub fn explain(self, problem: Problem, errors: &SpecErrors) -> Problem {
        match self {
            // A job file can begin like a script, and then has errors in its fields.
            Self::Script if errors.first().field.is_none() => problem.hint(SCRIPT),
            Self::OneLine => problem.hint(LOST_LINES),
            Self::Script | Self::JobFile => problem,
        }
    }
}

/// Adds the next step for a body with the content type of a script.
pub(crate) fn explain_type(problem: Problem, media: Option<&str>) -> Problem {
    // `application/x-sh` or `text/x-shellscript`.
    if media.is_some_and(|media| media.contains("/x-sh")) { problem.hint(SCRIPT) } else { problem }
}

/// Whether the body does not even begin like a JSON object, as YAML does. The parser of job files
/// explains any other error.
fn is_other_text(body: &[u8]) -> bool {
    // The parser also names a wrong encoding, and the NUL bytes of UTF-16 without a mark.
    let Ok(text) = text_file::decode(body) else { return false };
    let first = text.trim_ascii_start().chars().next();
    first.is_some_and(|first| !matches!(first, '{' | '[' | '\0'))
        && serde_json::from_str::<IgnoredAny>(&text).is_err()
}

/// Whether a YAML file was probably sent without its line ends: it has several keys, or a comment,
/// on its only line. In braces, that is valid.
fn has_lost_lines(body: &[u8]) -> bool {
    let text = text_file::searchable(body);
    let before_braces = text.split('{').next().unwrap_or_default();
    !text.trim_end().contains('\n') && (text.starts_with('#') || before_braces.matches(':').count() > 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::parse;

    /// The hint for a body that is rejected.
    fn hint(body: &str, format: Format) -> String {
        let errors = parse(body.as_bytes(), format, "").expect_err(body);
        let problem = match Sent::of(body.as_bytes(), format) {
            Ok(sent) => sent.explain(Problem::bad_request("invalid"), &errors),
            Err(problem) => problem,
        };
        problem.doc().hint.clone().unwrap_or_default()
    }

    #[test]
    fn script_instead_of_a_job_file_gets_the_next_step() {
        let script = "#!/bin/bash\n#MUSTER --gpus 1\npython3 train.py\n";
        assert_eq!([hint(script, Format::Yaml), hint(script, Format::Json)], [SCRIPT, SCRIPT]);
        assert_eq!(hint("name: a tasks:  b:    run: c", Format::Yaml), LOST_LINES);
        assert!(hint("tasks: {a: {run: b}}", Format::Json).starts_with("for YAML"));
        // These are job files with an error in a field.
        assert_eq!(hint("#!/usr/bin/env muster\ntasks: {a: {rnu: b}}", Format::Yaml), "");
        assert_eq!(hint("tasks: {a: {rnu: b}}", Format::Yaml), "");
    }
}
