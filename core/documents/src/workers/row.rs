//! Workers as a table needs them. It counts GPUs and names none, so equal GPUs are sent once. With eight GPUs,
//! that is less than half of the document.

use super::worker::{GpuDoc, WorkerDoc};
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};

/// A page of rows.
#[derive(Debug, Serialize)]
pub struct WorkerRowsDoc {
    pub rows: Vec<WorkerRowDoc>,
}

/// A worker without the UUIDs and the NUMA nodes of its GPUs.
#[derive(Debug, Serialize, Deserialize)]
pub struct WorkerRowDoc {
    /// It lacks its GPUs.
    #[serde(serialize_with = "shown_fields")]
    worker: WorkerDoc,
    gpus: Vec<EqualGpus>,
}

/// GPUs that follow each other.
#[derive(Debug, Serialize, Deserialize)]
struct EqualGpus {
    gpu: GpuDoc,
    count: u16,
}

/// Writes the fields that a reader requires, and those that `muster workers` shows or selects by, unless they
/// have their defaults. That is less than half of the fields.
fn shown_fields<S: Serializer>(worker: &WorkerDoc, serializer: S) -> Result<S::Ok, S::Error> {
    let mut map = serializer.serialize_map(None)?;
    macro_rules! required {
        ($($field:ident),*) => { $(map.serialize_entry(stringify!($field), &worker.$field)?;)* };
    }
    macro_rules! optional {
        ($($field:ident),*) => { $(unless_default(&mut map, stringify!($field), &worker.$field)?;)* };
    }
    required!(id, name, state, pool, cpus, memory, disk, gpus, isolation, leases, version);
    optional!(spot, labels, cpu_milli, used_cpu_milli, used_memory, task_isolation, task_isolation_reason);
    optional!(heartbeat_seconds, last_heartbeat, certificate_ends, certificate_ends_soon, revoked, off_since);
    optional!(notice, breaker, disk_full, shim_hangs, hardware_warnings, suspect, spare_of, repair);
    map.end()
}

fn unless_default<M: SerializeMap, T: Serialize + Default + PartialEq>(
    map: &mut M,
    name: &str,
    value: &T,
) -> Result<(), M::Error> {
    if *value == T::default() { Ok(()) } else { map.serialize_entry(name, value) }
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

    #[test]
    fn worker_row_is_read_without_defaults_and_fields_that_no_table_shows() {
        let shown = WorkerDoc { id: 7, state: "ready".into(), disk_full: true, ..WorkerDoc::default() };
        let row = WorkerRowDoc::from(WorkerDoc { host: "h".to_owned(), ..shown.clone() });
        let json = serde_json::to_string(&row).unwrap();
        assert!(!json.contains("null"), "{json}");
        assert_eq!(WorkerDoc::from(serde_json::from_str::<WorkerRowDoc>(&json).unwrap()), shown);
    }
}
