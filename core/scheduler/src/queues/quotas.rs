//! Adapts requests to what is left of the quotas and limits of their queue, so that `State::apply` accepts
//! the placement.

use crate::opened::Opened;
use crate::view::View;
use muster_model::jobs::job_spec::TaskCommon;
use muster_model::jobs::placement::WHOLE;
use muster_model::queues::{InUse, QueueTree};
use muster_model::workers::resources::{GpuAmount, GpuRequest, Resources, model_matches};
use std::borrow::Cow;
use std::collections::BTreeMap;

impl View {
    /// Free resources of the workers that take work.
    pub(crate) fn free_resources(&self) -> InUse {
        let mut free = InUse::default();
        for view in self.workers.values().filter(|view| Self::is_usable(view)) {
            free.add(&InUse::free(&view.worker.spec, &view.used));
        }
        free
    }
}

/// The request of the next index as far as the quotas allow it: with fewer GPU models, or with fewer
/// workers for an elastic gang. `None` if they allow nothing now.
pub(crate) fn within_quotas<'a>(
    tree: &QueueTree,
    queue: usize,
    opened: &Opened<'a>,
    view: &View,
) -> Option<Cow<'a, TaskCommon>> {
    let (common, user) = (opened.common, opened.job.user.as_str());
    let models = &view.capacity.models;
    let largest_gpu = view.largest_gpu;
    if tree.room(queue, user, &opened.asked, 1) == 0 {
        return on_larger_gpus(tree, queue, opened, largest_gpu).map(Cow::Owned);
    }
    let mut allowed = Cow::Borrowed(common);
    if let Some(gang) = common.gang.as_deref().filter(|gang| gang.max > gang.min) {
        let one = InUse::asked(&common.resources, 1);
        let room = u32::try_from(tree.room(queue, user, &one, gang.max.into())).unwrap_or(gang.max);
        if room < gang.max
            && let Some(gang) = allowed.to_mut().gang.as_mut()
        {
            gang.max = room.max(gang.min);
        }
    }
    let Some(request) = common.resources.gpus.as_ref().filter(|_| tree.counts_models(queue)) else {
        return Some(allowed);
    };
    let has_room = |model: &String| {
        let models = BTreeMap::from([(model.clone(), opened.asked.gpu_milli)]);
        tree.room(queue, user, &InUse { models, ..opened.asked.clone() }, 1) > 0
    };
    let accepted = accepted(request, models);
    let left: Vec<String> = accepted.iter().filter(|model| has_room(model)).cloned().collect();
    if left.len() < accepted.len() {
        if left.is_empty() {
            return None;
        }
        let gpus = Some(GpuRequest { model: left, ..request.clone() });
        allowed.to_mut().resources = Resources { gpus, ..common.resources.clone() };
    }
    Some(allowed)
}

/// A part in bytes is a smaller share of a larger GPU. Returns its request for those GPUs on which it fits in the
/// quotas. `None` for other requests, and if even `largest_gpu` bytes are too few.
fn on_larger_gpus(
    tree: &QueueTree,
    queue: usize,
    opened: &Opened<'_>,
    largest_gpu: u64,
) -> Option<TaskCommon> {
    let common = opened.common;
    let request = common.resources.gpus.as_ref().filter(|it| it.part_bytes > 0 && common.group.is_none())?;
    let with_share = |milli: u16| {
        let gpus = Some(GpuRequest { amount: GpuAmount::Fraction(milli), ..request.clone() });
        InUse::asked(&Resources { gpus, ..common.resources.clone() }, common.ranks().into())
    };
    let shares: Vec<u16> = (request.share_of(0, largest_gpu).milli..request.amount.milli()).collect();
    let fitting =
        shares.partition_point(|milli| tree.room(queue, &opened.job.user, &with_share(*milli), 1) > 0);
    let most = *shares[..fitting].last()?;
    // The share is rounded down, so a GPU only has to be larger than one on which it would be `most + 1`.
    let least_gpu = request.part_bytes.saturating_mul(WHOLE.into()) / (u64::from(most) + 1) + 1;
    let gpus = Some(GpuRequest { memory: request.memory.max(least_gpu), ..request.clone() });
    Some(TaskCommon { resources: Resources { gpus, ..common.resources.clone() }, ..common.clone() })
}

/// The models that a request accepts, in the order of its preference.
fn accepted(request: &GpuRequest, models: &BTreeMap<String, u64>) -> Vec<String> {
    if request.model.is_empty() {
        return models.keys().cloned().collect();
    }
    let mut found: Vec<String> = Vec::new();
    for wanted in &request.model {
        let matching = models.keys().filter(|model| model_matches(wanted, model));
        let new: Vec<String> = matching.filter(|model| !found.contains(model)).cloned().collect();
        found.extend(new);
    }
    found
}
