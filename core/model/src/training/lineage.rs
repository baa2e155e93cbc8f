//! Which of the kept checkpoints of an index an attempt can resume from, and which stay besides `keep`.
//! Out of scope: the rotation of the others, and what protects them from it.
//!
//! ```text
//! kept:  set aside ...  |  complete ...  |  doubtful, and newer than all complete ones ...
//!        (--from-step)     (resumed)        (--from-step; resumed only if none is complete)
//! ```

use super::checkpoint_name::SavePick;
use super::protection::Protection;
use super::setback::in_line;
use crate::ids::Token;
use crate::jobs::checkpoint::Checkpoint;
use crate::sort::Order;
use std::cmp::Reverse;

/// Number of doubtful checkpoints that stay behind the newest complete one, and among the skipped ones.
pub const DOUBTFUL_MAX: usize = 2;
/// Number of complete checkpoints that stay after a resume has skipped them.
pub const SKIPPED_MAX: usize = 3;

/// How much a checkpoint is worth to a resume, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Quality {
    OnlyLogs,
    Doubtful,
    Complete,
}

impl Checkpoint {
    #[must_use]
    pub fn quality(&self) -> Quality {
        match self.grade.doubt {
            None => Quality::Complete,
            Some(_) if self.grade.has_only_logs() => Quality::OnlyLogs,
            Some(_) => Quality::Doubtful,
        }
    }

    /// Whether it is complete and has no doubtful file. The rotation keeps the newest such one.
    #[must_use]
    pub fn is_exact(&self) -> bool {
        self.quality() == Quality::Complete && self.grade.doubtful_files.is_empty()
    }
}

/// The best quality among the checkpoints that are not set aside.
#[must_use]
pub fn best_quality(kept: &[Checkpoint]) -> Option<Quality> {
    in_line(kept).iter().map(Checkpoint::quality).max()
}

/// The checkpoints that an attempt can get, oldest first: those of the best quality.
pub fn candidates(kept: &[Checkpoint]) -> impl DoubleEndedIterator<Item = &Checkpoint> + Clone {
    let best = best_quality(kept);
    in_line(kept).iter().filter(move |it| Some(it.quality()) == best)
}

/// The checkpoints that count as saved work, oldest first.
pub fn saves(kept: &[Checkpoint]) -> impl DoubleEndedIterator<Item = &Checkpoint> + Clone {
    candidates(kept).filter(|it| it.quality() > Quality::OnlyLogs)
}

/// The newest checkpoint that counts as saved work.
#[must_use]
pub fn newest_save(kept: &[Checkpoint]) -> Option<&Checkpoint> {
    saves(kept).next_back()
}

/// The newest checkpoint without a doubt. A voluntary stop relies only on such a one.
#[must_use]
pub fn newest_complete(kept: &[Checkpoint]) -> Option<&Checkpoint> {
    newest_save(kept).filter(|it| it.quality() == Quality::Complete)
}

/// The checkpoint of a step. A later run can reach the step of one that it has skipped; then the better one counts,
/// or else the later one. Names that users give follow [`named`].
#[must_use]
pub fn at_step(kept: &[Checkpoint], step: u64) -> Option<&Checkpoint> {
    kept.iter().filter(|it| it.step == step).max_by_key(|it| it.quality())
}

/// The checkpoint that a name means. One that a user has pinned keeps its name, and next one that a stored job
/// holds. Otherwise it is as with [`at_step`].
#[must_use]
pub fn named(kept: &[Checkpoint], step: u64, pick: Option<SavePick>) -> Option<&Checkpoint> {
    let is_meant = |it: &&Checkpoint| pick.is_none_or(|pick| pick.allows(it.attempt, it.id().revision));
    let all = kept.iter().filter(|it| it.step == step).filter(is_meant);
    let pinned = all.clone().filter(|it| it.protection.is_pinned && !it.protection.is_pin_of_restore);
    let first_pin = pinned.min_by_key(|it| (!it.protection.is_first_pin, it.attempt, it.id().revision));
    let held = all.clone().rfind(|it| !it.stored_jobs.is_empty());
    first_pin.or(held).or_else(|| all.max_by_key(|it| it.quality()))
}

/// The shortest pick that selects one of the `kept` checkpoints.
#[must_use]
pub fn pick_of(kept: &[Checkpoint], one: &Checkpoint) -> SavePick {
    let of_attempt = SavePick { attempt: one.attempt, revision: None };
    if named(kept, one.step, Some(of_attempt)) == Some(one) {
        return of_attempt;
    }
    SavePick { revision: Some(one.id().revision), ..of_attempt }
}

/// The pick of one of the `kept` checkpoints, if another one has its step too.
#[must_use]
pub fn needed_pick(kept: &[Checkpoint], one: &Checkpoint) -> Option<SavePick> {
    kept.iter().filter(|it| it.step == one.step).nth(1).map(|_| pick_of(kept, one))
}

/// Sets aside what the attempt with this token has skipped when it resumed from the step `resumed`.
pub fn set_skipped_aside(kept: &mut [Checkpoint], token: Token, resumed: Option<u64>) {
    for checkpoint in kept.iter_mut() {
        let is_skipped = checkpoint.saver() != token && Some(checkpoint.step) > resumed;
        if is_skipped || checkpoint.protection.is_set_aside {
            checkpoint.protection.set_aside();
        }
    }
    kept.order_by_key(|checkpoint| !checkpoint.protection.is_set_aside);
}

/// Keeps the files of a checkpoint for its pin and for the jobs that read it, before a revision replaces them.
pub fn release_for_revision(kept: &mut Vec<Checkpoint>, token: Token, step: u64) {
    let Some(old) = kept.iter_mut().rfind(|it| (it.token, it.step) == (token, step)) else { return };
    if !old.holds_its_job() && old.readers.is_empty() {
        return;
    }
    let mut named = old.clone();
    old.readers.clear();
    old.stored_jobs.clear();
    named.protection = Protection {
        is_retired: true,
        is_pinned: std::mem::take(&mut old.protection.is_pinned),
        is_first_pin: std::mem::take(&mut old.protection.is_first_pin),
        is_pin_of_restore: std::mem::take(&mut old.protection.is_pin_of_restore),
        ..Protection::default()
    };
    if named.holds_its_job() {
        named.protection.mark = old.protection.mark;
    }
    named.protection.set_aside();
    kept.insert(0, named);
}

/// Whether a `new` checkpoint makes an `old` one needless. It replaces one of its step that is no better, and one
/// that has only logs. Worse ones that are neither set aside nor protected are no longer needed.
#[must_use]
pub fn supersedes(new: &Checkpoint, old: &Checkpoint) -> bool {
    let is_replaced = old.step == new.step && old.quality() <= new.quality();
    let is_worse = old.quality() < new.quality() && !old.is_protected();
    is_replaced || is_worse || old.quality() == Quality::OnlyLogs
}

/// For each kept checkpoint: whether it stays besides `keep`, or `None` if the rotation decides.
#[must_use]
pub fn stay_besides(kept: &[Checkpoint], keep: usize) -> Vec<Option<bool>> {
    let best = best_quality(kept);
    // The newest one that the rotation no longer needs.
    let rotated = candidates(kept).rev().nth(keep);
    let stays = |(place, checkpoint): (usize, &Checkpoint)| {
        if checkpoint.protection.is_milestone || checkpoint.protection.is_retired {
            Some(checkpoint.is_named() || checkpoint.protection.is_milestone)
        } else if checkpoint.protection.is_skipped {
            Some(checkpoint.is_named() || skipped_stays(kept, place, rotated))
        } else if checkpoint.protection.is_set_aside || Some(checkpoint.quality()) == best {
            None
        } else {
            Some(checkpoint.is_protected() || doubtful_stays(checkpoint, &kept[place + 1..]))
        }
    };
    kept.iter().enumerate().map(stays).collect()
}

/// A doubtful checkpoint stays until a better one follows, or too many that are as doubtful.
fn doubtful_stays(checkpoint: &Checkpoint, later: &[Checkpoint]) -> bool {
    let quality = checkpoint.quality();
    later.iter().all(|it| it.quality() <= quality)
        && later.iter().filter(|it| it.quality() == quality).count() < DOUBTFUL_MAX
}

/// The furthest skipped checkpoints stay until the run has passed them so far that they would be `rotated` away.
fn skipped_stays(kept: &[Checkpoint], place: usize, rotated: Option<&Checkpoint>) -> bool {
    let own = &kept[place];
    let is_passed = rotated.is_some_and(|it| {
        it.quality() >= own.quality() && it.step > own.step && it.worked_ms >= own.worked_ms
    });
    let mut alike: Vec<usize> = (0..kept.len())
        .filter(|other| kept[*other].protection.was_passed_over() && kept[*other].quality() == own.quality())
        .collect();
    alike.order_by_key(|other| Reverse((kept[*other].worked_ms, *other)));
    let most = if own.quality() == Quality::Complete { SKIPPED_MAX } else { DOUBTFUL_MAX };
    !is_passed && (own.protection.is_furthest || alike.iter().take(most).any(|other| *other == place))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::automation::definition::DefinitionId;
    use crate::ids::JobId;
    use crate::training::grade::{Doubt, DoubtKind};

    fn save(step: u64, doubt: Option<DoubtKind>) -> Checkpoint {
        let mut one = Checkpoint { step, ..Checkpoint::default() };
        one.grade.doubt = doubt.map(|kind| Doubt { kind, file: String::new() });
        one
    }

    fn hold(checkpoint: &mut Checkpoint) {
        checkpoint.stored_jobs = vec![DefinitionId { namespace: "n".into(), name: "a".into() }];
    }

    #[test]
    fn checkpoint_supersedes_its_step_worse_ones_and_logs() {
        let (torn, logs) = (Some(DoubtKind::Torn), Some(DoubtKind::NoSave));
        let mut protected = save(1, torn);
        protected.protection.is_held = true;
        for (new, old, expected) in [
            (save(2, None), save(1, None), false),
            (save(2, None), save(2, None), true),
            (save(2, torn), save(2, None), false),
            (save(2, torn), save(1, torn), false),
            (save(2, None), save(1, torn), true),
            (save(2, None), protected, false),
            (save(2, logs), save(1, logs), true),
        ] {
            assert_eq!(supersedes(&new, &old), expected, "{new:?} {old:?}");
        }
    }

    #[test]
    fn checkpoint_name_goes_to_a_pin_of_a_user_and_then_to_a_stored_job() {
        let mut kept = [1, 2, 3, 4].map(|attempt| Checkpoint { attempt, ..save(5, None) });
        let meant = |kept: &[Checkpoint]| named(kept, 5, None).map(|it| it.attempt);
        kept[0].protection.is_pinned = true;
        kept[0].protection.is_pin_of_restore = true;
        assert_eq!(meant(&kept), Some(4));
        hold(&mut kept[2]);
        assert_eq!(meant(&kept), Some(3));
        kept[1].protection.is_pinned = true;
        assert_eq!(meant(&kept), Some(2));
    }

    #[test]
    fn checkpoint_revision_leaves_the_old_files_to_each_name() {
        let names: [fn(&mut Checkpoint); 3] =
            [hold, |it| it.protection.is_pinned = true, |it| it.readers = vec![JobId(2)]];
        for name in names {
            let mut kept = vec![save(5, None)];
            release_for_revision(&mut kept, Token::default(), 5);
            name(&mut kept[0]);
            release_for_revision(&mut kept, Token::default(), 5);
            let all: Vec<_> = kept.iter().map(|it| (it.is_named(), it.protection.is_retired)).collect();
            assert_eq!(all, [(true, true), (false, false)]);
        }
    }
}
