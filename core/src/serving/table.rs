//! Which replicas get the requests of a service.

use crate::api_types::gateway::GatewayServiceDoc;
use crate::state::State;

/// The services as gateways need them.
#[must_use]
pub fn services(_state: &State) -> Vec<GatewayServiceDoc> {
    Vec::new()
}
