//! Tests that kill a member at every step of persistence. After a restart, it must have everything
//! that it acknowledged.
//!
//! They use real processes on a real disk. Each failpoint is hit once, with `MUSTER_SCALE=full` 25
//! times, each time later in the run. A test fails if its scenario does not pass the failpoint,
//! because it would prove nothing. `tests/tests/cluster/crash.rs` kills whole coordinators, workers
//! and shims.

use std::collections::BTreeSet;
use std::path::Path;

use muster_failpoint::{Place, Point};

use super::crash_child::{Orders, Process, Seen, copy, free};

/// Number of writes before a crash.
const WRITES: u64 = 120;
/// Number of writes during which a failpoint must be passed.
const LOAD: u64 = 2_000;

pub(super) fn hits() -> u64 {
    if std::env::var("MUSTER_SCALE").is_ok_and(|scale| scale == "full") { 25 } else { 1 }
}

pub(super) fn alone(dir: &Path, life: u64, writes: u64) -> Orders {
    Orders { dir: dir.to_owned(), member: 1, addresses: vec![free()], bootstrap: true, life, writes }
}

/// Creates a member that wrote entries, made snapshots, purged its log and stopped properly.
/// Returns its acknowledged writes.
fn base(dir: &Path) -> BTreeSet<(u64, u64)> {
    let process = Process::start(&alone(dir, 1, WRITES), "");
    assert!(process.acknowledges(WRITES as usize));
    process.stop()
}

/// Restarts a member after its crash. It must serve, have all writes in `acknowledged`, and accept
/// new ones.
fn recovers(what: &str, dir: &Path, acknowledged: &BTreeSet<(u64, u64)>) {
    let mut process = Process::start(&alone(dir, 9, 8), "");
    assert!(process.acknowledges(8), "{what}: it does not serve again: {}", process.ended().1);
    let seen = process.state().expect("it runs");
    let lost: Vec<_> = acknowledged.difference(&seen.writes).collect();
    assert!(lost.is_empty(), "{what}: acknowledged and lost: {lost:?}");
    process.stop();
}

/// Runs a member on the directory in `orders` until `failpoint` kills it. Returns its acknowledged
/// writes.
fn dies(point: Point, orders: &Orders, failpoint: &str) -> BTreeSet<(u64, u64)> {
    let (code, output, acknowledged) =
        Process::start(orders, failpoint).ended_or_done(orders.writes as usize);
    assert_eq!(code, None, "{failpoint}: {} was not passed ({output})", point.name());
    acknowledged
}

impl Process {
    /// Waits until the process dies or has made its last write. In the second case, the failpoint
    /// was not passed, and the process is stopped.
    fn ended_or_done(self, writes: usize) -> (Option<i32>, String, BTreeSet<(u64, u64)>) {
        if self.acknowledges(writes) {
            let acknowledged = self.stop();
            return (Some(0), "it made all its writes".to_owned(), acknowledged);
        }
        self.ended()
    }
}

#[test]
fn crash_during_the_first_start_is_recoverable() {
    for point in Point::of(Place::FirstStart) {
        let dir = tempfile::tempdir().expect("dir");
        let failpoint = format!("{}=abort", point.name());
        dies(point, &alone(dir.path(), 1, WRITES), &failpoint);
        recovers(&failpoint, dir.path(), &BTreeSet::new());
    }
}

#[test]
fn crash_at_any_step_keeps_acknowledged_writes() {
    let top = tempfile::tempdir().expect("dir");
    let origin = top.path().join("base");
    let acknowledged = base(&origin);
    for point in Point::of(Place::Load) {
        let rare =
            [Point::StateOpen, Point::VoteBefore, Point::VoteWritten, Point::VoteSaved].contains(&point);
        for round in 0..hits() {
            // Later in the run with each round, for failpoints that are passed more than once.
            let skip = if rare || round == 0 { 0 } else { round % 5 };
            let action = if point == Point::PromisedWrite {
                format!("torn({})", 7 + 3 * round)
            } else {
                "abort".into()
            };
            let failpoint = format!("{}={action}@{skip}", point.name());
            let dir = top.path().join("now");
            copy(&origin, &dir);
            let mut all = acknowledged.clone();
            all.extend(dies(point, &alone(&dir, 2 + round, LOAD), &failpoint));
            recovers(&failpoint, &dir, &all);
            std::fs::remove_dir_all(&dir).expect("remove");
        }
    }
}

#[test]
fn disk_failure_stops_the_member_and_its_acknowledgements() {
    let top = tempfile::tempdir().expect("dir");
    let origin = top.path().join("base");
    let acknowledged = base(&origin);
    // Failpoints at which a disk operation itself fails.
    let points = [
        (Point::LogWriteBefore, "enospc"),
        (Point::LogSyncBefore, "eio"),
        (Point::PromisedWritten, "eio"),
        (Point::StateWriteBefore, "enospc"),
        (Point::StateSyncBefore, "eio"),
    ];
    for (point, error) in points {
        for round in 0..hits() {
            let dir = top.path().join("now");
            copy(&origin, &dir);
            let failpoint = format!("{}=error({error})*1@{}", point.name(), 3 + round % 4);
            let process = Process::start(&alone(&dir, 2 + round, 100_000), &failpoint);
            let (code, output, acks) = process.ended();
            assert_eq!(code, Some(4), "{failpoint}: {output}");
            assert!(output.starts_with("stopped"), "{failpoint}: {output}");
            let mut all = acknowledged.clone();
            all.extend(acks);
            recovers(&failpoint, &dir, &all);
            std::fs::remove_dir_all(&dir).expect("remove");
        }
    }
}

/// Three members in separate processes.
pub(super) struct Trio {
    pub orders: Vec<Orders>,
    running: Vec<Option<Process>>,
    acknowledged: BTreeSet<(u64, u64)>,
}

impl Trio {
    fn new(dir: &Path) -> Self {
        let addresses = vec![free(), free(), free()];
        let orders = (1..=3).map(|member| Orders {
            dir: dir.join(member.to_string()),
            member,
            addresses: addresses.clone(),
            bootstrap: member == 1,
            life: 10 * member,
            writes: 0,
        });
        Self { orders: orders.collect(), running: vec![None, None, None], acknowledged: BTreeSet::new() }
    }

    pub fn start(&mut self, at: usize, writes: u64, failpoints: &str) {
        self.orders[at].life += 1;
        self.orders[at].writes = writes;
        self.running[at] = Some(Process::start(&self.orders[at], failpoints));
    }

    fn process(&mut self, at: usize) -> &mut Process {
        self.running[at].as_mut().expect("it runs")
    }

    /// The current leader among the running members in `among`.
    fn leader(&mut self, among: &[usize]) -> usize {
        loop {
            for at in among {
                if self.process(*at).state().is_some_and(|seen| seen.leads) {
                    return *at;
                }
            }
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
    }

    pub fn stop(&mut self, at: usize) {
        let process = self.running[at].take().expect("it runs");
        self.acknowledged.extend(process.stop());
    }

    /// Waits until a failpoint kills the process.
    fn died(&mut self, at: usize, what: &str) {
        let (code, output, acknowledged) = self.running[at].take().expect("it runs").ended();
        assert_eq!(code, None, "{what}: {output}");
        self.acknowledged.extend(acknowledged);
    }

    /// Waits until all three members have the same state and every acknowledged write.
    pub fn agree(&mut self, what: &str) {
        for process in self.running.iter().flatten() {
            self.acknowledged.extend(process.acknowledged());
        }
        let wanted = self.acknowledged.clone();
        let mut seen = Vec::new();
        for at in 0..3 {
            let state = self.process(at).until(what, |seen| wanted.is_subset(&seen.writes));
            seen.push(state.unwrap_or_else(|| panic!("{what}: member {} ended", at + 1)));
        }
        let top = seen.iter().map(|state| state.applied).max().expect("three");
        for (at, state) in seen.iter_mut().enumerate() {
            *state = self.process(at).until(what, |seen| seen.applied >= top).expect("it runs");
        }
        // Members that applied the same entries must have the same state.
        for a in &seen {
            for b in seen.iter().filter(|b| b.applied == a.applied) {
                assert_eq!((&a.digest, &a.writes), (&b.digest, &b.writes), "{what}");
            }
        }
    }
}

/// Starts two members that have purged the beginning of their logs. The third member lacks these
/// entries.
pub(super) fn one_behind(dir: &Path) -> Trio {
    let mut trio = Trio::new(dir);
    for at in [0, 1] {
        trio.start(at, WRITES, "");
    }
    for at in [0, 1] {
        // Only the leader makes its writes. The other member makes its own when it leads.
        trio.process(at).until("a purged log", |seen| seen.begins > 20).expect("it runs");
    }
    trio
}

#[test]
fn snapshot_interrupted_on_the_receiver_is_sent_again() {
    for point in Point::of(Place::Receive) {
        for round in 0..hits() {
            let dir = tempfile::tempdir().expect("dir");
            let mut trio = one_behind(dir.path());
            let action = if point == Point::SnapshotReceivePart {
                format!("torn({})", 100 * round)
            } else {
                "abort".into()
            };
            let failpoint = format!("{}={action}", point.name());
            trio.start(2, 0, &failpoint);
            trio.died(2, &failpoint);
            trio.start(2, 0, "");
            trio.agree(&failpoint);
        }
    }
}

#[test]
fn snapshot_interrupted_on_the_sender_is_sent_again() {
    for point in Point::of(Place::Send) {
        for round in 0..hits() {
            let dir = tempfile::tempdir().expect("dir");
            let mut trio = one_behind(dir.path());
            let failpoint = format!(
                "{}=abort@{}",
                point.name(),
                if point == Point::SnapshotSendPart { round % 4 } else { 0 }
            );
            for at in [0, 1] {
                trio.stop(at);
            }
            for at in [0, 1] {
                trio.start(at, 0, &failpoint);
            }
            let leader = trio.leader(&[0, 1]);
            trio.start(2, 0, "");
            trio.died(leader, &failpoint);
            // The other member would die as well if it had to send a snapshot.
            trio.stop(1 - leader);
            for at in [0, 1] {
                trio.start(at, 4, "");
            }
            trio.agree(&failpoint);
        }
    }
}

#[test]
fn uncommitted_entries_are_removed_despite_a_crash() {
    for point in Point::of(Place::Truncate) {
        for _ in 0..hits() {
            let failpoint = format!("{}=abort", point.name());
            let died = (0..10).any(|_| {
                let dir = tempfile::tempdir().expect("dir");
                let mut trio = Trio::new(dir.path());
                for at in 0..3 {
                    trio.start(at, 100_000, "");
                }
                let leader = trio.leader(&[0, 1, 2]);
                let others: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
                assert!(trio.process(leader).acknowledges(20));
                // Without a majority, the leader continues to write. No other member has these
                // entries.
                for at in &others {
                    let acknowledged = trio.running[*at].take().expect("it runs").kill();
                    trio.acknowledged.extend(acknowledged);
                }
                let before = trio.process(leader).state().expect("it runs").last;
                trio.process(leader).write();
                let has_tail = |seen: Seen| seen.last > before && seen.last > seen.applied;
                if !(0..100).any(|_| has_tail(trio.process(leader).state().expect("it runs"))) {
                    return false;
                }
                let acknowledged = trio.running[leader].take().expect("it runs").kill();
                trio.acknowledged.extend(acknowledged);
                // Few writes: a leader that has purged its log would send a snapshot, and nothing
                // would be truncated.
                for at in &others {
                    trio.start(*at, 8, "");
                }
                let second = trio.leader(&others);
                assert!(trio.process(second).acknowledges(8));
                trio.start(leader, 0, &failpoint);
                // Without uncommitted entries, nothing was truncated. The scenario is repeated.
                let target = trio.process(second).state().expect("it runs").applied;
                let caught_up = trio.process(leader).until("its death", |seen| seen.applied >= target);
                if caught_up.is_some() {
                    return false;
                }
                trio.died(leader, &failpoint);
                trio.start(leader, 0, "");
                trio.agree(&failpoint);
                true
            });
            assert!(died, "{} was not passed in ten runs", point.name());
        }
    }
}
