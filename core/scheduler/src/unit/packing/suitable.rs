//! The workers that suit the parts of a unit. Parts that no worker tells apart share one list, so that a large
//! group does not check all pairs of a task and a worker. Out of scope: the room on these workers.

use super::{MANY_PARTS, SuitedPart, UnitPacker, suits};
use crate::exclusions::{Effect, Exclusions, KnownView};
use crate::unit::part::UnitPart;
use crate::view::View;
use crate::workers::facts::Facts;
use crate::workers::ranking::Ask;
use muster_model::ids::WorkerId;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::queues::InUse;
use muster_model::time::Tick;
use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The distinct sizes of the workers.
struct WorkerSizes {
    cpu_milli: BTreeSet<u64>,
    memory: BTreeSet<u64>,
    disk: BTreeSet<u64>,
}

/// All that [`suits`] reads of a task, apart from its gang.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ListKey {
    ask: Ask,
    forbidden: Vec<WorkerId>,
}

impl WorkerSizes {
    fn of(view: &View) -> Self {
        let specs = || view.workers.values().map(|it| &it.worker.spec);
        Self {
            cpu_milli: specs().map(|it| it.cpu_milli).collect(),
            memory: specs().map(|it| it.memory).collect(),
            disk: specs().map(|it| it.disk).collect(),
        }
    }

    /// An amount that is raised to the next size of a worker fits the same empty workers.
    fn key(&self, mut ask: Ask, excluded: &Exclusions) -> ListKey {
        let raise = |amount: &mut u64, sizes: &BTreeSet<u64>| {
            *amount = sizes.range(*amount..).next().copied().unwrap_or(u64::MAX);
        };
        raise(&mut ask.resources.cpu_milli, &self.cpu_milli);
        raise(&mut ask.resources.memory, &self.memory);
        raise(&mut ask.resources.disk, &self.disk);
        ListKey { ask, forbidden: excluded.workers(&[Effect::Forbidden]) }
    }
}

impl SuitedPart<'_> {
    /// Such parts also ask for the same GPUs.
    pub(super) fn shares_list(&self, other: &SuitedPart<'_>) -> bool {
        Rc::ptr_eq(&self.workers, &other.workers)
    }
}

impl<'a> UnitPacker<'a> {
    /// A packer for the workers that take work, meet the constraints and are not excluded.
    pub fn new(
        view: &'a View,
        facts: &mut Facts,
        spec: &JobSpec,
        parts: Vec<UnitPart<'a>>,
        now: Tick,
    ) -> Self {
        let sizes = (parts.len() >= MANY_PARTS).then(|| WorkerSizes::of(view));
        let mut last_with: BTreeMap<ListKey, usize> = BTreeMap::new();
        let mut suited: Vec<SuitedPart<'a>> = Vec::with_capacity(parts.len());
        let mut looks = 0;
        for part in parts {
            let common = part.common;
            let ask = Ask::of(common);
            let excluded = Exclusions::of_task(&KnownView::new(view, part.job), facts, spec, common, now);
            let key = sizes.as_ref().map(|sizes| sizes.key(ask.clone(), &excluded));
            let alike = key.and_then(|key| last_with.insert(key, suited.len())).map(|at| &suited[at]);
            let workers: Rc<[WorkerId]> =
                if let Some(alike) = alike.filter(|it| it.part.common.gang == common.gang) {
                    looks += 1;
                    Rc::clone(&alike.workers)
                } else {
                    looks += view.workers.len();
                    let all = view.workers.iter();
                    all.filter(|(_, it)| suits(view, facts, common, &ask, &excluded, it))
                        .map(|(id, _)| *id)
                        .collect()
                };
            suited.push(SuitedPart { part, workers, excluded });
        }
        suited.sort_by_cached_key(|it| {
            let one = InUse::asked(&it.part.common.resources, 1);
            (it.workers.len(), Reverse((one.gpu_milli, it.part.common.ranks(), one.cpu_milli, one.memory)))
        });
        let is_alone = matches!(&suited[..], [only] if only.part.common.group.is_none());
        Self { view, now, parts: suited, looks: Cell::new(looks), is_alone }
    }

    /// All workers that could run a part.
    pub fn workers(&self) -> BTreeSet<WorkerId> {
        self.parts
            .chunk_by(SuitedPart::shares_list)
            .flat_map(|alike| alike[0].workers.iter().copied())
            .collect()
    }

    /// Takes the other workers from all parts.
    pub fn retain_workers(&mut self, keeps: impl Fn(WorkerId) -> bool) {
        for alike in self.parts.chunk_by_mut(SuitedPart::shares_list) {
            let kept: Rc<[WorkerId]> = alike[0].workers.iter().copied().filter(|id| keeps(*id)).collect();
            for suited in alike {
                suited.workers = Rc::clone(&kept);
            }
        }
    }
}
