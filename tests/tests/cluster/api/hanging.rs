//! Members that hang: the system accepts connections for them, but nothing answers. Commands use the
//! other members, and say so if there is no majority or no answer at all.

use muster_tests::{Cluster, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::time::{Duration, Instant};

const SOON: Duration = Duration::from_secs(60);
/// A limit that only a command without a time limit for each member exceeds.
const ANSWERED: Duration = Duration::from_secs(20);
/// Time after which a command fails if no member answers: 4.5 s, and some reserve for a busy machine.
const GIVEN_UP: Duration = Duration::from_secs(9);

/// A stopped process. It continues at the end of the test, also if that fails.
struct Hung(Pid);

impl Hung {
    fn stop(process: Pid) -> Self {
        muster_tests::freeze(process);
        Self(process)
    }
}

impl Drop for Hung {
    fn drop(&mut self) {
        let _ = kill(self.0, Signal::SIGCONT);
    }
}

#[test]
fn hanging_members_do_not_stop_commands() {
    let cluster = Cluster::start(3, 1, &["--cpus", "4"]);
    let file = cluster.file("j.yaml", "name: j\ntasks: {t: {run: 'true'}}\n");
    assert_eq!(cluster.finished(cluster.submit(&file), SOON)["state"], "succeeded", "{}", cluster.logs());

    // 1. Without the leader, the other two elect another one, and the cluster works.
    let (first_at, first) = cluster.leader();
    let _first = Hung::stop(first);
    until("a degraded cluster", SOON, || {
        let ran = cluster.cli.run(&["cluster", "check"]);
        let is_degraded = (ran.code, ran.stdout.as_str()) == (Some(4), "degraded\n");
        (is_degraded && ran.stderr.contains("does not answer")).then_some(()).ok_or(ran.stdout + &ran.stderr)
    });
    assert_eq!(cluster.finished(cluster.submit(&file), SOON)["state"], "succeeded", "{}", cluster.logs());

    // 2. Without a second one, there is no majority.
    let (second_at, second) = cluster.leader();
    let _second = Hung::stop(second);
    let missing = "no majority: 1 of 3 members answers, 2 are needed";
    until("a member that is sure", SOON, || {
        let ran = cluster.cli.run(&["submit", &file]);
        (ran.code == Some(3) && ran.stderr.contains(missing)).then_some(()).ok_or(ran.stdout + &ran.stderr)
    });
    let begun = Instant::now();
    let status = cluster.cli.run(&["cluster", "status"]);
    assert_eq!(status.code, Some(3), "{}{}", status.stdout, status.stderr);
    assert!(status.stdout.starts_with(missing), "{}", status.stdout);
    assert!(begun.elapsed() < ANSWERED, "it took {:?}", begun.elapsed());
    let check = cluster.cli.run(&["cluster", "check"]);
    assert_eq!((check.code, check.stdout.as_str()), (Some(3), "down\n"), "{}", check.stderr);
    assert!(check.stderr.contains(missing), "{}", check.stderr);
    let jobs = cluster.cli.json(&["ps"]).expect("the last known state");
    assert_eq!((&jobs["stale"], &jobs["jobs"][0]["state"]), (&true.into(), &"succeeded".into()));

    // 3. Without the last one, nothing answers.
    let _third = Hung::stop(cluster.member_process(3 - first_at - second_at));
    let commands: [&[&str]; 5] =
        [&["cluster", "check"], &["cluster", "status"], &["ps"], &["show", "1"], &["submit", &file]];
    std::thread::scope(|scope| {
        for command in commands {
            let cli = &cluster.cli;
            scope.spawn(move || {
                let begun = Instant::now();
                let ran = cli.run(command);
                let took = begun.elapsed();
                let is_named = ran.stderr.contains("accept connections, but do not respond");
                assert!(ran.code == Some(3) && is_named, "{command:?}: {:?} {}", ran.code, ran.stderr);
                assert!(took < GIVEN_UP, "{command:?} took {took:?}");
            });
        }
    });
}
