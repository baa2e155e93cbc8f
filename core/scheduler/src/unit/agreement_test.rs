//! Single tasks and pools have faster ways than the packer. On random clusters, all have to agree on what fits.

use super::packing::{UnitPacker, UsedByWorker};
use super::part::UnitPart;
use crate::autoscale::decide_test::{Scene, gpus};
use crate::elastic::site::{Site, task};
use crate::view::View;
use crate::workers::facts::Facts;
use muster_model::ids::JobId;
use muster_model::jobs::gang::Gang;
use muster_model::jobs::retry::mix;
use muster_model::time::Tick;
use muster_model::training::group::GroupId;
use muster_model::workers::resources::GpuAmount;
use muster_state::test_state::{TestJob, at};

const SEEDS: u64 = 150;

fn roll(seed: u64, number: u64, limit: u64) -> u32 {
    (mix(seed * 100 + number) % limit) as u32
}

/// Whether the packer finds seats for the first index of the job, or for its group.
fn packs(site: &Site, job: u64) -> bool {
    let mut view = View::default();
    view.learn(site.test.state.full_delta());
    site.test.state.workers().for_each(|worker| view.set_connected(worker.id, true));
    let spec = &view.jobs[&JobId(job)].spec;
    let parts = if spec.groups.is_empty() {
        vec![UnitPart::of_index(at(job, 0, 0), &spec.commons[0])]
    } else {
        UnitPart::all(spec, GroupId { job: JobId(job), number: 0 })
    };
    let packer = UnitPacker::new(&view, &mut Facts::default(), spec, parts, Tick(0));
    packer.pack(&UsedByWorker::new(), &|_, _, _| true).is_some()
}

fn random_task(seed: u64, number: u64) -> TestJob {
    let job = task("a", 1 + roll(seed, number, 4)).cpus(u64::from(1 + roll(seed, number + 20, 30)) * 1_000);
    match roll(seed, number + 40, 5) {
        0 => job.amount(GpuAmount::Fraction(400)),
        1 => job.one_gpu_of("A100"),
        2 => job.constraint("worker.name != 'w1'"),
        _ => job,
    }
}

#[test]
fn single_tasks_start_if_and_only_if_the_packer_has_a_seat() {
    let mut answers = [0, 0];
    for seed in 0..SEEDS / 3 {
        let mut site = Site::new(0, 0);
        for number in 0..3 {
            let model = if roll(seed, 60 + number, 3) == 0 { "A100-80GB" } else { "H100-80GB" };
            let count = 1 + roll(seed, 70 + number, 4) as usize;
            site.add_worker(count, |spec| spec.devices.iter_mut().for_each(|gpu| gpu.model = model.into()));
        }
        for number in 0..8 {
            let job = site.test.submit(&random_task(seed, number));
            let fits = packs(&site, job);
            site.cycle();
            assert_eq!(site.workers_of(job).len(), usize::from(fits), "seed {seed}, job {job}");
            answers[usize::from(fits)] += 1;
            let request = site.test.request();
            if !fits {
                site.apply(muster_model::command::Command::Cancel {
                    request,
                    target: muster_state::test_state::whole(job),
                });
            }
        }
    }
    assert!(answers.iter().all(|count| *count > 50), "{answers:?}");
}

#[test]
fn pool_orders_the_fewest_machines_on_which_the_packer_has_seats() {
    for seed in 0..SEEDS {
        let per_machine = 1 << roll(seed, 0, 4);
        let per_seat = 1 + roll(seed, 1, per_machine);
        let count = 1 + roll(seed, 2, 6);
        let mut scene = Scene::default().pool("p", per_machine as usize, (0, 99), 1);
        let job = task("a", per_seat).cpus(1);
        let job = if seed % 2 == 0 {
            scene.gangs.push((gpus(per_seat), Gang { min: count, max: count, ..Gang::default() }, 1));
            job.workers(count, count)
        } else {
            scene = scene.waits(gpus(per_seat), count.into(), None);
            job.array(count, None).group(&[0], None, &[])
        };
        let ordered = scene.wanted()[0].1 as usize;
        for (machines, fits) in [(ordered, true), (ordered - 1, false)] {
            let mut site = Site::new(machines, per_machine as usize);
            let job = site.test.submit(&job);
            assert_eq!(packs(&site, job), fits, "seed {seed}, {machines} machines");
        }
    }
}

#[test]
fn group_with_required_racks_starts_where_the_greedy_orders_fail() {
    let mut site = Site::new(0, 0);
    for rack in "aaaaaabbbb".chars() {
        site.add_worker(1, |spec| spec.labels.extend([("rack".to_owned(), rack.to_string())]));
    }
    let in_rack = |job: TestJob, size| job.task(&[]).gpus(1).workers(size, size).require("rack");
    let job = [3, 3, 2, 2].into_iter().fold(TestJob::new(), in_rack).group(&[0, 1, 2, 3], None, &[]);
    site.run(&job);
    assert_eq!(site.sizes(), [10]);
}
