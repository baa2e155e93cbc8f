//! The names that a batch job can use as a partition: pools, values of the label `partition`, and queues. Out of
//! scope: which of its partitions a job gets, which `batch` decides.

use crate::batch::{is_queue, machines};
use crate::workers::feasible::Shortfall;
use muster_model::access::grants::Role;
use muster_model::jobs::batch::Batch;
use muster_model::jobs::directory::{PARTITION_LABEL, listed_names};
use muster_model::values::nearest::nearest;
use muster_state::State;
use std::collections::BTreeSet;

/// The pool and the queue that every cluster has.
const DEFAULT: &str = "default";

/// Checks the partitions of a batch job that `user` submits to `queue`. A cluster that has only the default ones
/// accepts all names, so that scripts of another site run as they are.
///
/// # Errors
/// A name is unknown, also in a list. The job could otherwise run on workers that it must not use.
pub fn check_partitions(state: &State, batch: &Batch, queue: &str, user: &str) -> Result<(), Shortfall> {
    if batch.partition.is_none() && batch.components.is_empty() {
        return Ok(());
    }
    let lists = batch.partition.iter().chain(batch.components.iter().filter_map(|it| it.partition.as_ref()));
    let mut asked =
        lists.flat_map(|names| names.split(',')).filter(|name| !["", DEFAULT, queue].contains(name));
    let of_workers = of_workers(state);
    let queues = queues(state);
    let access = state.access();
    let grants = state.access().grants_of(user);
    let may_use =
        |queue: &str| grants.is_empty() || Role::highest(&grants, access.namespace_of(queue)).is_some();
    // A job is not put into another team's queue that has only a namespace.
    let is_selected = |name: &str| queues.contains(name) && (is_queue(state, name) || may_use(name));
    let is_known = |name: &str| of_workers.contains(name) || is_selected(name);
    let Some(unknown) = asked.find(|name| !is_known(name)) else { return Ok(()) };
    if of_workers.iter().chain(&queues).all(|name| *name == DEFAULT) {
        return Ok(());
    }
    // The roles of a user without grants are not known here, so the hint names no queue of a team.
    let is_shown = |queue: &str| {
        if grants.is_empty() { !access.namespaces().contains_key(queue) } else { may_use(queue) }
    };
    let own = queues.iter().filter(|queue| is_shown(queue));
    let hint = match nearest(unknown, of_workers.iter().chain(own).copied()) {
        Some(near) => format!("did you mean \"{near}\"?"),
        None => format!(
            "name one that `sinfo` or `muster queue list` shows, or give its workers `--label partition={unknown}`"
        ),
    };
    Err(Shortfall { message: format!("invalid partition specified: {unknown}"), hint })
}

fn of_workers(state: &State) -> BTreeSet<&str> {
    let mut names: BTreeSet<&str> = state.fleet().pools.keys().map(String::as_str).collect();
    for machine in machines(state) {
        names.insert(&machine.pool);
        names.extend(machine.labels.get(PARTITION_LABEL).into_iter().flat_map(|value| listed_names(value)));
    }
    names.remove("");
    names
}

/// Those with settings or a namespace. The settings of the whole cluster have no name.
fn queues(state: &State) -> BTreeSet<&str> {
    let all = state.queue_settings().specs().keys().chain(state.access().namespaces().keys());
    all.map(String::as_str).filter(|name| !name.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::command::Command;
    use muster_model::training::components::Component;
    use muster_model::workers::worker::{Incarnation, WorkerSpec};
    use muster_state::test_state::{TestState, worker_spec};

    fn refusal(test: &TestState, batch: &Batch) -> Option<String> {
        let error = check_partitions(&test.state, batch, DEFAULT, "admin").err()?;
        Some(format!("{}; {}", error.message, error.hint))
    }

    fn join(test: &mut TestState, spec: WorkerSpec) {
        let incarnation = Incarnation("a".to_owned());
        test.apply(Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
    }

    fn batch(names: &str) -> Batch {
        Batch { partition: Some(names.to_owned()), ..Batch::default() }
    }

    #[test]
    fn partition_that_is_unknown_is_refused_once_the_cluster_has_its_own() {
        let mut test = TestState::new();
        join(&mut test, WorkerSpec { pool: DEFAULT.to_owned(), ..worker_spec("w1", 2, 0) });
        assert_eq!(refusal(&test, &batch("secrue")), None);

        let mut worker = WorkerSpec { pool: "gpu".to_owned(), ..worker_spec("w2", 2, 0) };
        worker.labels.insert(PARTITION_LABEL.to_owned(), "secure+long".to_owned());
        join(&mut test, worker);
        for names in ["gpu", "long,secure", DEFAULT] {
            assert_eq!(refusal(&test, &batch(names)), None, "{names}");
        }
        let components = vec![Component { partition: Some("secrue".to_owned()), ..Component::default() }];
        for batch in [batch("secrue"), batch("gpu,secrue"), Batch { components, ..batch("gpu") }] {
            let expected = "invalid partition specified: secrue; did you mean \"secure\"?";
            assert_eq!(refusal(&test, &batch).as_deref(), Some(expected));
        }
    }
}
