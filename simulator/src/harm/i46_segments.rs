//! I46: no segment is split. Part of the mixed runs have gangs with segments, and an operator who imports other
//! trees meanwhile. The check reads the wiring as that operator wrote it, and never asks the product's tree.

use super::workload::{GPUS, single_job, with_gpus};
use crate::invariants::i9_gangs::gang;
use crate::mutations::Plant;
use crate::rng::Rng;
use crate::world::World;
use muster_model::command::Command;
use muster_model::fabric::{FabricTree, HostPath};
use muster_model::ids::{IndexRef, WorkerId};
use muster_model::jobs::gang::Gang;
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::jobs::placement::Seat;
use muster_model::jobs::spec_bytes::SpecBytes;
use muster_model::reply::Reply;
use muster_model::workers::network::CLIQUE_LABEL;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Lower seeds have no tree, because tests pin their runs.
const FIRST_SEED: u64 = 1_000;
/// The leaf of each fixed machine. Each wiring holds a segment of two. `-` is a machine that the tree lacks.
const WIRINGS: [&str; 5] = ["aabb", "abab", "abba", "abbb", "-aba"];

/// What the operator has imported.
#[derive(Default)]
pub(super) struct FabricRecords {
    /// The wirings that the log does not have yet, by request. A repeated call has no effect.
    asked: BTreeMap<String, &'static str>,
    wiring: &'static str,
}

impl FabricRecords {
    pub fn on_applied(&mut self, command: &Command, reply: &Reply) {
        if let Command::SetFabric { request, .. } = command
            && !matches!(reply, Reply::Rejected(_))
            && let Some(wiring) = self.asked.remove(&request.id)
        {
            self.wiring = wiring;
        }
    }
}

pub(super) fn on_placed(world: &mut World, m: usize, at: IndexRef, seats: &[Seat]) {
    let Some(size) = gang(world, at).map(|gang| gang.segment as usize).filter(|size| *size > 0) else {
        return;
    };
    world.oracle.seen.insert("SegmentJudged".to_owned());
    for segment in seats.chunks(size) {
        let domains: BTreeSet<Option<String>> =
            segment.iter().map(|it| domain_of(world, m, it.worker)).collect();
        if segment.len() < size || domains.len() > 1 || domains.contains(&None) {
            world.violate(format!("I46: {at:?} has segments of {size}, but {segment:?} is in {domains:?}"));
        }
    }
}

fn domain_of(world: &World, m: usize, worker: WorkerId) -> Option<String> {
    let name = &world.members[m].state.worker(worker)?.spec.name;
    let w = world.machines.iter().position(|machine| machine.spec.name == *name)?;
    let leaf = world.oracle.harm.fabric.wiring.chars().nth(w).filter(|leaf| *leaf != '-');
    world.machines[w].spec.labels.get(CLIQUE_LABEL).cloned().or_else(|| leaf.map(String::from))
}

impl World {
    pub(super) fn plan_segments(&mut self) {
        let mut rng = Rng::new(self.options.seed, "fabric");
        let has_tree = self.options.seed >= FIRST_SEED && rng.chance(500);
        if !has_tree && !self.planted.is(Plant::SplitsSegments) {
            return;
        }
        let span = self.options.safety_ms;
        if rng.chance(250) {
            for w in [0, 3] {
                self.machines[w].spec.labels.insert(CLIQUE_LABEL.to_owned(), "clique".to_owned());
            }
        }
        for import in 0..rng.range(1, 3) {
            let delay = if import == 0 { 0 } else { rng.below(span) };
            self.plan_import(delay, rng.pick(&WIRINGS));
        }
        for least_priority in [10, 50, 50] {
            let gang = Gang { min: 2, max: rng.pick(&[2, 4]), segment: 2, ..Gang::default() };
            let common = TaskCommon { gang: Some(Box::new(gang)), ..with_gpus(rng.pick(&[1, GPUS])) };
            let delay = rng.below(span * 3 / 4);
            self.plan_for_team(&mut rng, delay, single_job("segments", common), least_priority);
        }
    }

    fn plan_import(&mut self, delay: u64, wiring: &'static str) {
        let wired = self.machines.iter().zip(wiring.chars()).filter(|(_, leaf)| *leaf != '-');
        let hosts = wired.map(|(machine, leaf)| HostPath {
            host: machine.spec.name.clone(),
            path: vec!["spine".to_owned(), leaf.to_string()],
        });
        let tree = Arc::new(FabricTree::from_hosts(hosts).expect("the workload's own"));
        let request = self.clients.request();
        self.oracle.harm.fabric.asked.insert(request.id.clone(), wiring);
        self.plan_op(delay, Command::SetFabric { request, tree }, false);
    }

    /// A job loses its segments before it enters the log.
    pub(crate) fn plant_in_segments(&self, mut command: Command) -> Command {
        if self.planted.is(Plant::SplitsSegments)
            && let Command::Submit { spec, parts: 0, .. } = &mut command
        {
            let mut job = spec.decode().expect("the workload's own");
            for gang in job.commons.iter_mut().filter_map(|common| common.gang.as_mut()) {
                gang.segment = 0;
            }
            *spec = SpecBytes::encode(&job);
        }
        command
    }
}
