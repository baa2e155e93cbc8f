//! I7: an attempt begins from the newest committed checkpoint, and steps never decrease, neither between commits
//! nor between attempts. The newest committed checkpoints are kept, and all of them are in the store, as are the
//! results that an attempt gets. An older checkpoint is used only if the store has lost the newer one, or if it is
//! the save before the newest and only it has its results; and none if a rerun has changed the inputs. This file
//! keeps its own record from events, and reads from the state only which checkpoints lack results.

use super::i34_folders;
use crate::machines::folders::has_dir;
use crate::store::There;
use crate::world::World;
use muster_agent::StartOrder;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::{Cause, Outcome};
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::jobs::job_spec::CheckpointSpec;
use muster_model::training::results::RankResults;
use muster_model::training::setback::in_line;
use std::collections::BTreeMap;

/// No attempt resumes from a milestone. [`at_the_end`] checks that their files stay.
fn names(kept: &[Checkpoint]) -> Vec<(u64, Token)> {
    kept.iter().filter(|c| !c.protection.is_milestone).map(|c| (c.step, c.token)).collect()
}

/// The one of `all` usable checkpoints from which an attempt has to resume.
pub(super) fn due_resume(all: &[(u64, Token)], kept: &[Checkpoint]) -> Option<(u64, Token)> {
    let lacks_results = |name: &(u64, Token)| {
        in_line(kept).iter().find(|it| (it.step, it.token) == *name).map(Checkpoint::lacks_results)
    };
    match all {
        [.., before, newest]
            if lacks_results(newest) == Some(true) && lacks_results(before) == Some(false) =>
        {
            Some(*before)
        }
        _ => all.last().copied(),
    }
}

pub(crate) fn on_placed(world: &mut World, m: usize, at: IndexRef, token: Token) {
    if has_dir(world, at) {
        let from = i34_folders::on_placed(world, m, at, token);
        world.oracle.saves.from.insert(token, from);
        return;
    }
    let all = world.oracle.saves.all.get(&at).map_or(&[][..], Vec::as_slice);
    let newest = due_resume(all, world.members[m].state.checkpoints(at));
    if newest != all.last().copied() {
        world.oracle.seen.insert("SaveBeforeResults".to_owned());
    }
    world.oracle.saves.from.insert(token, newest);
    let resumed = world.members[m].state.attempt(token).and_then(|attempt| attempt.progress.resumed);
    if resumed != newest.map(|(step, _)| step) {
        let what = format!(
            "I7: token {token} of {at:?} resumes from {resumed:?}; the newest checkpoint is {newest:?}"
        );
        world.violate(what);
    }
}

pub(crate) fn on_committed(world: &mut World, m: usize, at: IndexRef, token: Token, step: u64) {
    if has_dir(world, at) {
        world.oracle.saves.all.insert(at, names(world.members[m].state.checkpoints(at)));
        if !i34_folders::is_only_offered(world.members[m].state.checkpoints(at), token, step) {
            world.oracle.saves.by_token.insert(token, step);
        }
        return i34_folders::on_committed(world, m, at, token, step);
    }
    // Another rank of the gang may have ended because it could not use the checkpoint from which
    // this attempt began.
    forget_unusable(world, m, at, token);
    let from = world.oracle.saves.from.get(&token).copied().flatten();
    let all = world.oracle.saves.all.entry(at).or_default();
    // The first commit after a fallback takes the skipped checkpoint out of the line.
    all.pop_if(|(last, saver)| *saver != token && from.is_some_and(|(resumed, _)| resumed < *last));
    let newest = all.last().copied();
    all.push((step, token));
    let all = all.clone();
    world.oracle.saves.by_token.insert(token, step);
    if newest.is_some_and(|(before, _)| before >= step) {
        world.violate(format!("I7: step {step} of {at:?} is committed by token {token} after {newest:?}"));
    }
    if world.oracle.reference.is_outdated(at) {
        // The same entry may have ended the attempt, whose checkpoints are of no use.
        return;
    }
    let Some(spec) = world.oracle.reference.spec(at.job) else { return };
    let spec = spec.common(&spec.tasks[at.task.0 as usize]).checkpoint.as_deref();
    let keep = spec.map_or(CheckpointSpec::default().keep, |spec| spec.keep) as usize;
    let line = in_line(world.members[m].state.checkpoints(at));
    let keep = if line.last().is_some_and(Checkpoint::lacks_results) { keep.max(2) } else { keep };
    let kept = names(line);
    // I33 checks the older ones that local checkpoints pin.
    let kept = if world.saves_locally() { kept[kept.len().saturating_sub(keep)..].to_vec() } else { kept };
    // If one entry commits several checkpoints, the last commit checks what is kept.
    if kept.last().is_none_or(|last| last.0 <= step) && kept != all[all.len().saturating_sub(keep)..] {
        let what =
            format!("I7: {at:?} keeps the checkpoints {kept:?}; expected are the last {keep} of {all:?}");
        world.violate(what);
    }
}

/// An attempt ended. The checkpoints of one whose inputs a rerun has changed are of no use.
pub(crate) fn on_ended(world: &mut World, m: usize, at: IndexRef, token: Token) {
    forget_unusable(world, m, at, token);
    if world.oracle.reference.is_outdated(at) {
        world.oracle.saves.all.remove(&at);
    }
}

/// Removes the checkpoint from which the attempt began, if the attempt found it unusable and the
/// state no longer keeps it.
fn forget_unusable(world: &mut World, m: usize, at: IndexRef, token: Token) {
    let Some(Some(from)) = world.oracle.saves.from.get(&token).copied() else { return };
    let ends = world.oracle.outcomes.get(&token).into_iter().flat_map(BTreeMap::values);
    let bad = |end: &Outcome| matches!(end, Outcome::BadCheckpoint { step, .. } if *step == from.0);
    let found = ends.into_iter().any(bad);
    let kept = names(world.members[m].state.checkpoints(at));
    if let Some(all) = world.oracle.saves.all.get_mut(&at)
        && found
        && all.contains(&from)
        && all.last().is_some_and(|(_, saver)| *saver != token)
        && !kept.contains(&from)
    {
        // Checkpoints older than all kept ones are deleted for good.
        all.retain(|saved| kept.contains(saved));
    }
}

/// Exit code 85 is no failure if the attempt has committed a checkpoint. Otherwise it is one.
pub(crate) fn on_exit(world: &mut World, at: IndexRef, token: Token, cause: &Cause) {
    let saved = world.oracle.saves.by_token.contains_key(&token);
    if (*cause == Cause::Saved && !saved) || (*cause == Cause::Exit(85) && saved) {
        let charged = cause.is_charged();
        world.violate(format!(
            "I11: token {token} of {at:?} exits with 85, has saved: {saved}, is charged: {charged}"
        ));
    }
}

/// A worker is about to start an ordered attempt.
pub(crate) fn on_order(world: &mut World, w: usize, order: &StartOrder) {
    let (at, token) = (order.at, order.token);
    let resume = order.launch.resume.as_ref();
    let ordered = resume.map(|r| (r.step, r.token));
    let Some(from) = world.oracle.saves.from.get(&token).copied() else { return };
    if ordered != from {
        world.violate(format!(
            "I7: w{w} was ordered to resume token {token} of {at:?} from {ordered:?}; the newest checkpoint \
             was {from:?}"
        ));
    }
    if let Some(resume) = resume {
        world.oracle.seen.insert("Resumed".to_owned());
        let place = (resume.token, resume.step, resume.rank);
        let there = world.store.shelves.get(&at).map_or(There::Torn, |shelf| shelf.there(place));
        // An attempt that is already over begins in vain: others have made progress, and its
        // checkpoint may have been deleted.
        if there == There::Torn && !resume.part.copies.is_pending && world.oracle.live.contains_key(&token) {
            world.violate(format!("I7: token {token} of {at:?} resumes from {place:?}, which is incomplete"));
        }
    }
    for of_rank in &order.launch.results {
        let Some(RankResults::Stored(stored)) = of_rank.results else { continue };
        world.oracle.seen.insert("ResumedWithResults".to_owned());
        let results = (of_rank.rank, stored.id);
        let is_there = world.store.shelves.get(&at).is_some_and(|shelf| shelf.results.contains(&results));
        if !is_there && world.oracle.live.contains_key(&token) {
            world.violate(format!(
                "I7: token {token} of {at:?} gets the results {results:?}, which are not stored"
            ));
        }
    }
}

/// At the end all kept checkpoints are usable, except those that decayed.
pub(crate) fn at_the_end(world: &mut World) {
    let state = &world.members[world.most_applied()].state;
    let mut wrong = Vec::new();
    for job in state.jobs().map(|job| job.id) {
        let of_job = world.oracle.saves.all.iter().filter(|(at, _)| at.job == job);
        for (at, all) in of_job.filter(|(_, all)| !all.is_empty()) {
            let kept = state.checkpoints(*at);
            if kept.last().map(|c| (c.step, c.token)) != all.last().copied() {
                wrong.push(format!(
                    "I7: {at:?} keeps the checkpoints {:?} at the end, out of {all:?}",
                    names(kept)
                ));
            }
            let shelf = world.store.shelves.get(at);
            for checkpoint in kept.iter().filter(|kept| kept.is_stored()) {
                let ranks = 0..checkpoint.parts.len() as u32;
                let mut places = ranks.map(|rank| (checkpoint.token, checkpoint.step, rank));
                let torn = places.find(|p| shelf.is_none_or(|shelf| shelf.there(*p) == There::Torn));
                wrong.extend(torn.map(|place| format!("I7: {place:?} of {at:?} is kept, but incomplete")));
            }
        }
    }
    wrong.into_iter().for_each(|what| world.violate(what));
}
