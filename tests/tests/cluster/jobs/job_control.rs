//! Starting and stopping jobs from the command line: what happens to a job when its client ends, changes
//! of several jobs, and stdin.

use muster_tests::{Cluster, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io::{BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

#[test]
pub(crate) fn run_cancels_its_job_when_the_client_ends() {
    let cluster = Cluster::start(1, 1, &["--cpus", "8", "--notice-sources", ""]);
    let start = |name: &str| {
        let script = "echo started; exec sleep 600";
        let mut client = cluster
            .cli
            .command(&["run", "--name", name, "--", "sh", "-c", script])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("start the client");
        let mut output = BufReader::new(client.stdout.take().expect("stdout"));
        let mut line = String::new();
        output.read_line(&mut line).expect("the first line");
        assert_eq!(line, "started\n");
        (client, output)
    };

    for (job, signal) in [(1, Signal::SIGINT), (2, Signal::SIGTERM), (3, Signal::SIGHUP)] {
        let (mut client, _output) = start(&signal.as_str().to_lowercase());
        kill(Pid::from_raw(client.id().cast_signed()), signal).expect("send the signal");
        // A shell ends its loop only if the signal ended the client.
        let ended = client.wait().expect("the end of the client");
        assert_eq!(ended.signal(), Some(signal as i32), "{ended:?}");
        assert_eq!(cluster.finished(job, SOON)["state"], "cancelled", "{signal}");
    }

    // The output is not read any more, and the job prints nothing more.
    let (mut client, output) = start("pipe");
    drop(output);
    assert_eq!(client.wait().expect("the end of the client").signal(), Some(Signal::SIGPIPE as i32));
    assert_eq!(cluster.finished(4, SOON)["state"], "cancelled");
}

#[test]
fn cancel_of_several_jobs_skips_those_that_have_ended() {
    let cluster = Cluster::start(1, 0, &[]);
    let job = cluster.file("job.yaml", "name: job\ntasks: {t: {run: 'true'}}\n");
    for _ in 0..5 {
        let _ = cluster.submit(&job);
    }
    let run = |args: &[&str]| cluster.cli.run(args);
    assert_eq!(run(&["cancel", "1"]).code, Some(0));

    let ran = run(&["cancel", "1", "2", "3"]);
    assert_eq!(ran.code, Some(0), "{}", ran.stderr);
    let expected = "job 1 was already cancelled; nothing to cancel\n\
        cancelled job 2 (1 index)\ncancelled job 3 (1 index)\n";
    assert_eq!(ran.stderr, expected);

    let ran = run(&["cancel", "99", "4"]);
    assert_eq!(ran.code, Some(1));
    assert!(ran.stderr.starts_with("cancelled job 4 (1 index)\nerror: no job 99\n"), "{}", ran.stderr);

    let ran = run(&["release", "5"]);
    assert_eq!(
        (ran.code, ran.stderr.as_str()),
        (Some(0), "job 5 has no hold now; no task was waiting for that\n")
    );
    assert_eq!(run(&["cancel", "--queue", "other"]).stderr, "no job matches; nothing was cancelled\n");
    assert_eq!(run(&["cancel", "--name", "job"]).stderr, "cancelled job 5 (1 index)\n");
}

#[test]
fn job_names_are_accepted_by_changes_and_wait() {
    let cluster = Cluster::start(1, 0, &[]);
    for name in ["sweep", "sweep", "other"] {
        let _ = cluster
            .submit(&cluster.file("job.yaml", &format!("name: {name}\ntasks: {{t: {{run: 'true'}}}}\n")));
    }
    let run = |args: &[&str]| cluster.cli.run(args);
    let unknown = run(&["cancel", "1", "swep"]);
    assert_eq!(unknown.code, Some(1));
    assert!(
        unknown.stderr.contains("has no job named \"swep\"; nothing was changed\n"),
        "{}",
        unknown.stderr
    );
    let ambiguous = run(&["cancel", "3", "sweep"]).stderr;
    assert!(ambiguous.contains("2 (pending), 1 (pending); nothing was changed\n"), "{ambiguous}");

    let held = run(&["hold", "last"]).stderr;
    assert_eq!(held, "`last` is job 3, named \"other\"\nheld job 3 (1 index)\n");
    let several = run(&["cancel", "sweep"]);
    let listed = "error: 2 jobs are named \"sweep\": 2 (pending), 1 (pending)\n";
    assert!(several.code == Some(1) && several.stderr.starts_with(listed), "{}", several.stderr);
    assert_eq!(run(&["cancel", "2"]).stderr, "cancelled job 2 (1 index)\n");
    // The newest job with this name has ended.
    assert_eq!(run(&["cancel", "sweep"]).stderr, "`sweep` is job 1\ncancelled job 1 (1 index)\n");
    let waited = run(&["wait", "sweep"]);
    assert!(waited.stderr.contains("2 cancelled"), "{}", waited.stderr);
}

#[test]
fn submission_on_hold_is_released_with_its_number_of_indices() {
    let cluster = Cluster::start(1, 0, &[]);
    let job = cluster.file("job.yaml", "name: job\ntasks: {t: {array: 0-7, run: 'true'}}\n");
    let _ = cluster.cli.run(&["submit", "--hold", &job]).ok();
    assert_eq!(cluster.cli.run(&["release", "1"]).stderr, "released job 1 (8 indices)\n");
    let refused = cluster.cli.run(&["cancel", "1.t[9]"]);
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("its indices are 0 to 7"), "{}", refused.stderr);
}

#[test]
pub(crate) fn run_passes_stdin_to_its_command() {
    let cluster = Cluster::start(1, 1, &["--notice-sources", ""]);
    let dir = cluster.dir.path().join("work");
    std::fs::create_dir(&dir).unwrap();
    std::fs::write(dir.join("more"), "a\n").unwrap();
    let names = cluster.file("names.txt", "c\nb\n");
    let dir = dir.display().to_string();
    let run = |args: &[&str]| {
        let file = std::fs::File::open(&names).unwrap();
        let output = cluster.cli.command(args).stdin(file).output().expect("run the client");
        (
            String::from_utf8_lossy(&output.stdout).into_owned(),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    };
    assert_eq!(run(&["run", "--stdin", "--", "sort"]).0, "b\nc\n");
    assert_eq!(run(&["run", "-i", "--workdir", &dir, "--", "sort", "-", "more"]).0, "a\nb\nc\n");
    let (stdout, stderr) = run(&["run", "--", "sort"]);
    assert_eq!(stdout, "");
    assert!(stderr.contains("add --stdin to pass it"), "{stderr}");
}

#[test]
pub(crate) fn rerun_of_a_task_that_still_stops_starts_it_again_later() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2", "--notice-sources", ""]);
    let [ready, go] = ["ready", "go"].map(|name| cluster.dir.path().join(name));
    // The first attempt ignores the signal until the file exists, and the second one finds it.
    let script = format!(
        "test -e {go} && exit 0; trap '' TERM; touch {ready}; \
         until test -e {go}; do sleep 0.05; done; exit 3",
        go = go.display(),
        ready = ready.display()
    );
    let task = serde_json::json!({"run": script, "checkpoint": {"grace": "5m"}});
    let text = serde_json::json!({"name": "again", "tasks": {"t": task}}).to_string();
    let job = cluster.submit(&cluster.file("again.yaml", &text));
    until("the first attempt", SOON, || ready.exists().then_some(()).ok_or_else(|| cluster.logs()));
    let id = job.to_string();
    let said = cluster.cli.run(&["cancel", &id]).stderr;
    assert!(said.starts_with(&format!("cancelled job {job} (1 index)\nhint: after its end, ")), "{said}");
    let ran = cluster.cli.run(&["rerun", &id, "--failed"]);
    let expected = format!(
        "rerunning job {job} (1 index)\n\
         {job}.t still stops, and starts again when its old attempt has ended\n"
    );
    assert_eq!((ran.code, ran.stderr), (Some(0), expected));
    std::fs::write(&go, "").unwrap();
    let doc = cluster.finished(job, SOON);
    let attempts = doc["tasks"][0]["attempts"].as_array().cloned().unwrap_or_default();
    let causes: Vec<_> = attempts.iter().map(|attempt| attempt["cause"].as_str()).collect();
    assert_eq!(causes, [Some("evicted(operator)"), Some("exit(0)")], "{doc:#}");
}
