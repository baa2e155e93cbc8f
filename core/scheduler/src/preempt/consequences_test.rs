//! Tests of what follows from a choice of victims.

use crate::elastic::site::{Site, parent, quota, task};
use muster_model::queues::queue::{Counted, QueueSetting};

fn stopped_jobs(site: &Site) -> Vec<u64> {
    let mut jobs: Vec<u64> = site.stops.iter().map(|(job, _)| *job).collect();
    jobs.sort_unstable();
    jobs
}

fn org_with_one_owner(workers: usize) -> Site {
    let mut site = Site::new(workers, 4);
    site.set("org", [quota(4)]);
    site.set("vision", [parent("org"), quota(4)]);
    site.set("speech", [parent("org")]);
    site
}

#[test]
fn quota_is_judged_after_the_stops_in_its_own_queues() {
    for (inner, priority) in [("speech", 50), ("vision", 10)] {
        for outsider_is_first in [true, false] {
            let mut site = org_with_one_owner(1);
            let mut borrowers = [task(inner, 2).priority(priority), task("guests", 2).priority(90)];
            borrowers.rotate_left(usize::from(outsider_is_first));
            borrowers.iter().for_each(|job| _ = site.run(job));
            site.run(&task("vision", 4));
            assert_eq!(site.sizes(), [0, 0, 1], "{inner}");
        }
    }
}

#[test]
fn quota_stops_a_sibling_on_another_worker_only_for_its_right() {
    let mut site = org_with_one_owner(2);
    let on = |worker: &str, queue| task(queue, 2).constraint(&format!("worker.name == '{worker}'"));
    for job in [on("w2", "speech"), on("w1", "guests"), on("w1", "guests")] {
        site.run(&job);
    }
    site.run(&task("vision", 4).constraint("worker.name == 'w1'"));
    assert_eq!((stopped_jobs(&site), site.workers_of(4)), (vec![1, 2, 3], vec![1]));
}

#[test]
fn task_stops_its_own_queue_elsewhere_only_if_a_limit_keeps_that_from_starting_again() {
    for (borrow, stopped) in [(None, vec![]), (Some(0), vec![1, 2])] {
        let mut site = Site::new(2, 2);
        site.set("a", [quota(2), QueueSetting::Borrow(Counted::Gpus, borrow)]);
        let on = |worker: &str, queue| task(queue, 2).constraint(&format!("worker.name == '{worker}'"));
        for job in [on("w2", "a").priority(10), on("w1", "guests"), on("w1", "a")] {
            site.run(&job);
        }
        assert_eq!(stopped_jobs(&site), stopped);
    }
}

#[test]
fn quota_takes_nothing_from_outsiders_while_a_protected_sibling_uses_it() {
    let mut site = org_with_one_owner(1);
    site.set("speech", [QueueSetting::Preemption(Some(false))]);
    site.run(&task("speech", 2));
    site.run(&task("guests", 2));
    site.run(&task("vision", 4));
    assert_eq!(site.stops, []);
}

#[test]
fn lower_priority_of_a_queue_is_the_victim_unless_the_higher_one_could_not_preempt_it() {
    for (low_gpus, expected) in [(2, 1), (1, 2)] {
        let mut site = Site::new(0, 0);
        site.set("a", [quota(1)]);
        site.set("b", [quota(2)]);
        site.add_worker(low_gpus as usize, |_| ());
        site.test.submit(&task("a", low_gpus).priority(10));
        site.cycle();
        site.wait(600_000);
        site.add_worker(2, |_| ());
        site.test.submit(&task("a", 2).priority(90));
        site.cycle();
        site.wait(60_000);
        site.test.submit(&task("b", 2));
        site.end_stopping();
        assert_eq!(stopped_jobs(&site), [expected]);
    }
}

#[test]
fn task_within_the_quota_preempts_before_an_older_one_that_borrows() {
    let mut site = Site::new(1, 4);
    site.set("a", [quota(2)]);
    site.run(&task("b", 4).priority(10));
    site.test.submit(&task("a", 3));
    site.run(&task("a", 2));
    assert_eq!(site.sizes(), [0, 0, 1]);
}

#[test]
fn task_that_borrows_preempts_if_the_one_within_the_quota_cannot() {
    let mut site = Site::new(1, 4);
    site.set("a", [quota(2)]);
    site.run(&task("b", 4).priority(10));
    site.test.submit(&task("a", 3));
    site.run(&task("a", 2).constraint("worker.name == 'none'"));
    assert_eq!(site.sizes(), [0, 1, 0]);
}
