//! Workers as a table needs them. It counts GPUs and names none, so equal GPUs are sent once. With eight GPUs,
//! that is less than half of the document.

use super::worker::{GpuDoc, WorkerDoc};
use serde::{Deserialize, Serialize};

/// A page of rows.
#[derive(Debug, Serialize)]
pub struct WorkerRowsDoc {
    pub rows: Vec<WorkerRowDoc>,
}

/// A worker without the UUIDs and the NUMA nodes of its GPUs.
#[derive(Debug, Serialize, Deserialize)]
pub struct WorkerRowDoc {
    /// It lacks its GPUs.
    worker: WorkerDoc,
    gpus: Vec<EqualGpus>,
}

/// GPUs that follow each other.
#[derive(Debug, Serialize, Deserialize)]
struct EqualGpus {
    gpu: GpuDoc,
    count: u16,
}

impl WorkerRowDoc {
    #[must_use]
    pub fn id(&self) -> u64 {
        self.worker.id
    }
}

impl From<WorkerDoc> for WorkerRowDoc {
    fn from(mut worker: WorkerDoc) -> Self {
        let mut gpus: Vec<EqualGpus> = Vec::new();
        for gpu in std::mem::take(&mut worker.gpus) {
            let gpu = GpuDoc { uuid: String::new(), numa: None, ..gpu };
            match gpus.last_mut() {
                Some(last) if last.gpu == gpu && last.count < u16::MAX => last.count += 1,
                _ => gpus.push(EqualGpus { gpu, count: 1 }),
            }
        }
        worker.leases.iter_mut().for_each(|lease| lease.devices.clear());
        Self { worker, gpus }
    }
}

impl From<WorkerRowDoc> for WorkerDoc {
    fn from(row: WorkerRowDoc) -> Self {
        let mut gpus = Vec::with_capacity(row.gpus.iter().map(|equal| usize::from(equal.count)).sum());
        for equal in row.gpus {
            gpus.extend(std::iter::repeat_n(equal.gpu, equal.count.into()));
        }
        Self { gpus, ..row.worker }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_row_has_equal_gpus_once_and_keeps_their_order() {
        let gpu = |uuid: &str, holder: Option<&str>| GpuDoc {
            uuid: uuid.to_owned(),
            held_by: holder.map(str::to_owned),
            ..GpuDoc::default()
        };
        let worker = |uuids: [&str; 4]| {
            let gpus = uuids.into_iter().zip([None, Some("1.a#1"), Some("1.a#1"), None]);
            WorkerDoc {
                id: 7,
                gpus: gpus.map(|(uuid, holder)| gpu(uuid, holder)).collect(),
                ..WorkerDoc::default()
            }
        };
        let row = WorkerRowDoc::from(worker(["a", "b", "c", "d"]));
        assert_eq!(row.gpus.iter().map(|equal| equal.count).collect::<Vec<_>>(), [1, 2, 1]);
        assert_eq!(WorkerDoc::from(row), worker([""; 4]));
    }
}
