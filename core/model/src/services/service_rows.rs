//! How services are stored: their rows, their part of job specifications, and why a change is rejected.

use super::service::{Replica, Revision, Service, ServiceId, ServiceSpec};
use crate::ids::JobId;
use muster_format::Stored;
use serde::{Deserialize, Serialize};

/// What a task deploys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Stored)]
pub struct Deploy {
    pub service: ServiceSpec,
    /// The name of the service as written, which may be a template.
    pub written_name: String,
}

/// Key of a row of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub enum ServiceKey {
    Head(ServiceId),
    Revision(ServiceId, u32),
    /// The job of the replicas of a revision. Written once.
    Template(ServiceId, u32),
    Replica(ServiceId, JobId),
}

/// A row of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum ServiceRow {
    Head(Service),
    Revision(Box<Revision>),
    Replica(Replica),
}

/// Why a change of a service is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, Stored)]
pub enum ServiceFault {
    #[error("no service {:?} in namespace {:?}", .0.name, .0.namespace)]
    Unknown(ServiceId),
    /// The leader's steps were based on an older generation.
    #[error("the service has changed in the meantime")]
    Stale,
    #[error("{why}")]
    Refused { why: String, hint: String },
}

impl ServiceFault {
    /// The next step.
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            Self::Unknown(_) => "`muster service list` lists the services".to_owned(),
            Self::Stale => "repeat the command".to_owned(),
            Self::Refused { hint, .. } => hint.clone(),
        }
    }
}
