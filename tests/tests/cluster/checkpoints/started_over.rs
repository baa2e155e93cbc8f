//! Programs that do not continue their checkpoint, and what `wait` and `show` say about them.

use muster_tests::{Cluster, ScriptedTask, until};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const WATCH: &str = "checkpoint: {watch: \"*.pt\", settle: 100ms, keep: 1}";

/// Writes a file, and waits until it is the checkpoint `step`.
fn save(task: &ScriptedTask<'_>, attempt: u32, path: &str, step: u64) {
    task.ask(attempt, &format!("({path}).write_text('weights {step}')"));
    until("the commit", SOON, || {
        let steps = task.steps();
        steps.contains(&step).then_some(()).ok_or(format!("{steps:?}"))
    });
}

/// Lets the second attempt succeed. Returns what `wait` says, and whether `show` calls the attempt resumed.
fn finish(cluster: &Cluster, task: &ScriptedTask<'_>) -> (String, bool) {
    task.exit(2, 0);
    let id = task.job.to_string();
    let waited = cluster.cli.run(&["wait", &id]);
    assert_eq!(waited.code, Some(0), "{waited:?}");
    (waited.stderr, cluster.cli.run(&["show", &id]).stdout.contains("resumed from checkpoint"))
}

#[test]
fn started_over_is_told_unless_the_program_opens_its_checkpoint() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2"]);
    for reads in [false, true] {
        let task = ScriptedTask::submit(&cluster, &format!("reads-{reads}"), WATCH);
        save(&task, 1, "CHECKPOINTS / 'last.pt'", 0);
        task.exit(1, 85);
        task.started(2, 0);
        if reads {
            task.ask(2, "(pathlib.Path(os.environ['MUSTER_RESUME_FROM']) / 'last.pt').read_text()");
        }
        save(&task, 2, "CHECKPOINTS / 'last.pt'", 1);
        let (said, has_resumed) = finish(&cluster, &task);
        assert_eq!((said.contains("`checkpoint.dir`"), has_resumed), (!reads, reads), "{said}");
        assert_eq!(task.steps().contains(&0), !reads, "the furthest one is kept");
    }
}

#[test]
fn started_over_with_a_folder_asks_for_the_option_to_resume() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2"]);
    let task = ScriptedTask::submit(&cluster, "folder", "checkpoint: {dir: out, settle: 100ms, keep: 1}");
    task.ask(1, "os.makedirs('out', exist_ok=True)");
    save(&task, 1, "pathlib.Path('out/step-900.pt')", 900);
    task.exit(1, 85);
    task.started(2, 0);
    save(&task, 2, "pathlib.Path('out/step-10.pt')", 901);
    let (said, has_resumed) = finish(&cluster, &task);
    assert!(said.contains("went back from 900 to 10") && said.contains("option to resume"), "{said}");
    assert_eq!((has_resumed, task.steps().first()), (false, Some(&900)));
}

#[test]
fn output_that_was_begun_outside_the_folder_is_no_warning_after_a_resume() {
    let cluster = Cluster::start(1, 1, &["--cpus", "2"]);
    let fields =
        "checkpoint: {dir: out, settle: 100ms}, outputs: {rows: {path: rows.csv}, end: {path: end.txt}}";
    let task = ScriptedTask::submit(&cluster, "begun", fields);
    let write = |attempt: u32, name: &str| {
        task.ask(
            attempt,
            &format!("pathlib.Path(os.environ['MUSTER_OUTPUT_DIR'], '{name}').write_text('1')"),
        );
    };
    task.ask(1, "os.makedirs('out', exist_ok=True)");
    write(1, "rows.csv");
    save(&task, 1, "pathlib.Path('out/step-900.pt')", 900);
    task.exit(1, 85);
    task.started(2, 0);
    write(2, "rows.csv");
    write(2, "end.txt");
    let (said, _) = finish(&cluster, &task);
    assert!(!said.contains("warning") && !said.contains("end.txt"), "{said}");
}
