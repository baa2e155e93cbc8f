//! Fencing: if an agent hangs, its task is dead before another attempt starts. A kernel lock
//! verifies this.

use crate::scaled;
use muster_tests::{Cluster, until};
use nix::sys::signal::{Signal, kill};
use std::time::{Duration, Instant};

/// Each round interrupts ten tasks in a cluster of its own. The long version has 200 rounds with a lease
/// of 10 s and 20 with the default. They mostly wait for leases, so several run side by side.
#[test]
fn fencing_kills_the_old_task_before_a_new_one_starts() {
    if std::process::Command::new("flock").arg("--version").output().is_err() {
        muster_tests::skip("there is no flock(1) here (util-linux)");
        return;
    }
    let kinds = [("lease: 10s, ", scaled(1, 200), scaled(1, 10)), ("", scaled(0, 20), scaled(0, 5))];
    std::thread::scope(|scope| {
        for (lease, rounds, threads) in kinds {
            for first in 0..threads {
                scope.spawn(move || {
                    for round in (first..rounds).step_by(threads as usize) {
                        start_elsewhere_after_a_hanging_agent(lease, round);
                    }
                });
            }
        }
    });
}

fn start_elsewhere_after_a_hanging_agent(lease: &str, round: u64) {
    const TASKS: usize = 10;
    let mut cluster = Cluster::start(1, 1, &["--cpus", "10"]);
    let dir = cluster.dir.path().to_owned();
    // A first attempt holds its lock until it is killed. A second one must get the lock at once.
    let run = "touch DIR/began.$MUSTER_ATTEMPT; exec flock -n -E 99 DIR/lock.$MUSTER_INDEX sh -c \"\
        echo $MUSTER_ATTEMPT $MUSTER_WORKER >> DIR/held.$MUSTER_INDEX; \
        test $MUSTER_ATTEMPT -gt 1 || sleep 600\""
        .replace("DIR", &dir.display().to_string());
    let text =
        format!("name: fence\ntasks: {{t: {{{lease}resources: {{cpus: 1}}, array: 0-9, run: '{run}'}}}}\n");
    let id = cluster.submit(&cluster.file("fence.yaml", &text));
    let holders = || -> Vec<String> {
        let of = |index| dir.join(format!("held.{index}"));
        (0..TASKS).map(|index| std::fs::read_to_string(of(index)).unwrap_or_default()).collect()
    };
    until("the first holders", Duration::from_secs(60), || {
        let held = holders();
        held.iter()
            .all(|text| text == "1 w1\n")
            .then_some(())
            .ok_or_else(|| format!("{held:?}{}", cluster.logs()))
    });
    let agent = cluster.agent("w1");
    muster_tests::freeze(agent);
    cluster.add_worker("w2", &["--cpus", "10"]);
    // A look at a file needs less CPU than `muster show`.
    until("a second attempt", Duration::from_secs(120), || {
        dir.join("began.2").exists().then_some(()).ok_or_else(|| cluster.logs())
    });
    let doc = cluster.finished(id, Duration::from_secs(60));
    kill(agent, Signal::SIGCONT).unwrap();
    assert_eq!(doc["state"], "succeeded", "round {round}: {doc:#}");
    assert_eq!(holders(), ["1 w1\n2 w2\n"; TASKS], "round {round}");
}

/// The outage lasts until the task with the short lease has been stopped. In the long version it lasts
/// 50 s, and the other tasks must still run when their leases from before the outage are over.
#[test]
fn lease_lets_a_task_outlive_an_outage_of_all_members() {
    const TASKS: usize = 20;
    let soon = Duration::from_secs(60);
    let members = scaled(1, 3) as usize;
    let mut cluster = Cluster::start(members, 1, &["--cpus", "21"]);
    let dir = cluster.dir.path().to_owned();
    let run = format!(
        "echo $$ > {0}/pid.$MUSTER_TASK.$MUSTER_INDEX.$MUSTER_ATTEMPT; \
         while ! test -e {0}/go; do sleep 0.5; done",
        dir.display()
    );
    let text = format!(
        "name: outage\ntasks:\n  short: {{lease: 10s, array: 0-0, run: '{run}'}}\n  \
         usual: {{array: 0-19, run: '{run}'}}\n"
    );
    let id = cluster.submit(&cluster.file("outage.yaml", &text));
    let pid_of = |task: &str, index: usize| {
        until(&format!("the start of {task}[{index}]"), soon, || {
            let text = std::fs::read_to_string(dir.join(format!("pid.{task}.{index}.1"))).unwrap_or_default();
            text.trim().parse::<u32>().map_err(|_| cluster.logs())
        })
    };
    let short = pid_of("short", 0);
    let usual: Vec<u32> = (0..TASKS).map(|index| pid_of("usual", index)).collect();
    let runs = |pid: u32| std::path::Path::new(&format!("/proc/{pid}")).exists();
    (0..members).for_each(|at| cluster.kill_member(at));
    let killed = Instant::now();
    let all_run_until = |cluster: &Cluster, seconds: u64| {
        until(&format!("second {seconds} after the loss of the members"), soon, || {
            let passed = killed.elapsed();
            let lost = usual.iter().filter(|pid| !runs(**pid)).count();
            assert_eq!(lost, 0, "tasks were lost after {passed:?}{}", cluster.logs());
            (passed >= Duration::from_secs(seconds)).then_some(()).ok_or(passed)
        });
    };
    until("the end of the short lease", soon, || if runs(short) { Err(cluster.logs()) } else { Ok(()) });
    all_run_until(&cluster, scaled(0, 50));
    (0..members).for_each(|at| cluster.restart_member(at));
    all_run_until(&cluster, scaled(0, 70));
    std::fs::write(dir.join("go"), "").unwrap();
    let doc = cluster.finished(id, soon);
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    let attempts = |task: usize| doc["tasks"][task]["attempts"].as_array().map(Vec::len);
    assert_eq!((attempts(0), attempts(1)), (Some(2), Some(TASKS)), "{doc:#}");
}

#[test]
fn agent_kill_leaves_tasks_running() {
    let mut cluster = Cluster::start(1, 1, &["--cpus", "2"]);
    let (go, out) = (cluster.dir.path().join("go"), cluster.dir.path().join("out"));
    let text = format!(
        "name: adopt\ntasks: {{t: {{run: 'echo start >> {1}; while ! test -e {0}; do sleep 0.05; done; echo end >> {1}'}}}}\n",
        go.display(),
        out.display()
    );
    let id = cluster.submit(&cluster.file("adopt.yaml", &text));
    let seen = || std::fs::read_to_string(&out).unwrap_or_default();
    until("its start", Duration::from_secs(60), || {
        seen().contains("start").then_some(()).ok_or_else(|| cluster.logs())
    });
    cluster.kill_agent("w1");
    cluster.start_worker("w1");
    std::fs::write(&go, "").unwrap();
    let doc = cluster.finished(id, Duration::from_secs(60));
    assert_eq!(doc["state"], "succeeded", "{doc:#}{}", cluster.logs());
    assert_eq!(doc["tasks"][0]["attempts"].as_array().map(Vec::len), Some(1));
    assert_eq!(seen(), "start\nend\n");
}
