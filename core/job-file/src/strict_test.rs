//! Tests of the warnings about hidden failures and ignored settings, and of their opt-ins.

use crate::{Checked, Format, SpecErrors, load, with_params};
use muster_model::compat::version::{BASELINE, CURRENT};
use muster_model::jobs::retry::ChargedEnd;
use serde_json::json;

fn checked(text: &str) -> Result<Checked, SpecErrors> {
    load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).map(|(_, checked)| checked)
}

/// Asserts that the job has one warning with this part, or none if the part is empty.
fn warns(text: &str, part: &str) {
    let found = checked(text).expect(text).warnings;
    assert_eq!(found.len(), usize::from(!part.is_empty()), "{text}: {found:?}");
    assert!(found.iter().all(|warning| warning.message.contains(part)), "{text}: {found:?}");
}

fn script(head: &str, text: &str) -> String {
    format!("{head}\ntasks: {{a: {{run: {0}}}, b: {{run: {0}}}}}", json!(text))
}

#[test]
fn shell_that_loses_an_exit_code_gets_one_warning() {
    for (text, part) in [
        ("#!/bin/bash\nset -e\ntrain 2>&1 | tee log\necho done", "that of `tee`"),
        ("train |& \\\n grep -v x && report", "that of `grep`"),
        ("false | gzip > x", "that of `gzip`"),
        ("false\necho", "failure of `false`"),
        ("A=1 ./train; report", "failure of `train`"),
        ("for n in 1 2; do train $n; done", "failure of `train`"),
        ("python3 - <<'E'\nprint(1)\nE\necho done", "failure of `python3`"),
        ("source .venv/bin/activate\ntrain", "no `source`"),
    ] {
        warns(&script("", text), part);
        warns(&script("strict: true", text), "");
        warns(&script("compat: slurm", text), "");
    }
    warns("strict: true\ntasks: {a: {run: [sh, -c, 'a | b']}}", "bash -eo pipefail");
    warns("tasks: {a: {run: [bash, -eo, pipefail, -c, 'a | b; c']}}", "");
}

#[test]
fn shell_that_keeps_its_exit_codes_gets_no_warning() {
    for text in [
        "echo x | sort | train",
        "export A=1\nmkdir -p out\ncd $MUSTER_OUTPUT_DIR\ntrain 2>&1\n",
        "train 'a|b' \"é; $(c | d)\" a\\|b {{ job.name | upper }} # e | f",
        "cat > x << E\na | b\nc\nE\ntrain",
        "case $1 in\n a|b) train\n ;;\n *) report;;\nesac",
        "if probe | grep -q x; then train; else report; fi",
        "prepare || exit 1\ntrain &&\n report",
        "train\ncode=$?\nexit $code",
        "set -eu\nprepare\ntrain",
        "f() { train; }\nf",
        "serve &\ntrain",
        "train &\nwait $!",
        "#!/usr/bin/env python3\na | b\nc",
    ] {
        warns(&script("", text), "");
    }
}

#[test]
fn background_work_at_the_end_gets_a_warning() {
    for text in ["train &", "nohup train > log 2>&1 &\necho started", "for n in 1 2; do train & done"] {
        warns(&script("strict: true", text), "`train` runs in the background");
    }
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
fn failure_that_a_strict_shell_loses_gets_a_warning() {
    for (text, part) in [
        ("train &\nwait", "bare `wait`"),
        ("(train) &\nwait", "bare `wait`"),
        ("cd x && train && echo ok\nreport", "`train` counts as a success, because even"),
        ("export X=\"$(python3 a.py)\"\ntrain", "`export` replaces"),
        ("bash -c \"train | tee l\"", "start that shell"),
        ("bash -eo pipefail -c 'train | tee l'", ""),
        ("sleep 1 &\nwait", ""),
        ("train || touch failed &\nwait", ""),
        ("test -f x && echo a\ngrep -q a x && echo b\ncmp a b && echo c\ntrain", ""),
        ("prepare && train || exit\nreport && echo ok", ""),
        ("export A=$(nproc) B=$((n + 1)) C=$(dirname x) D=$(probe || true)\ntrain", ""),
    ] {
        warns(&script("", text), part);
        warns(&script("strict: true", text), part);
    }
}

#[test]
fn idle_setting_of_a_gate_or_the_cache_gets_a_warning() {
    warns("tasks: {a: {approve: {}, timeout: 1h}}", "without `run`");
    warns("defaults: {timeout: 1h}\ntasks: {a: {approve: {}}}", "");
    warns("tasks: {a: {approve: {message: 'Ship {{ job.id }}?'}}}", "");
    let tasks = "tasks: {a: {run: x}, b: {needs: a, approve: {message: '{{ tasks.a.metrics.f1 }}?'}}}";
    warns(tasks, "");
}
