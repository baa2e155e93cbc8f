//! The only place where checkpoints leave the state. Callers say which ones they no longer want, and why. This
//! file decides what stays nevertheless. Out of scope: the removal of files, which follows the lists.
//!
//! | reason | pinned or named | best |
//! |---|---|---|
//! | superseded | stays as it is | stays out of the line |
//! | invalid, damaged | stays out of the line | goes |
//! | missing | goes | goes |
//!
//! The save before the newest one is not superseded while the newest one lacks its results.

use crate::State;
use crate::apply::Apply;
use muster_model::compat::version::Rules;
use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::checkpoint::Checkpoint;
use muster_model::jobs::kept_results::reserve_position;
use muster_model::sort::Order;
use muster_model::training::best::{best_position, better_start, contenders};

/// Why checkpoints are no longer wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Removal {
    /// Newer ones have taken their place.
    Superseded,
    /// They are too old, or the store is full. As `Superseded`, but no value can change the best one any more.
    Expired,
    /// The task must not continue from them: its inputs have changed, or a metric has spoiled them.
    Invalid,
    /// An attempt could not get their files.
    Damaged,
    /// A restore has found that the old cluster has deleted their files.
    Missing,
}

/// What becomes of an unwanted checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Goes,
    Stays,
    /// It stays for being the best one, and later as any milestone.
    BecomesMilestone,
    /// It stays only while it is named.
    Retires,
}

fn fate(checkpoint: &Checkpoint, why: Removal, is_best: bool, rules: Rules) -> Fate {
    let is_named = checkpoint.is_named();
    match why {
        Removal::Superseded | Removal::Expired if is_named => Fate::Stays,
        Removal::Superseded | Removal::Expired if is_best => Fate::BecomesMilestone,
        Removal::Invalid | Removal::Damaged if is_named && rules.results_are_kept() => Fate::Retires,
        Removal::Invalid if checkpoint.protection.is_pinned || !checkpoint.readers.is_empty() => {
            Fate::Retires
        }
        _ => Fate::Goes,
    }
}

impl State {
    /// Removes the checkpoints of an index that `is_unwanted` selects by their position, unless they have to stay.
    pub(crate) fn remove_checkpoints(
        &mut self,
        at: IndexRef,
        why: Removal,
        is_unwanted: impl Fn(usize, &Checkpoint) -> bool,
    ) {
        let before = self.checkpoints(at);
        let best: Vec<usize> = if why == Removal::Expired {
            best_position(before).into_iter().chain(better_start(before)).collect()
        } else {
            contenders(before)
        };
        let reserve = reserve_position(before).filter(|_| why == Removal::Superseded);
        let fate_of = |(place, checkpoint): (usize, &Checkpoint)| {
            if !is_unwanted(place, checkpoint) || reserve == Some(place) {
                return Fate::Stays;
            }
            fate(checkpoint, why, best.contains(&place), self.rules())
        };
        let fates: Vec<Fate> = before.iter().enumerate().map(fate_of).collect();
        if fates.iter().all(|fate| *fate == Fate::Stays) {
            return;
        }
        let mut kept = Vec::new();
        for (mut checkpoint, fate) in self.checkpoints.remove(&at).into_iter().flatten().zip(fates) {
            match fate {
                Fate::Goes => continue,
                Fate::Stays => {}
                Fate::BecomesMilestone | Fate::Retires => {
                    checkpoint.protection.set_aside();
                    checkpoint.protection.is_milestone = fate == Fate::BecomesMilestone;
                    checkpoint.protection.is_retired = fate == Fate::Retires;
                }
            }
            kept.push(checkpoint);
        }
        if !kept.is_empty() {
            kept.order_by_key(|checkpoint| !checkpoint.protection.is_set_aside);
            self.checkpoints.insert(at, kept);
        }
    }

    /// Whether a pin or a stored job keeps a checkpoint of the job. The job then stays, whatever its age.
    #[must_use]
    pub fn holds_checkpoints_of(&self, job: JobId) -> bool {
        self.checkpoints_of(job, None).any(|(_, it)| it.holds_its_job())
    }

    /// Takes the lists of a job out of memory, when the job leaves it. That frees no files.
    pub(crate) fn unload_checkpoints_of(&mut self, job: JobId) {
        let of_job = IndexRef::new(job, TaskNo(0), 0)..=IndexRef::new(job, TaskNo(u32::MAX), u32::MAX);
        let indices: Vec<IndexRef> = self.checkpoints.range(of_job).map(|(at, _)| *at).collect();
        for at in indices {
            self.checkpoints.remove(&at);
        }
    }
}

impl Apply<'_> {
    /// The last release leaves an empty list behind if an unpin removes the last checkpoint of an index.
    pub(crate) fn drop_empty_checkpoint_lists(&mut self) {
        let empty = self.state.checkpoints.iter().filter(|(_, kept)| kept.is_empty());
        for at in empty.map(|(at, _)| *at).collect::<Vec<_>>() {
            self.state.checkpoints.remove(&at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{TestState, at};
    use muster_model::automation::definition::DefinitionId;
    use muster_model::command::Command;
    use muster_model::compat::version::{BASELINE, CURRENT, ClusterVersion};
    use muster_model::search::curve::Real;
    use muster_model::training::best::{Score, Validation};

    /// 1 is plain, 2 pinned, 3 read, 4 of a stored job, 5 lent, 6 the best before 7, whose value is not final.
    fn state(version: ClusterVersion) -> State {
        let mut kept: Vec<_> = (1..=7).map(|step| Checkpoint { step, ..Checkpoint::default() }).collect();
        kept[1].protection.is_pinned = true;
        kept[2].readers = vec![JobId(2)];
        kept[3].stored_jobs = vec![DefinitionId { namespace: "n".into(), name: "a".into() }];
        kept[4].protection.is_lent = true;
        for (place, value, is_final) in [(5, 0.5, true), (6, 0.1, false)] {
            let score = Score { value: Real::of(value), is_final };
            kept[place].validation = Some(Box::new(Validation { score, ..Validation::default() }));
        }
        let mut state = State::new();
        state.set_version(version);
        state.checkpoints.insert(at(1, 0, 0), kept);
        state
    }

    /// The steps, with `m` for a milestone and `r` for a retired one.
    fn listed(state: &State) -> String {
        let word = |it: &Checkpoint| {
            let flags = it.protection;
            assert_eq!(flags.is_set_aside, flags.is_milestone || flags.is_retired);
            format!(
                "{}{}{}",
                it.step,
                "m".repeat(flags.is_milestone.into()),
                "r".repeat(flags.is_retired.into())
            )
        };
        state.checkpoints(at(1, 0, 0)).iter().map(word).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn checkpoint_removal_spares_what_its_reason_does_not_override() {
        for (why, version, expected) in [
            (Removal::Superseded, CURRENT, "6m 7m 2 3 4 5"),
            (Removal::Expired, CURRENT, "7m 2 3 4 5"),
            (Removal::Invalid, CURRENT, "2r 3r 4r 5r"),
            (Removal::Damaged, CURRENT, "2r 3r 4r 5r"),
            (Removal::Missing, CURRENT, ""),
            (Removal::Invalid, BASELINE, "2r 3r"),
            (Removal::Damaged, BASELINE, ""),
        ] {
            let mut state = state(version);
            state.remove_checkpoints(at(1, 0, 0), why, |_, _| true);
            assert_eq!(listed(&state), expected, "{why:?} {version}");
            assert_eq!(state.checkpoints.is_empty(), expected.is_empty());
        }
    }

    #[test]
    fn checkpoint_removal_touches_only_the_unwanted_ones() {
        let mut state = state(CURRENT);
        state.remove_checkpoints(at(1, 0, 0), Removal::Missing, |place, it| place == 1 || it.step == 6);
        assert_eq!(listed(&state), "1 3 4 5 7");
    }

    #[test]
    fn checkpoint_holds_its_job_only_for_a_pin_or_a_stored_job() {
        for (left, holds) in [(1, false), (2, true), (3, false), (4, true), (7, false)] {
            let mut state = state(CURRENT);
            state.remove_checkpoints(at(1, 0, 0), Removal::Missing, |_, it| it.step != left);
            assert_eq!([1, 2].map(|job| state.holds_checkpoints_of(JobId(job))), [holds, false], "{left}");
        }
    }

    #[test]
    fn checkpoint_removal_of_a_job_or_of_empty_lists_leaves_the_others() {
        let mut test = TestState::new();
        test.state = state(BASELINE);
        test.state.checkpoints.insert(at(2, 0, 0), Vec::new());
        test.state.checkpoints.insert(at(3, 1, 1), vec![Checkpoint::default()]);
        test.apply_unchecked(&Command::SetVersion { version: CURRENT });
        test.state.unload_checkpoints_of(JobId(3));
        assert_eq!(Vec::from_iter(test.state.checkpoints.keys()), [&at(1, 0, 0)]);
    }
}
