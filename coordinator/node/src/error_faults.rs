//! The errors of the API for faults that the state reports.

use crate::error::ApiError;
use muster_model::artifacts::artifact_fault::ArtifactFault;
use muster_model::automation::definition::DefinitionFault;
use muster_model::reply::Rejection;
use muster_model::services::route::RoutingFault;

impl From<ArtifactFault> for ApiError {
    fn from(fault: ArtifactFault) -> Self {
        Self::Rejected(Rejection::Artifact(fault))
    }
}

impl From<DefinitionFault> for ApiError {
    fn from(fault: DefinitionFault) -> Self {
        Self::Rejected(Rejection::Definition(fault))
    }
}

impl From<RoutingFault> for ApiError {
    fn from(fault: RoutingFault) -> Self {
        Self::Rejected(Rejection::Routing(fault))
    }
}
