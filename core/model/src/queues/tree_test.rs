//! Tests of quotas: what queues may use, and what they can take back from each other.

use super::{Claim, Holder, InUse, QueueTree, Specs, Uses};
use crate::queues::queue::{Counted, QueueSetting, QueueSpec};
use std::sync::Arc;

/// One quota of GPUs: nominal, borrow and lend.
fn quota(nominal: u64, borrow: Option<u64>, lend: Option<u64>) -> Vec<QueueSetting> {
    let milli = |gpus: Option<u64>| gpus.map(|gpus| gpus * 1_000);
    vec![
        QueueSetting::Nominal(Counted::Gpus, Some(nominal * 1_000)),
        QueueSetting::Borrow(Counted::Gpus, milli(borrow)),
        QueueSetting::Lend(Counted::Gpus, milli(lend)),
    ]
}

fn gpus(number: u64) -> InUse {
    InUse { gpu_milli: number * 1_000, ..InUse::default() }
}

/// A tree of queues with their settings, and `free` GPUs.
fn tree(queues: &[(&str, &str, Vec<QueueSetting>)], free: u64) -> QueueTree {
    let mut specs = Specs::default();
    for (name, parent, settings) in queues {
        let spec = QueueSpec { parent: (*parent).to_owned(), ..QueueSpec::of(settings) };
        specs.put((*name).to_owned(), Some(Arc::new(spec)));
    }
    QueueTree::new(&specs, &Uses::default(), || gpus(free))
}

#[test]
fn quota_limits_a_queue_and_those_above_it() {
    let mut tree = tree(&[("lab", "", quota(4, Some(2), None)), ("a", "lab", quota(2, None, None))], 0);
    let (a, b) = (tree.number("a"), tree.number("other"));
    assert_eq!((tree.room(a, "ann", &gpus(1), 100), tree.room(b, "ann", &gpus(1), 100)), (6, 100));
    assert_eq!((tree.guaranteed(a, &gpus(1)), tree.guaranteed(b, &gpus(1))), (2, 0));

    tree.take(a, "ann", &gpus(5));
    assert_eq!((tree.room(a, "bob", &gpus(1), 100), tree.guaranteed(a, &gpus(1))), (1, 0));
    let limit = tree.limit(a, "bob", &gpus(2)).map(|limit| limit.to_string());
    assert_eq!(limit.as_deref(), Some("queue lab uses 5 of at most 6 GPUs"));
    assert_eq!(tree.limit(a, "bob", &InUse { cpu_milli: 1, ..InUse::default() }), None);
    tree.give_back(a, "ann", &gpus(5));
    assert_eq!(tree.in_use(a), &InUse::default());
}

#[test]
fn quota_of_a_model_counts_only_its_gpus() {
    let settings = vec![
        QueueSetting::Nominal(Counted::Model("H100".to_owned()), Some(2_000)),
        QueueSetting::Borrow(Counted::Model("H100".to_owned()), Some(0)),
    ];
    let mut tree = tree(&[("a", "", settings)], 0);
    let a = tree.number("a");
    let of = |model: &str| InUse { models: [(model.to_owned(), 1_000)].into(), ..gpus(1) };
    assert!(tree.counts_models(a));
    assert_eq!(tree.room(a, "ann", &of("NVIDIA H100 80GB HBM3"), 9), 2);
    tree.take(a, "ann", &of("H100-80GB"));
    assert_eq!((tree.room(a, "ann", &of("H100-80GB"), 9), tree.room(a, "ann", &of("A100-40GB"), 9)), (1, 9));
}

#[test]
fn user_limit_applies_to_each_user() {
    let settings = vec![QueueSetting::UserLimit(Counted::Gpus, Some(2_000))];
    let mut tree = tree(&[("a", "", settings)], 0);
    let a = tree.number("a");
    tree.take(a, "ann", &gpus(2));
    assert_eq!((tree.room(a, "ann", &gpus(1), 9), tree.room(a, "bob", &gpus(1), 9)), (0, 2));
    let limit = tree.limit(a, "ann", &gpus(1)).map(|limit| limit.to_string());
    assert_eq!(limit.as_deref(), Some("ann uses 2 of at most 2 GPUs in queue a"));
}

#[test]
fn quota_that_is_not_lent_stays_free() {
    let queues = [("a", "", quota(4, None, Some(1))), ("b", "", quota(2, None, None))];
    let mut tree = tree(&queues, 8);
    let (a, b) = (tree.number("a"), tree.number("b"));
    // Queue `a` keeps 3 of the 8 GPUs.
    assert_eq!((tree.room(b, "ann", &gpus(1), 100), tree.room(a, "ann", &gpus(1), 100)), (5, 100));
    assert_eq!(tree.kept(b).values().copied().collect::<Vec<u64>>(), [3_000]);
    assert_eq!(tree.allowed(b, "ann", &gpus(1), 100), 100, "with more machines");
    tree.take(b, "ann", &gpus(5));
    let limit = tree.limit(b, "ann", &gpus(1)).map(|limit| limit.to_string());
    assert_eq!(limit.as_deref(), Some("other queues do not lend their free gpus to queue b"));
    assert_eq!(tree.room(a, "ann", &gpus(1), 3), 3, "its own quota");
}

#[test]
fn quota_protects_against_the_queues_outside_it() {
    let queues = [
        ("lab", "", quota(4, None, None)),
        ("a", "lab", quota(2, None, None)),
        ("b", "lab", quota(2, None, None)),
    ];
    let mut tree = tree(&queues, 0);
    let [a, b, c] = ["a", "b", "c"].map(|name| tree.number(name));
    tree.take(a, "ann", &gpus(3));
    assert!(!tree.protects(a, b, &gpus(1)), "within the lab");
    assert!(tree.protects(a, c, &gpus(1)), "the lab uses less than its quota");
    tree.take(b, "ann", &gpus(2));
    assert!(!tree.protects(a, c, &gpus(1)) && tree.protects(b, c, &gpus(1)));
    assert!(!tree.protects(c, a, &gpus(1)), "without a quota");
    assert!(!tree.protects(b, b, &gpus(1)), "against its own queue");
}

fn nominal(name: &str, number: u64) -> QueueSetting {
    QueueSetting::Nominal(Counted::parse(name).expect("a resource"), Some(number * 1_000))
}

/// One CPU, and this number of GPUs of a model.
fn task(model: &str, number: u64) -> InUse {
    let models = (number > 0).then(|| (model.to_owned(), number * 1_000)).into_iter().collect();
    InUse { cpu_milli: 1_000, models, ..gpus(number) }
}

#[test]
fn quota_protects_exactly_the_tasks_that_fit_in_it() {
    let tasks = [task("", 0), task("H100", 2), task("H100", 3), task("A100", 2)];
    for (settings, covered) in [
        (vec![], [false; 4]),
        (vec![nominal("H100", 2)], [false, true, false, false]),
        (vec![nominal("H100", 2), nominal("A100", 0)], [false, true, false, false]),
        (vec![nominal("H100", 2), nominal("cpus", 8)], [true, true, false, false]),
        (vec![nominal("cpus", 8)], [true, false, false, false]),
        (vec![nominal("gpus", 4), nominal("H100", 2)], [false, true, false, true]),
    ] {
        for (task, is_covered) in tasks.iter().zip(covered) {
            let mut tree = tree(&[("r", "", settings.clone())], 0);
            let (own, other) = (tree.number("r"), tree.number("other"));
            let reclaims = Claim::new(&tree, own, 0, task.clone()).outranks(&tree, other, 100);
            let is_first = tree.guaranteed(own, task) > 0;
            tree.take(own, "ann", task);
            let found = [reclaims, is_first, tree.protects(own, other, task)];
            assert_eq!(found, [is_covered; 3], "{settings:?} {task:?}");
        }
    }
}

#[test]
fn task_that_fits_in_its_quota_is_protected_on_any_model() {
    let mut tree = tree(&[("r", "", vec![nominal("gpus", 4), nominal("H100", 1)])], 0);
    let (queue, other) = (tree.number("r"), tree.number("other"));
    let in_use = task("H100", 2);
    tree.take(queue, "ann", &in_use);
    let claim = Claim::new(&tree, other, 100, gpus(1));
    assert!(!claim.may_take(
        &tree,
        Holder { queue, priority: 0, is_shielded: false, asked: &gpus(2), in_use: &in_use }
    ));
    assert!(
        claim.may_take(
            &tree,
            Holder { queue, priority: 0, is_shielded: false, asked: &in_use, in_use: &in_use }
        )
    );
}

#[test]
fn claim_reaches_as_far_as_its_quotas_have_room() {
    let queues = [
        ("org", "", quota(8, None, None)),
        ("v", "org", quota(4, None, None)),
        ("n", "org", quota(4, None, None)),
        ("x", "org", Vec::new()),
        ("y", "org", Vec::new()),
    ];
    let mut tree = tree(&queues, 0);
    let [org, vision, nlp, first, second, other] =
        ["org", "v", "n", "x", "y", "other"].map(|name| tree.number(name));
    let may_take = |tree: &QueueTree, queue: usize, asked: u64, holder: usize| {
        let held = gpus(1);
        let holder = Holder { queue: holder, priority: 50, is_shielded: false, asked: &held, in_use: &held };
        Claim::new(tree, queue, 50, gpus(asked)).may_take(tree, holder)
    };
    assert!(may_take(&tree, first, 1, other));
    assert!(!may_take(&tree, first, 1, second), "each would preempt the other");

    tree.take(vision, "ann", &gpus(8));
    assert!([vision, org, first].into_iter().all(|holder| may_take(&tree, nlp, 4, holder)));
    assert!(!may_take(&tree, nlp, 4, other), "the quota of org is used");
    assert!(!may_take(&tree, nlp, 5, vision), "more than its own quota");

    tree.give_back(vision, "ann", &gpus(6));
    tree.take(nlp, "ann", &gpus(4));
    assert!(!may_take(&tree, vision, 2, nlp), "it uses only its own quota");
}
