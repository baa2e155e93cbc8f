//! Tasks in containers are evicted and resume like processes: the digits example, and a gang.

use crate::containers::{containers, wait_no_container, with_programs, with_workers};
use crate::workers::SOON;
use muster_tests::{Cluster, ScriptedTask, in_checkout, until};
use std::process::Command;
use std::time::Duration;

const LONG: Duration = Duration::from_secs(240);

/// Waits for a line with this beginning in the log of the newest attempt of `train`.
fn train_line(cluster: &Cluster, job: u64, begins: &str) -> String {
    until(begins, LONG, || {
        let log = cluster.cli.run(&["logs", &job.to_string(), "--task", "train", "--index", "0"]);
        let line = log.stdout.lines().find(|line| line.starts_with(begins)).map(str::to_owned);
        line.ok_or_else(|| format!("{log:?}{}", cluster.logs()))
    })
}

#[test]
fn container_with_digits_is_evicted_and_has_the_weights_of_a_process() {
    let imported = Command::new("python3").args(["-c", "import numpy, sklearn, matplotlib"]).output();
    if !imported.is_ok_and(|done| done.status.success()) {
        muster_tests::skip(
            "python3 lacks the packages of the example: `scripts/python-env.sh` installs them",
        );
        return;
    }
    let Some(cluster) = with_workers(2) else { return };
    let example = in_checkout("examples/digits");
    let plain = example.join("job.yaml").display().to_string();
    let text = std::fs::read_to_string(&plain).unwrap();
    let text = text.replace("\nworkdir: . ", &format!("\nworkdir: {} ", example.display()));
    let file = cluster.file("digits.yaml", &format!("{text}defaults: {{{}}}\n", with_programs(&[])));
    let submit = |file: &str| -> u64 {
        let params = ["--param", "seeds=[1]", "--param", "rates=[0.03]", "--param", "epochs=700"];
        cluster.cli.run(&[&["submit", file][..], &params].concat()).ok().trim().parse().unwrap()
    };

    // 1. The job trains in a container, and its worker gets a preemption notice.
    let moved = submit(&file);
    train_line(&cluster, moved, "epoch 10/");
    assert!(!containers(&cluster, &[]).is_empty());
    let doc = cluster.cli.json(&["show", &moved.to_string()]).unwrap();
    let worker = doc["tasks"][1]["attempts"][0]["worker"].as_str().unwrap();
    let _ = cluster.cli.run(&["worker", "notice", worker, "--in", "120s"]).ok();
    // 2. The same job runs as processes, without a notice.
    let still = submit(&plain);
    let weights = train_line(&cluster, still, "final weights");
    let _ = cluster.cli.run(&["cancel", &still.to_string()]);

    let doc = cluster.finished(moved, LONG);
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    assert_eq!(train_line(&cluster, moved, "final weights"), weights);
    let both = doc["tasks"][1]["attempts"].as_array().unwrap();
    assert_eq!((both.len(), both[0]["cause"].as_str()), (2, Some("evicted(notice)")), "{both:#?}");
    let step = both[0]["checkpoint_step"].as_u64().unwrap();
    assert!(step >= 10 && both[1]["resumed_step"] == step, "{both:#?}");
    assert_ne!(both[1]["worker"], both[0]["worker"]);
    wait_no_container(&cluster);
}

/// Checks that the ranks of an attempt are in containers, and that rank 1 reaches rank 0 at the address
/// of the gang.
fn meet(task: &ScriptedTask<'_>, attempt: u32) {
    let address = "(os.environ['MASTER_ADDR'], int(os.environ['MASTER_PORT']))";
    for rank in 0..2 {
        assert_eq!(task.started(attempt, rank)["OF_IMAGE"], "yes");
    }
    let listen = format!("background.append(__import__('socket').create_server({address}))");
    assert_eq!(task.ask(attempt, &listen), "None");
    let send = format!("__import__('socket').create_connection({address}).send(b'1')");
    assert_eq!(task.ask_rank(attempt, 1, &send), "1");
    assert_eq!(task.ask(attempt, "background.pop().accept()[0].recv(1)"), "b'1'");
}

#[test]
fn container_gang_is_evicted_and_resumed_as_a_whole() {
    let Some(cluster) = with_workers(3) else { return };
    let (home, script) = (cluster.dir.path().join("gang"), cluster.dir.path().join("gang.py"));
    let container = with_programs(&[&home, &script]);
    let fields = format!("workers: 2, checkpoint: {{signal: SIGUSR1, grace: 60s}}, {container}");
    let task = ScriptedTask::submit(&cluster, "gang", &fields);
    meet(&task, 1);
    for rank in 0..2 {
        assert_eq!(task.ask_rank(1, rank, "trap()"), "trapped");
    }

    // The notice is for the worker of rank 1. Rank 0 gets the signal too, and both save.
    let noticed = task.started(1, 1)["MUSTER_WORKER"].clone();
    let _ = cluster.cli.run(&["worker", "notice", &noticed, "--in", "120s"]).ok();
    until("the signal", SOON, || {
        let signals = task.signals(1);
        if signals.iter().any(|line| line.starts_with("SIGUSR1 ")) { Ok(()) } else { Err(signals) }
    });
    assert_eq!(task.ask_rank(1, 1, "begin(save(7), 7)"), "begun");
    task.commits(1, 7);
    task.tell_rank(1, 1, "os._exit(85)");
    task.exit(1, 85);

    meet(&task, 2);
    for rank in 0..2 {
        assert_ne!(task.started(2, rank)["MUSTER_WORKER"], noticed);
        assert_eq!(task.ask_rank(2, rank, "resumed()"), "7");
    }
    task.tell_rank(2, 1, "os._exit(0)");
    task.exit(2, 0);
    let (doc, ends) = task.ends();
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    assert_eq!((ends.len(), ends[0].1.as_str()), (2, "evicted(notice)"), "{doc:#}");
    wait_no_container(&cluster);
}
