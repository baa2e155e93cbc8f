//! A backup, and a new cluster that takes it with the store of the old one, as `muster cluster restore` does.

use super::Run;
use super::i57_names::{Promises, Reason, Save};
use crate::mutations::Plant;
use muster_model::command::Command;
use muster_model::ids::{IndexRef, JobId, WorkerId};
use muster_model::jobs::checkpoint::{Checkpoint, ObjectOrigin};
use muster_model::row_key::Key;
use muster_model::workers::worker::Incarnation;
use muster_state::test_state::stored;
use muster_state::{Row, State};
use std::collections::BTreeMap;

#[derive(Clone)]
pub(super) struct Backup {
    state: State,
    promises: Promises,
}

impl Run {
    pub(super) fn back_up(&mut self) {
        self.backup = Some(Backup { state: self.cluster.state.clone(), promises: self.promises.clone() });
    }

    pub(super) fn restore(&mut self) {
        let Some(backup) = self.backup.clone() else { return };
        self.stats.faults += 1;
        // 1. Take the state, and end the attempts of the old cluster.
        let old = std::mem::replace(&mut self.cluster.state, backup.state.clone());
        self.apply(Command::Restored);
        let worker = WorkerId(1);
        let tokens = self.cluster.state.tokens_of(worker);
        self.apply(Command::EndLeases { worker, incarnation: Incarnation("a".to_owned()), tokens });
        self.removed.retain(|at, _| at.job <= backup.state.last_job() && backup.state.job(at.job).is_none());
        // 2. Compare it with the store.
        let checkpoints = self.newer_in_store();
        let listed = backup.state.jobs().flat_map(|job| backup.state.checkpoints_of(job.id, None));
        let missing = listed.filter(|(at, it)| !self.is_in_store(Save::of(*at, it)));
        let missing: Vec<_> = missing.map(|(at, it)| (at, ObjectOrigin::of(it))).collect();
        if !missing.is_empty() {
            self.see("Missing");
        }
        self.carry_promises_over(backup.promises, &checkpoints);
        self.apply(Command::AdoptStored {
            last_job: old.last_job(),
            checkpoints: checkpoints.clone(),
            missing,
            marks: Vec::new(),
        });
        if self.plant == Some(Plant::AdoptsOnlyNewest) {
            self.plant_adopts_only_newest(&checkpoints);
        }
        self.cluster.register("w1", 0, "a", &[]);
    }

    /// The complete saves of an index in the store, oldest first.
    fn in_store(&self, at: IndexRef) -> Vec<Save> {
        let places = self.store.get(&at).into_iter().flat_map(|shelf| shelf.manifests.keys());
        let all = places.map(|(token, step, _)| Save { at, token: *token, step: *step });
        all.filter(|save| self.is_in_store(*save)).collect()
    }

    fn newer_in_store(&self) -> Vec<(IndexRef, Checkpoint)> {
        let state = &self.cluster.state;
        let mut all = Vec::new();
        for at in self.store.keys().filter(|at| state.job(at.job).is_some()) {
            let newest = state.checkpoints(*at).iter().map(|it| Save::of(*at, it)).max();
            for Save { token, step, .. } in self.in_store(*at).into_iter().filter(|save| Some(*save) > newest)
            {
                let parts = vec![stored(step, 1).part];
                all.push((*at, Checkpoint { step, token, attempt: 1, parts, ..Checkpoint::default() }));
            }
        }
        all
    }

    /// Replaces the promises by those of the backup that the old cluster has kept, and adds the later ones that
    /// the store shows.
    fn carry_promises_over(&mut self, mut promises: Promises, adopted: &[(IndexRef, Checkpoint)]) {
        promises.end(|save, _| !self.is_in_store(save));
        let in_backup =
            |(save, reason)| (save, if reason == Reason::Pin { Reason::PinInBackup } else { reason });
        promises.all = promises.all.into_iter().map(in_backup).collect();
        let last: BTreeMap<IndexRef, Save> =
            adopted.iter().map(|(at, it)| (*at, Save::of(*at, it))).collect();
        for (at, newest) in last {
            promises.on_saved(newest, None);
            // The saves from which a resume could continue, newest first.
            let mut line: Vec<Save> = Vec::new();
            for save in self.in_store(at).into_iter().rev() {
                if line.last().is_none_or(|later| save.step < later.step) {
                    line.push(save);
                }
            }
            line.truncate(self.trainings[&at.job]);
            let later = self.promises.all.iter().map(|(save, _)| *save);
            for older in later.filter(|save| save.at == at && !line.contains(save)) {
                promises.all.insert((older, Reason::KeptByOldCluster));
                self.seen.insert("KeptByOldCluster".to_owned());
            }
        }
        self.promises = promises;
    }

    /// The adoption of 0.6.0: it cuts each list that gets a checkpoint to `keep`.
    fn plant_adopts_only_newest(&mut self, adopted: &[(IndexRef, Checkpoint)]) {
        let state = &self.cluster.state;
        let keep_of = |job: JobId| self.trainings[&job];
        let mut rows: BTreeMap<Key, Row> =
            state.keys().into_iter().filter_map(|key| Some((key.clone(), state.row(&key)?))).collect();
        for (at, _) in adopted {
            if let Some(Row::Checkpoints(kept)) = rows.get_mut(&Key::Checkpoints(*at)) {
                kept.drain(..kept.len().saturating_sub(keep_of(at.job)));
            }
        }
        self.cluster.state = State::restore(rows.into_iter()).expect("its own rows");
    }
}
