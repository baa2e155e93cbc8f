//! Full disks. A leader with a full disk hands over, and takes no new jobs meanwhile. No leader takes any
//! while the disks of a majority are full. The log learns of a worker's disk from its heartbeats.
//!
//! Out of scope: starts that a worker refuses before the log knows of its disk.

use crate::event::Event;
use crate::options::MEMBERS;
use crate::replicas::member::Origin;
use crate::rng::Rng;
use crate::world::World;
use muster_model::command::Command;
use muster_model::workers::worker::Incarnation;
use std::collections::BTreeMap;

/// Time between two checks of the disks, ms.
const CHECK_EVERY_MS: u64 = 500;
/// Checks in 1,000 at which a disk becomes full.
const FILLS_PERMILLE: u64 = 60;
/// Longest time for which a disk stays full, ms.
const FULL_MS: u64 = 30_000;

/// Until when the disks are full. They have their own random stream, so they shift no other fault.
pub struct Disks {
    rng: Rng,
    members: [u64; MEMBERS],
    workers: BTreeMap<usize, u64>,
}

impl Disks {
    pub(crate) fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed, "disks"), members: [0; MEMBERS], workers: BTreeMap::new() }
    }
}

impl World {
    /// Sometimes fills a disk, at most until the end of all faults, and lets a leader without space hand
    /// over.
    pub(crate) fn check_disks(&mut self) {
        if self.healed {
            return;
        }
        self.at(CHECK_EVERY_MS, Event::CheckDisks);
        let disks = &mut self.disks;
        if disks.rng.chance(FILLS_PERMILLE) {
            let until = (self.now + disks.rng.range(1_000, FULL_MS)).min(self.options.safety_ms);
            if disks.rng.chance(500) {
                let m = disks.rng.index(MEMBERS);
                disks.members[m] = until;
            } else {
                let w = disks.rng.index(self.machines.len());
                disks.workers.insert(w, until);
            }
            self.stats.faults += 1;
        }
        let full = self.full_disks();
        if let Some(m) = self.cluster.leader.filter(|m| full[*m] && self.is_confirmed(*m, self.cluster.term))
        {
            self.hand_over_to(m, |to| !full[to]);
        }
    }

    /// Whether the disk of each member is full.
    fn full_disks(&self) -> [bool; MEMBERS] {
        self.disks.members.map(|until| self.now < until)
    }

    /// Whether this leader refuses the command for lack of space. The client calls again later.
    pub(crate) fn lacks_space(&self, leader: usize, command: &Command) -> bool {
        let grows = matches!(
            command,
            Command::Submit { .. } | Command::SubmitHeld { .. } | Command::SubmitPart { .. }
        );
        let full = self.full_disks();
        grows && (full[leader] || 2 * full.iter().filter(|is_full| **is_full).count() > MEMBERS)
    }

    /// A heartbeat of machine `w` has reached member `m`, which proposes a change of the disk.
    pub(crate) fn report_disk(&mut self, m: usize, w: usize, incarnation: Incarnation) {
        let full = self.disks.workers.get(&w).is_some_and(|until| self.now < *until);
        let known = self.members[m].state.worker_named(&self.machines[w].spec.name);
        let Some(worker) = known.filter(|known| known.disk_full != full).map(|known| known.id) else {
            return;
        };
        self.propose(m, vec![Command::SetWorkerDisk { worker, incarnation, full }], Origin::NoCaller);
    }
}
