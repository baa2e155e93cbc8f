//! A `run` of a job file that does not mean what it seems to: YAML cuts it at a `#`, or its `#!` line is not the
//! first. Scripts have their own warnings, and `joined_lines` has the errors about lines.

use std::collections::BTreeMap;

use crate::error::{SpecCode, SpecError};
use crate::file::JobFile;
use crate::syntax::script::late_interpreter;
use crate::value::RunFile;
use muster_model::jobs::limits;
use muster_model::jobs::warning::SpecWarning;

/// The texts of all tasks, each with the names of its task and its field.
fn texts(job: &JobFile) -> impl Iterator<Item = (&str, &'static str, &str)> {
    job.tasks.0.iter().flat_map(|(name, task)| {
        task.commands().filter_map(move |(field, run)| match run {
            RunFile::Shell(text) => Some((name.as_str(), field, text.as_str())),
            RunFile::Exec(_) => None,
        })
    })
}

/// The warnings about `#!` lines. Many such scripts also run in `sh`.
pub(crate) fn warnings(job: &JobFile) -> Vec<SpecWarning> {
    let found = texts(job).filter_map(|(name, field, text)| {
        let message = format!("in the command, {}", late_interpreter(text)?);
        Some(SpecWarning { field: format!("tasks.{name}.{field}"), message })
    });
    found.take(limits::ERRORS).collect()
}

/// The error for the first command of `job` that a comment in `yaml` has cut inside of quotes.
pub(crate) fn cut_by_comment(job: &JobFile, yaml: &str) -> Option<SpecError> {
    let cut: BTreeMap<&str, u32> =
        (1_u32..).zip(yaml.lines()).filter_map(|(number, line)| Some((cut_command(line)?, number))).collect();
    texts(job).find_map(|(name, field, text)| {
        let line = Some(*cut.get(text)?);
        let message = "YAML reads ` #` as the start of a comment, so the command ends inside quotes";
        let key = field.trim_start_matches("checkpoint.");
        let error = SpecError::at(SpecCode::InvalidValue, format!("tasks.{name}.{field}"), message);
        Some(SpecError { line, ..error.hint(format!("write `{key}: |`, and the command on the next line")) })
    })
}

/// The text of a line between `run:` and a YAML comment, if the comment closes one of its quotes.
fn cut_command(line: &str) -> Option<&str> {
    let (before, comment) = line.split_once(" #")?;
    let before = before.trim();
    let command =
        before.strip_prefix("run:").or_else(|| before.strip_prefix("resume:")).unwrap_or(before).trim_start();
    comment.contains(open_quote(command)?).then_some(command)
}

/// The quote that is open at the end of a shell command. `None` also if that is uncertain, because
/// substitutions and templates have their own quotes.
pub(super) fn open_quote(command: &str) -> Option<char> {
    let may_nest = ["$(", "`", "{{"].iter().any(|start| command.contains(*start));
    if command.contains("\\'") || (may_nest && command.contains('"') && command.contains('\'')) {
        return None;
    }
    let (mut open, mut is_escaped) = (None, false);
    for c in command.chars() {
        match (open, c) {
            _ if is_escaped => is_escaped = false,
            (None | Some('"'), '\\') => is_escaped = true,
            (None, '"' | '\'') => open = Some(c),
            (Some(quote), _) if quote == c => open = None,
            _ => {}
        }
    }
    open
}

#[cfg(test)]
mod tests {
    use crate::checks::mistakes::tests::verdict;

    fn messages(run: &str) -> String {
        verdict(&format!("tasks:\n  a:\n    run: {run}\n"))
    }

    #[test]
    fn command_cut_by_a_yaml_comment_is_refused() {
        for run in [r#"echo "a #b""#, "echo 'a  #b' c", r#"echo "$(date) #1""#] {
            let found = messages(run);
            assert!(found.starts_with("error") && found.contains("write `run: |`"), "{run}: {found}");
        }
        for run in [
            r#"echo "a" # a "comment""#,
            r#"echo "it's" # it's valid"#,
            r#"echo \" # one ""#,
            r#"echo "$(echo "it's")" # it's valid"#,
            r#"'echo "a #b"'"#,
            "|\n      echo \"a #b\"",
        ] {
            assert!(messages(run).is_empty(), "{run}");
        }
    }

    #[test]
    fn blank_line_before_the_interpreter_gets_a_warning() {
        let found = messages("|\n\n      #!/bin/bash\n      true");
        assert!(found.starts_with("warning") && found.contains("is only a comment"), "{found}");
        assert!(messages("|\n      #!/bin/bash\n      true").is_empty());
    }
}
