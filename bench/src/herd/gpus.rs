//! The GPUs of a simulated worker, and the measurements that a real one sends during a training.

use muster_model::ids::Token;
use muster_model::training::vitals::{Rhythm, VITALS_MS, Vitals};
use muster_model::workers::telemetry::{DeviceProcess, DeviceSample, RemappedRows, Telemetry};
use muster_model::workers::worker::{Device, Link, LinkClass};
use muster_proto::convert::pack;
use muster_proto::worker as wire;
use muster_proto::worker::worker_message::Kind as Up;
use muster_worker::session::Outbox;

/// A worker measures its devices in every fifth round of vitals.
const TELEMETRY_ROUNDS: u64 = 5;
const MEMORY: u64 = 80 << 30;
const NVLINKS: u16 = 18;

/// The GPUs of this worker, each linked to all others.
#[must_use]
pub fn devices(worker: &str, count: u16) -> Vec<Device> {
    let link = |peer: u16| Link { peer, class: LinkClass::Nvlink, lanes: NVLINKS };
    let device = |number: u16| Device {
        // As long as a real one.
        uuid: format!("GPU-{worker:0>32}-{number:03}"),
        model: "H100-80GB".to_owned(),
        memory: MEMORY,
        compute_capability: 90,
        links: (0..count).filter(|peer| *peer != number).map(link).collect(),
        ..Device::default()
    };
    (0..count).map(device).collect()
}

/// The last measurement of a worker's devices. It only changes with their use, and building it for each of
/// thousands of workers would take CPU from the members.
#[derive(Default)]
pub struct Meter {
    last: Option<Reading>,
}

struct Reading {
    is_busy: bool,
    measured: Telemetry,
    message: wire::Telemetry,
}

impl Reading {
    fn of(devices: &[Device], is_busy: bool) -> Self {
        let devices = devices.iter().map(|device| sample(device, is_busy)).collect();
        let measured = Telemetry { devices, ..Telemetry::default() };
        let message = wire::Telemetry { telemetry: pack(&measured), ..wire::Telemetry::default() };
        Self { is_busy, measured, message }
    }
}

impl Meter {
    /// Sends the measurements of one round. Each task makes a step in every round.
    pub fn measure(&mut self, outbox: &Outbox, round: u64, devices: &[Device], running: &[Token]) {
        let is_busy = !running.is_empty();
        if is_busy {
            let steps = Some(Rhythm { count: round, age_ms: 0, longest_ms: VITALS_MS });
            let of = |token: &Token| Vitals { token: *token, step: Some(round), steps, ..Vitals::default() };
            let vitals: Vec<Vitals> = running.iter().map(of).collect();
            outbox.send_vitals(&vitals);
        }
        if round.is_multiple_of(TELEMETRY_ROUNDS) {
            self.last.take_if(|last| last.is_busy != is_busy);
            let reading = self.last.get_or_insert_with(|| Reading::of(devices, is_busy));
            if outbox.admits_telemetry(&reading.measured, running, false) {
                outbox.send(Up::Telemetry(reading.message.clone()));
            }
        }
    }
}

fn sample(device: &Device, is_busy: bool) -> DeviceSample {
    let memory = Some(if is_busy { MEMORY } else { 0 });
    DeviceSample {
        uuid: device.uuid.clone(),
        utilization_permille: Some(if is_busy { 950 } else { 0 }),
        memory_used: memory,
        temperature: Some(60),
        power_mw: Some(450_000),
        power_limit_mw: Some(700_000),
        sm_clock_mhz: Some(1_980),
        memory_clock_mhz: Some(2_619),
        ecc_corrected: Some(0),
        ecc_uncorrected: Some(0),
        remapped: Some(RemappedRows::default()),
        nvlink_errors: Some(0),
        nvlinks: Some(NVLINKS.into()),
        most_nvlinks: NVLINKS.into(),
        processes: is_busy.then_some(DeviceProcess { pid: 1, memory }).into_iter().collect(),
        ..DeviceSample::default()
    }
}
