//! The energy of the GPUs that attempts hold, from the power in the measurements of their workers. The samples stay
//! here, and only their sums enter the ledger. A time without measurements adds nothing.

use muster_model::command::Command;
use muster_model::cost::accounting::energy::{EnergyClaim, GpuPower};
use muster_model::ids::{JobId, WorkerId};
use muster_model::jobs::placement::{Seat, Share, WHOLE};
use muster_model::time::Tick;
use muster_model::workers::idle::SeatId;
use muster_model::workers::worker::Device;
use muster_scheduler::View;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// After a longer time between two measurements, the power in between is unknown, ms. In a large cluster, a worker
/// sends one every 20 s.
const GAP_MAX_MS: u64 = 30_000;
/// Time between two bookings, ms. A change of the leader loses what is not booked yet.
const CLAIM_EVERY_MS: u64 = 60_000;
/// Maximum number of running seats in one booking, because each changes rows on all members. 20,000 seats then take
/// turns within ten minutes.
const CLAIMS_MAX: usize = 2_000;
/// Milliwatts × ms in one joule.
const PER_JOULE: u64 = 1_000_000;

/// The GPUs of one attempt on one worker.
#[derive(Debug)]
struct SeatEnergy {
    job: JobId,
    /// The time up to which it is counted.
    until: Tick,
    /// Of the last measurement.
    milliwatts: u64,
    /// Milliwatts × ms.
    unbooked: u64,
    /// Its program has ended. Later measurements may be those of the next attempt.
    is_closed: bool,
}

impl SeatEnergy {
    fn count_until(&mut self, now: Tick) {
        let ms = now.since(self.until);
        if ms <= GAP_MAX_MS && !self.is_closed {
            self.unbooked = self.unbooked.saturating_add(self.milliwatts.saturating_mul(ms));
        }
        self.until = self.until.max(now);
    }

    /// Takes the whole joules. `None` if there is none.
    fn take_claim(&mut self, id: SeatId) -> Option<EnergyClaim> {
        let joules = self.unbooked / PER_JOULE;
        self.unbooked %= PER_JOULE;
        (joules > 0).then_some(EnergyClaim { token: id.token, job: self.job, worker: id.worker, joules })
    }
}

/// The energy that the ledger does not have yet.
#[derive(Debug, Default)]
pub(crate) struct GpuEnergy {
    seats: BTreeMap<SeatId, SeatEnergy>,
    /// Those of programs that have just ended.
    last_claims: Vec<EnergyClaim>,
    /// The last leader may have booked the time before.
    elected: Tick,
    next_claim: u64,
}

impl GpuEnergy {
    pub fn on_elected(&mut self, tick: Tick) {
        self.elected = tick;
    }

    /// A worker measured its devices. Each value stands for the time since the previous one.
    pub fn on_measured(&mut self, view: &View, tick: Tick, worker: WorkerId, power: &[GpuPower]) {
        if power.is_empty() {
            return;
        }
        let Some(known) = view.workers.get(&worker) else { return };
        let attempts =
            view.tokens_of(worker).filter_map(|token| view.live.get(&token)).map(|live| &live.attempt);
        for attempt in attempts.filter(|attempt| !attempt.is_storing()) {
            let Some((_, seat)) = attempt.seat_on(worker) else { continue };
            let Some(milliwatts) = power_of(seat, &known.worker.spec.devices, power) else { continue };
            let energy = self.seats.entry(SeatId { token: attempt.token, worker }).or_insert(SeatEnergy {
                job: attempt.at.job,
                until: attempt.placed.tick.max(self.elected),
                milliwatts,
                unbooked: 0,
                is_closed: false,
            });
            energy.milliwatts = milliwatts;
            energy.count_until(tick);
        }
    }

    /// The program on this seat has ended. Its rest is proposed before that report, so the history has all of it.
    pub fn on_program_ended(&mut self, id: SeatId, tick: Tick) {
        let Some(energy) = self.seats.get_mut(&id) else { return };
        energy.count_until(tick);
        energy.is_closed = true;
        self.last_claims.extend(energy.take_claim(id));
    }

    pub fn due(&mut self, view: &View, now: u64) -> Option<Command> {
        let mut claims = std::mem::take(&mut self.last_claims);
        if now >= self.next_claim {
            self.next_claim = now + CLAIM_EVERY_MS;
            claims.extend(self.take_ended(view));
            claims.extend(self.take_largest());
        }
        (!claims.is_empty()).then_some(Command::BookEnergy { claims })
    }

    /// Forgets the seats of ended attempts. One whose worker was lost has a rest.
    fn take_ended(&mut self, view: &View) -> Vec<EnergyClaim> {
        let mut claims = Vec::new();
        self.seats.retain(|id, energy| {
            let is_live = view.live.contains_key(&id.token);
            if !is_live {
                claims.extend(energy.take_claim(*id));
            }
            is_live
        });
        claims
    }

    fn take_largest(&mut self) -> Vec<EnergyClaim> {
        let mut seats: Vec<(&SeatId, &mut SeatEnergy)> = self.seats.iter_mut().collect();
        seats.sort_by_key(|(_, energy)| Reverse(energy.unbooked));
        seats.into_iter().take(CLAIMS_MAX).filter_map(|(id, energy)| energy.take_claim(*id)).collect()
    }
}

/// The milliwatts of a seat: of each GPU its share, as for the cost. `None` if none of them was measured.
fn power_of(seat: &Seat, devices: &[Device], power: &[GpuPower]) -> Option<u64> {
    seat.devices.iter().filter_map(|share| power_of_share(share, devices, power)).reduce(u64::saturating_add)
}

/// `None` for a MIG instance too, because each one reports the power of its whole GPU.
fn power_of_share(share: &Share, devices: &[Device], power: &[GpuPower]) -> Option<u64> {
    let device = devices.get(usize::from(share.device)).filter(|device| device.mig.is_none())?;
    let gpu = power.iter().find(|gpu| gpu.uuid == device.uuid)?;
    Some(u64::from(gpu.milliwatts) * u64::from(share.milli) / u64::from(WHOLE))
}
