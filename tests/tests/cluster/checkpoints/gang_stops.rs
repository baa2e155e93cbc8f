//! A stop of a gang while one of its ranks is in a save.

use super::watched_saves::{notice_of, until_asked};
use muster_tests::{Cluster, ScriptedTask, until};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
/// The rest of a slow save, which takes several times `settle`.
const STALL: &str = "time.sleep(2.5)";

/// Both ranks handle the signal. Rank 1 keeps a log and a trajectory open, and stalls in its part of step 2.
#[test]
fn stop_waits_for_the_open_file_of_another_rank_in_a_shared_folder() {
    let cluster = &Cluster::start(1, 2, &["--cpus", "2"]);
    let dir = cluster.dir.path().join("shared").display().to_string();
    let fields = format!("workers: 2, checkpoint: {{dir: {dir}, settle: 500ms, grace: 1s}}");
    let task = ScriptedTask::submit(cluster, "slow", &fields);
    let ask = |rank: u32, expression: &str| {
        let answer = task.ask_rank(1, rank, &format!("({expression}) and 'done'"));
        assert_eq!(answer, "done", "{expression}");
    };
    let open = |name: &str| {
        format!("background.append(open('{dir}/{name}', 'wb', buffering=0)), background[-1].write(b'1')")
    };
    for rank in [0, 1] {
        ask(rank, &format!("trap(), os.makedirs('{dir}', exist_ok=True)"));
    }
    ask(1, &format!("{}, {}", open("train.log"), open("frames.xyz")));
    for rank in [0, 1] {
        ask(rank, &format!("{}, background[-1].close()", open(&format!("step-1-rank{rank}.pt"))));
    }
    until("step 1", SOON, || task.steps().contains(&1).then_some(()).ok_or_else(|| cluster.logs()));
    ask(1, &open("step-2-rank1.pt"));
    ask(0, &format!("{}, background[-1].close()", open("step-2-rank0.pt")));

    notice_of(cluster, &task.started(1, 1)["MUSTER_WORKER"], "5m");
    until_asked(cluster, task.job);
    ask(1, &format!("{STALL}, 1"));

    assert_eq!(task.signals(1), Vec::<String>::new(), "rank 0 was stopped in the save of rank 1");
    assert!(!task.steps().contains(&2), "half a save is a checkpoint");
    ask(1, "background[-1].close(), 1");
    until("the signal", SOON, || task.signals(1).pop().ok_or_else(|| cluster.logs()));
    until("step 2", SOON, || task.steps().contains(&2).then_some(()).ok_or_else(|| cluster.logs()));
}

#[test]
fn stop_of_an_idle_rank_waits_for_the_save_of_another_one() {
    let cluster = Cluster::start(1, 2, &["--cpus", "2"]);
    let task = ScriptedTask::submit(
        &cluster,
        "idle",
        "workers: 2, checkpoint: {dir: out, settle: 500ms, grace: 1s}",
    );
    let begin = "(os.mkdir('out'), background.append(open('out/step-1.pt', 'w')), background[-1].write('1'))";
    assert_eq!(task.ask_rank(1, 0, "trap()"), "trapped");
    assert_eq!(task.ask_rank(1, 1, "trap()"), "trapped");
    assert_eq!(task.ask_rank(1, 1, begin), "(None, None, 1)");

    notice_of(&cluster, &task.started(1, 0)["MUSTER_WORKER"], "5m");
    until_asked(&cluster, task.job);
    assert_eq!(task.ask_rank(1, 1, STALL), "None");

    assert_eq!(task.signals(1), Vec::<String>::new(), "rank 0 was stopped in the save of rank 1");
    assert_eq!(task.ask_rank(1, 1, "background[-1].close()"), "None");
    until("the signal", SOON, || task.signals(1).pop().ok_or_else(|| cluster.logs()));
}
