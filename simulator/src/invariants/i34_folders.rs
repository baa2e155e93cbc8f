//! I34: a task with `checkpoint.dir` never gives up its saved work. It starts without a checkpoint only if it has
//! none that is complete, and from an older one only after a failure without a commit, or for its results. It gets a doubtful one only
//! if none is complete. If its steps go back, the attempt is
//! marked, and the furthest checkpoint stays. I7 leaves the choice of the checkpoint to this file.

use crate::machines::folders::has_dir;
use crate::world::World;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::checkpoint::Checkpoint;
use std::collections::{BTreeMap, BTreeSet};

/// The record that the checks are based on.
#[derive(Debug, Default)]
pub struct Folders {
    /// The indices with an attempt that has failed since their last commit.
    doubted: BTreeSet<IndexRef>,
    /// The indices that have resumed from an older checkpoint.
    fallen_back: BTreeSet<IndexRef>,
    /// The number in the name of each save, by its token and step.
    pub(crate) names: BTreeMap<(Token, u64), u64>,
    /// The number in the name of the checkpoint that each attempt has got.
    resumed: BTreeMap<Token, u64>,
    /// The newest step of each attempt that was committed as doubtful beside a complete one.
    pub(crate) offered: BTreeMap<Token, u64>,
}

impl Folders {
    /// Whether this committed save shows that its attempt has ignored the checkpoint that it got.
    pub(crate) fn goes_back(&self, token: Token, step: u64) -> bool {
        let names = self.names.get(&(token, step)).zip(self.resumed.get(&token));
        self.offered.get(&token) != Some(&step) && names.is_some_and(|(name, before)| name < before)
    }

    fn name(&self, checkpoint: &Checkpoint) -> Option<u64> {
        self.names.get(&(checkpoint.token, checkpoint.step)).copied()
    }
}

/// Returns the checkpoint from which the attempt resumes.
pub(crate) fn on_placed(world: &mut World, m: usize, at: IndexRef, token: Token) -> Option<(u64, Token)> {
    let state = &world.members[m].state;
    let resumed = state.attempt(token).and_then(|attempt| attempt.progress.resumed);
    let mut kept: Vec<Checkpoint> =
        state.checkpoints(at).iter().filter(|it| !it.protection.is_set_aside).cloned().collect();
    let has_complete = kept.iter().any(|it| it.grade.doubt.is_none());
    kept.retain(|it| !has_complete || it.grade.doubt.is_none());
    let from = kept.iter().find(|it| Some(it.step) == resumed);
    let newest = kept.last().map(|it| it.step);
    let is_allowed = from.is_some() || (resumed.is_none() && !has_complete);
    let line: Vec<(u64, Token)> = kept.iter().map(|it| (it.step, it.token)).collect();
    let due = super::i7_resume::due_resume(&line, &kept).map(|(step, _)| step);
    if resumed != due && (!is_allowed || !world.oracle.folders.doubted.contains(&at)) {
        world.violate(format!("I34: token {token} of {at:?} resumes from {resumed:?}, and not from {due:?}"));
    }
    if resumed != newest {
        world.oracle.folders.fallen_back.insert(at);
        world.oracle.seen.insert("OlderFolder".to_owned());
    }
    let folders = &mut world.oracle.folders;
    if let Some(name) = from.and_then(|from| folders.name(from)) {
        folders.resumed.insert(token, name);
    }
    from.map(|from| (from.step, from.token))
}

/// Whether a new checkpoint is only kept besides a complete one, and so is no saved work.
pub(crate) fn is_only_offered(kept: &[Checkpoint], token: Token, step: u64) -> bool {
    let Some(place) = kept.iter().position(|it| (it.token, it.step) == (token, step)) else { return false };
    let is_complete = |it: &Checkpoint| it.grade.doubt.is_none() && !it.protection.is_set_aside;
    kept[place].grade.doubt.is_some() && kept[..place].iter().any(is_complete)
}

pub(crate) fn on_committed(world: &mut World, m: usize, at: IndexRef, token: Token, step: u64) {
    let (folders, state) = (&mut world.oracle.folders, &world.members[m].state);
    if is_only_offered(state.checkpoints(at), token, step) {
        folders.offered.insert(token, step);
        world.oracle.seen.insert("DoubtfulSave".to_owned());
        return;
    }
    folders.doubted.remove(&at);
    let Some(attempt) = state.attempt(token) else { return };
    let Some(&before) = folders.resumed.get(&token) else { return };
    let Some(&name) = folders.names.get(&(token, step)) else { return };
    let kept = state.checkpoints(at);
    // A rank may have found the checkpoint damaged, which removes it.
    if attempt.failed.is_some() || attempt.stop.is_some() {
        return;
    }
    // The furthest one may then be a skipped one, which is only set aside until the steps reach it.
    let has_fallen_back = folders.fallen_back.contains(&at);
    let is_marked = attempt.verdicts.has_started_over();
    let furthest = kept.iter().filter_map(|it| folders.name(it)).max();
    let is_kept = furthest >= Some(before) || has_fallen_back;
    if name < before && !(is_marked && is_kept) {
        world.violate(format!(
            "I34: token {token} of {at:?} went back from {before} to {name}; marked: {is_marked}, kept: {furthest:?}"
        ));
    } else if is_marked && name == step {
        world
            .violate(format!("I34: token {token} of {at:?} continues at {name}, but counts as started over"));
    } else if is_marked {
        world.oracle.seen.insert("StartedOver".to_owned());
    }
}

/// Returns whether the end may be one of the failures that use no retry, because another checkpoint is left.
pub(crate) fn on_ended(world: &mut World, at: IndexRef, token: Token, cause: &Cause) -> bool {
    let has_resumed = world.oracle.saves.from.get(&token).is_some_and(Option::is_some);
    let is_doubt = matches!(cause, Cause::Exit(1..) | Cause::Signal(_))
        && has_resumed
        && !world.oracle.saves.by_token.contains_key(&token)
        && has_dir(world, at);
    if is_doubt {
        world.oracle.folders.doubted.insert(at);
    }
    is_doubt
}
