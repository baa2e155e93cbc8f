//! Golden samples of queues: their settings, past use and changes.

use super::basic::index_ref;
use muster_golden::every_variant;
use muster_model::command::{Command, Request};
use muster_model::ids::Token;
use muster_model::queues::PastUse;
use muster_model::queues::queue::{Counted, QueueChange, QueueFault, QueueSetting};
use muster_model::queues::queue_order::QueueOrder;
use muster_model::queues::site_limits::Requirement;
use muster_model::time::Tick;
use std::collections::BTreeSet;

pub fn past_use() -> PastUse {
    PastUse { at: Tick(1_301), cpu: 1_302, memory: 1_303, gpu: 1_304 }
}

fn counted() -> Vec<(String, Counted)> {
    every_variant([Counted::Cpus, Counted::Memory, Counted::Gpus, Counted::Model("H100".to_owned())])
}

pub fn settings() -> Vec<(String, QueueSetting)> {
    every_variant([
        QueueSetting::Parent("lab".to_owned()),
        QueueSetting::Weight(1_311),
        QueueSetting::Nominal(Counted::Gpus, Some(1_312)),
        QueueSetting::Borrow(Counted::Gpus, Some(1_313)),
        QueueSetting::Lend(Counted::Gpus, Some(1_314)),
        QueueSetting::Priorities(Some((20, 60))),
        QueueSetting::Lease(Some(1_315)),
        QueueSetting::LeaseMax(Some(1_316)),
        QueueSetting::UserLimit(Counted::Cpus, Some(1_317)),
        QueueSetting::UserJobs(Some(1_318)),
        QueueSetting::Submitters(BTreeSet::from(["ada".to_owned()])),
        QueueSetting::Preemption(Some(true)),
        QueueSetting::MinRun(Some(1_319)),
        QueueSetting::HalfLife(Some(1_320)),
        QueueSetting::Create(Some(false)),
        QueueSetting::Order(Some(QueueOrder::LeastRemaining)),
        QueueSetting::Slice(Some(1_391)),
        QueueSetting::Strict(Some(true)),
        QueueSetting::PreemptionIfSaved,
        QueueSetting::ScaleFirst(Some(1_392)),
        QueueSetting::Time(Some(1_393)),
        QueueSetting::MaxTime(Some(1_394)),
        QueueSetting::Require(Some(Requirement { expression: "true".to_owned(), reads_images: true })),
        QueueSetting::RequireMessage(Some("why".to_owned())),
        QueueSetting::MaxGrace(Some(1_395)),
        QueueSetting::Moves(Some(true)),
        QueueSetting::Growth(Some(false)),
        QueueSetting::Idle(Some(1_396)),
        QueueSetting::PreemptionAuto,
    ])
}

fn changes() -> Vec<(String, QueueChange)> {
    let queue = || "night".to_owned();
    let settings = vec![QueueSetting::Weight(1_321)];
    every_variant([QueueChange::Set { queue: queue(), settings }, QueueChange::Delete { queue: queue() }])
}

pub fn commands() -> Vec<Command> {
    let request = Request { id: "r1".to_owned(), user: "ada".to_owned() };
    let change = Box::new(QueueChange::Delete { queue: "night".to_owned() });
    vec![
        Command::ChangeQueue { request, change },
        Command::Preempt { at: index_ref(), tokens: vec![Token(1_322)] },
    ]
}

fn faults() -> Vec<(String, QueueFault)> {
    let text = str::to_owned;
    let queue = || "night".to_owned();
    every_variant([
        QueueFault::Unknown(queue()),
        QueueFault::Invalid(text("odd")),
        QueueFault::Cycle { path: text("a") },
        QueueFault::TooDeep { limit: 1_331 },
        QueueFault::TooMany { limit: 1_332 },
        QueueFault::HasJobs { queue: queue(), jobs: 1_333 },
        QueueFault::HasChildren { queue: queue(), children: text("a") },
        QueueFault::InUse { queue: queue(), in_use: text("b"), limit: text("c") },
        QueueFault::SmallParent { queue: queue(), sum: text("b"), nominal: text("c") },
        QueueFault::Priority { queue: queue(), priority: 70, low: 20, high: 60 },
        QueueFault::Lease { queue: queue(), lease_ms: 1_334, max_ms: 1_335 },
        QueueFault::Submitter { queue: queue(), user: text("bob") },
        QueueFault::UserJobs { queue: queue(), user: text("bob"), jobs: 1_336, limit: 1_337 },
        QueueFault::TooLarge { queue: queue(), task: text("fit"), asked: text("b"), limit: text("c") },
        QueueFault::NotCreated(queue()),
        QueueFault::HasService { queue: queue(), service: text("web") },
        QueueFault::TooLong { queue: queue(), task: text("fit"), timeout_ms: Some(1_338), max_ms: 1_339 },
        QueueFault::LongGrace {
            queue: queue(),
            task: text("fit"),
            grace_ms: 1_340,
            max_ms: 1_341,
            max_grace_ms: None,
        },
        QueueFault::Rule { queue: queue(), subject: text("b"), why: text("c") },
    ])
}

#[test]
fn queue_encoding_is_stable() {
    let mut golden = super::open("queue");
    golden.variants("counted", &counted());
    golden.variants("setting", &settings());
    golden.variants("change", &changes());
    golden.variants("fault", &faults());
    let grace = QueueFault::LongGrace {
        queue: "night".to_owned(),
        task: "fit".to_owned(),
        grace_ms: 1_342,
        max_ms: 1_343,
        max_grace_ms: Some(1_344),
    };
    golden.value("fault_with_max_grace", &grace);
    golden.value("past_use", &past_use());
    golden.finish();
}
