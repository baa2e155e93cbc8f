//! How services are stored: their rows, their part of job specifications, and why a change is rejected.

use super::service::{Replica, ReplicaOf, Revision, Service, ServiceId, ServiceSpec};
use crate::ids::JobId;
use crate::jobs::job_spec::{JobSpec, TaskCommon};
use serde::{Deserialize, Serialize};

/// The variable of a task with its [`ServiceSpec`] as JSON, because released formats have no field for it.
/// Tasks do not get it.
pub const DEPLOY_VARIABLE: &str = "MUSTER_DEPLOY";
/// The variable of such a task with the name of the service as written, which may be a template.
pub const WRITTEN_NAME_VARIABLE: &str = "MUSTER_DEPLOY_NAME";
/// Marks a job whose file sets a priority. Its replicas have that one.
pub const OWN_PRIORITY_VARIABLE: &str = "MUSTER_DEPLOY_PRIORITY";
/// The variable of a replica's job with the ID and the name of the job that has deployed it.
pub const DEPLOYED_BY_VARIABLE: &str = "MUSTER_DEPLOYED_BY";
/// The variable of a replica with the ID of the job that has deployed it. Its image has the version of that job.
pub const SERVICE_JOB_VARIABLE: &str = "MUSTER_SERVICE_JOB";
/// Beginning of the reason of a task whose deployment has failed.
pub const NOT_DEPLOYED: &str = "service ";

/// Key of a row of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ServiceKey {
    Head(ServiceId),
    Revision(ServiceId, u32),
    /// The job of the replicas of a revision. Written once.
    Template(ServiceId, u32),
    Replica(ServiceId, JobId),
}

/// A row of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceRow {
    Head(Service),
    Revision(Box<Revision>),
    Replica(Replica),
}

/// Why a change of a service is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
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

impl ServiceSpec {
    /// The value of [`DEPLOY_VARIABLE`]. It has no `{{`, so that it is no template.
    #[must_use]
    pub fn write(&self) -> String {
        serde_json::to_string(self).unwrap_or_default().replace("{{", "\\u007b\\u007b")
    }
}

impl TaskCommon {
    /// Whether the task deploys a service instead of running an attempt.
    #[must_use]
    pub fn deploys(&self) -> bool {
        self.env.contains_key(DEPLOY_VARIABLE)
    }

    /// The service that the task deploys.
    #[must_use]
    pub fn service(&self) -> Option<ServiceSpec> {
        serde_json::from_str(self.env.get(DEPLOY_VARIABLE)?).ok()
    }
}

impl JobSpec {
    /// The service and revision, if this is the job of a replica.
    #[must_use]
    pub fn replica(&self) -> Option<&ReplicaOf> {
        self.replica.as_deref()
    }

    /// The ID and the name of the job that has deployed this replica. Its templates get them as `job`.
    #[must_use]
    pub fn deployed_by(&self) -> Option<(JobId, &str)> {
        let (id, name) = self.env.get(DEPLOYED_BY_VARIABLE)?.split_once(' ')?;
        Some((JobId(id.parse().ok()?), name))
    }

    /// Whether a task deploys a service.
    #[must_use]
    pub fn deploys(&self) -> bool {
        self.commons.iter().any(TaskCommon::deploys)
    }
}
