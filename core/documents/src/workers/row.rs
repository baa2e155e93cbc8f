//! Workers as a table needs them. It counts GPUs and names none, so equal GPUs are sent once. With eight GPUs,
//! that is less than half of the document.

use super::twins::TwinDoc;
use super::worker::{GpuDoc, WorkerDoc};
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};

/// A page of rows.
#[derive(Debug, Serialize)]
pub struct WorkerRowsDoc {
    pub rows: Vec<WorkerRowDoc>,
}

/// A worker without the UUIDs and the NUMA nodes of its GPUs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WorkerRowDoc {
    /// It lacks its GPUs.
    #[serde(serialize_with = "shown_fields")]
    pub worker: WorkerDoc,
    pub gpus: Vec<EqualGpus>,
    /// The workers between this row and the next one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub followed_by: Vec<TwinDoc>,
}

/// GPUs that follow each other.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EqualGpus {
    pub gpu: GpuDoc,
    pub count: u16,
}

/// Writes the fields that a reader requires, and those that `muster workers` shows or selects by, unless they
/// have their defaults. That is less than half of the fields. `twins` has to compare each shown one.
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
    optional!(single_user, owner);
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
    pub fn new(worker: WorkerDoc, gpus: Vec<EqualGpus>) -> Self {
        Self { worker, gpus, followed_by: Vec::new() }
    }

    /// The ID after which the next row begins.
    #[must_use]
    pub fn last_id(&self) -> u64 {
        self.followed_by.last().map_or(self.worker.id, |twin| twin.id)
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
    fn worker_row_is_read_without_defaults_and_fields_that_no_table_shows() {
        let shown = WorkerDoc { id: 7, state: "ready".into(), disk_full: true, ..WorkerDoc::default() };
        let row = WorkerRowDoc::new(WorkerDoc { host: "h".to_owned(), ..shown.clone() }, Vec::new());
        let json = serde_json::to_string(&row).unwrap();
        assert!(!json.contains("null"), "{json}");
        assert_eq!(WorkerDoc::from(serde_json::from_str::<WorkerRowDoc>(&json).unwrap()), shown);
    }
}
