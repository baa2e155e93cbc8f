//! Finds mistakes in a change of a queue that the state would accept: amounts that limit nothing, and
//! removals of what does not exist or is still needed. Out of scope: the tree and its sums (`core`).

use muster_model::queues::queue::{ALL_QUEUES, Counted, QueueChange, QueueFault, QueueSetting};
use muster_model::values::nearest::nearest;
use muster_model::workers::gpu_spec::GpuName;
use muster_model::workers::resources::model_matches;
use muster_node::error::ApiError;
use muster_state::State;
use std::collections::BTreeSet;

/// The amounts of one option, as in `gpus=8`. A model is read as in a request, so `H100-80GB` is `H100`.
pub fn amounts(texts: &[String]) -> Result<Vec<(Counted, Option<u64>)>, ApiError> {
    let mut all = Vec::new();
    let mut names = BTreeSet::new();
    for text in texts {
        // The name comes first, because it decides how the amount is read.
        if let Some((name, _)) = text.split_once('=')
            && let Ok(Counted::Model(name)) = Counted::parse(name)
            && let Some(meant) = resource_like(&name)
        {
            return Err(ApiError::BadRequest(format!("unknown resource `{name}`: use {meant}")));
        }
        let parsed = Counted::parse_amount(text);
        let (mut counted, amount) = parsed.map_err(|error| ApiError::BadRequest(error.to_string()))?;
        if let Counted::Model(name) = &mut counted {
            *name = GpuName::parse(name).model;
        }
        let lacks_unit = text.trim_end().ends_with(|c: char| c.is_ascii_digit());
        if counted == Counted::Memory && lacks_unit && amount.is_some_and(|bytes| bytes > 0) {
            return Err(ApiError::BadRequest(format!("`{text}` has no unit: write it as in `memory=16GiB`")));
        }
        if !names.insert(counted.to_string().to_lowercase()) {
            return Err(ApiError::BadRequest(format!("{counted} has two amounts: give only one")));
        }
        all.push((counted, amount));
    }
    Ok(all)
}

/// What to write instead of a name that is no GPU model, but a mistake.
fn resource_like(name: &str) -> Option<&'static str> {
    match name.to_lowercase().as_str() {
        "mem" | "ram" => Some("memory"),
        "core" | "cores" | "vcpu" => Some("cpus"),
        "disk" | "nodes" | "workers" | "jobs" | "tasks" => Some("cpus, memory, gpus or a GPU model"),
        _ => nearest(name, ["cpus", "memory", "gpus"]),
    }
}

/// A warning for each of these amounts that names a model with its memory, which quotas do not distinguish.
pub fn memory_warnings<'a>(texts: impl Iterator<Item = &'a String>) -> BTreeSet<String> {
    let warning = |text: &String| {
        let (name, _) = text.split_once('=')?;
        let GpuName { model, memory } = GpuName::parse(name);
        (memory > 0).then(|| format!("{name} counts as {model}, which includes all sizes of its memory"))
    };
    texts.filter_map(warning).collect()
}

/// A warning for each model of the change that no worker and no pool has. Such GPUs may join later.
pub(crate) fn model_warnings(state: &State, change: &QueueChange) -> Vec<String> {
    let QueueChange::Set { settings, .. } = change else { return Vec::new() };
    let named = settings.iter().filter_map(|setting| match setting {
        QueueSetting::Nominal(Counted::Model(model), Some(_))
        | QueueSetting::Borrow(Counted::Model(model), Some(_))
        | QueueSetting::Lend(Counted::Model(model), Some(_))
        | QueueSetting::UserLimit(Counted::Model(model), Some(_)) => Some(model.as_str()),
        _ => None,
    });
    let mut named: BTreeSet<&str> = named.collect();
    if named.is_empty() {
        return Vec::new();
    }
    let templates = state.fleet().pools.values().filter_map(|pool| pool.template.as_deref());
    let devices = state.workers().map(|worker| &worker.spec).chain(templates).flat_map(|spec| &spec.devices);
    let known: BTreeSet<&str> = devices.map(|device| device.full_name()).collect();
    named.retain(|wanted| !known.iter().any(|model| model_matches(wanted, model)));
    let known: Vec<&str> = known.into_iter().collect();
    let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    let warning = |model: &str| {
        format!(
            "no worker and no pool has the GPU model {model}, so this limits nothing; known models: {known}"
        )
    };
    named.into_iter().map(warning).collect()
}

/// Why the change cannot remove what it names.
pub(crate) fn removal_fault(state: &State, change: &QueueChange) -> Option<QueueFault> {
    let queue = change.queue();
    let spec = state.queue_settings().specs().get(queue);
    if let QueueChange::Set { settings, .. } = change {
        // Next to other settings, `none` only states what the queue should be like.
        let removed = settings.iter().map(|setting| match setting {
            QueueSetting::Nominal(counted, None) => Some(counted),
            _ => None,
        });
        let removed: Vec<&Counted> = removed.collect::<Option<_>>()?;
        let missing =
            removed.into_iter().find(|counted| spec.is_none_or(|spec| !spec.quota.contains_key(*counted)))?;
        return Some(QueueFault::Invalid(format!(
            "queue {queue:?} has no quota of {missing}; `muster quota list` lists the quotas"
        )));
    }
    if queue == ALL_QUEUES {
        return None;
    }
    let mut open = state.reservations().iter().filter(|(_, held)| held.end.tick > state.tick());
    if let Some((name, _)) = open.find(|(_, held)| held.queue.as_deref() == Some(queue)) {
        return Some(QueueFault::Invalid(format!(
            "queue {queue:?} has reservation {name}; run `muster reservation delete {name}` first"
        )));
    }
    if let Some(fault) = crate::services::needs::lost_queue(state, change) {
        return Some(fault);
    }
    let is_listed_because = if queue == "default" {
        "it always exists"
    } else if state.access().namespaces().contains_key(queue) {
        "it is listed because it has a namespace"
    } else if state.queues().contains_key(queue) {
        "it is listed as long as the cluster keeps jobs of it"
    } else {
        return None;
    };
    let message = format!("queue {queue:?} has no settings to delete; {is_listed_because}");
    spec.is_none().then_some(QueueFault::Invalid(message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::command::{Command, Request};
    use muster_model::queues::reservation::{NewReservation, ReservedTime};
    use muster_model::time::Stamp;
    use muster_model::workers::gpu_spec;
    use muster_model::workers::worker::{Incarnation, WorkerSpec};
    use muster_state::Entry;
    use std::collections::BTreeMap;

    fn texts(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    fn quota(counted: Counted, amount: Option<u64>) -> QueueChange {
        QueueChange::Set { queue: "a".to_owned(), settings: vec![QueueSetting::Nominal(counted, amount)] }
    }

    /// A worker with an H100, which is reserved for queue `a`. That has a quota of GPUs.
    fn cluster() -> State {
        let request = |id: &str| Request { id: id.to_owned(), user: "ann".to_owned() };
        let devices = gpu_spec::parse("1xH100-80GB").expect("GPUs");
        let spec = Box::new(WorkerSpec { name: "w1".to_owned(), devices, ..WorkerSpec::default() });
        let new = NewReservation {
            workers: BTreeSet::from(["w1".to_owned()]),
            labels: BTreeMap::new(),
            start: ReservedTime::After(0),
            end: ReservedTime::After(60_000),
            queue: Some("a".to_owned()),
            reason: String::new(),
            evicts: false,
        };
        let commands = [
            Command::Register { spec, incarnation: Incarnation::default(), held: Vec::new() },
            Command::ChangeQueue {
                request: request("1"),
                change: Box::new(quota(Counted::Gpus, Some(1_000))),
            },
            Command::ChangeReservation {
                request: request("2"),
                name: "r".to_owned(),
                new: Some(Box::new(new)),
            },
        ];
        let mut state = State::new();
        for (index, command) in (1..).zip(&commands) {
            state.apply(Entry { index, stamp: Stamp::default(), command });
        }
        state
    }

    #[test]
    fn quota_amounts_that_would_limit_nothing_are_refused() {
        for bad in ["gpu=1", "GPUs=1", "cpu=4", "mem=1", "memory=16", "gpus=1 gpus=2", "h100=1 H100-80GB=2"] {
            assert!(amounts(&texts(bad)).is_err(), "{bad}");
        }
        let mistyped = amounts(&texts("mem=4GiB"));
        assert!(matches!(mistyped, Err(ApiError::BadRequest(text)) if text.ends_with("use memory")));
        let good = texts("H100-80GB=1 memory=16GiB");
        let expected = [(Counted::Model("H100".to_owned()), Some(1_000)), (Counted::Memory, Some(16 << 30))];
        assert_eq!(amounts(&good).expect("valid"), expected);
        assert_eq!(memory_warnings(good.iter()).len(), 1);
    }

    #[test]
    fn quota_of_an_unknown_model_names_the_known_ones() {
        let state = cluster();
        let of = |model: &str| model_warnings(&state, &quota(Counted::Model(model.to_owned()), Some(1_000)));
        assert!(of("h100").is_empty());
        assert!(of("H10")[0].ends_with("known models: H100"));
    }

    #[test]
    fn queue_removal_of_something_missing_or_reserved_is_refused() {
        let state = cluster();
        let fault =
            |change: QueueChange| removal_fault(&state, &change).map(|f| f.to_string()).unwrap_or_default();
        assert_eq!(fault(quota(Counted::Gpus, None)), "");
        assert!(fault(quota(Counted::Cpus, None)).contains("has no quota of cpus"));
        assert!(fault(QueueChange::Delete { queue: "a".to_owned() }).contains("has reservation r"));
        assert!(fault(QueueChange::Delete { queue: "default".to_owned() }).contains("no settings to delete"));
    }
}
