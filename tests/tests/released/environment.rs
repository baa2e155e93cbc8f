//! Environment variables: the product still reads those of the last release, and tasks still get them.

use crate::change::{BreakingChange, assert_none};
use crate::program::Program;
use crate::release::Release;
use crate::source;
use muster_job_file::fields::batch::options_in;
use muster_tests::{Cluster, until};
use std::path::Path;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(120);
const READ_HINT: &str = "read the released variable again, beside the new one";
const GIVEN_HINT: &str = "set the released variable again, beside the new one";

/// A single task, and one on two workers. Each writes its environment to a file.
const JOB: &str = r#"
name: environment
tasks:
  make: {run: "echo 1 > $MUSTER_OUTPUT_DIR/data", outputs: {data: {path: data}}}
  task: {needs: [make], inputs: {data: make.data}, resources: {gpus: 1}, run: "env > {dir}/task"}
  gang: {workers: 2, run: "env > {dir}/gang.$MUSTER_RANK"}
"#;

/// The program of a pool's `exec` driver: its environment, in a file for each action.
const DRIVER: &str = "to={dir}/$MUSTER_ACTION; env > $to.new && mv $to.new $to\n";

/// Variables with this use.
fn used(rows: &[[String; 2]], wanted: &str) -> Vec<String> {
    let found = rows.iter().filter(|[_, uses]| uses.split(',').any(|known| known == wanted));
    found.map(|[variable, _]| variable.clone()).collect()
}

/// Variables that the output of `env` does not have.
fn missing(variables: &[String], program: &str, output: &str) -> Vec<BreakingChange> {
    let has =
        |variable: &String| output.lines().any(|line| line.split('=').next() == Some(variable.as_str()));
    let gone = variables.iter().filter(|variable| !has(variable));
    gone.map(|variable| BreakingChange::new(variable, format!("not set for a {program}"), GIVEN_HINT))
        .collect()
}

/// Whether the variable sets an option of a job for Slurm. The source has only parts of such names.
fn is_slurm_option(variable: &str) -> bool {
    let value = |name: &str| (name == variable).then(String::new);
    ["sbatch", "salloc", "srun"].into_iter().any(|program| !options_in(program, value).is_empty())
}

/// Whether a verb without options uses the variable to reach the cluster.
fn reaches(cluster: &Cluster, variable: &str) -> bool {
    let program = Program::new();
    let contexts = cluster.cli.config_dir.display().to_string();
    let runs = |variables: &[(&str, &str)]| {
        let variables: Vec<(String, String)> =
            variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        program.run(&["ps".to_owned()], &variables).code == Some(0)
    };
    let (address, token) = (cluster.member_address(0), cluster.user_token());
    match variable {
        "MUSTER_ADDRESS" | "MUSTER_TOKEN" => {
            let both = [("MUSTER_ADDRESS", address.as_str()), ("MUSTER_TOKEN", token.as_str())];
            let other: Vec<(&str, &str)> = both.into_iter().filter(|(name, _)| *name != variable).collect();
            runs(&both) && !runs(&other)
        }
        "MUSTER_CONFIG_DIR" => runs(&[("MUSTER_CONFIG_DIR", contexts.as_str())]),
        "MUSTER_CONTEXT" => !runs(&[("MUSTER_CONFIG_DIR", contexts.as_str()), ("MUSTER_CONTEXT", "absent")]),
        other => panic!("no check for {other}\nhint: add one here"),
    }
}

/// The content of a file that a program writes. Waits until the file exists.
fn written(path: &Path, cluster: &Cluster) -> String {
    until(&path.display().to_string(), SOON, || std::fs::read_to_string(path).map_err(|_| cluster.logs()))
}

#[test]
fn environment_of_the_last_release_is_still_there() {
    // 1. A member with a driver, and two workers.
    let dir = tempfile::tempdir().expect("a temporary directory");
    let place = |text: &str| text.replace("{dir}", &dir.path().display().to_string());
    let script = dir.path().join("driver.sh");
    std::fs::write(&script, place(DRIVER)).expect("write the driver");
    let driver = format!(
        "driver = {{ kind = \"exec\", command = [\"/bin/sh\", {:?}] }}",
        script.display().to_string()
    );
    let mut cluster =
        Cluster::start_configured(1, &format!("[[pool]]\nname = \"auto\"\nmin = 1\nmax = 1\n{driver}\n"));
    for name in ["w1", "w2"] {
        cluster.add_worker(name, &["--cpus", "2", "--gpus", "1xH100-80GB", "--notice-sources", ""]);
    }
    cluster.wait_workers(2);

    // 2. The programs that they start write their environments.
    let job = cluster.submit(&cluster.file("job.yaml", &place(JOB)));
    let done = cluster.finished(job, SOON);
    assert_eq!(done["state"], "succeeded", "{done:#}{}", cluster.logs());
    let [task, gang, driver] =
        ["task", "gang.0", "set_desired"].map(|name| written(&dir.path().join(name), &cluster));

    // 3. All released variables must be there.
    let source = source::rust();
    let is_gone = |variable: &String| !source.contains(&format!("\"{variable}\""));
    let is_unread = |variable: &String| !is_slurm_option(variable) && is_gone(variable);
    let release = Release::last();
    let rows = release.rows::<2>("environment.txt");
    let mut changes = missing(&used(&rows, "task"), "task", &task);
    changes.extend(missing(&used(&rows, "gang"), "task of several workers", &gang));
    changes.extend(missing(&used(&rows, "driver"), "driver", &driver));
    let client = used(&rows, "client").into_iter().filter(|variable| !reaches(&cluster, variable));
    let read = [used(&rows, "process"), used(&rows, "read")].concat();
    let ignored = client.chain(read.into_iter().filter(is_unread));
    changes.extend(ignored.map(|variable| BreakingChange::new(variable, "no longer read", READ_HINT)));
    let unset = used(&rows, "given").into_iter().filter(is_gone);
    changes.extend(unset.map(|variable| BreakingChange::new(variable, "no longer set", GIVEN_HINT)));
    assert_none(&release.commit, &changes);
}

#[test]
fn environment_variable_that_is_missing_is_reported() {
    let rows = [["MUSTER_TASK", "task"], ["MUSTER_POOL", "ignored,task"], ["RANK", "gang"]];
    let rows = rows.map(|row| row.map(str::to_owned));
    let changes = missing(&used(&rows, "task"), "task", "MUSTER_TASKS=a\nMUSTER_POOL=default\n");
    assert_eq!(changes, [BreakingChange::new("MUSTER_TASK", "not set for a task", GIVEN_HINT)]);
}
