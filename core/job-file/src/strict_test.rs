//! Tests of strict jobs, and of the warnings about ignored settings.

use crate::{Checked, Format, SpecErrors, load, with_params};
use muster_model::compat::version::{BASELINE, CURRENT};
use muster_model::jobs::retry::ChargedEnd;

fn checked(text: &str) -> Result<Checked, SpecErrors> {
    load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).map(|(_, checked)| checked)
}

/// Asserts that the job has one warning with this part, or none if the part is empty.
fn warns(text: &str, part: &str) {
    let found = checked(text).expect(text).warnings;
    assert_eq!(found.len(), usize::from(!part.is_empty()), "{text}: {found:?}");
    assert!(found.iter().all(|warning| warning.message.contains(part)), "{text}: {found:?}");
}

#[test]
fn strict_is_the_default_except_for_slurm_and_in_the_last_release() {
    for (head, version, is_strict, has_common_rules) in [
        ("", CURRENT, true, true),
        ("strict: false", CURRENT, false, true),
        ("compat: slurm", CURRENT, false, true),
        ("compat: slurm\nstrict: true", CURRENT, true, true),
        ("", BASELINE, false, false),
        ("strict: true", BASELINE, true, true),
    ] {
        let text = format!(
            "{head}\nbudget: {{usd: 5}}\ntasks: {{a: {{approve: {{message: 'Ship {{{{ job.id }}}}?'}}}}}}"
        );
        let file = crate::JobFile { version, ..crate::parse(text.as_bytes(), Format::Yaml, "x").unwrap() };
        let spec = crate::check(&file, None).unwrap().spec;
        let is_template = crate::late::question(&file, &file.tasks.0[0].1).is_some();
        assert_eq!(
            (spec.is_strict(), spec.budget.unwrap().has_cpu_tasks, is_template),
            (is_strict, has_common_rules, has_common_rules),
            "{head}, {version}"
        );
    }
}

#[test]
fn ignored_setting_is_an_error_except_in_a_job_for_slurm() {
    for (task, part) in [
        ("workers: 2, env: {MASTER_PORT: '1'}", "MASTER_PORT"),
        ("retry: {attempts: 2, on: {oom: true}}", "write `only`"),
        ("retry: {only: {oom: true}}", "without `attempts`"),
        ("topology: {prefer: rack}", "one worker"),
        ("rule: one_failed", "without `needs`"),
    ] {
        let text = format!("tasks: {{a: {{run: x, {task}}}}}");
        warns(&format!("compat: slurm\n{text}"), part);
        for head in ["", "strict: false", "compat: slurm\nstrict: true"] {
            assert!(checked(&format!("{head}\n{text}")).expect_err(task).first().message.contains(part));
        }
    }
    let words = ["--mem=1G", "x"].map(str::to_owned);
    assert_eq!(crate::slurm::srun::StepOptions::read(&words).unwrap().ignored, ["--mem"]);
}

#[test]
fn retry_only_excludes_all_other_failures() {
    let text = "defaults: {retry: {attempts: 3, on: {exit_codes: [3]}}}\n\
                tasks: {a: {run: x, retry: {only: {oom: true}}}}";
    let spec = checked(text).unwrap().spec;
    let ends = [ChargedEnd::Oom, ChargedEnd::Exit(3), ChargedEnd::Timeout, ChargedEnd::Contract];
    assert_eq!(ends.map(|end| spec.commons[0].retry.tries_again(end, 1)), [true, false, false, false]);
}

#[test]
fn empty_list_parameter_skips_its_array() {
    let text =
        "params: {n: []}\ntasks: {a: {run: 'x {{ matrix.n }}', array: {matrix: {n: '{{ params.n }}'}}}}";
    let empty = checked(text).unwrap().spec;
    let full = with_params(&empty, &["n=[1, 2]".to_owned()]).unwrap();
    assert_eq!((empty.tasks[0].when(), full.tasks[0].count()), (Some("size(params.n) > 0"), 2));
    assert_eq!(with_params(&full, &["n=[]".to_owned()]).unwrap(), empty);
}

#[test]
fn timeout_of_a_gate_is_refused_and_its_message_is_a_template() {
    let errors = checked("tasks: {a: {approve: {}, timeout: 1h}}").unwrap_err();
    assert!(errors.first().message.contains("without `run`"), "{errors}");
    warns("defaults: {timeout: 1h}\ntasks: {a: {approve: {}}}", "");
    warns("tasks: {a: {approve: {message: 'Ship {{ job.id }}?'}}}", "");
    let tasks = "tasks: {a: {run: x}, b: {needs: a, approve: {message: '{{ tasks.a.metrics.f1 }}?'}}}";
    warns(tasks, "");
}
