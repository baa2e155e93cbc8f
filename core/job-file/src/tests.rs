//! Tests of the whole conversion of a job file: text → `load` → `JobSpec`, and every rule that
//! rejects one.

use std::fmt::Write as _;

use crate::parse;
use crate::{Format, JobFile, RunFile, SpecCode, SpecErrors, check, load};
use muster_expr::template::Renderer;
use muster_model::compat::version::BASELINE;
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::gang::Gang;
use muster_model::jobs::job_spec::{JobSpec, NeedWhen, Run, TriggerRule};
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::stored::job::positional_bytes;
use muster_model::workers::resources::GpuAmount;

/// An example job with all fields that this version supports.
pub(crate) const DIGITS: &str = r#"
name: digits
queue: research
priority: 70
labels: {team: vision}
params: {epochs: 20, seeds: [1, 2, 3]}
env: {PYTHONUNBUFFERED: 1, VERSION: 1.10, RUN: "{{ job.name }}-{{ job.id }}"}
workdir: {path: ., ignore: ["*.pyc"]}
defaults: {retry: {attempts: 3}}
tasks:
  prepare:
    run: python prepare.py --out $MUSTER_OUTPUT_DIR/data.npz
    resources: {cpus: 2, memory: 4GiB, disk: 10GiB}
    outputs:
      data: {path: data.npz}
  train:
    needs: [prepare]
    rule: all_success
    inputs: {data: prepare.data}
    array: {matrix: {seed: "{{ params.seeds }}", lr: [0.1, 0.01]}, max_running: 4}
    run: python train.py --data $MUSTER_INPUT_DATA --seed {{ matrix.seed }} --lr {{ matrix.lr }} --epochs {{ params.epochs }}
    resources:
      cpus: 8
      memory: 32GiB
      gpus: {count: 1, model: [H100, A100], memory: 40GiB, compute_capability: ">=8.0", link: any}
    workers: 1
    constraints: ["worker.labels.zone == 'eu1'", "worker.cuda >= '12.4'"]
    spot: avoid
    checkpoint: {grace: 60s, signal: SIGUSR1}
    retry:
      attempts: 5
      backoff: {initial: 10s, factor: 2, max: 5m, jitter: 0.2}
      on: {exit_codes: [1, 139], oom: false, timeout: false}
    timeout: 6h
  report:
    needs: [{task: train, when: finished}]
    rule: all_done
    when: "tasks.train.succeeded_count > 0"
    run: [python, report.py, --n, 3]
"#;

pub(crate) fn yaml(text: &str) -> Result<JobSpec, SpecErrors> {
    let (file, checked) = load(text.as_bytes(), Format::Yaml, "job.yaml", &[] as &[&str])?;
    // Each job of any test must also survive both stored formats. The older one has no strict jobs.
    assert_eq!(SpecBytes::encode(&checked.spec).decode().as_ref(), Ok(&checked.spec));
    let lenient = check(&JobFile { strict: Some(false), version: BASELINE, ..file }, None).expect(text);
    assert!(positional_bytes(&lenient.spec).is_some(), "{text}");
    Ok(checked.spec)
}

/// A job whose only task has these lines.
pub(crate) fn task(lines: &str) -> String {
    format!(
        "name: x\ntasks:\n  a:\n    run: \"true\"\n{}",
        lines.lines().map(|l| format!("    {l}\n")).collect::<String>()
    )
}

#[test]
fn null_has_the_same_meaning_as_no_field() {
    let json = r#"{
        "name": "x", "labels": null, "params": null, "env": null, "ignore": null, "on": null, "notify": null,
        "queue": null, "defaults": {"env": null}, "workdir": {"path": ".", "ignore": null, "gitignore": null},
        "tasks": {"a": {"run": "x", "inputs": null, "outputs": null, "env": null, "needs": null, "array": null}}
    }"#;
    let same = r#"{"name": "x", "defaults": {}, "workdir": {"path": "."}, "tasks": {"a": {"run": "x"}}}"#;
    let read = |text: &str, format| parse(text.as_bytes(), format, "x").expect("a job");
    assert_eq!(read(json, Format::Json), read(same, Format::Json));
    assert_eq!(read(json, Format::Yaml), read(same, Format::Json));
    // Another error is reported alone.
    let wrong = json.replace("\"inputs\": null", "\"cpu\": 1");
    let errors = parse(wrong.as_bytes(), Format::Json, "x");
    let fields: Vec<_> = errors.expect_err("an error").0.into_iter().map(|error| error.field).collect();
    assert_eq!(fields, [Some("tasks.a.cpu".to_owned())]);
}

#[test]
fn json_numbers_are_accepted_as_texts_in_the_notation_of_the_file() {
    let text = r#"{"env": {"A": 1.50, "B": true}, "labels": {"v": 3},
        "tasks": {"t": {"run": ["echo", 2.0], "env": {"C": 10, "D": "x"}}}}"#;
    let job = parse(text.as_bytes(), Format::Json, "j.json").expect("a job");
    assert_eq!((job.env["A"].as_str(), job.env["B"].as_str()), ("1.50", "true"));
    assert_eq!(job.labels["v"], "3");
    let (_, task) = &job.tasks.0[0];
    assert_eq!((task.env["C"].as_str(), task.env["D"].as_str()), ("10", "x"));
    assert_eq!(task.run, Some(RunFile::Exec(vec!["echo".to_owned(), "2.0".to_owned()])));
    assert!(parse(br#"{"priority": "high", "env": {"A": 1}, "tasks": {}}"#, Format::Json, "j.json").is_err());
}

#[test]
fn job_file_example_is_resolved() {
    let spec = yaml(DIGITS).expect("job");
    assert_eq!(
        (spec.name.as_str(), spec.queue.as_str(), spec.priority, spec.tasks.len()),
        ("digits", "research", 70, 3)
    );
    assert_eq!(spec.env["VERSION"], "1.10");
    let train = &spec.tasks[1];
    assert_eq!((train.count(), train.max_running(), spec.index_total()), (6, Some(4), 8));
    let common = spec.common(train);
    assert_eq!(
        common.constraints[..3],
        ["worker.labels.zone == 'eu1'", "worker.cuda >= '12.4'", "!worker.spot"]
    );
    assert_eq!(
        (common.retry.attempts, common.retry.backoff.factor_milli, common.retry.backoff.jitter_permille),
        (5, 2_000, 200)
    );
    assert_eq!((common.stop.signal, common.stop.grace_ms, common.timeout_ms), (10, 60_000, Some(21_600_000)));
    assert_eq!(spec.common(&spec.tasks[2]).retry.attempts, 3);
    let report = &spec.tasks[2];
    assert_eq!((report.needs[0].task, report.needs[0].when), (TaskNo(1), NeedWhen::Finished));
    assert_eq!(spec.common(report).rule, TriggerRule::AllDone);
    assert_eq!(report.run, Run::Exec(["python", "report.py", "--n", "3"].into_iter().collect()));
    assert_eq!(SpecBytes::encode(&spec).decode(), Ok(spec));
}

#[test]
fn template_is_rendered_with_values_of_the_index() {
    let spec = yaml(DIGITS).expect("job");
    let rendered = Renderer::new().render(&spec, JobId(42), TaskNo(1), 3).expect("rendered");
    assert_eq!(
        rendered.run,
        Run::Shell("python train.py --data $MUSTER_INPUT_DATA --seed 2 --lr 0.01 --epochs 20".into())
    );
    assert_eq!(rendered.env["RUN"], "digits-42");
    assert!(Renderer::new().render(&spec, JobId(42), TaskNo(1), 6).is_err());
}

#[test]
fn job_file_is_equal_in_yaml_json_and_toml() {
    let from_yaml = parse(DIGITS.as_bytes(), Format::Yaml, "digits.yaml").expect("yaml");
    let from_json = parse(from_yaml.to_json().as_bytes(), Format::Json, "digits.json").expect("json");
    assert_eq!(from_yaml, from_json);
    let toml = r#"
        name = "x"
        [params]
        day = 2026-01-01
        [tasks.z]
        run = "true"
        [tasks.a]
        needs = ["z", {task = "m", when = "failed"}]
        run = ["echo", "hi"]
        [tasks.m]
        run = "true"
        array = "0-9%2"
    "#;
    let (job, checked) = load(toml.as_bytes(), Format::Toml, "x.toml", &[] as &[&str]).expect("toml");
    assert_eq!(
        checked.spec.tasks.iter().map(|t| &*t.name).collect::<Vec<_>>(),
        ["z", "a", "m"],
        "file order"
    );
    assert_eq!(job.params["day"].0.plain(), "2026-01-01");
}

#[test]
fn fields_of_pipelines_are_accepted() {
    let full = DIGITS
        .replace("defaults:", "budget: {usd: 25, on_exceed: hold}\nschedule: {cron: \"0 3 * * *\", timezone: Europe/Madrid, overlap: skip, backfill: {from: 2026-01-01}}\non: [{artifact: raw-images}, {job: ingest, when: succeeded}, {webhook: nightly}]\nnotify: [{webhook: \"https://x\", events: [failed, succeeded, budget]}]\ndefaults:")
        .replace("workers: 1", "elastic: {min: 2, max: 8}\n    topology: {prefer: rack}\n    container: {image: pytorch.sif, runtime: apptainer}\n    secrets: [HF_TOKEN]");
    assert!(yaml(&full).is_ok(), "{:?}", yaml(&full).err());
}

#[test]
fn error_codes_match_the_violated_rule() {
    let many_env = format!("env: {{A: {}}}", "x".repeat(200_000));
    let env_sum = format!(
        "env: {{{}}}",
        (0..3).map(|i| format!("A{i}: {}", "x".repeat(100_000))).collect::<Vec<_>>().join(", ")
    );
    let long_name = format!("name: {}\ntasks: {{a: {{run: x}}}}", "n".repeat(64));
    let script = format!("name: x\ntasks: {{a: {{run: \"{}\"}}}}", "x".repeat((4 << 20) + 1));
    for (text, code, part) in [
        ("name: Big\ntasks: {a: {run: x}}".to_owned(), SpecCode::InvalidName, "invalid job name"),
        (long_name, SpecCode::InvalidName, "use 1 to 63"),
        ("name: x\ntasks: {a b: {run: x}}".to_owned(), SpecCode::InvalidName, "invalid task name"),
        ("name: x\ntasks: {}".to_owned(), SpecCode::MissingField, "no task"),
        ("name: x".to_owned(), SpecCode::MissingField, "has no \"tasks\""),
        (
            "name: x\npriority: 101\ntasks: {a: {run: x}}".to_owned(),
            SpecCode::InvalidValue,
            "allowed are 0 to 100",
        ),
        ("name: x\ntasks: {a: {}}".to_owned(), SpecCode::MissingField, "has no `run`"),
        ("name: x\ntasks: {a: {run: \" \"}}".to_owned(), SpecCode::InvalidValue, "the command is empty"),
        ("name: x\ntasks: {a: {run: []}}".to_owned(), SpecCode::InvalidValue, "does not name a program"),
        (script, SpecCode::TooLarge, "at most 4194304 (4 MiB)"),
        (task("needs: [b]"), SpecCode::UnknownTask, "needs \"b\""),
        (task("needs: [a]"), SpecCode::Cycle, "needs itself"),
        (
            "name: x\ntasks: {a: {run: x}, b: {run: x, needs: [a, a]}}".to_owned(),
            SpecCode::Duplicate,
            "needs \"a\" twice",
        ),
        (
            "name: x\ntasks: {a: {run: x, needs: [c]}, b: {run: x, needs: [a]}, c: {run: x, needs: [b]}}"
                .to_owned(),
            SpecCode::Cycle,
            "a needs c, c needs b, b needs a",
        ),
        (task("inputs: {d: b.data}"), SpecCode::UnknownTask, "task \"b\", which does not exist"),
        (task("inputs: {d: data}"), SpecCode::InvalidValue, "does not name an output of a task"),
        (
            "name: x\ntasks: {a: {run: x, outputs: {data: {path: d}}}, b: {run: x, inputs: {d: a.dato}}}"
                .to_owned(),
            SpecCode::UnknownOutput,
            "no output \"dato\"",
        ),
        (task("outputs: {d: {path: ../x}}"), SpecCode::InvalidValue, "is outside $MUSTER_OUTPUT_DIR"),
        (task("outputs: {d: {path: .}}"), SpecCode::InvalidValue, "cannot be $MUSTER_OUTPUT_DIR itself"),
        (task("outputs: {d: {path: /x}}"), SpecCode::InvalidValue, "is absolute"),
        (task("array: 5-1"), SpecCode::InvalidArray, "write 1-5"),
        (task("array: 0-1000000"), SpecCode::TooLarge, "at most 1000000"),
        (
            "name: x\ntasks: {a: {run: x, array: 0-599999}, b: {run: x, array: 0-599999}}".to_owned(),
            SpecCode::TooLarge,
            "1200000 task indices",
        ),
        (task("constraints: [\"worker.zon == 'x'\"]"), SpecCode::InvalidExpression, "uses \"worker.zon\""),
        (task("when: tasks.b.total > 0"), SpecCode::InvalidExpression, "uses \"tasks.b\""),
        (task("when: 1 +"), SpecCode::InvalidExpression, "invalid expression"),
        (task("env: {A: \"{{ params.x }}\"}"), SpecCode::InvalidTemplate, "uses \"params.x\""),
        (task("env: {MUSTER_TASK: x}"), SpecCode::InvalidValue, "are reserved"),
        (task(&many_env), SpecCode::InvalidValue, "at most 131072 (128 KiB)"),
        (
            format!("name: x\ntasks: {{a: {{run: [echo, {}]}}}}", "x".repeat(131_072)),
            SpecCode::TooLarge,
            "has 131072 bytes; it must have fewer than 131072",
        ),
        (task(&env_sum), SpecCode::TooLarge, "at most 262144 (256 KiB)"),
        (task("retry: {attempts: 0}"), SpecCode::InvalidValue, "1 (no retry)"),
        (task("retry: {backoff: {factor: 0.5}}"), SpecCode::InvalidValue, "out of range: 1 to 100"),
        (task("retry: {backoff: {initial: 10m, max: 5m}}"), SpecCode::InvalidValue, "longer than `max`"),
        (task("retry: {on: {exit_codes: [0]}}"), SpecCode::InvalidValue, "not an exit code of a failure"),
        (task("timeout: 0"), SpecCode::InvalidValue, "timeout is 0"),
        (task("checkpoint: {signal: SIGKILL}"), SpecCode::InvalidValue, "programs cannot handle"),
        (task("checkpoint: {signal: SIGNOPE}"), SpecCode::InvalidValue, "unknown signal"),
        (task("checkpoint: {keep: 0}"), SpecCode::InvalidValue, "keep is 0; allowed are 1 to 100"),
        (task("checkpoint: {every: 10ms}"), SpecCode::InvalidValue, "at least 1s"),
        (task("checkpoint: {watch: ../x}"), SpecCode::InvalidValue, "invalid pattern"),
        (task("workers: 0"), SpecCode::InvalidValue, "workers is 0"),
        (task("workers: 5000"), SpecCode::InvalidValue, "at most 4096"),
        (
            task("workers: 2\nelastic: {min: 1, max: 2}"),
            SpecCode::InvalidValue,
            "`workers: 2` cannot be combined",
        ),
        (task("elastic: {min: 3, max: 2}"), SpecCode::InvalidValue, "`min` is 3, which is above `max` (2)"),
        (task("elastic: {min: 0, max: 2}"), SpecCode::InvalidValue, "elastic.min is 0"),
        (task("workers: 2\ntopology: {require: \"\"}"), SpecCode::InvalidValue, "empty label name"),
        (task("resources: {gpus: {fraction: 1.5}}"), SpecCode::InvalidValue, "invalid fraction 1.5"),
        (task("resources: {gpus: {fraction: 0}}"), SpecCode::InvalidValue, "invalid fraction 0"),
        (task("resources: {gpus: {fraction: 0.0001}}"), SpecCode::InvalidValue, "too small"),
        (task("resources: {gpus: {fraction: 0.5, count: 2}}"), SpecCode::InvalidValue, "`count` is 2"),
        (task("resources: {gpus: {fraction: 0.5, link: nvlink}}"), SpecCode::InvalidValue, "joins several"),
        (
            task("resources: {gpus: {fraction: 0.5, mig: 1g.10gb}}"),
            SpecCode::InvalidValue,
            "cannot be combined",
        ),
        (task("resources: {gpus: {mig: half}}"), SpecCode::InvalidValue, "invalid MIG profile \"half\""),
        (task("resources: {gpus: {mig: 1g.10gb, link: nvlink}}"), SpecCode::InvalidValue, "no GPU links"),
        (
            task("resources: {gpus: {compute_capability: new}}"),
            SpecCode::InvalidValue,
            "invalid compute capability",
        ),
        (
            "name: x\nparams: {a: null}\ntasks: {a: {run: x}}".to_owned(),
            SpecCode::UnknownParam,
            "has no value",
        ),
        (
            "name: x\nignore: [\"*.o\"]\ntasks: {a: {run: x}}".to_owned(),
            SpecCode::InvalidValue,
            "no effect without `workdir`",
        ),
        ("name: x\nname: y\ntasks: {a: {run: x}}".to_owned(), SpecCode::Duplicate, "name"),
        ("name: x\ntasks: {a: {run: x}, a: {run: y}}".to_owned(), SpecCode::Duplicate, "a"),
        ("name: [x".to_owned(), SpecCode::Syntax, "invalid YAML"),
        ("- a\n- b".to_owned(), SpecCode::InvalidValue, "this file contains a list"),
        (String::new(), SpecCode::InvalidValue, "the job file is empty"),
    ] {
        let errors = yaml(&text).expect_err(&text[..text.len().min(200)]);
        let error = errors.first();
        assert_eq!(error.code, code, "{error} for {}", &text[..text.len().min(200)]);
        assert!(error.message.contains(part), "{error}");
        assert_eq!(errors.0.len(), 1, "{errors}");
        assert!(error.line.is_some() || text.is_empty(), "{error}");
    }
}

#[test]
fn job_file_must_be_utf8_and_within_the_size_limit() {
    let errors = parse(b"name: x\nqueue: \xff\xfe\n", Format::Yaml, "j.yaml").expect_err("not UTF-8");
    assert_eq!((errors.0[0].code, errors.0[0].line), (SpecCode::NotUtf8, Some(2)));
    let errors = parse(&vec![b' '; (64 << 20) + 1], Format::Yaml, "j.yaml").expect_err("too large");
    assert_eq!(errors.0[0].code, SpecCode::TooLarge);
    assert!(errors.0[0].message.contains("(64 MiB)"));
}

#[test]
fn yaml_bombs_and_deep_nesting_are_rejected() {
    let mut laughs =
        String::from("name: x\nparams:\n  a0: &a0 [lol, lol, lol, lol, lol, lol, lol, lol, lol]\n");
    for i in 1..12 {
        let refs = vec![format!("*a{}", i - 1); 9].join(", ");
        writeln!(laughs, "  a{i}: &a{i} [{refs}]").expect("text");
    }
    laughs.push_str("tasks: {a: {run: x}}\n");
    let errors = parse(laughs.as_bytes(), Format::Yaml, "bomb.yaml").expect_err("a bomb");
    let error = errors.first();
    assert_eq!(error.message, "invalid YAML: the aliases (`*name`) expand to too many values");
    assert_eq!(error.hint.as_deref(), Some("write the values out, or use an `array`"));
    for deep in [
        "[".repeat(100_000),
        "{\"a\":".repeat(100_000),
        "a: ".repeat(50_000),
        "- ".repeat(50_000),
        "[[a]]\n".repeat(10_000),
    ] {
        for format in [Format::Yaml, Format::Json, Format::Toml] {
            assert!(parse(deep.as_bytes(), format, "deep").is_err());
            assert!(parse(format!("params: {deep}").as_bytes(), format, "deep").is_err());
        }
    }
}

#[test]
fn input_adds_its_producer_to_needs() {
    let spec =
        yaml("name: x\ntasks: {a: {run: x, outputs: {data: {path: d}}}, b: {run: x, inputs: {d: a.data}}}")
            .expect("job");
    assert_eq!((spec.tasks[1].needs[0].task, spec.tasks[1].needs[0].when), (TaskNo(0), NeedWhen::Unsaid));
    assert_eq!(&*spec.tasks[1].inputs()[0].output, "data");
}

#[test]
fn tasks_with_equal_settings_share_them() {
    let mut text =
        String::from("name: x\ndefaults: {resources: {cpus: 2, memory: 1GiB}, env: {A: 1}}\ntasks:\n");
    for i in 0..100 {
        writeln!(text, "  t{i}: {{run: x, resources: {{cpus: {}}}}}", i % 2 + 1).expect("text");
    }
    let spec = yaml(&text).expect("job");
    assert_eq!(spec.commons.len(), 2);
    assert_eq!(
        (
            spec.commons[0].resources.cpu_milli,
            spec.commons[0].resources.memory,
            spec.commons[0].env["A"].as_str()
        ),
        (1_000, 1 << 30, "1")
    );
}

#[test]
fn spec_bytes_of_a_million_indices_are_small() {
    let spec = yaml(&task("array: 0-999999%50")).expect("job");
    assert_eq!(spec.index_total(), 1_000_000);
    assert!(SpecBytes::encode(&spec).0.len() < 400);
}

#[test]
fn params_are_overridden_before_the_check() {
    let text = "name: x\nparams: {n: null, seeds: []}\ntasks: {a: {run: \"echo {{ params.n }}\", array: {matrix: {s: \"{{ params.seeds }}\"}}}}";
    assert!(yaml(text).is_err());
    let (_, checked) = load(text.as_bytes(), Format::Yaml, "x.yaml", &["n=7", "seeds=[a, b]"]).expect("job");
    assert_eq!(checked.spec.tasks[0].count(), 2);
}

#[test]
fn gpu_amounts_and_gangs_are_converted() {
    let common = |text: &str| yaml(&task(text)).expect(text).commons[0].clone();
    for (text, amount) in [
        ("gpus: 2", GpuAmount::Whole(2)),
        ("gpus: {model: H100}", GpuAmount::Whole(1)),
        ("gpus: {fraction: 0.5}", GpuAmount::Fraction(500)),
        ("gpus: {fraction: 1}", GpuAmount::Whole(1)),
        ("gpus: {mig: 1G.10GB}", GpuAmount::Mig("1g.10gb".into(), 1)),
        ("gpus: {mig: 1c.2g.20gb, count: 3}", GpuAmount::Mig("1c.2g.20gb".into(), 3)),
    ] {
        let resources = common(&format!("resources: {{{text}}}")).resources;
        assert_eq!(resources.gpus.map(|g| g.amount), Some(amount), "{text}");
    }
    let gang = |min, max, require: Option<&str>, prefer: &[&str]| {
        let prefer = prefer.iter().map(|l| (*l).to_owned()).collect();
        Some(Box::new(Gang { min, max, require: require.map(str::to_owned), prefer, ..Gang::default() }))
    };
    for (text, expected) in [
        ("workers: 1", None),
        ("workers: 4\ntopology: {prefer: rack}", gang(4, 4, None, &["rack"])),
        (
            "elastic: {min: 2, max: 8}\ntopology: {require: block, prefer: [rack, switch]}",
            gang(2, 8, Some("block"), &["rack", "switch"]),
        ),
    ] {
        assert_eq!(common(text).gang, expected, "{text}");
    }
}

#[test]
fn exit_zero_travels_in_the_environment() {
    let is_done = |text: &str| yaml(text).expect(text).commons[0].process.exit_zero_is_done();
    assert!(is_done(&task("checkpoint: {exit_zero: done}")));
    assert!(is_done(&task("env: {MUSTER_EXIT_ZERO: done}")));
    assert!(is_done(&format!("env: {{MUSTER_EXIT_ZERO: done}}\n{}", task("rule: always"))));
    assert!(!is_done(&task("env: {MUSTER_EXIT_ZERO: done}\ncheckpoint: {exit_zero: evicted}")));
    assert!(!is_done(&task("checkpoint: {grace: 60s}")));
    let defaults = "defaults: {checkpoint: {exit_zero: evicted}}";
    assert!(is_done(&format!("{defaults}\n{}", task("env: {MUSTER_EXIT_ZERO: done}"))));
    assert!(is_done(&format!("{defaults}\n{}", task("checkpoint: {exit_zero: done}"))));
    assert!(!is_done(&format!("{defaults}\n{}", task("rule: always"))));
    let errors = yaml(&task("env: {MUSTER_EXIT_ZERO: yes}")).expect_err("an unknown value");
    assert!(errors.first().message.contains("allowed are done and evicted"), "{errors}");
}

#[test]
fn job_for_slurm_is_warned_of_ignored_settings() {
    let text = task(
        "checkpoint: {every: 10m, watch: \"checkpoint-*\", keep: 2}\nretry: {log_rules: [{match: CUDA, action: fail}]}\ntopology: {prefer: rack}",
    );
    let text = format!(
        "compat: slurm\nnotify: [{{webhook: \"https://x\"}}]\nbudget: {{usd: 5, on_exceed: warn}}\n{text}"
    );
    let (_, checked) = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect("job");
    let fields: Vec<&str> = checked.warnings.iter().map(|w| w.field.as_str()).collect();
    assert_eq!(checked.spec.budget.map(|budget| budget.micro_usd), Some(5_000_000));
    assert_eq!(fields, ["tasks.a.topology", "tasks.a.retry.log_rules", "tasks.a.checkpoint.every"]);
    for (checkpoint, expected) in [
        ("every: 10m, signal: SIGUSR1", None),
        ("every: 6s, signal: SIGUSR1, watch: m.pt", None),
        ("settle: 1s, watch: m.pt", None),
        ("settle: 1s", Some("tasks.a.checkpoint.settle")),
        ("every: 5s, signal: SIGUSR1, watch: m.pt", Some("tasks.a.checkpoint.every")),
        ("every: 1m, signal: SIGUSR1, watch: m.pt", None),
    ] {
        let text = format!("compat: slurm\n{}", task(&format!("checkpoint: {{{checkpoint}}}")));
        let (_, checked) = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect("job");
        let fields: Vec<&str> = checked.warnings.iter().map(|w| w.field.as_str()).collect();
        assert_eq!(fields, Vec::from_iter(expected), "{checkpoint}");
    }
}

#[test]
fn gang_for_slurm_is_warned_about_a_watched_name_without_a_step() {
    for (workers, watch, expected) in [
        (2, "state.pkl", vec!["tasks.a.checkpoint.watch"]),
        (2, "step-*/model.pt", vec!["tasks.a.checkpoint.watch"]),
        (2, "step-*", vec![]),
        (1, "state.pkl", vec![]),
    ] {
        let text = task(&format!("workers: {workers}\ncheckpoint: {{watch: \"{watch}\"}}"));
        let text = format!("compat: slurm\n{text}");
        let (_, checked) = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect("job");
        let fields: Vec<&str> = checked.warnings.iter().map(|w| w.field.as_str()).collect();
        assert_eq!(fields, expected, "{workers} {watch}");
    }
}

#[test]
fn job_name_defaults_to_the_file_name() {
    let job: JobFile = parse(b"tasks: {a: {run: true}}", Format::Yaml, "/x/My Job.v2.yaml").expect("job");
    assert_eq!(job.name.as_deref(), Some("my-job"));
    assert_eq!(check(&job, None).expect("job").spec.tasks[0].run, Run::Shell("true".into()));
    assert_eq!(parse(b"tasks: {a: {run: x}}", Format::Yaml, "-").expect("job").name.as_deref(), Some("job"));
}

/// A manual measurement: `cargo test --release -p muster-job-file job_file_with_100_000 -- --ignored
/// --nocapture` under `time`.
#[test]
#[ignore = "a measurement"]
fn job_file_with_100_000_tasks() {
    let mut text = String::from("name: x\ntasks:\n");
    for i in 0..100_000_u32 {
        let need = if i == 0 { String::new() } else { format!(", needs: [t{}]", i / 2) };
        writeln!(text, "  t{i}: {{run: \"python work.py --part {i}\"{need}}}").expect("text");
    }
    let text = text.replacen("needs: [t0]", "needs: []", 1);
    let (job, checked) = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect("job");
    let json = job.to_json();
    let again = parse(json.as_bytes(), Format::Json, "x.json").expect("json");
    assert_eq!(check(&again, None).expect("job"), checked);
    let bytes = SpecBytes::encode(&checked.spec);
    assert_eq!(bytes.decode().as_ref(), Ok(&checked.spec));
}

#[test]
fn timeout_forever_marks_a_task_without_an_end() {
    let text = "defaults: {timeout: forever}\ntasks:\n  a: {run: x}\n  b: {run: x, timeout: 1s}\n";
    let spec = yaml(text).expect("a job");
    let of = |no: usize| spec.common(&spec.tasks[no]);
    assert_eq!((of(0).process.has_no_end, of(0).timeout_ms), (true, None));
    assert_eq!((of(1).process.has_no_end, of(1).timeout_ms), (false, Some(1_000)));
}

#[test]
fn env_has_only_what_the_user_wrote() {
    let job = "after: [{singleton: true}]
date: 2026-12-01
env: {A: '1'}
tasks:
  a: {run: x, lease: 2m, cache: true, secrets: {KEY: env}, resources: {cpus: 1}, env: {B: '2'}}";
    for strict in [false, true] {
        let spec = yaml(&format!("strict: {strict}\n{job}")).unwrap();
        assert_eq!(spec.env.keys().chain(spec.commons[0].env.keys()).collect::<Vec<_>>(), ["A", "B"]);
    }
}
