//! Sends a request to a service.

use crate::body::{Request, Response};
use crate::refusal::Refusal;
use crate::table::Service;

/// Sends a request to a replica, with holding and retries. Its URI is the path for the replica. A
/// `Body::Full` can always be repeated. Dropping the future or the answer cancels the call.
/// `service.balancer.has_replicas()` tells whether the request would be held.
pub(crate) async fn send(_service: &Service, _request: Request) -> Result<Response, Refusal> {
    Err(crate::body::BodyError::Broken.into())
}
