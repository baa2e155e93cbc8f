//! Checks a change of the queues as a whole: the tree, its quotas, and what runs. `State::apply` and the
//! preview of a change share this code.

use super::in_use::{InUse, Uses};
use super::specs::Specs;
use super::tree::QueueTree;
use crate::queues::queue::{ALL_QUEUES, Counted, DEPTH_MAX, QUEUES_MAX, QueueChange, QueueFault, QueueSpec};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The settings of all queues after a change. `jobs` returns the number of unfinished jobs of a queue.
///
/// # Errors
/// The change is invalid, or does not match what runs now.
pub fn after_change(
    specs: &Specs,
    uses: &Uses,
    change: &QueueChange,
    jobs: impl Fn(&str) -> u64,
) -> Result<Specs, QueueFault> {
    let mut after = specs.clone();
    match change {
        QueueChange::Delete { queue } => {
            if !specs.contains_key(queue) {
                return Err(QueueFault::Unknown(queue.clone()));
            }
            let children = specs.iter().filter(|(_, spec)| queue != ALL_QUEUES && spec.parent == *queue);
            let children: Vec<&str> = children.map(|(name, _)| name.as_str()).collect();
            if !children.is_empty() {
                return Err(QueueFault::HasChildren { queue: queue.clone(), children: children.join(", ") });
            }
            let jobs = if queue == ALL_QUEUES { 0 } else { jobs(queue) };
            if jobs > 0 {
                return Err(QueueFault::HasJobs { queue: queue.clone(), jobs });
            }
            after.put(queue.clone(), None);
        }
        QueueChange::Set { queue, settings } => {
            let mut spec = specs.get(queue).map_or_else(QueueSpec::default, |spec| QueueSpec::clone(spec));
            settings.iter().for_each(|setting| spec.set(setting));
            if let Some(fault) = spec.fault(queue) {
                return Err(QueueFault::Invalid(fault));
            }
            if specs.len() >= QUEUES_MAX && !specs.contains_key(queue) {
                return Err(QueueFault::TooMany { limit: QUEUES_MAX });
            }
            after.put(queue.clone(), Some(Arc::new(spec)));
            check_place(&after, queue)?;
        }
    }
    check_sums(&after)?;
    check_models(&after)?;
    let tree = QueueTree::new(&after, uses, InUse::default);
    if let Some(limit) = tree.exceeded() {
        let of_user = limit.user.map_or_else(String::new, |user| format!(" of {user}"));
        return Err(QueueFault::InUse {
            queue: limit.queue,
            in_use: format!("{}{of_user}", limit.counted.text(limit.in_use)),
            limit: limit.counted.text(limit.limit.unwrap_or_default()),
        });
    }
    Ok(after)
}

/// Checks that the queue is at a possible place in the tree.
fn check_place(specs: &Specs, queue: &str) -> Result<(), QueueFault> {
    let mut path = vec![queue];
    let parent =
        |name: &str| specs.get(name).map(|spec| spec.parent.as_str()).filter(|name| !name.is_empty());
    while let Some(above) = path.last().copied().and_then(parent) {
        if !specs.contains_key(above) {
            return Err(QueueFault::Unknown(above.to_owned()));
        }
        let is_cycle = path.contains(&above);
        path.push(above);
        if is_cycle {
            return Err(QueueFault::Cycle { path: path.join(" → ") });
        }
    }
    // The queues below move with it.
    let depth = |name: &str| specs.above(name).count();
    if specs.keys().any(|name| depth(name) > DEPTH_MAX) {
        return Err(QueueFault::TooDeep { limit: DEPTH_MAX });
    }
    Ok(())
}

/// Checks that no queue promises more to those below it than it has.
fn check_sums(specs: &Specs) -> Result<(), QueueFault> {
    let mut sums: BTreeMap<(&str, &Counted), u64> = BTreeMap::new();
    for spec in specs.values().filter(|spec| !spec.parent.is_empty()) {
        for (counted, quota) in &spec.quota {
            *sums.entry((spec.parent.as_str(), counted)).or_default() += quota.nominal;
        }
    }
    for ((queue, counted), sum) in sums {
        let quota = specs.get(queue).and_then(|spec| spec.quota.get(counted));
        if let Some(quota) = quota.filter(|quota| quota.nominal < sum) {
            return Err(QueueFault::SmallParent {
                queue: queue.to_owned(),
                sum: counted.text(sum),
                nominal: counted.text(quota.nominal),
            });
        }
    }
    Ok(())
}

/// The quota of GPUs of all models. A queue that only has a limit for borrowing has none.
fn all_gpus(spec: &QueueSpec) -> Option<u64> {
    spec.quota.get(&Counted::Gpus).map(|quota| quota.nominal).filter(|nominal| *nominal > 0)
}

fn models(spec: &QueueSpec) -> impl Iterator<Item = (&Counted, u64)> {
    let models = spec.quota.iter().filter(|(counted, _)| matches!(counted, Counted::Model(_)));
    models.map(|(counted, quota)| (counted, quota.nominal))
}

/// Checks that the quotas of models fit in the quota of all GPUs, of the same queue and of those above it.
fn check_models(specs: &Specs) -> Result<(), QueueFault> {
    let promised =
        |spec: &QueueSpec| all_gpus(spec).unwrap_or_else(|| models(spec).map(|(_, nominal)| nominal).sum());
    let mut sums: BTreeMap<&str, u64> = BTreeMap::new();
    for (queue, spec) in specs.iter() {
        if let Some(gpus) = all_gpus(spec)
            && let Some((model, nominal)) = models(spec).find(|(_, nominal)| *nominal > gpus)
        {
            return Err(QueueFault::Invalid(format!(
                "the quota of {} is more than the quota of {} in queue {queue:?}; `gpus` counts all models",
                model.text(nominal),
                Counted::Gpus.text(gpus)
            )));
        }
        if let Some((above, _)) = specs.above(&spec.parent).find(|(_, above)| promised(above) > 0) {
            *sums.entry(above).or_default() += promised(spec);
        }
    }
    for (queue, sum) in sums {
        if let Some(gpus) = specs.get(queue).and_then(|spec| all_gpus(spec)).filter(|gpus| *gpus < sum) {
            return Err(QueueFault::SmallParent {
                queue: queue.to_owned(),
                sum: Counted::Gpus.text(sum),
                nominal: Counted::Gpus.text(gpus),
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queues::queue::QueueSetting;

    fn set(queue: &str, settings: &[QueueSetting]) -> QueueChange {
        QueueChange::Set { queue: queue.to_owned(), settings: settings.to_vec() }
    }

    fn parent(name: &str) -> QueueSetting {
        QueueSetting::Parent(name.to_owned())
    }

    fn gpus(number: u64) -> QueueSetting {
        QueueSetting::Nominal(Counted::Gpus, Some(number * 1_000))
    }

    /// The queues after these changes, with nothing in use.
    fn specs(changes: &[QueueChange]) -> Specs {
        let change = |specs: Specs, change: &QueueChange| {
            after_change(&specs, &Uses::default(), change, |_| 0).expect("valid")
        };
        changes.iter().fold(Specs::default(), change)
    }

    #[test]
    fn queue_change_keeps_other_settings() {
        let specs = specs(&[set("lab", &[gpus(8)]), set("lab", &[QueueSetting::Weight(3)])]);
        assert_eq!(specs["lab"].settings(), [QueueSetting::Weight(3), gpus(8)]);
    }

    #[test]
    fn quota_of_a_model_has_to_fit_in_that_of_all_gpus() {
        let h100 =
            |number: u64| QueueSetting::Nominal(Counted::Model("H100".to_owned()), Some(number * 1_000));
        let specs = specs(&[set("lab", &[gpus(2)]), set("team", &[parent("lab")])]);
        let fault = |settings: &[QueueSetting]| {
            let after = after_change(&specs, &Uses::default(), &set("a", settings), |_| 0);
            after.err().map(|fault| fault.to_string()).unwrap_or_default()
        };
        for above in ["lab", "team"] {
            assert!(fault(&[parent(above), h100(4)]).ends_with("4 GPUs together, and \"lab\" has 2 GPUs"));
            assert_eq!(fault(&[parent(above), gpus(2), h100(2)]), "");
        }
        assert!(
            fault(&[gpus(2), h100(4)]).starts_with("the quota of 4 H100 is more than the quota of 2 GPUs")
        );
        assert_eq!(fault(&[QueueSetting::Borrow(Counted::Gpus, Some(8_000)), h100(4)]), "");
    }

    #[test]
    fn queue_change_that_breaks_the_tree_is_refused() {
        let borrow_0 = QueueSetting::Borrow(Counted::Gpus, Some(0));
        let specs =
            specs(&[set("lab", &[gpus(8)]), set("a", &[parent("lab"), gpus(6)]), set("b", &[parent("a")])]);
        let mut uses = Uses::default();
        uses.add("a", "ann", &InUse { gpu_milli: 5_000, ..InUse::default() });
        let text = str::to_owned;
        for (change, fault) in [
            (set("lab", &[parent("b")]), QueueFault::Cycle { path: text("lab → b → a → lab") }),
            (set("c", &[parent("nowhere")]), QueueFault::Unknown(text("nowhere"))),
            (
                set("c", &[QueueSetting::Weight(0)]),
                QueueFault::Invalid(text("the weight is 0; allowed are 1 to 1000")),
            ),
            (
                set("c", &[parent("lab"), gpus(4)]),
                QueueFault::SmallParent { queue: text("lab"), sum: text("10 GPUs"), nominal: text("8 GPUs") },
            ),
            (
                set("a", &[gpus(4), borrow_0]),
                QueueFault::InUse { queue: text("a"), in_use: text("5 GPUs"), limit: text("4 GPUs") },
            ),
            (
                set("a", &[QueueSetting::UserLimit(Counted::Gpus, Some(1_000))]),
                QueueFault::InUse { queue: text("a"), in_use: text("5 GPUs of ann"), limit: text("1 GPU") },
            ),
            (QueueChange::Delete { queue: text("x") }, QueueFault::Unknown(text("x"))),
            (QueueChange::Delete { queue: text("b") }, QueueFault::HasJobs { queue: text("b"), jobs: 2 }),
            (
                QueueChange::Delete { queue: text("lab") },
                QueueFault::HasChildren { queue: text("lab"), children: text("a") },
            ),
        ] {
            assert_eq!(after_change(&specs, &uses, &change, |_| 2), Err(fault), "{change:?}");
        }
        assert!(after_change(&specs, &uses, &set("a", &[gpus(4)]), |_| 2).is_ok(), "it may borrow");
    }
}
