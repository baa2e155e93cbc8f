//! Warnings about what users expect of a shell and do not get: variables in the values of `env`,
//! `${{ … }}` as a template, and templates in values.

use std::collections::BTreeMap;

use crate::fields::param_file::{ParamFile, axes};
use crate::file::JobFile;
use crate::value::RunFile;
use muster_model::jobs::limits;
use muster_model::jobs::warning::SpecWarning;
use muster_model::values::plain_text::is_template;

/// Directories of which one has `sh` on every Linux distribution.
const SYSTEM: [&str; 2] = ["/bin", "/usr/bin"];

/// The warnings about a job, at most as many as there can be errors.
pub(crate) fn warnings(job: &JobFile) -> Vec<SpecWarning> {
    let mut found = Vec::new();
    of_env("env", &job.env, &mut found);
    if let Some(defaults) = &job.defaults {
        of_env("defaults.env", &defaults.env, &mut found);
    }
    for (name, _) in job.params.iter().filter(|(_, value)| has_template(value)) {
        found.push(unrendered(format!("params.{name}")));
    }
    for (name, task) in job.tasks.iter() {
        if found.len() >= limits::ERRORS {
            break;
        }
        if !task.env.is_empty() {
            of_env(&format!("tasks.{name}.env"), &task.env, &mut found);
        }
        for (axis, values) in task.array.as_deref().into_iter().flat_map(axes) {
            if values.iter().any(has_template) {
                found.push(unrendered(format!("tasks.{name}.array.matrix.{axis}")));
            }
        }
        for (field, _) in task.commands().filter(|(_, command)| has_dollar_template(command)) {
            let message = "the `$` of `${{ … }}` stays in the command, so a shell reads the value as the name \
                           of a variable: write `{{ … }}` without `$`";
            found.push(SpecWarning { field: format!("tasks.{name}.{field}"), message: message.to_owned() });
        }
    }
    found.truncate(limits::ERRORS);
    found
}

fn of_env(path: &str, env: &BTreeMap<String, String>, found: &mut Vec<SpecWarning>) {
    for (name, value) in env {
        // The value may be a secret, so the messages do not contain it.
        let message = if name == "PATH" && !is_template(value) && !has_system_directory(value) {
            "PATH is used as it is, and has neither /usr/bin nor /bin: `sh` and other programs will not \
             be found; write all directories, as in /opt/x/bin:/usr/local/bin:/usr/bin:/bin"
                .to_owned()
        } else if has_variable(value) {
            format!(
                "{name} is used as it is, because no shell expands its variables: write the final text, or set it \
                 in the command"
            )
        } else if name == "CUDA_VISIBLE_DEVICES" && value.starts_with(|c: char| c.is_ascii_digit()) {
            "CUDA_VISIBLE_DEVICES replaces the list of the task's GPUs, so its numbers can name GPUs of other \
             tasks, or none: leave it out, and request the number of GPUs that the task needs"
                .to_owned()
        } else {
            continue;
        };
        found.push(SpecWarning { field: format!("{path}.{name}"), message });
    }
}

fn has_system_directory(path: &str) -> bool {
    path.split(':').any(|dir| SYSTEM.contains(&dir.trim_end_matches('/')))
}

/// Whether a text has `$NAME` or `${NAME}`. Environment variables have capital letters; other text after a
/// `$` may belong to a password or a pattern.
pub(crate) fn has_variable(text: &str) -> bool {
    text.split('$').skip(1).any(|rest| {
        let name = rest.strip_prefix('{').unwrap_or(rest);
        name.starts_with(|c: char| c.is_ascii_uppercase())
    })
}

/// Whether the command has a template in the notation of GitHub Actions and dstack, `${{ params.x }}`.
fn has_dollar_template(run: &RunFile) -> bool {
    run.texts().iter().any(|text| text.split("${{").skip(1).any(begins_with_template_name))
}

fn begins_with_template_name(text: &str) -> bool {
    ["params", "matrix", "index", "job."].iter().any(|name| text.trim_start().starts_with(*name))
}

/// Whether a value has a template with a name of Muster. Other braces may be meant for the program.
fn has_template(value: &ParamFile) -> bool {
    value.0.0.split("{{").skip(1).any(begins_with_template_name)
}

fn unrendered(field: String) -> SpecWarning {
    let message = "the value is not a template, so its `{{ … }}` reaches the command as it is: write the \
                   template in `run` or `env`";
    SpecWarning { field, message: message.to_owned() }
}

#[cfg(test)]
mod tests {
    use crate::{Format, load};

    fn fields(text: &str) -> Vec<String> {
        let none: [&str; 0] = [];
        let (_, checked) = load(text.as_bytes(), Format::Yaml, "x.yaml", &none).expect(text);
        checked.warnings.into_iter().map(|warning| warning.field).collect()
    }

    #[test]
    fn env_value_with_a_variable_gets_a_warning() {
        let text = "env: {DATA: \"$HOME/data\", PATH: \"/opt/x:$PATH\", A: a$b, B: \"5$\"}\n\
                    tasks: {a: {run: x, env: {C: \"${USER}\", PATH: \"/opt/x:/usr/bin/\"}}}";
        assert_eq!(fields(text), ["env.DATA", "env.PATH", "tasks.a.env.C"]);
    }

    #[test]
    fn cuda_visible_devices_with_numbers_gets_a_warning() {
        let text = "tasks:\n  a: {run: x, resources: {gpus: 1}, env: {CUDA_VISIBLE_DEVICES: '1'}}\n  \
                    b: {run: x, env: {CUDA_VISIBLE_DEVICES: ''}}\n";
        assert_eq!(fields(text), ["tasks.a.env.CUDA_VISIBLE_DEVICES"]);
    }

    #[test]
    fn dollar_before_a_template_gets_a_warning() {
        let text = "params: {x: a}\ntasks:\n  a: {run: \"echo ${{ params.x }}\"}\n  \
                    b: {run: \"echo ${HOME} {{ params.x }}\"}\n  c: {run: [echo, \"${{job.id}}\"]}\n";
        assert_eq!(fields(text), ["tasks.a.run", "tasks.c.run"]);
    }

    #[test]
    fn output_path_below_the_output_directory_is_accepted() {
        let load = |path: &str| {
            let text = format!("tasks: {{a: {{run: x, outputs: {{m: {{path: \"{path}\"}}}}}}}}");
            let none: [&str; 0] = [];
            load(text.as_bytes(), Format::Yaml, "x.yaml", &none).map(|(_, checked)| checked.spec)
        };
        for path in ["model.pt", "$MUSTER_OUTPUT_DIR/model.pt", "${MUSTER_OUTPUT_DIR}/model.pt"] {
            let spec = load(path).expect(path);
            assert_eq!(spec.tasks[0].outputs()[0].path.as_ref(), "model.pt", "{path}");
        }
        for (path, part) in [("*.pt", "wildcard"), ("a?", "wildcard"), ("$HOME/m", "no shell expands")] {
            let errors = load(path).expect_err(path);
            assert!(errors.0[0].message.contains(part), "{path}: {errors}");
        }
    }

    #[test]
    fn template_in_a_value_gets_a_warning() {
        let text = "params: {base: /d, out: '{{ params.base }}/o', go: '{{.Names}}', seeds: [1, 2]}\n\
                    tasks: {a: {run: x, array: {matrix: {m: [a, '{{index}}'], s: '{{ params.seeds }}'}}}}";
        assert_eq!(fields(text), ["params.out", "tasks.a.array.matrix.m"]);
    }
}
