//! The encoded values in the messages of a worker's session.

use super::{BadBytes, pack, unpack};
use crate::worker::{Register, Reports};
use muster_model::command::Report;
use muster_model::workers::worker::WorkerSpec;

impl Register {
    #[must_use]
    pub fn with_spec(self, spec: &WorkerSpec) -> Self {
        Self { tagged_spec: pack(spec), ..self }
    }

    /// Whether the worker has described itself. One that is too old uses a field that is no longer read.
    #[must_use]
    pub fn has_spec(&self) -> bool {
        !self.tagged_spec.is_empty()
    }

    /// # Errors
    /// The description is missing or unreadable.
    pub fn read_spec(&self) -> Result<WorkerSpec, BadBytes> {
        unpack(&self.tagged_spec)
    }
}

impl Reports {
    #[must_use]
    pub fn new(reports: &[Report]) -> Self {
        Self { reports: pack(&reports) }
    }

    /// # Errors
    /// The reports are unreadable.
    pub fn read(&self) -> Result<Vec<Report>, BadBytes> {
        unpack(&self.reports)
    }
}
