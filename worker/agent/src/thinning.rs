//! Which measurements a worker sends when its member asks for fewer. In a large cluster they cost more than
//! the leases, and most of them repeat the previous one. A measurement with news is sent at once, so the leader
//! learns of stalls, idle GPUs and faults as early as in a small cluster.
//!
//! If heartbeats are also answered late, the members are overloaded. The measurements that all workers would
//! send at once then wait for their regular turn, so that the leases get through.

use muster_model::ids::{Token, WorkerId};
use muster_model::training::vitals::{VITALS_MS, Vitals};
use muster_model::workers::foreign_memory::ALLOWANCE;
use muster_model::workers::network::PortSample;
use muster_model::workers::telemetry::{DeviceSample, THINNING_MAX, Telemetry};

/// The leader judges an attempt only with vitals of the last 5 s, and they may be delayed.
const VITALS_THINNING_MAX: u32 = 3;
/// The same during an overload. The leader then judges an attempt only after all its ranks have stopped.
const VITALS_THINNING_LATE: u32 = 10;
/// A heartbeat whose answer takes longer shows an overload, ms. Members gather heartbeats for up to 100 ms.
const LATE_MS: u64 = 300;

/// The measurements of one session.
#[derive(Debug)]
pub struct Thinning {
    /// One of this many measurements without news is sent.
    one_in: u32,
    term: u64,
    vitals: Series,
    telemetry: Series,
    /// What the leader of `term` has.
    sent: Option<Telemetry>,
    sent_attempts: Vec<Token>,
    /// The last measurement had news. The leader believes in a foreign process only after a second one.
    must_confirm: bool,
    /// The last heartbeat, until it is answered.
    unanswered: Option<SentBeat>,
    /// Whether the last answer was late, or is overdue.
    is_late: bool,
}

#[derive(Debug)]
struct SentBeat {
    seq: u64,
    at: u64,
}

/// The messages of one kind.
#[derive(Debug)]
struct Series {
    /// It starts at the worker's ID, so that workers which connect together do not send together.
    count: u64,
    /// Number of messages that were left out since the last one.
    skipped: u32,
}

impl Series {
    fn admits(&mut self, one_in: u32, is_needed: bool) -> bool {
        self.count += 1;
        // The count alone would leave a longer gap when `one_in` changes.
        let is_sent = is_needed || self.count.is_multiple_of(one_in.into()) || self.skipped + 1 >= one_in;
        self.skipped = if is_sent { 0 } else { self.skipped + 1 };
        is_sent
    }
}

impl Thinning {
    #[must_use]
    pub fn new(worker: WorkerId) -> Self {
        let series = || Series { count: worker.0, skipped: 0 };
        Self {
            one_in: 1,
            term: 0,
            vitals: series(),
            telemetry: series(),
            sent: None,
            sent_attempts: Vec::new(),
            must_confirm: false,
            unanswered: None,
            is_late: false,
        }
    }

    /// The member asks for one of this many measurements. 0 means all of them.
    pub fn on_asked(&mut self, one_in: u32) {
        self.one_in = one_in.clamp(1, THINNING_MAX);
    }

    /// The same at the registration. Thousands of workers may register with this one, so the member counts as
    /// late until it has answered a heartbeat in time.
    pub fn on_registered(&mut self, one_in: u32) {
        self.on_asked(one_in);
        self.is_late = true;
    }

    /// The worker has sent this heartbeat. `now` is in ms.
    pub fn on_heartbeat(&mut self, now: u64, seq: u64) {
        if let Some(previous) = self.unanswered.replace(SentBeat { seq, at: now }) {
            self.is_late |= now > previous.at + LATE_MS;
        }
    }

    fn is_overloaded(&self) -> bool {
        self.is_late && self.one_in > 1
    }

    /// The leader of this term has answered a heartbeat. A new leader has no measurement.
    pub fn on_renewed(&mut self, now: u64, seq: u64, term: u64) {
        if let Some(beat) = self.unanswered.take_if(|beat| beat.seq == seq) {
            self.is_late = now > beat.at + LATE_MS;
        }
        if std::mem::replace(&mut self.term, term) != term {
            self.sent = None;
        }
    }

    /// Whether these vitals are sent.
    pub fn admits_vitals(&mut self, vitals: &[Vitals]) -> bool {
        let one_in =
            if self.is_overloaded() { VITALS_THINNING_LATE } else { self.one_in.min(VITALS_THINNING_MAX) };
        self.vitals.admits(one_in, !vitals.iter().all(only_advances))
    }

    /// Whether this measurement of a worker with these attempts is sent. It is if the caller knows that it
    /// `is_needed`.
    pub fn admits_telemetry(&mut self, telemetry: &Telemetry, attempts: &[Token], is_needed: bool) -> bool {
        let is_first = self.sent.is_none() || self.sent_attempts != attempts;
        let has_news = is_first || self.sent.as_ref().is_some_and(|sent| differs(sent, telemetry));
        // The leader acts on an idle GPU, or on one that other programs hold, only while its measurements are fresh.
        let may_hold_idle = !attempts.is_empty() && telemetry.devices.iter().any(is_idle);
        let has_foreign = telemetry.devices.iter().any(has_foreign_memory);
        // After an election or the start of a large job, this is the first measurement of thousands of workers.
        let is_urgent =
            if self.is_overloaded() { has_news && !is_first } else { has_news || self.must_confirm };
        let is_needed =
            is_needed || is_urgent || may_hold_idle || has_foreign || !telemetry.entered.is_empty();
        if !self.telemetry.admits(self.one_in, is_needed) {
            return false;
        }
        self.must_confirm = has_news;
        if has_news {
            self.sent = Some(telemetry.clone());
            attempts.clone_into(&mut self.sent_attempts);
        }
        true
    }
}

/// Whether the rank has just made progress, and has nothing else to tell.
fn only_advances(vitals: &Vitals) -> bool {
    vitals.steps.or(vitals.output).is_some_and(|sign| sign.age_ms < 2 * VITALS_MS)
        && vitals.suspended_ms.is_none()
        && vitals.probe.is_none()
        && vitals.curve.is_none()
}

fn is_idle(device: &DeviceSample) -> bool {
    device.utilization_permille == Some(0) || device.idle_ms > 0
}

/// The driver itself holds some memory of most GPUs.
fn has_foreign_memory(device: &DeviceSample) -> bool {
    device.foreign_memory > ALLOWANCE
}

/// Whether a decision or a warning can follow from the difference.
fn differs(sent: &Telemetry, new: &Telemetry) -> bool {
    let is_same_device = |(a, b): (&DeviceSample, &DeviceSample)| {
        a.uuid == b.uuid
            && a.processes.is_empty() == b.processes.is_empty()
            && is_idle(a) == is_idle(b)
            && has_foreign_memory(a) == has_foreign_memory(b)
            && a.unhealthy == b.unhealthy
            && a.fabric == b.fabric
            && a.conditions() == b.conditions()
    };
    let is_same_port = |(a, b): (&PortSample, &PortSample)| {
        a.name == b.name && a.state == b.state && a.is_good == b.is_good && a.warning == b.warning
    };
    sent.devices.len() != new.devices.len()
        || sent.ports.len() != new.ports.len()
        || !sent.devices.iter().zip(&new.devices).all(is_same_device)
        || !sent.ports.iter().zip(&new.ports).all(is_same_port)
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::training::vitals::Rhythm;

    fn load(permille: u32) -> Telemetry {
        let device = DeviceSample { utilization_permille: Some(permille), ..DeviceSample::default() };
        Telemetry { devices: vec![device], ..Telemetry::default() }
    }

    fn thinning(worker: u64, one_in: u32) -> Thinning {
        let mut thinning = Thinning::new(WorkerId(worker));
        thinning.on_asked(one_in);
        thinning
    }

    /// A `+` for each measurement that is sent.
    fn sent(thinning: &mut Thinning, loads: &[u32], attempts: &[Token]) -> String {
        let mark = |permille: &u32| {
            if thinning.admits_telemetry(&load(*permille), attempts, false) { '+' } else { '-' }
        };
        loads.iter().map(mark).collect()
    }

    /// It leaves out the next three measurements without news.
    fn settled() -> Thinning {
        let mut thinning = thinning(0, 4);
        assert_eq!(sent(&mut thinning, &[900; 4], &[]), "++-+");
        thinning
    }

    #[test]
    fn thinning_begins_with_the_registration_at_a_large_member() {
        for (one_in, is_sent) in [(0, true), (4, false)] {
            let mut thinning = Thinning::new(WorkerId(0));
            thinning.on_registered(one_in);
            assert_eq!(thinning.admits_telemetry(&Telemetry::default(), &[], false), is_sent);
        }
    }

    #[test]
    fn thinning_leaves_out_only_repetitions() {
        let steady = [900, 950, 920, 990, 900, 950, 920, 990];
        assert_eq!(sent(&mut thinning(0, 0), &steady, &[]), "++++++++");
        assert_eq!(sent(&mut thinning(0, 4), &steady, &[]), "++-+---+");
        assert_eq!(sent(&mut thinning(1, 1_000), &steady, &[]), "+++---+-");
        assert_eq!(sent(&mut settled(), &[0; 5], &[]), "++-+-", "a free GPU becomes idle");
        assert_eq!(sent(&mut settled(), &[900; 5], &[Token(1)]), "++-+-", "an attempt starts");
        assert_eq!(sent(&mut settled(), &[0; 5], &[Token(1)]), "+++++", "its GPU is idle");
    }

    #[test]
    fn thinning_leaves_no_longer_gap_when_the_member_asks_for_fewer() {
        let mut thinning = thinning(0, 3);
        assert_eq!(sent(&mut thinning, &[900; 8], &[]), "+++--+--");
        thinning.on_asked(4);
        assert_eq!(sent(&mut thinning, &[900; 4], &[]), "-+-+");
    }

    #[test]
    fn thinning_keeps_back_nothing_that_a_leader_needs() {
        let mut lost = load(900);
        lost.devices[0].unhealthy = Some("lost".to_owned());
        let entered = Telemetry { entered: vec![Token(1)], ..load(900) };
        let with_port = Telemetry { ports: vec![PortSample::default()], ..load(900) };
        let mut crowded = load(900);
        crowded.devices[0].foreign_memory = 2 << 30;
        let mut idle = load(20);
        idle.devices[0].idle_ms = 30_000;
        for telemetry in [lost, entered, with_port, crowded, idle] {
            assert!(settled().admits_telemetry(&telemetry, &[], false), "{telemetry:?}");
        }
        assert!(settled().admits_telemetry(&load(900), &[], true));
        for (term, expected) in [(0, "-"), (1, "+")] {
            let mut thinning = settled();
            thinning.on_renewed(0, 1, term);
            assert_eq!(sent(&mut thinning, &[900], &[]), expected);
        }
    }

    fn answer(thinning: &mut Thinning, after_ms: u64) {
        thinning.on_heartbeat(0, 1);
        thinning.on_renewed(after_ms, 1, 0);
    }

    #[test]
    fn overload_postpones_the_first_measurement_but_no_change() {
        let mut late = settled();
        answer(&mut late, 1_000);
        assert_eq!(sent(&mut late, &[900; 5], &[Token(1)]), "---+-");
        assert_eq!(sent(&mut late, &[0, 900], &[Token(1)]), "++");

        let mut recovered = settled();
        recovered.on_heartbeat(0, 1);
        recovered.on_heartbeat(2_000, 2);
        assert_eq!(sent(&mut recovered, &[900], &[Token(1)]), "-");
        answer(&mut recovered, 50);
        assert_eq!(sent(&mut recovered, &[900; 2], &[Token(1)]), "++");
    }

    #[test]
    fn overload_thins_only_the_progress_of_a_large_cluster() {
        for (one_in, age_ms, expected) in [(4, 500, 2), (4, 2_000, 20), (0, 500, 20)] {
            let vitals =
                [Vitals { steps: Some(Rhythm { count: 9, age_ms, longest_ms: 1 }), ..Vitals::default() }];
            let mut thinning = thinning(0, one_in);
            answer(&mut thinning, 1_000);
            assert_eq!((0..20).filter(|_| thinning.admits_vitals(&vitals)).count(), expected);
        }
    }

    #[test]
    fn thinning_sends_all_vitals_of_a_rank_that_stands_still() {
        let stepped =
            |age_ms| Vitals { steps: Some(Rhythm { count: 9, age_ms, longest_ms: 1 }), ..Vitals::default() };
        let count = |vitals: &[Vitals]| {
            let mut thinning = thinning(0, 4);
            (0..12).filter(|_| thinning.admits_vitals(vitals)).count()
        };
        assert_eq!(count(&[stepped(500)]), 4);
        assert_eq!(count(&[stepped(500), stepped(2_000)]), 12);
        assert_eq!(count(&[Vitals { suspended_ms: Some(1), ..stepped(500) }]), 12);
        assert_eq!(count(&[Vitals::default()]), 12, "it starts, or has no signs");
    }
}
