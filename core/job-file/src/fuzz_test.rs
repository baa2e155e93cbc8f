//! Damaged job files, scripts, templates and expressions; see `muster_fuzz`.

use crate::syntax::script;
use crate::{Format, RunOptions, load};
use muster_expr::template::Renderer;
use muster_fuzz::{Fuzz, result};
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::spec_bytes::SpecBytes;
use serde_json::json;

/// Reads a job file as a member does, and renders its first command.
fn job(bytes: &[u8], format: Format) -> String {
    let checked = match load(bytes, format, "job", &[] as &[&str]) {
        Ok((_, checked)) => checked,
        Err(errors) => return errors.to_string(),
    };
    let stored = SpecBytes::encode(&checked.spec).decode().expect("a stored job is readable");
    assert!(stored == checked.spec, "a stored job is another one");
    result(Renderer::new().render(&checked.spec, JobId(1), TaskNo(0), 0))
}

#[test]
fn fuzz_job_yaml() {
    let examples =
        ["../../examples/digits/job.yaml", "../../examples/torch-two/job.yaml", "../../examples/hello.yaml"];
    let words = [
        "tasks:\n  a: {run: x}\n",
        "needs: [",
        "array: ",
        "*a",
        "&a ",
        "<<: ",
        "!!int ",
        "|\n ",
        "{{ index }}",
    ];
    Fuzz::new("job_yaml").files(&examples).words(&words).run(|bytes| job(bytes, Format::Yaml));
}

#[test]
fn fuzz_job_toml() {
    let words = ["[tasks.a]\n", "[[tasks]]\n", "run = ", "'''", "\"\"\"", "1979-05-27T07:32:00Z"];
    Fuzz::new("job_toml")
        .files(&["../../examples/dag.toml"])
        .words(&words)
        .run(|bytes| job(bytes, Format::Toml));
}

#[test]
fn fuzz_job_json() {
    let words = [r#"{"tasks": {"a": {"run": "x"}}}"#, "[", "{\"a\": ", "\\u0000", "null", "1e999"];
    Fuzz::new("job_json")
        .files(&["../../examples/array.json"])
        .words(&words)
        .run(|bytes| job(bytes, Format::Json));
}

#[test]
fn fuzz_script() {
    let slurm = "#!/bin/bash\n#SBATCH --job-name=fit -N 2 --gres=gpu:a100:4\n#SBATCH --time=1-02:30:00 --array=0-99%10\n\
                 #SBATCH --mem=64G --dependency=afterok:41,42 -o %x-%j.out\nsrun python train.py\n";
    let words =
        ["#SBATCH ", "#MUSTER ", "--", "-c", "=", "'", "\\", ":", "%", "gpu:", "afterany:", "1-00:00:00"];
    Fuzz::new("script")
        .files(&["../../examples/script.sh"])
        .input(slurm)
        .words(&words)
        .run(|bytes| result(script::parse_script(bytes, "job", true, &RunOptions::default())));
}

#[test]
fn fuzz_template() {
    let inputs = ["{{ params.a + 1 }}", "{{ params.b[0] | upper | quote }} {{ index }} ${#list[@]}"];
    let words = ["{{", "}}", "|", "(", "[", "~", " if ", " else ", "params.a", "**", "not ", "'", ".x"];
    let target = inputs.into_iter().fold(Fuzz::new("template"), Fuzz::input).words(&words);
    target.run(|bytes| {
        let text = String::from_utf8_lossy(bytes);
        let file = json!({
            "params": {"a": 1, "b": ["x", {"y": 2.5}]},
            "tasks": {"t": {"run": text, "env": {"E": text}}},
        });
        job(file.to_string().as_bytes(), Format::Json)
    });
}

#[test]
fn fuzz_expression() {
    let inputs = [
        "tasks.a.succeeded && params.n > 3",
        "worker.labels.zone == 'eu1' || worker.cuda >= '12.4'",
        "['a', 'b'].exists(x, x == worker.pool)",
    ];
    let words =
        ["(", "[", "!", "-", " ? ", " : ", ".all(x, ", " in ", "'", "\"", "tasks.a.", "worker.", "0x", "b'"];
    let target = inputs.into_iter().fold(Fuzz::new("expression"), Fuzz::input).words(&words);
    target.run(|bytes| {
        let text = String::from_utf8_lossy(bytes);
        let with = |field: &str, value| {
            let mut task = json!({"run": "true", "needs": ["a"]});
            task[field] = value;
            let file = json!({"params": {"n": 4}, "tasks": {"a": {"run": "true"}, "b": task}});
            job(file.to_string().as_bytes(), Format::Json)
        };
        format!("{} {}", with("when", json!(text)), with("constraints", json!([text])))
    });
}

#[test]
fn template_of_any_depth_is_rendered_or_refused() {
    let is_accepted = |expression: String| {
        let job = serde_json::json!({"tasks": {"a": {"run": format!("it's {{{{ {expression} }}}}")}}});
        crate::load(job.to_string().as_bytes(), crate::Format::Json, "job", &[""; 0]).is_ok()
    };
    for (step, most) in [("1+", 300), ("not ", 300), ("-", 300), ("1 if 1 else ", 300), ("'\\'}}'~", 300)] {
        assert!(is_accepted(step.repeat(most) + "1"), "{step}");
        assert!(!is_accepted(step.repeat(100_000) + "1"), "{step}");
    }
    assert!(is_accepted("[0][".repeat(32) + "0" + &"]".repeat(32)));
    assert!(!is_accepted("p[".repeat(500)));
}
