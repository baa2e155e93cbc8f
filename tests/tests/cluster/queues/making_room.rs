//! Real programs with `checkpoint.dir` move, so that a waiting task gets a whole worker.

use muster_tests::{Cluster, until};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(90);

/// Appends each step to a file. It saves after the first one, and then only when it gets the signal.
const PROGRAM: &str = r#"import pathlib, signal, sys, time
asked = []
signal.signal(signal.SIGUSR1, lambda *_: asked.append(True))
saved = pathlib.Path("out/step")
saved.parent.mkdir(exist_ok=True)
step = int(saved.read_text()) if saved.exists() else 0
kind = "resumed" if step else "first"
while True:
    step += 1
    with open(sys.argv[1], "a") as steps:
        print(step, kind, file=steps)
    print("working", flush=True)
    if asked:
        saved.write_text(str(step))
        sys.exit(85)
    if step == 1:
        saved.write_text(str(step))
    time.sleep(0.2)
"#;

#[test]
fn moves_make_room_and_repeat_no_step() {
    let cluster = Cluster::start(1, 3, &["--cpus", "4", "--gpus", "4xH100-80GB", "--notice-sources", ""]);
    let start = |gpus: u32, fields: &str| {
        let text =
            format!("tasks: {{t: {{resources: {{gpus: {gpus}, cpus: 1, memory: 100MB}}, {fields}}}}}\n");
        let job = cluster.submit(&cluster.file("job.yaml", &text));
        until("the start of a task", SOON, || {
            let doc = cluster.cli.json(&["show", &job.to_string()])?;
            let attempt = &doc["tasks"][0]["attempts"][0];
            let worker = attempt["worker"].as_str().filter(|_| attempt["state"] == "running");
            worker.map(|worker| (job, worker.to_owned())).ok_or_else(|| doc.to_string())
        })
    };
    // Two workers are full while the programs start, so both get the third.
    let idle = "run: exec sleep 600";
    let fillers = [start(4, idle), start(4, idle)];
    let program = cluster.file("steps.py", PROGRAM);
    let logs = ["a.steps", "b.steps"].map(|name| cluster.file(name, ""));
    let checkpoint = "checkpoint: {dir: out, settle: 1s, signal: SIGUSR1}";
    let movers =
        logs.each_ref().map(|log| start(1, &format!("run: [python3, {program}, {log}], {checkpoint}")));
    for (filler, _) in fillers {
        let _ = cluster.cli.run(&["cancel", &filler.to_string()]).ok();
        start(3, idle);
    }
    let _ = cluster.cli.run(&["queue", "set", "default", "--moves", "on", "--min-run", "1s"]).ok();

    let (_, worker) = start(4, idle);

    assert_eq!(worker, movers[0].1);
    for log in logs {
        let text = until("a step after the move", SOON, || {
            let text = std::fs::read_to_string(&log).unwrap();
            if text.ends_with("resumed\n") { Ok(text) } else { Err(text) }
        });
        assert!(
            (1_u32..).zip(text.lines()).all(|(step, line)| line.starts_with(&format!("{step} "))),
            "{text}"
        );
    }
}

/// Saves at its start and on request. Its first rank appends the size of the gang to a file.
const GANG: &str = r#"save() { [ "$RANK" != 0 ] || date +%s%N >out/model.pt; }
mkdir -p out; trap save USR1; save
[ "$RANK" != 0 ] || echo "$WORLD_SIZE" >>"$1"
while :; do sleep 300 & wait $!; done
"#;

#[test]
fn gang_gives_a_worker_back_without_preemption() {
    let cluster = Cluster::start(1, 2, &["--cpus", "4", "--gpus", "1xH100-80GB", "--notice-sources", ""]);
    let settings = ["queue", "set", "a", "--min-run", "1s", "--preemption", "off", "--growth", "off"];
    let _ = cluster.cli.run(&settings).ok();
    let script = cluster.file("gang.sh", GANG);
    let sizes = cluster.file("sizes", "");
    let submit = |queue: &str, fields: &str| {
        let text = format!("{{queue: {queue}, tasks: {{t: {{resources: {{gpus: 1}}, {fields}}}}}}}\n");
        cluster.submit(&cluster.file("job.yaml", &text)).to_string()
    };
    let has_had = |expected: &str| {
        until("the sizes of the gang", SOON, || {
            let text = std::fs::read_to_string(&sizes).unwrap();
            if text == expected { Ok(()) } else { Err(text) }
        });
    };
    let elastic =
        "elastic: {min: 1, max: 2, grow: true}, checkpoint: {dir: out, settle: 300ms, signal: SIGUSR1}";
    let gang = submit("a", &format!("{elastic}, run: [bash, {script}, {sizes}]"));
    has_had("2\n");

    let other = submit("b", "run: 'true'");

    has_had("2\n1\n");
    let _ = cluster.cli.run(&["wait", &other]).ok();
    until("the reason why it stays small", SOON, || {
        let text = cluster.cli.run(&["explain", &gang]).ok();
        if text.contains("--growth off") { Ok(()) } else { Err(text) }
    });
}
