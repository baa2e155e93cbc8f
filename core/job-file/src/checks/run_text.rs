//! Warnings about a `run` of a job file that does not mean what it seems to: YAML cuts it at a `#`, or its
//! `#!` line is not the first. Scripts have their own warnings, and errors are in `joined_lines`.

use std::collections::BTreeSet;

use crate::file::JobFile;
use crate::syntax::format::Format;
use crate::syntax::script::late_interpreter;
use crate::value::RunFile;
use muster_model::jobs::limits;
use muster_model::jobs::warning::SpecWarning;

/// The warnings about the commands of `job`, which was parsed from `text`.
pub(crate) fn warnings(job: &JobFile, text: &str, format: Format) -> Vec<SpecWarning> {
    let cut: BTreeSet<&str> =
        if format == Format::Yaml { text.lines().filter_map(cut_command).collect() } else { BTreeSet::new() };
    let commands =
        job.tasks.iter().flat_map(|(name, task)| task.commands().map(move |(field, run)| (name, field, run)));
    let found = commands.filter_map(|(name, field, run)| {
        let RunFile::Shell(command) = run else { return None };
        let message = if cut.contains(command.as_str()) {
            format!(
                "YAML reads ` #` as the start of a comment, so the command ends inside quotes: write `{}: |`, \
                 and the command on the next line",
                field.trim_start_matches("checkpoint.")
            )
        } else {
            format!("in the command, {}", late_interpreter(command)?)
        };
        Some(SpecWarning { field: format!("tasks.{name}.{field}"), message })
    });
    found.take(limits::ERRORS).collect()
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
fn open_quote(command: &str) -> Option<char> {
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
    use crate::{Format, load};

    fn messages(run: &str) -> Vec<String> {
        let text = format!("tasks:\n  a:\n    run: {run}\n");
        let none: [&str; 0] = [];
        let (_, checked) = load(text.as_bytes(), Format::Yaml, "x.yaml", &none).expect(run);
        checked.warnings.into_iter().map(|warning| warning.message).collect()
    }

    #[test]
    fn command_cut_by_a_yaml_comment_gets_a_warning() {
        for run in [r#"echo "a #b""#, "echo 'a  #b' c", r#"echo "$(date) #1""#] {
            let found = messages(run);
            assert!(found.len() == 1 && found[0].contains("write `run: |`"), "{run}: {found:?}");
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
        assert!(found.len() == 1 && found[0].contains("so `sh` runs the script"), "{found:?}");
        assert!(messages("|\n      #!/bin/bash\n      true").is_empty());
    }
}
