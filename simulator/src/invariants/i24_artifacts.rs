//! I24: no live artifact is deleted, and a stale attempt never publishes. A version is live while it has an
//! alias, or while an unfinished job reads it. Each success of a task that publishes adds one version, with
//! the output of that attempt, and never takes an alias from a newer job.

use crate::invariants::records::VersionId;
use crate::world::World;
use muster_model::artifacts::artifact_name::{Selector, publication};
use muster_model::artifacts::catalog::{CatalogChange, CollectionId, Version};
use muster_model::command::Command;
use muster_model::event::Event;
use muster_model::ids::{IndexRef, JobId, Token};
use muster_model::jobs::attempt::Cause;
use muster_state::{Applied, State};
use std::collections::BTreeSet;

pub(crate) fn on_applied(world: &mut World, m: usize, command: &Command, applied: &Applied) {
    if !world.options.publishing {
        return;
    }
    let mut wrong = deletions(world, m, command, applied);
    wrong.extend(publications(world, m, command, applied));
    wrong.extend(crate::users::waiting_inputs::check(world, m));
    let catalog = world.members[m].state.catalog();
    let known = &mut world.oracle.published;
    known.versions = catalog.versions().keys().cloned().collect();
    known.aliases.clear();
    known.producers.clear();
    for id in catalog.collections().keys() {
        for (alias, number) in catalog.aliases_of(id) {
            known.aliases.insert((id.clone(), alias.to_owned()));
            let origin =
                catalog.versions().get(&(id.clone(), number)).and_then(|found| found.origin.as_ref());
            known.producers.extend(origin.map(|origin| ((id.clone(), alias.to_owned()), origin.job)));
            if !known.versions.contains(&(id.clone(), number)) {
                wrong.push(format!("I24: {}@{number} was deleted with its alias {alias}", id.name));
            }
        }
    }
    for what in wrong {
        world.violate(what);
    }
}

fn deletions(world: &mut World, m: usize, command: &Command, applied: &Applied) -> Vec<String> {
    let state = &world.members[m].state;
    let (catalog, known) = (state.catalog(), &mut world.oracle.published);
    let mut wrong = Vec::new();
    for event in &applied.events {
        let Event::JobSubmitted { job } = event else { continue };
        let commons = state.job(*job).into_iter().flat_map(|job| &job.spec.commons);
        for artifacts in commons.filter_map(|common| common.artifacts.as_deref()) {
            for (name, number) in artifacts.inputs.iter().filter_map(|input| input.version()) {
                let id = (CollectionId::new(&artifacts.namespace, &name), number);
                if !known.versions.contains(&id) {
                    wrong.push(format!("I24: job {job} is accepted with {name}@{number}, which was deleted"));
                }
                known.readers.entry(id).or_default().push(*job);
            }
        }
    }
    for id in known.versions.iter().filter(|id| !catalog.versions().contains_key(*id)) {
        world.oracle.seen.insert("VersionDeleted".to_owned());
        let is_live = |job: &&JobId| state.job(**job).is_some_and(|job| job.ended.is_none());
        if let Some(job) = known.readers.get(id).into_iter().flatten().find(is_live) {
            wrong.push(format!("I24: {}@{} was deleted, although job {job} reads it", id.0.name, id.1));
        }
    }
    for (id, alias) in &known.aliases {
        let is_removed = matches!(command, Command::ChangeCatalog { collection, change, .. }
            if collection == id
                && (**change == CatalogChange::DeleteAll
                    || **change == CatalogChange::RemoveAlias { alias: alias.clone() }));
        if !is_removed && catalog.aliases_of(id).all(|(other, _)| other != alias.as_str()) {
            wrong.push(format!("I24: {}@{alias} is gone, although no user has removed it", id.name));
        }
    }
    wrong
}

/// Whether the alias that an index publishes has a result of a newer job.
fn is_superseded(state: &State, at: IndexRef) -> bool {
    let Some(wanted) = state.job(at.job).and_then(|job| job.common(at.task).artifacts.clone()) else {
        return false;
    };
    wanted.outputs.iter().filter_map(|output| output.name(at.index)).any(|name| {
        let Ok((collection, Some(alias))) = publication(name) else { return false };
        let id = CollectionId::new(&wanted.namespace, collection);
        state.catalog().select(&id, &Selector::Alias(alias.to_owned())).is_ok_and(|(_, version)| {
            version.origin.iter().chain(&version.repeats).any(|origin| origin.job > at.job)
        })
    })
}

fn publications(world: &World, m: usize, command: &Command, applied: &Applied) -> Vec<String> {
    let (state, oracle) = (&world.members[m].state, &world.oracle);
    let publishes = |at: &IndexRef| {
        let artifacts = state.job(at.job).and_then(|job| job.common(at.task).artifacts.clone());
        artifacts.is_some_and(|artifacts| !artifacts.outputs.is_empty())
    };
    let mut successes: BTreeSet<Token> = BTreeSet::new();
    let mut announced: BTreeSet<VersionId> = BTreeSet::new();
    let (mut wrong, mut required) = (Vec::new(), 0);
    for event in &applied.events {
        match event {
            Event::AttemptEnded { at, token, cause: Cause::Exit(0), .. } if publishes(at) => {
                successes.insert(*token);
                required += usize::from(state.rules().names_are_stable() || !is_superseded(state, *at));
            }
            Event::ArtifactPublished { namespace, collection, version, alias, job } => {
                let id = CollectionId::new(namespace, collection);
                if let (Some(alias), Some(job)) = (alias, job)
                    && let Some(before) = oracle.published.producers.get(&(id.clone(), alias.clone()))
                    && before > job
                {
                    wrong.push(format!("I24: job {job} has taken {collection}@{alias} from job {before}"));
                }
                announced.insert((id, *version));
            }
            _ => {}
        }
    }
    // The size of an artifact is the token of the attempt that stored it.
    let is_current = |version: &Version| match version.origin.as_ref().map(|origin| origin.attempt) {
        Some(Some((_, token))) => successes.contains(&token) && version.size == token.0,
        Some(None) => matches!(command, Command::Cache(_)),
        None => matches!(command, Command::ChangeCatalog { .. }),
    };
    let new = state.catalog().versions().iter().filter(|(id, _)| !oracle.published.versions.contains(*id));
    for (id, version) in new {
        if !is_current(version) {
            wrong.push(format!("I24: {id:?} has the output of token {}, not of {successes:?}", version.size));
        } else if !announced.contains(id) {
            wrong.push(format!("I24: {id:?} is new, and has no event"));
        }
    }
    let is_repeated = announced.iter().any(|id| oracle.published.versions.contains(id));
    let is_complete = (required..=successes.len()).contains(&announced.len());
    if is_repeated || (matches!(command, Command::Reports { .. }) && !is_complete) {
        wrong.push(format!("I24: the successes of {successes:?} have published {announced:?}"));
    }
    wrong
}
