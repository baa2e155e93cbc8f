//! Local checkpoints: copies on the disks of two machines, which upload and remove them as the state
//! advises. In some runs all tasks save this way. No random stream is used.

use crate::event::Event;
use crate::invariants::i33_copies;
use crate::machines::uploads::Upload;
use crate::mutations::Plant;
use crate::replicas::member::Origin;
use crate::rng::mix;
use crate::world::World;
use muster_model::command::Command;
use muster_model::ids::Token;
use muster_model::training::copies::{Answer, Copies, Duty, News, PartId, Question};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum time until a worker acts on a copy, ms. Many tasks save more often.
const TEND_MS: u64 = 6_000;

/// The true copies.
#[derive(Debug, Default)]
pub struct Disks {
    /// The disk of each copy, by part and machine.
    held: BTreeMap<(PartId, usize), String>,
    /// The parts that have reached two machines.
    pub(crate) doubled: BTreeSet<PartId>,
    /// The attempts that have had a checkpoint in the store.
    pub(crate) safe: BTreeSet<Token>,
}

impl World {
    /// Whether the tasks of this run have local checkpoints.
    pub(crate) fn saves_locally(&self) -> bool {
        let is_chosen = self.options.seed % 8 == 6 && self.options.room.is_none();
        !self.options.mixed && self.options.plant.map_or(is_chosen, |plant| plant.invariant() == "I33")
    }

    pub(crate) fn open_peer_ports(&mut self) {
        if self.saves_locally() {
            for machine in &mut self.machines {
                machine.spec.peer_port = Some(Box::default());
            }
        }
    }

    /// The answer of a member that has applied the whole log, and that member.
    fn ask_about_copies(&self, w: usize, question: &Question) -> Option<(Answer, usize)> {
        let (m, machine) = (self.most_applied(), &self.machines[w]);
        let state = &self.members[m].state;
        let worker = state.worker_named(&machine.spec.name)?;
        let is_current = self.members[m].applied == self.cluster.log.len() as u64;
        let is_connected = machine.session.is_some() && worker.incarnation == machine.incarnation();
        (is_current && is_connected).then(|| (state.answer_copies(worker, question), m))
    }

    /// Copies a part to a peer. `None` if it has to go to the store.
    pub(super) fn save_to_peer(&mut self, w: usize, upload: &Upload) -> Option<Copies> {
        let (token, step, rank) = upload.place;
        let id = PartId { at: upload.at, token, rank, step };
        let (answer, m) = self.ask_about_copies(w, &Question::Targets(id))?;
        let (peer, other) = answer.peers.iter().find_map(|peer| {
            let known = &self.members[m].state.worker(peer.holder.worker)?.incarnation;
            Some((peer.holder, self.machines.iter().position(|it| it.is_on && it.incarnation() == *known)?))
        })?;
        for worker in [w, other] {
            let disk = self.machines[worker].incarnation().directory().to_owned();
            if self.store.disks.held.insert((id, worker), disk).is_none() {
                self.tend_later(worker, id);
            }
        }
        self.store.disks.doubled.extend((other != w).then_some(id));
        Some(Copies { own: Some(answer.own), peer: Some(peer), is_pending: true, fallback: None })
    }

    fn tend_later(&mut self, worker: usize, part: PartId) {
        self.at(500 + mix(self.now ^ part.step) % TEND_MS, Event::TendCopy { worker, part });
    }

    fn holds_copy(&self, w: usize, part: PartId) -> bool {
        let (machine, disk) = (&self.machines[w], self.store.disks.held.get(&(part, w)));
        !machine.gone && disk.is_some_and(|disk| disk == machine.incarnation().directory())
    }

    /// Whether a running machine has the part.
    pub(crate) fn has_copy(&self, part: PartId) -> bool {
        (0..self.machines.len()).any(|w| self.machines[w].is_on && self.holds_copy(w, part))
    }

    /// A worker asks what to do with a copy, and does it.
    pub(crate) fn tend_copy(&mut self, w: usize, part: PartId) {
        if !self.holds_copy(w, part) {
            self.store.disks.held.remove(&(part, w));
            return;
        }
        self.tend_later(w, part);
        let Some((answer, m)) = self.ask_about_copies(w, &Question::Duties(vec![part])) else { return };
        let worker = answer.own.worker;
        match answer.duties[0] {
            Duty::Keep => {}
            Duty::Remove => {
                i33_copies::on_removed(self, m, worker, part);
                self.store.disks.held.remove(&(part, w));
            }
            Duty::Upload(_) => {
                let place = (part.token, part.step, part.rank);
                let (shelf, files) =
                    (self.store.shelves.entry(part.at).or_default(), [(place, 0), (place, 1)]);
                shelf.manifests.insert(place, files.into());
                if !self.planted.is(Plant::ClaimsStored) {
                    shelf.files.extend(files);
                }
                if let Some(leader) = self.leader_for(m) {
                    let command = Command::NoteCopy { worker, part, news: News::Stored };
                    self.propose(leader, vec![command], Origin::NoCaller);
                }
            }
        }
    }
}
