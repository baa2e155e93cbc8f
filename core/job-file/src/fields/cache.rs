//! The fields `cache` and `code`. Whether the workdir has the paths of `code` is checked by the member that
//! accepts the job.

use super::faults::Faults;
use super::policy::RuleFile;
use crate::error::{SpecCode, SpecError};
use crate::file::{DefaultsFile, TaskFile};
use crate::value::WhenEnd;
use muster_model::artifacts::cache::RESULTS_MAX;
use muster_model::artifacts::cache_key::is_pinned;
use muster_model::artifacts::contract::SchemaSource;
use muster_model::artifacts::reuse::Reuse;
use muster_model::ids::TaskNo;
use muster_model::jobs::container::Container;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::values::plain_text::is_template;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of paths in `code`.
const PATHS_MAX: usize = 1_000;

/// Whether the task is an alarm or a cleanup. It runs for its effect, so it does not inherit `cache`.
pub(super) fn is_handler(task: &TaskFile, defaults: &DefaultsFile) -> bool {
    use RuleFile::{AllDone, AllFailed, Always, OneFailed};
    let needs = task.needs.as_ref().map_or(&[][..], |needs| &needs.0);
    let has_parents = !needs.is_empty() || !task.inputs.is_empty();
    task.after_cancel == Some(true)
        || (has_parents
            && matches!(task.rule.or(defaults.rule), Some(AllDone | AllFailed | Always | OneFailed)))
        || needs.iter().any(|need| need.when.is_some_and(|when| when != WhenEnd::Succeeded))
}

/// The fields `cache` and `code`.
pub(crate) fn resolve(
    task: &TaskFile,
    defaults: &DefaultsFile,
    container: Option<&Container>,
    faults: &mut Faults,
) -> Reuse {
    let is_cached = task.cache.unwrap_or_else(|| defaults.cache == Some(true) && !is_handler(task, defaults));
    if is_cached && task.cache_needs == Some(false) {
        let message = "`needs` always count for the cache, so `cache_needs` cannot be false".to_owned();
        let hint =
            "remove it; to reuse the task whatever its parent does, read an output of the parent in `inputs`";
        faults.push_with(SpecCode::InvalidValue, "cache_needs", message, hint);
    }
    let follows_needs = is_cached && task.cache_needs == Some(true);
    let reuse = Reuse { is_cached, follows_needs, ..Reuse::default() };
    if reuse.is_cached {
        let image = container.map(|container| &container.image);
        if let Some(image) = image.filter(|image| !is_template(image) && !is_pinned(image)) {
            let message =
                format!("a cached task needs an image with a digest, because \"{image}\" can change");
            let hint = "write the image as NAME@sha256:DIGEST, which `muster show` prints for a job that has \
                        used it, or set cache: false";
            faults.push_with(SpecCode::InvalidValue, "cache", message, hint);
        }
    }
    let Some(written) = &task.code else { return reuse };
    if written.0.len() > PATHS_MAX {
        let message = format!("`code` has {} paths; the maximum is {PATHS_MAX}", written.0.len());
        faults.push_with(SpecCode::TooLarge, "code", message, "name their directories");
    }
    let mut paths = BTreeSet::new();
    let schemas = task.outputs.values().filter_map(|output| match output.contract()?.schema? {
        SchemaSource::File(path) => Some(path),
        SchemaSource::Inline(_) => None,
    });
    for text in written
        .0
        .iter()
        .take(PATHS_MAX)
        .cloned()
        .chain(schemas)
        .chain(crate::checks::packages::files(task, defaults))
    {
        let names: Vec<&str> = text.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
        let why = if text.starts_with('/') || names.contains(&"..") {
            "it is outside the workdir"
        } else if names.is_empty() {
            "it is the whole workdir, which a task without `code` gets"
        } else if text.contains(['*', '?', '\n', '\r', '\0']) || text.contains("{{") {
            "patterns, templates and line breaks are not supported"
        } else {
            paths.insert(names.join("/"));
            continue;
        };
        let hint = "name files and directories relative to the workdir, as in code: [train.py, lib/]";
        faults.push_with(SpecCode::InvalidValue, "code", format!("invalid path {text:?}: {why}"), hint);
    }
    Reuse { code: Some(Vec::from_iter(paths)), ..reuse }
}

/// Marks the outputs that cached tasks read.
///
/// # Errors
/// The job has more cached indices than the cache has room for.
pub(crate) fn complete(spec: &mut JobSpec) -> Result<(), SpecError> {
    if !spec.commons.iter().any(|common| common.reuse.is_cached) {
        return Ok(());
    }
    let (mut read, mut indices) = (BTreeMap::<TaskNo, BTreeSet<String>>::new(), 0);
    for task in spec.tasks.iter().filter(|task| spec.common(task).reuse.is_cached) {
        indices += task.count() as usize;
        for input in task.inputs() {
            read.entry(input.task).or_default().insert(input.output.to_string());
        }
    }
    if indices > RESULTS_MAX {
        let message =
            format!("the job has {indices} cached task indices; the cache holds {RESULTS_MAX} results");
        let error = SpecError::at(SpecCode::TooLarge, "tasks", message);
        return Err(error.hint("combine several indices into one, or set cache: false"));
    }
    spec.edit_tasks(|no| read.get(&no), |names, common| common.reuse.read = names.iter().cloned().collect());
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::{Format, load};
    use muster_model::jobs::job_spec::JobSpec;

    fn spec(text: &str) -> Result<JobSpec, String> {
        let loaded = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]);
        loaded.map(|(_, checked)| checked.spec).map_err(|errors| errors.first().message.clone())
    }

    #[test]
    fn cache_default_applies_to_tasks_without_their_own_value() {
        let spec = spec("defaults: {cache: true}\ntasks: {a: {run: x}, b: {run: x, cache: false}}").unwrap();
        let cached: Vec<bool> = spec.tasks.iter().map(|task| spec.common(task).reuse.is_cached).collect();
        assert_eq!(cached, [true, false]);
    }

    #[test]
    fn cache_default_leaves_out_alarms_and_cleanups() {
        for (fields, is_cached) in [
            ("needs: [a]", true),
            ("needs: [a], cache_needs: true", true),
            ("needs: [a], rule: one_failed", false),
            ("needs: [a], rule: all_done, outputs: {o: {path: o}}", false),
            ("needs: [{task: a, when: failed}]", false),
            ("needs: [a], after_cancel: true", false),
            ("needs: [a], rule: all_done, cache: true", true),
        ] {
            let tasks = format!("a: {{run: x}}, b: {{run: x, {fields}}}, c: {{run: x}}");
            let spec = spec(&format!("defaults: {{cache: true}}\ntasks: {{{tasks}}}")).unwrap();
            let cached: Vec<bool> = spec.tasks.iter().map(|task| spec.common(task).reuse.is_cached).collect();
            assert_eq!(cached, [true, is_cached, true], "{fields}");
        }
        let refused = spec("tasks: {a: {run: x, cache: true, cache_needs: false}}").unwrap_err();
        assert!(refused.contains("always count"), "{refused}");
    }

    #[test]
    fn cache_rejects_an_image_that_can_change_and_too_many_indices() {
        let with = |field: &str| spec(&format!("tasks: {{a: {{run: x, cache: true, {field}}}}}"));
        assert!(with("container: {image: 'python:3.12'}").unwrap_err().contains("with a digest"));
        assert!(with(&format!("container: {{image: 'python@sha256:{}'}}", "0".repeat(64))).is_ok());
        assert!(with("array: 0-100000").unwrap_err().contains("100001 cached task indices"));
    }

    #[test]
    fn cache_is_rejected_in_a_shared_directory() {
        for text in ["defaults: {cache: true}\ntasks: {a: {run: x}}", "tasks: {a: {run: x, cache: true}}"] {
            assert!(spec(&format!("directory: /shared\n{text}")).unwrap_err().contains("cache"), "{text}");
        }
    }

    #[test]
    fn code_paths_are_normalized_and_stay_in_the_workdir() {
        let with = |paths: &str| spec(&format!("tasks: {{a: {{run: x, code: {paths}}}}}"));
        assert_eq!(
            with("[./b.py, lib/, b.py]").unwrap().commons[0].reuse.code,
            Some(vec!["b.py".into(), "lib".into()])
        );
        assert_eq!(with("[]").unwrap().commons[0].reuse.code, Some(Vec::new()));
        for bad in ["[/etc]", "[a/../../b]", "[.]", "['*.py']", "['{{ index }}']"] {
            assert!(with(bad).unwrap_err().starts_with("invalid path"), "{bad}");
        }
    }

    #[test]
    fn cache_marks_the_outputs_that_cached_tasks_read() {
        let text = "tasks: {a: {run: x, outputs: {o: {path: o}, p: {path: p}}}, \
                    b: {run: x, cache: true, inputs: {i: a.o}}}";
        let spec = spec(text).unwrap();
        let producer = spec.common(&spec.tasks[0]);
        assert_eq!(producer.reuse.read, ["o"]);
    }
}
