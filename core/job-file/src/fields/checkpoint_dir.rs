//! The field `checkpoint.dir`. Out of scope: links and shared file systems, which only workers know.

use super::faults::Faults;
use crate::checks::mistakes::{Certainty, Mistakes, distinct_tasks};
use crate::error::SpecCode;
use muster_expr::template::Renderer;
use muster_model::jobs::job_spec::{JobSpec, TaskSpec};
use muster_model::values::plain_text::is_template;

/// `PATH_MAX` of Linux.
const BYTES_MAX: usize = 4_096;

/// The folder without `.` and repeated slashes. `None` if it is invalid.
pub(super) fn resolve(written: &str, faults: &mut Faults) -> Option<Box<str>> {
    let names: Vec<&str> = written.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
    let (why, hint) = if written.len() > BYTES_MAX || written.contains(char::is_control) {
        ("is not a plain path", "name the folder in which the program saves, as in `out`")
    } else if names.is_empty() {
        (
            "is not a folder of its own, so code and data would be saved with each checkpoint",
            "let the program save in a folder, such as `out`, and name that; a program that always saves \
             where it runs can start with `mkdir -p out && cd out`",
        )
    } else if names.contains(&"..") {
        (
            "leads out of the directory in which the task starts",
            "name a folder below it, as in `out`, or an absolute path on a shared file system",
        )
    } else if written.starts_with('~') || written.contains('$') {
        (
            "has a variable, which is not replaced here",
            "name a folder such as `out` or `runs/{{ index }}`, and let the program save there",
        )
    } else if written.contains("{{") {
        // A template may have slashes of its own. The worker checks the rendered path.
        return Some(written.into());
    } else {
        let root = if written.starts_with('/') { "/" } else { "" };
        return Some(format!("{root}{}", names.join("/")).into());
    };
    let shown: String = written.chars().take(200).collect();
    faults.push_with(SpecCode::InvalidValue, "checkpoint.dir", format!("{shown:?} {why}"), hint);
    None
}

/// The part of an absolute folder that all indices have in common. `None` for a relative folder.
pub(super) fn shared_part(dir: &str) -> Option<&str> {
    let fixed = match dir.split_once("{{") {
        Some((before, _)) => &before[..before.rfind('/')?.max(1)],
        None => dir,
    };
    fixed.starts_with('/').then_some(fixed)
}

/// The text with a letter in place of each template.
pub(crate) fn without_templates(text: &str) -> String {
    let mut parts = text.split("{{");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        plain.push('x');
        plain.push_str(part.split_once("}}").map_or("", |(_, after)| after));
    }
    plain
}

/// Finds a URL or a pattern as the folder.
pub(crate) fn find(spec: &JobSpec, found: &mut Mistakes<'_>) {
    for task in distinct_tasks(spec) {
        let Some(dir) = first_dir(spec, task) else { continue };
        let field = format!("tasks.{}.checkpoint.dir", task.name);
        if is_url(&dir) {
            let fault = "a URL is read as the name of a local folder, so Muster finds no save in it";
            let correction = "let the program save in a folder such as `out`, which Muster uploads, or remove \
                              `dir` if the program resumes from the URL";
            found.add(Certainty::Certain, field, fault, correction);
        } else if is_pattern(&dir) {
            // Hydra and others write lists of values into the names of folders.
            let certainty = if dir.contains('*') { Certainty::Certain } else { Certainty::Guess };
            let fault =
                "a pattern is read as the name of one folder, so Muster finds no save in those that match";
            let correction = "name the folder that contains them all, as in `runs` for `runs/*/saves`";
            found.add(certainty, field, fault, correction);
        }
    }
}

/// The folder of the first index of a task, as far as it is known at the submission.
#[must_use]
pub fn first_dir(spec: &JobSpec, task: &TaskSpec) -> Option<String> {
    let dir = spec.common(task).checkpoint.as_deref()?.dir.as_deref()?;
    if !is_template(dir) {
        return Some(dir.to_owned());
    }
    // The values of an index can come from another task.
    Some(Renderer::new().at_submission(spec, task, 0, dir).unwrap_or_else(|_| without_templates(dir)))
}

/// Whether the path begins with a scheme such as `s3:`. [`resolve`] has merged the slashes after it.
fn is_url(dir: &str) -> bool {
    let is_of_scheme = |c: char| c.is_ascii_alphanumeric() || "+-.".contains(c);
    dir.split_once(":/").is_some_and(|(scheme, _)| scheme.len() > 1 && scheme.chars().all(is_of_scheme))
}

/// Whether the path has a wildcard, a class such as `[0-9]`, or alternatives such as `{a,b}`.
fn is_pattern(dir: &str) -> bool {
    let encloses =
        |open: char, close: char| dir.split_once(open).is_some_and(|(_, rest)| rest.contains(close));
    dir.contains(['*', '?']) || encloses('[', ']') || (encloses('{', '}') && dir.contains(','))
}

#[cfg(test)]
mod tests {
    use crate::checks::mistakes::tests::assert_verdict;
    use crate::{Format, load};
    use muster_model::jobs::job_spec::TaskCommon;
    use muster_model::stored::constraints::WORKER_0_4;

    fn task(dir: &str) -> Result<TaskCommon, String> {
        let text = format!("tasks: {{a: {{run: x, checkpoint: {{dir: {dir:?}}}}}}}");
        let loaded = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]);
        loaded.map(|(_, job)| job.spec.commons[0].clone()).map_err(|errors| errors.to_string())
    }

    #[test]
    fn checkpoint_dir_is_normalised_and_needs_a_new_worker() {
        let common = task("./runs//a b/").unwrap();
        assert_eq!(common.checkpoint.unwrap().dir.as_deref(), Some("runs/a b"));
        assert_eq!(common.constraints, [WORKER_0_4]);
    }

    #[test]
    fn checkpoint_dir_with_an_absolute_path_needs_a_worker_that_shares_it() {
        for dir in ["/shared/run/", "/shared/run/job-{{ job.id }}/out"] {
            assert!(task(dir).unwrap().constraints.contains(&"directory: /shared/run".to_owned()), "{dir}");
        }
        assert_eq!(task("runs/{{ job.id }}").unwrap().constraints, [WORKER_0_4]);
    }

    #[test]
    fn checkpoint_dir_is_refused_unless_it_is_a_folder_of_its_own() {
        for (dir, why) in [
            (".", "folder of its own"),
            ("", "folder of its own"),
            ("/", "folder of its own"),
            ("../out", "leads out"),
            ("a/../../b", "leads out"),
            ("~/out", "variable"),
            ("$MUSTER_OUTPUT_DIR", "variable"),
            ("runs/{{ nothing }}", "does not exist"),
        ] {
            let error = task(dir).unwrap_err();
            assert!(error.contains("checkpoint.dir") && error.contains(why), "{dir}: {error}");
        }
    }

    #[test]
    fn checkpoint_dir_is_refused_if_it_is_a_url_or_a_pattern() {
        for (dir, expected) in [
            ("s3://bucket/run", "error: tasks.a.checkpoint.dir: a URL"),
            ("{{ params.to }}/run", "error: tasks.a.checkpoint.dir: a URL"),
            ("runs/*/saves", "error: tasks.a.checkpoint.dir: a pattern"),
            ("runs/{a,b}", "warning: tasks.a.checkpoint.dir: a pattern"),
            ("runs/{{ 2 * 3 }}", ""),
            ("runs/12:30/saves", ""),
        ] {
            let task = format!("{{run: x, checkpoint: {{dir: {dir:?}}}}}");
            assert_verdict(&format!("params: {{to: 'gs://b'}}\ntasks: {{a: {task}}}"), expected);
        }
    }

    #[test]
    fn checkpoint_in_another_form_gets_a_hint_that_names_dir() {
        for (checkpoint, hint) in [
            ("out", "write checkpoint: {dir: out}"),
            ("{directory: out}", "checkpoint: {dir: …}"),
            ("{path: out}", "checkpoint: {dir: …}"),
        ] {
            let text = format!("tasks: {{a: {{run: x, checkpoint: {checkpoint}}}}}");
            let errors = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect_err(checkpoint);
            assert!(errors.0[0].hint.as_deref().is_some_and(|it| it.ends_with(hint)), "{errors:?}");
        }
    }
}
