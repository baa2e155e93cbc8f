//! The recent samples of this worker. They are only in its memory, and a member reads them like a log.

use muster_documents::{GpuPointDoc, GpuSamplesDoc, MachinePointDoc, WorkerSamplesDoc};
use muster_model::workers::telemetry::Telemetry;
use muster_proto::worker::worker_message::Kind as Up;
use muster_proto::worker::{LogData, WorkerMessage};
use tokio::sync::mpsc::Sender;

/// Number of kept samples: 30 minutes.
const SAMPLES_MAX: usize = 360;
/// Size of one message in bytes.
const PIECE_BYTES: usize = 128 << 10;

/// The samples, oldest first.
#[derive(Debug, Default)]
pub struct Recent(WorkerSamplesDoc);

impl Recent {
    pub fn add(&mut self, telemetry: &Telemetry) {
        let (unix_ms, machine) = (telemetry.at, &telemetry.machine);
        let point =
            MachinePointDoc { unix_ms, cpu_permille: machine.cpu_permille, memory: machine.memory_used };
        push(&mut self.0.machine, point);
        let gpus = &mut self.0.gpus;
        gpus.retain(|gpu| telemetry.devices.iter().any(|device| device.uuid == gpu.uuid));
        let unmeasured = GpuPointDoc { unix_ms, ..GpuPointDoc::default() };
        for device in &telemetry.devices {
            let point = GpuPointDoc {
                unix_ms,
                permille: device.utilization_permille,
                memory: device.memory_used,
                power_milliwatts: device.power_mw,
                temperature: device.temperature,
                sm_permille: device.sm_permille,
                tensor_permille: device.tensor_permille,
            };
            match gpus.iter().position(|gpu| gpu.uuid == device.uuid) {
                Some(at) => push(&mut gpus[at].points, point),
                None if point == unmeasured => {}
                None => gpus.push(GpuSamplesDoc { uuid: device.uuid.clone(), points: vec![point] }),
            }
        }
    }

    /// Answers the request with this ID.
    pub fn send(&self, id: u64, out: Sender<WorkerMessage>) {
        let doc = self.0.clone();
        muster_proto::tasks::spawn(async move {
            let json = serde_json::to_vec(&doc).unwrap_or_default();
            let mut offset = 0;
            for piece in json.chunks(PIECE_BYTES) {
                let end = offset + piece.len() == json.len();
                let data = LogData {
                    id,
                    offset: offset as u64,
                    bytes: piece.to_vec().into(),
                    end,
                    ..LogData::default()
                };
                if out.send(WorkerMessage { kind: Some(Up::Log(data)) }).await.is_err() {
                    return;
                }
                offset += piece.len();
            }
        });
    }
}

fn push<T>(points: &mut Vec<T>, point: T) {
    if points.len() >= SAMPLES_MAX {
        points.remove(0);
    }
    points.push(point);
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::workers::telemetry::DeviceSample;

    #[test]
    fn recent_samples_are_the_last_ones_of_measured_devices() {
        let real = DeviceSample { uuid: "a".into(), temperature: Some(50), ..DeviceSample::default() };
        let simulated = DeviceSample { uuid: "b".into(), ..DeviceSample::default() };
        let mut recent = Recent::default();
        for at in 0..400 {
            recent.add(&Telemetry {
                at,
                devices: vec![real.clone(), simulated.clone()],
                ..Telemetry::default()
            });
        }
        let Recent(doc) = recent;
        assert_eq!((doc.machine.len(), doc.machine[0].unix_ms), (SAMPLES_MAX, 40));
        assert_eq!((doc.gpus.len(), doc.gpus[0].points.len()), (1, SAMPLES_MAX));
    }
}
