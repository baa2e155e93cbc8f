//! Clusters of a release that were killed under load. Their members have applied different parts of the log,
//! and each has entries that it has not applied. Only the first member, the leader, has applied all
//! acknowledged jobs, and the log of the second one ends before some of them.

use super::members::Members;
use super::{Release, V0_2, V0_5, V0_6, WITHIN};
use muster_failpoint::Point;
use muster_tests::digests::{field, wait_agreement};
use muster_tests::until;
use serde_json::Value;

#[test]
fn killed_cluster_of_the_last_release_has_its_jobs_and_one_digest() {
    check_killed(&V0_6, Members::start_all);
}

#[test]
fn killed_cluster_of_0_5_has_its_jobs_and_one_digest() {
    check_killed(&V0_5, Members::start_all);
    // The two members that are behind agree on a state without the one that has applied most.
    check_killed(&V0_5, |all| {
        [1, 2].into_iter().for_each(|at| all.start(at, &[], &[]));
        wait_agreement(WITHIN, || vec![all.log(1), all.log(2)]);
        all.start(0, &[], &[]);
    });
}

#[test]
fn killed_cluster_of_0_2_has_its_jobs_and_one_digest_after_kills_in_the_migration() {
    check_killed(&V0_2, |all| {
        all.start_until_killed(0, Point::MigrationAfter);
        all.start_until_killed(2, Point::MigrationBefore);
        all.start_all();
    });
}

fn check_killed(release: &Release, start_members: impl Fn(&mut Members)) {
    let Some((mut all, recorded)) = Members::recorded(release, "killed") else { return };

    start_members(&mut all);
    all.start_workers();

    all.wait_voters();
    let before = all.wait_one_digest();
    check_migration(release, &all, &recorded);
    check_jobs(&all, &recorded);

    all.join(&[]);
    all.elect_newest();
    // The new member also repeats the earlier comparisons that it finds in the log.
    until("a comparison after the join", WITHIN, || {
        let last = all.wait_one_digest();
        if last.index > before.index { Ok(()) } else { Err(last) }
    });
    assert!(!all.log(3).contains("state replaced"), "{}", all.log(3));
}

/// Data from before the last release is migrated at most once, where the member has stopped. A member that is
/// killed right after the migration does not log it.
fn check_migration(release: &Release, all: &Members, recorded: &Value) {
    for (at, position) in recorded["positions"].as_array().unwrap().iter().enumerate() {
        let log = all.log(at);
        let migrations = log.lines().filter(|line| line.contains("data migrated"));
        let indices: Vec<&str> = migrations.filter_map(|line| field(line, "index")).collect();
        if release.commit == V0_6.commit {
            assert!(indices.is_empty() && !log.contains("state replaced"), "{log}");
        } else {
            assert!(indices.is_empty() || indices == [position["applied"].to_string()], "{position}\n{log}");
        }
    }
}

/// Each acknowledged job is there with its name, and ends as its tasks demand.
fn check_jobs(all: &Members, recorded: &Value) {
    until("the end of all acknowledged jobs", WITHIN, || {
        let doc = all.copy.cli.json(&["ps", "--limit", "1000"])?;
        let jobs = doc["jobs"].as_array().unwrap();
        for acknowledged in recorded["acknowledged"].as_array().unwrap() {
            let job = jobs.iter().find(|job| job["id"] == acknowledged["id"]);
            let job = job.unwrap_or_else(|| panic!("{acknowledged} is lost: {doc:#}"));
            assert_eq!(job["name"], acknowledged["name"], "{job:#}");
            let end = if job["name"].as_str().unwrap().starts_with("fails") { "failed" } else { "succeeded" };
            if job["state"] != end {
                return Err(job.to_string() + &all.copy.logs());
            }
        }
        Ok(())
    });
}
