//! Warnings about a new job: requests that this cluster cannot satisfy, or that are probably a
//! typing mistake. The job is accepted anyway, because workers and prices may be added later.

use super::blocker::{broken_constraints, is_accepted};
use super::gang::{needs_fabric, small_domains, unknown_preference};
use super::group_size::exceeds_cluster;
use super::lifetime::outlives_machines;
use super::needed;
use crate::unit::domains::{demands_domains, domain_in_pool};
use crate::workers::feasible::fits_empty;
use crate::workers::spot::{ON_DEMAND, SPOT};
use muster_expr::expr::Expressions;
use muster_model::cost::accounting::account::{LABELS_MAX, bounded};
use muster_model::cost::accounting::price::{PRICE_LABEL, micro_usd_per_hour, price_of};
use muster_model::jobs::container::{ANY_RUNTIME, Runtime};
use muster_model::jobs::directory::SHARES;
use muster_model::jobs::job_spec::{JobSpec, TaskCommon};
use muster_model::jobs::warning::{MissingWorker, SpecWarning};
use muster_model::stored::constraints::always_holds;
use muster_model::values::figures::size;
use muster_model::values::nearest::nearest;
use muster_model::workers::resources::model_matches;
use muster_model::workers::worker::{Device, WorkerSpec, WorkerState};
use muster_state::State;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of warnings, and of different task settings that are checked.
const WARNINGS_MAX: usize = 10;
const COMMONS_MAX: usize = 100;
/// Maximum number of queues in a warning.
const QUEUES_SHOWN: usize = 5;

/// Warnings about a job before its submission, each with the field of the job file that it is
/// about. `sees`: whether the user may see this queue.
#[must_use]
pub fn request_warnings(state: &State, spec: &JobSpec, sees: impl Fn(&str) -> bool) -> Vec<SpecWarning> {
    review(state, spec, sees).warnings
}

/// The workers that the job waits for, by the field of their warning.
#[must_use]
pub fn missing_workers(state: &State, spec: &JobSpec) -> BTreeMap<String, MissingWorker> {
    review(state, spec, |_| true).missing
}

struct RequestReview {
    warnings: Vec<SpecWarning>,
    missing: BTreeMap<String, MissingWorker>,
}

/// A request of a task that no worker meets.
struct UnmetRequest {
    field: &'static str,
    /// The sentence after the name of the task.
    reason: String,
    missing: Option<MissingWorker>,
}

impl UnmetRequest {
    fn new(field: &'static str, reason: String) -> Self {
        Self { field, reason, missing: None }
    }

    fn lacking(self, missing: MissingWorker) -> Self {
        Self { missing: Some(missing), ..self }
    }
}

fn review(state: &State, spec: &JobSpec, sees: impl Fn(&str) -> bool) -> RequestReview {
    let mut missing = BTreeMap::new();
    let warning = |field: &str, message: String| SpecWarning { field: field.to_owned(), message };
    let mut found: Vec<SpecWarning> = Vec::new();
    found.extend(queue(state, &spec.queue, sees).map(|message| warning("queue", message)));
    // Lost workers may return. Empty pools can start workers like their template.
    let templates = state.fleet().pools.values().filter_map(|pool| pool.template.as_deref());
    let workers: Vec<&WorkerSpec> = state.workers().map(|worker| &worker.spec).chain(templates).collect();
    if spec.budget.is_some() && !has_price(state, &workers) {
        let message = format!(
            "the budget has no effect: no worker has a price (label `{PRICE_LABEL}`, or a pool with a price)"
        );
        found.push(warning("budget", message));
    } else {
        found.extend(uncovered(state, spec).map(|message| warning("budget", message)));
    }
    found.extend(long_labels(spec).map(|message| warning("labels", message)));
    for (number, common) in spec.commons.iter().enumerate().take(COMMONS_MAX) {
        let name = || spec.tasks.iter().find(|t| t.common as usize == number).map_or("", |t| &t.name);
        if let Some(reason) = partitions(&workers, common) {
            let name = name();
            found.push(warning(&format!("tasks.{name}.resources.gpus"), format!("task \"{name}\" {reason}")));
        }
        let workers_needed = || gang(state, common);
        let too_long = || {
            outlives_machines(state.fleet(), &workers, common, spec.is_batch())
                .map(|(field, reason)| UnmetRequest::new(field, reason))
        };
        let no_level = || {
            unknown_preference(state, &workers, common).map(|reason| UnmetRequest::new("topology", reason))
        };
        if let Some(unmet) =
            constraint(&workers, common).or_else(workers_needed).or_else(too_long).or_else(no_level)
        {
            let name = name();
            let field = format!("tasks.{name}.{}", unmet.field);
            found.push(warning(&field, format!("task \"{name}\" {}", unmet.reason)));
            missing.extend(unmet.missing.map(|worker| (field, worker)));
        }
    }
    for group in spec.groups.iter().take(WARNINGS_MAX) {
        if let Some(reason) = exceeds_cluster(state, spec, group) {
            let message = format!("group \"{}\" {reason}: it waits until more workers join", group.name);
            found.push(warning(&format!("groups.{}", group.name), message));
        }
    }
    found.truncate(WARNINGS_MAX);
    RequestReview { warnings: found, missing }
}

/// A request by model that partitions of an AMD GPU satisfy, although it does not name their mode.
fn partitions(workers: &[&WorkerSpec], common: &TaskCommon) -> Option<String> {
    let request = common.resources.gpus.as_ref().filter(|request| !request.model.is_empty())?;
    let is_unasked = |device: &&Device| {
        let Some(mode) = device.partition_mode() else { return false };
        let is_named = |model: &String| model_matches(mode, model) && model_matches(model, &device.model);
        is_accepted(request, device) && !request.model.iter().any(is_named)
    };
    let (device, _) = workers
        .iter()
        .filter_map(|worker| Some((worker.devices.iter().find(is_unasked)?, worker)))
        .find(|(_, worker)| fits_empty(&common.resources, worker))?;
    Some(format!(
        "asks for {}, and can get partitions of a GPU ({} with {} each) instead of whole GPUs; ask for {} to \
         accept them, or for more `memory` in `gpus` to exclude them",
        request.model.join(" or "),
        device.model,
        size(device.memory),
        device.model
    ))
}

/// A queue that neither a job, a setting nor a budget uses. It may be a typing mistake, and the budget of the
/// intended queue would not apply.
fn queue(state: &State, name: &str, sees: impl Fn(&str) -> bool) -> Option<String> {
    let budgets = || state.ledger().queue_budgets().map(|(queue, _)| queue);
    let specs = state.queue_settings().specs();
    let namespaces = state.access().namespaces();
    let is_known =
        state.queues().contains_key(name) || specs.contains_key(name) || namespaces.contains_key(name);
    if name == "default" || is_known || budgets().any(|queue| queue == name) {
        return None;
    }
    let jobs = state.queues().keys().map(String::as_str);
    let with_settings = specs.keys().map(String::as_str).filter(|name| !name.is_empty());
    let all = std::iter::once("default").chain(budgets()).chain(jobs).chain(with_settings);
    let all = all.chain(namespaces.keys().map(String::as_str));
    let known: BTreeSet<&str> = all.filter(|queue| sees(queue)).collect();
    let others = match nearest(name, known.iter().copied()) {
        None if known.is_empty() => return Some(format!("queue \"{name}\" is new; this job creates it")),
        Some(near) => format!("did you mean \"{near}\"?"),
        None => {
            let shown: Vec<&str> = known.iter().copied().take(QUEUES_SHOWN).collect();
            let more = if known.len() > QUEUES_SHOWN { ", …" } else { "" };
            format!("existing queues: {}{more}", shown.join(", "))
        }
    };
    Some(format!("queue \"{name}\" is new; this job creates it, without a budget; {others}"))
}

/// The work of a job that its own budget would not count.
fn uncovered(state: &State, spec: &JobSpec) -> Option<String> {
    spec.budget?;
    let mut expressions = Expressions::new();
    let commons = spec.commons.iter().enumerate().take(COMMONS_MAX).filter(|(number, common)| {
        let runs = spec.tasks.iter().any(|task| task.common as usize == *number && !task.is_only_a_gate());
        runs && common.deploy.is_none()
    });
    for (_, common) in commons {
        let workers = state.workers().filter(|it| it.state != WorkerState::Lost).map(|it| &it.spec);
        for worker in workers.filter(|worker| price_of(worker, state.fleet()).is_none()) {
            if fits_empty(&common.resources, worker)
                && broken_constraints(worker, common, &mut expressions).is_empty()
            {
                return Some(format!(
                    "the budget does not cover workers without a price, such as {}",
                    worker.name
                ));
            }
        }
    }
    None
}

/// Labels that cost reports will not have.
fn long_labels(spec: &JobSpec) -> Option<String> {
    let kept = bounded(&spec.labels);
    let lost: Vec<&str> =
        spec.labels.keys().map(String::as_str).filter(|it| !kept.contains_key(*it)).collect();
    (!lost.is_empty())
        .then(|| format!("cost reports keep {LABELS_MAX} bytes of labels, and leave out {}", lost.join(", ")))
}

fn has_price(state: &State, workers: &[&WorkerSpec]) -> bool {
    let fleet = state.fleet();
    fleet.pools.values().any(|pool| pool.micro_usd_per_hour.is_some_and(|price| price > 0))
        || workers.iter().any(|worker| micro_usd_per_hour(worker, fleet) > 0)
}

/// Constraints that no worker satisfies, alone or together, after the field that they come from.
/// Without workers nothing is known.
fn constraint(workers: &[&WorkerSpec], common: &TaskCommon) -> Option<UnmetRequest> {
    if workers.is_empty() || crate::workers::facts::is_unconstrained(&common.constraints) {
        return None;
    }
    let mut expressions = Expressions::new();
    let mut open: Vec<&str> = common.constraints.iter().map(String::as_str).collect();
    for worker in workers {
        let broken = broken_constraints(worker, common, &mut expressions);
        if broken.is_empty() {
            return None;
        }
        open.retain(|text| broken.contains(text));
    }
    if open.is_empty() {
        open = common.constraints.iter().map(String::as_str).collect();
    }
    Some(match open[..] {
        [SPOT] => {
            UnmetRequest::new("spot", "has `spot: require`, and no worker is a spot machine".to_owned())
                .lacking(MissingWorker::Spot)
        }
        [ON_DEMAND] => {
            UnmetRequest::new("spot", "has `spot: avoid`, and all workers are spot machines".to_owned())
        }
        [ANY_RUNTIME] => UnmetRequest::new("container", "waits: no worker can run containers".to_owned()),
        [text] if text.starts_with(SHARES) => UnmetRequest::new(
            "directory",
            format!("waits: no worker shares the directory {}", &text[SHARES.len()..]),
        ),
        [text] => match Runtime::of_constraint(text) {
            Some(runtime) => UnmetRequest::new(
                "container",
                format!("waits: no worker can run containers with {}", runtime.as_str()),
            ),
            None => UnmetRequest::new(
                "constraints",
                format!("waits: no worker satisfies the constraint `{text}`"),
            )
            .lacking(MissingWorker::Satisfying(text.to_owned())),
        },
        _ => UnmetRequest::new(
            "constraints",
            format!("waits: no worker satisfies the constraints {}", listed(&open)),
        )
        .lacking(MissingWorker::SatisfyingAll),
    })
}

/// Constraints for display. Those of the field `spot` are shown as the user has written them.
fn listed(constraints: &[&str]) -> String {
    let shown = constraints.iter().filter(|text| !always_holds(text)).map(|text| match *text {
        SPOT => "`spot: require`".to_owned(),
        ON_DEMAND => "`spot: avoid`".to_owned(),
        ANY_RUNTIME => "`container`".to_owned(),
        text if Runtime::of_constraint(text).is_some() => "`container`".to_owned(),
        text => format!("`{text}`"),
    });
    shown.collect::<Vec<_>>().join(" and ")
}

/// A gang for which the cluster has too few workers. Pools may add workers up to their maximum.
fn gang(state: &State, common: &TaskCommon) -> Option<UnmetRequest> {
    let needed = needed(common);
    if needed <= 1 && common.gang.as_ref().is_none_or(|gang| gang.segment == 0) {
        return None;
    }
    let (all, growth) = count(state, |_| true);
    if all == 0 {
        return None;
    }
    if all + growth < needed {
        let more = match needed - all {
            1 => "1 more joins".to_owned(),
            missing => format!("{missing} more join"),
        };
        let reason = format!(
            "needs {needed} workers at the same time, but this cluster has {all}: the task waits until {more}"
        );
        return Some(UnmetRequest::new("workers", reason));
    }
    let mut expressions = Expressions::new();
    let mut satisfies = |spec: &WorkerSpec| broken_constraints(spec, common, &mut expressions).is_empty();
    let (able, growth) = count(state, &mut satisfies);
    if able + growth < needed {
        let constraints: Vec<&str> = common.constraints.iter().map(String::as_str).collect();
        let constraints = listed(&constraints);
        let reason = format!(
            "needs {needed} workers at the same time; only {able} of {all} workers may run it: {constraints}"
        );
        return Some(UnmetRequest::new("workers", reason).lacking(MissingWorker::MoreSatisfying));
    }
    let (able, growth) = count(state, |spec| fits_empty(&common.resources, spec) && satisfies(spec));
    if able + growth < needed {
        let reason =
            format!("needs {needed} workers at the same time; only {able} of {all} workers are large enough");
        return Some(UnmetRequest::new("workers", reason));
    }
    let gang = common.gang.as_deref().filter(|gang| demands_domains(state.fabric(), gang))?;
    let (_, in_domains) =
        count(state, |spec| !needs_fabric(gang) || domain_in_pool(Some(gang), spec).is_some());
    Some(UnmetRequest::new(
        "workers",
        small_domains(state, common, growth.min(in_domains))?.text(state, gang),
    ))
}

/// The number of workers that `may_run` accepts, and how many more the pools may add.
fn count(state: &State, mut may_run: impl FnMut(&WorkerSpec) -> bool) -> (u64, u64) {
    let workers = || state.workers().filter(|worker| worker.state != WorkerState::Lost);
    let able = workers().filter(|worker| may_run(&worker.spec)).count() as u64;
    let mut growth = 0;
    for (name, pool) in &state.fleet().pools {
        // The machines of a pool without a template are not known.
        if pool.template.as_deref().is_none_or(&mut may_run) {
            let current = workers().filter(|worker| worker.spec.pool == *name).count() as u64;
            growth += u64::from(pool.max).saturating_sub(current);
        }
    }
    (able, growth)
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::access::grants::AccessChange;
    use muster_model::command::Command;
    use muster_model::cost::budget::OnExceed;
    use muster_state::test_state::{TestJob, TestState};

    fn warnings(test: &TestState, job: &TestJob) -> Vec<SpecWarning> {
        request_warnings(&test.state, &job.bytes().decode().expect("a job"), |queue| queue != "secret")
    }

    fn of(test: &TestState, job: &TestJob) -> Vec<String> {
        warnings(test, job).into_iter().map(|warning| warning.message).collect()
    }

    #[test]
    fn warning_names_the_field_of_the_job_file() {
        let test = TestState::with_worker(0);
        let fields = |job: &TestJob| -> Vec<String> {
            warnings(&test, job).into_iter().map(|warning| warning.field).collect()
        };
        let job = || TestJob::new().task(&[]);
        assert_eq!(fields(&job().workers(4, 4)), ["tasks.t0.workers"]);
        assert_eq!(fields(&job().constraint("worker.name == 'w9'")), ["tasks.t0.constraints"]);
        assert_eq!(fields(&job().constraint(SPOT)), ["tasks.t0.spot"]);
        assert_eq!(
            fields(&TestJob::new().queue("new").task(&[]).budget(1, OnExceed::Warn)),
            ["queue", "budget"]
        );
    }

    #[test]
    fn warning_about_a_gang_names_the_number_of_workers() {
        let mut test = TestState::with_worker(0);
        test.register("w2", 1, "a", &[]);
        test.register("w3", 1, "a", &[]);
        let gang = |count| TestJob::new().task(&[]).workers(count, count);
        let few =
            "task \"t0\" needs 4 workers at the same time, but this cluster has 3: the task waits until";
        assert_eq!(of(&test, &gang(4)), [format!("{few} 1 more joins")]);
        assert_eq!(of(&test, &gang(5)), [format!("{} 2 more join", few.replace('4', "5"))]);
        assert_eq!(of(&test, &gang(3)), [""; 0]);
        let small = "task \"t0\" needs 3 workers at the same time; only 2 of 3 workers are large enough";
        assert_eq!(of(&test, &gang(3).gpus(1)), [small]);
        assert_eq!(of(&TestState::new(), &gang(4)), [""; 0]);
        let one = "task \"t0\" needs 2 workers at the same time; only 1 of 3 workers may run it: \
                   `worker.name == 'w1'`";
        assert_eq!(of(&test, &gang(2).constraint("worker.name == 'w1'")), [one]);
        assert_eq!(of(&test, &gang(2).constraint("worker.name != 'w1'")), [""; 0]);
    }

    #[test]
    fn warning_about_a_constraint_that_no_worker_satisfies() {
        let mut test = TestState::with_worker(0);
        test.register("w2", 0, "a", &[]);
        let job = |text: &str| TestJob::new().task(&[]).constraint(text);
        let expected = "task \"t0\" waits: no worker satisfies the constraint `worker.name == 'w9'`";
        assert_eq!(of(&test, &job("worker.name == 'w9'")), [expected]);
        assert_eq!(of(&test, &job("worker.name == 'w2'")), [""; 0]);
        let both =
            job("worker.name == 'w9'").constraint("worker.name == 'w2'").constraint("worker.pool == 'x'");
        let expected = "task \"t0\" waits: no worker satisfies the constraints `worker.name == 'w9'` and \
                        `worker.pool == 'x'`";
        assert_eq!(of(&test, &both), [expected]);
        let together = job("worker.name == 'w1'").constraint("worker.name == 'w2'");
        let expected = expected.replace("w9", "w1").replace("worker.pool == 'x'", "worker.name == 'w2'");
        assert_eq!(of(&test, &together), [expected]);
        let spot = "task \"t0\" has `spot: require`, and no worker is a spot machine";
        assert_eq!(of(&test, &job("worker.spot")), [spot]);
        assert_eq!(of(&test, &job("!worker.spot")), [""; 0]);
        let named = "worker.name == 'w9'";
        for (job, field, worker) in [
            (job(named), "tasks.t0.constraints", MissingWorker::Satisfying(named.to_owned())),
            (both, "tasks.t0.constraints", MissingWorker::SatisfyingAll),
            (job("worker.spot"), "tasks.t0.spot", MissingWorker::Spot),
            (job("worker.name == 'w1'").workers(2, 2), "tasks.t0.workers", MissingWorker::MoreSatisfying),
        ] {
            let missing = missing_workers(&test.state, &job.bytes().decode().expect("a job"));
            assert_eq!(missing, BTreeMap::from([(field.to_owned(), worker)]));
        }
    }

    #[test]
    fn warning_about_a_container_names_the_missing_program() {
        let test = TestState::with_worker(0);
        let job = |text: &str| TestJob::new().task(&[]).constraint(text);
        let expected = "task \"t0\" waits: no worker can run containers";
        assert_eq!(of(&test, &job(ANY_RUNTIME)), [expected]);
        let docker = warnings(&test, &job(Runtime::Docker.constraint()));
        assert_eq!(docker[0].message, format!("{expected} with docker"));
        assert_eq!(docker[0].field, "tasks.t0.container");
    }

    #[test]
    fn warning_about_a_new_queue_names_a_similar_one() {
        let mut test = TestState::new();
        let job = |queue: &str| TestJob::new().queue(queue).task(&[]);
        let new = "queue \"research\" is new; this job creates it, without a budget";
        assert_eq!(of(&test, &job("research")), [format!("{new}; existing queues: default")]);
        test.submit(&job("research"));
        let typo = new.replace("research", "reserch");
        assert_eq!(of(&test, &job("reserch")), [format!("{typo}; did you mean \"research\"?")]);
        assert_eq!((of(&test, &job("research")), of(&test, &job("default"))), (vec![], vec![]));
    }

    #[test]
    fn warning_about_a_new_queue_knows_namespaces_and_names_no_foreign_queue() {
        let mut test = TestState::new();
        for queue in ["nlp", "secret"] {
            let change =
                AccessChange::SetNamespace { queue: queue.to_owned(), namespace: "vision".to_owned() };
            let request = test.request();
            test.apply(Command::ChangeAccess { request, change: Box::new(change) });
        }
        let job = |queue: &str| TestJob::new().queue(queue).task(&[]);
        assert_eq!(of(&test, &job("nlp")), [""; 0]);
        let other = &of(&test, &job("secrets"))[0];
        assert!(other.ends_with("; existing queues: default, nlp"), "{other}");
    }

    #[test]
    fn warning_about_a_budget_without_prices() {
        let test = TestState::with_worker(1);
        let job = TestJob::new().task(&[]).budget(5_000_000, OnExceed::Warn);
        let expected =
            "the budget has no effect: no worker has a price (label `usd_per_hour`, or a pool with a price)";
        assert_eq!(of(&test, &job), [expected]);
    }
}
