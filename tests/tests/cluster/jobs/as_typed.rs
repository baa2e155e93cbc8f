//! What users typed is what runs: braces, versions, and files from Windows or for Slurm.

use muster_tests::Cluster;
use muster_tests::wait::until;
use std::time::Duration;

/// Submits a file, waits for the job, and returns its output.
fn output(cluster: &Cluster, file: &str, more: &[&str]) -> String {
    let job = cluster.cli.run(&[&["submit", file, "--wait"][..], more].concat()).ok();
    cluster.cli.run(&["logs", job.trim()]).ok()
}

#[test]
fn typed_braces_are_templates_only_on_request() {
    let cluster = Cluster::start(1, 1, &[]);
    let run = |more: &[&str], text: &str| {
        cluster.cli.run(&[&["run"][..], more, &["--env", "A={{1+1}}", "--", "sh", "-c", text]].concat()).ok()
    };
    assert_eq!(run(&[], "echo '{{.Names}}' $A"), "{{.Names}} {{1+1}}\n");
    assert_eq!(run(&["--templates"], "echo {{ job.id }} $A"), "2 2\n");
    let script = cluster.file("job.sh", "\u{feff}#!/bin/sh\r\n#MUSTER --cpus 1\r\n\r\necho '{{.Names}}'\r\n");
    assert_eq!(output(&cluster, &script, &[]), "{{.Names}}\n");
}

#[test]
fn typed_parameters_keep_their_text() {
    let cluster = Cluster::start(1, 1, &[]);
    let file = "name: p\nparams: {text: \"3.9\", number: 1, release: 2.10}\ntasks:\n  a:\n    when: \"params.number > 3\"\n    env: {E: \"{{ params.number }}\"}\n    run: \"echo {{ params.text }} {{ params.number }} {{ params.release }} {{ params.number * 1 }} $E\"\n";
    let file = cluster.file("p.yaml", file);
    let params = ["--param", "text=4512e67", "--param", "number=3.10"];
    assert_eq!(output(&cluster, &file, &params), "4512e67 3.10 2.10 3.1 3.10\n");
}

#[test]
fn slurm_script_gets_its_variables_and_warnings_about_others() {
    let cluster = Cluster::start(1, 1, &["--notice-sources", ""]);
    let lines = cluster.dir.path().join("lines");
    let script = format!(
        "#!/bin/bash\n#SBATCH --array=2-6:2%1 --job-name=My_Sim\n\
         cd / && cd $SLURM_SUBMIT_DIR && test $PWD = $MUSTER_WORKDIR || exit 1\n\
         echo $SLURM_JOB_NAME $SLURM_ARRAY_TASK_ID of $SLURM_ARRAY_TASK_COUNT $SLURM_JOB_RANK >> {}\n",
        lines.display()
    );
    let file = cluster.file("sim.sh", &script);
    let ran = cluster.cli.run_in(cluster.dir.path(), &[], &["submit", &file, "--compat", "slurm", "--wait"]);
    let warning = "warning: tasks.main.run: line 4: $SLURM_JOB_RANK is not set: Muster has no such value\n";
    assert!(ran.code == Some(0) && ran.stderr.contains(warning), "{ran:?}");
    let written = std::fs::read_to_string(&lines).expect("the lines of all indices");
    assert_eq!(written, "My_Sim 2 of 3\nMy_Sim 4 of 3\nMy_Sim 6 of 3\n");
}

#[test]
fn slurm_script_on_hold_starts_after_its_release() {
    let cluster = Cluster::start(1, 1, &["--notice-sources", ""]);
    let file = cluster.file("held.sh", "#!/bin/sh\n#SBATCH --hold\necho released\n");
    let submitted =
        cluster.cli.run_in(cluster.dir.path(), &[], &["submit", &file, "--compat", "slurm"]).stderr;
    assert!(submitted.ends_with(") on hold; `muster release 1` starts it\n"), "{submitted}");
    let held = cluster.cli.run(&["logs", "1"]).stderr;
    assert!(held.starts_with("job 1 has not started: the job is on hold\n"), "{held}");
    let _ = cluster.cli.run(&["release", "1"]).ok();
    let _ = cluster.cli.run(&["wait", "1"]).ok();
    assert_eq!(cluster.cli.run(&["logs", "1"]).ok(), "released\n");
}

#[test]
fn suspended_task_handles_the_signal_of_a_cancel() {
    let cluster = Cluster::start(1, 1, &[]);
    let script = "trap 'echo saved; exit 0' TERM; \
                  (until grep -q '^State:.T' /proc/$$/status; do sleep 0.05; done; echo suspended) & \
                  kill -STOP $$; while :; do sleep 0.05; done";
    let job = cluster.cli.run(&["run", "--detach", "--", "sh", "-c", script]).ok();
    let printed = |line: &str| {
        until(line, Duration::from_secs(60), || {
            let log = cluster.cli.run(&["logs", job.trim()]).stdout;
            if log.contains(line) { Ok(()) } else { Err(log) }
        });
    };
    printed("suspended\n");
    let _ = cluster.cli.run(&["cancel", job.trim()]).ok();
    printed("saved\n");
}

#[test]
fn run_of_an_array_names_the_failed_indices() {
    let cluster = Cluster::start(1, 1, &[]);
    let ran = cluster.cli.run(&["run", "--array", "0-2", "--", "sh", "-c", "test $MUSTER_INDEX = 1"]);
    assert_eq!(ran.code, Some(1), "{ran:?}");
    let named = [0, 1, 2].map(|index| ran.stderr.contains(&format!("1.main[{index}]")));
    assert_eq!(named, [true, false, true], "{ran:?}");
}
