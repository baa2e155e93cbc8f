//! Moves the notes and the parts of a gang whose ranks have their own folders, as the workers and the log do. Each
//! decision is that of [`pair`].

use super::GangPlant;
use super::ranks::{RankSnapshot, RankWorker};
use super::run::{GangRun, Storage};
use crate::rng::Rng;
use crate::saves::programs::between;
use crate::saves::scanner::STOPS;
use muster_grading::CandidateKind;
use muster_grading::pairing::{
    Address, Bond, Content, Decision, OtherRanks, Part, Participation, Proposal, Request, UnpairedSave, pair,
};
use std::rc::Rc;

const TICK_MS: i64 = 100;
/// The time from a save that is complete on all ranks to its checkpoint. It includes the wait for a rank that has never
/// saved, for the save before it.
const PAIRING_MS: i64 = 3_500;
/// The number of points at which each gang is interrupted, and the time in which all its ranks have to leave then.
const INTERRUPTIONS: usize = 3;
const LEAVING_MS: i64 = 70_000;

/// A part that waits in the log for those of the other ranks.
#[derive(Clone)]
struct Offer {
    address: Address,
    snapshot: Rc<RankSnapshot>,
    is_doubtful: bool,
    /// When its upload ends.
    stored_ms: i64,
}

#[derive(Clone)]
struct Member<'a> {
    worker: RankWorker<'a>,
    /// The log keeps it after the rank has left.
    offer: Option<Offer>,
    ended_ms: Option<i64>,
    has_left: bool,
}

#[derive(Clone)]
struct Gang<'a> {
    run: &'a GangRun,
    plant: Option<GangPlant>,
    now_ms: i64,
    members: Vec<Member<'a>>,
    /// The notes: the proposal with the time from which the others know it, its refusal, and a last save.
    proposal: Option<(Proposal, i64)>,
    is_declined: bool,
    unpaired: Option<UnpairedSave>,
    /// The serial of rank 0's save in the newest checkpoint, and the true save in the newest complete one.
    committed_serial: Option<u64>,
    complete: u64,
}

pub fn check(run: &GangRun, plant: Option<GangPlant>, rng: &mut Rng) -> Result<(), String> {
    if matches!(run.setup.storage, Storage::Shared { .. }) {
        return Ok(());
    }
    let member = |rank| Member {
        worker: RankWorker::new(run, rank, rng),
        offer: None,
        ended_ms: None,
        has_left: false,
    };
    let mut gang = Gang {
        run,
        plant,
        now_ms: 0,
        members: (0..run.program.ranks).map(member).collect(),
        proposal: None,
        is_declined: false,
        unpaired: None,
        committed_serial: None,
        complete: 0,
    };
    let mut points_ms: Vec<i64> = (0..INTERRUPTIONS).map(|_| between(rng, 0, run.end_ms())).collect();
    points_ms.push(run.end_ms() + PAIRING_MS);
    points_ms.sort_unstable();
    for point_ms in points_ms {
        while gang.now_ms < point_ms {
            gang.tick(rng)?;
        }
        let due = run.due_save(gang.now_ms - PAIRING_MS, gang.now_ms);
        if run.are_scans_timely(gang.now_ms) && gang.complete < due {
            return Err(format!(
                "it does not heal: at {point_ms} ms it has save {}, and not {due}",
                gang.complete
            ));
        }
        gang.clone().interrupt(rng)?;
    }
    Ok(())
}

impl Gang<'_> {
    /// Ends the ranks one after the other, until all have stored what they can.
    fn interrupt(mut self, rng: &mut Rng) -> Result<(), String> {
        let began_ms = self.now_ms;
        let first = rng.index(self.members.len());
        let stop = rng.pick(&STOPS);
        let ends_ms: Vec<i64> = (0..self.members.len())
            .map(|rank| began_ms + if rank == first { 0 } else { between(rng, 0, 1_000) })
            .collect();
        let context = |fault: String| format!("{fault}, after {stop:?} of rank {first} at {began_ms} ms");
        while self.members.iter().any(|member| !member.has_left) {
            for (rank, member) in self.members.iter_mut().enumerate() {
                if member.ended_ms.is_some() || ends_ms[rank] > self.now_ms {
                    continue;
                }
                member.ended_ms = Some(self.now_ms);
                let own_stop = if rank == first { stop } else { rng.pick(&STOPS[1..]) };
                match own_stop.end(self.now_ms) {
                    Some(end) => member.worker.on_end(end, self.now_ms),
                    None => member.has_left = true,
                }
            }
            self.tick(rng).map_err(context)?;
            if self.now_ms > began_ms + LEAVING_MS {
                return Err(context("the ranks wait for each other".to_owned()));
            }
        }
        Ok(())
    }

    fn tick(&mut self, rng: &mut Rng) -> Result<(), String> {
        self.now_ms += TICK_MS;
        for rank in 0..self.members.len() {
            if self.members[rank].has_left {
                continue;
            }
            self.members[rank].worker.scan_if_due(self.now_ms, rng);
            match (self.run.setup.storage, rank) {
                (Storage::Watched, _) => self.commit_named(rank, rng),
                (_, 0) => self.lead(rng)?,
                _ => self.follow(rank, rng),
            }
        }
        self.apply_offers()
    }

    /// The newest complete snapshot. At the end, the other ranks may have an older one, and not the newest.
    fn next_snapshot(&mut self, rank: usize) -> Option<Rc<RankSnapshot>> {
        let worker = &mut self.members[rank].worker;
        if worker.end.is_none() {
            let complete = worker.queue.iter().rposition(|it| it.candidate.doubt.is_none());
            worker.queue.drain(..complete.unwrap_or(0));
        }
        (!worker.queue.is_empty()).then(|| worker.queue.remove(0))
    }

    fn store(
        &mut self,
        rank: usize,
        address: Address,
        snapshot: Rc<RankSnapshot>,
        bond: Bond,
        rng: &mut Rng,
    ) {
        let member = &mut self.members[rank];
        member.worker.steps.tried = Some(address);
        let is_doubtful = snapshot.is_doubtful() || matches!(bond, Bond::Unpaired(_));
        let stored_ms = self.now_ms + between(rng, 0, 300);
        member.offer = Some(Offer { address, snapshot, is_doubtful, stored_ms });
    }

    /// Whether the log refuses the part of a rank, because another one has passed its step or has left without it.
    fn is_hopeless(&self, address: Address) -> bool {
        self.members.iter().any(|member| {
            let offered = member.offer.as_ref().map(|offer| offer.address);
            offered > Some(address) || (member.has_left && offered != Some(address))
        })
    }

    fn awaits_verdict(&self, rank: usize) -> bool {
        self.members[rank].offer.as_ref().is_some_and(|offer| !self.is_hopeless(offer.address))
    }

    /// A rank of a gang with `watch`.
    fn commit_named(&mut self, rank: usize, rng: &mut Rng) {
        if self.awaits_verdict(rank) {
            return;
        }
        let Some(snapshot) = self.next_snapshot(rank) else { return self.leave_if_ended(rank, rng) };
        let worker = &self.members[rank].worker;
        let request = Request::Named { save: &worker.held(&snapshot, self.now_ms), number_before: None };
        if let Decision::Store(Part { content: Content::Requested(step), bond }) =
            pair(&worker.facts(self.now_ms), request)
        {
            let save = UnpairedSave { after: worker.steps.newest, step, is_step_in_name: true };
            self.unpaired = self.unpaired.max(Some(save));
            self.store(rank, Address { step, revision: 0 }, snapshot, bond, rng);
        }
    }

    /// Rank 0 of a gang with `dir`.
    fn lead(&mut self, rng: &mut Rng) -> Result<(), String> {
        if let Some(offer) = self.members[0].offer.clone() {
            if !self.is_declined && !self.is_hopeless(offer.address) {
                let replaced_ms = self.members[0].worker.replaced_ms(&offer.snapshot);
                self.proposal
                    .iter_mut()
                    .for_each(|(proposal, _)| proposal.replaced_ms = proposal.replaced_ms.or(replaced_ms));
                return Ok(());
            }
            self.members[0].offer = None;
            self.store_without_others(offer)?;
        }
        let Some(snapshot) = self.next_snapshot(0) else {
            self.leave_if_ended(0, rng);
            return Ok(());
        };
        let worker = &self.members[0].worker;
        let tried = worker.steps.tried;
        let is_revision = tried == worker.steps.newest && self.committed_serial == Some(snapshot.id.serial);
        let address = match tried {
            Some(tried) if is_revision && !snapshot.is_doubtful() => {
                Address { revision: tried.revision + 1, ..tried }
            }
            _ => {
                let next = tried.map_or(0, |tried| tried.step + 1);
                Address { step: snapshot.id.step_in_name.unwrap_or(0).max(next), revision: 0 }
            }
        };
        let proposal = Proposal {
            step: Some(address.step),
            revision: address.revision,
            id: snapshot.id.clone(),
            is_addition: !snapshot.is_save(),
            is_amendment: address.revision > 0 && snapshot.candidate.kind == CandidateKind::Amendment,
            is_doubtful: snapshot.candidate.doubt.is_some(),
            makes_saves: worker.has_saved(),
            replaced_ms: worker.replaced_ms(&snapshot),
        };
        self.proposal = Some((proposal, self.now_ms + between(rng, 0, 400)));
        self.is_declined = false;
        self.store(0, address, snapshot, Bond::Paired, rng);
        Ok(())
    }

    fn store_without_others(&mut self, mut offer: Offer) -> Result<(), String> {
        let reported: Vec<_> =
            self.members[1..].iter().map(|member| member.worker.history.reported).collect();
        let others = if reported.contains(&Some(Participation::Saves)) {
            OtherRanks::Saving
        } else if reported.contains(&None) {
            OtherRanks::Unknown
        } else {
            OtherRanks::Silent
        };
        let (proposal, _) = self.proposal.as_ref().expect("each part of rank 0 has a proposal");
        let rank = self.members[0].worker.facts(self.now_ms);
        let Decision::Store(part) = pair(&rank, Request::Unanswered { proposal, others }) else {
            return Ok(());
        };
        offer.is_doubtful |= part.bond != Bond::Alone;
        self.commit(&[offer])
    }

    /// A rank above 0 of a gang with `dir`.
    fn follow(&mut self, rank: usize, rng: &mut Rng) {
        let worker = &mut self.members[rank].worker;
        let facts = worker.facts(self.now_ms);
        worker.history.reported = facts.participation().or(worker.history.reported);
        let proposed = self.proposal.clone().filter(|(proposal, known_ms)| {
            proposal.address() > facts.steps.tried && *known_ms <= self.now_ms && !self.members[0].has_left
        });
        if let Some((proposal, known_ms)) = proposed {
            let decision = match (self.plant, facts.held.len().checked_sub(1)) {
                (Some(GangPlant::OffersNewestSave), Some(newest)) => {
                    Decision::Store(Part { content: Content::Held(newest), bond: Bond::Paired })
                }
                _ => pair(
                    &facts,
                    Request::Proposed { proposal: &proposal, waited_ms: self.now_ms.abs_diff(known_ms) },
                ),
            };
            return self.answer(rank, &proposal, decision, rng);
        }
        if let Some(ended_ms) = self.members[rank].ended_ms.filter(|_| !self.awaits_verdict(rank)) {
            self.unpaired = self.unpaired.max(facts.announcement());
            if self.members[0].has_left || Some(self.now_ms.abs_diff(ended_ms)) >= facts.linger_ms() {
                self.leave_if_ended(rank, rng);
            }
        }
    }

    fn answer(&mut self, rank: usize, proposal: &Proposal, decision: Decision, rng: &mut Rng) {
        let address = proposal.address().expect("rank 0 proposes a step");
        let part = match decision {
            Decision::Store(part) => part,
            Decision::Wait => return,
            Decision::Decline(_) => return self.decline(rank, address),
        };
        let worker = &mut self.members[rank].worker;
        let snapshot = match part.content {
            Content::Held(position) => worker.queue[position].clone(),
            _ => worker.present(self.now_ms),
        };
        if part.content == Content::FolderAtRest && snapshot.is_doubtful() {
            return self.decline(rank, address);
        }
        if snapshot.is_save() && !snapshot.is_doubtful() && part.is_outdated_by_new_save(proposal) {
            return worker.hold(snapshot);
        }
        worker.history.on_part(part, &snapshot.id, proposal);
        worker.queue.retain(|other| other.made_ms > snapshot.made_ms);
        self.store(rank, address, snapshot, part.bond, rng);
    }

    fn decline(&mut self, rank: usize, address: Address) {
        self.members[rank].worker.steps.tried = Some(address);
        self.is_declined = true;
    }

    /// An ended rank adds its part to an announced save, and leaves.
    fn leave_if_ended(&mut self, rank: usize, rng: &mut Rng) {
        let member = &mut self.members[rank];
        if member.ended_ms.is_none() {
            return;
        }
        member.has_left = true;
        let Some(save) = self.unpaired else { return };
        let request =
            Request::Announced { save, is_whole_folder: self.run.setup.storage == Storage::Folders };
        if let Decision::Store(part) = pair(&member.worker.facts(self.now_ms), request) {
            let snapshot = member.worker.present(self.now_ms);
            self.store(rank, Address { step: save.step, revision: 0 }, snapshot, part.bond, rng);
        }
    }

    /// The log commits a step when all ranks have stored it.
    fn apply_offers(&mut self) -> Result<(), String> {
        let address = self.members[0].offer.as_ref().map(|offer| offer.address);
        let is_stored = |offer: &Offer| Some(offer.address) == address && offer.stored_ms <= self.now_ms;
        if !self.members.iter().all(|member| member.offer.as_ref().is_some_and(is_stored)) {
            return Ok(());
        }
        let parts: Vec<Offer> = self.members.iter_mut().filter_map(|member| member.offer.take()).collect();
        self.commit(&parts)
    }

    fn commit(&mut self, parts: &[Offer]) -> Result<(), String> {
        let address = parts[0].address;
        let is_complete =
            parts.iter().all(|part| !part.is_doubtful) && parts[0].snapshot.candidate.doubt.is_none();
        self.committed_serial = Some(parts[0].snapshot.id.serial);
        for steps in self.members.iter_mut().map(|member| &mut member.worker.steps) {
            steps.committed = Some(address.step);
            steps.newest = Some(address);
            steps.complete = if is_complete { Some(address.step) } else { steps.complete };
        }
        if is_complete {
            let loaded = self.run.load(parts.iter().map(|part| &part.snapshot.folder), self.now_ms);
            let ids = || parts.iter().map(|part| &part.snapshot.id).collect::<Vec<_>>();
            let mixed = |found| {
                format!("it mixes: at {} ms, a complete checkpoint has {found}: {:?}", self.now_ms, ids())
            };
            self.complete = loaded.map_err(mixed)?.unwrap_or(self.complete);
        }
        Ok(())
    }
}
