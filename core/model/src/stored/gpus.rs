//! Requests for GPUs as cache keys have them.

use crate::workers::gpu_model::shortened;
use crate::workers::resources::GpuRequest;

/// The request with the short names of its models, the only ones that 0.3.0 knew.
#[must_use]
pub fn lower_request(request: &GpuRequest) -> GpuRequest {
    GpuRequest { model: request.model.iter().map(|model| shortened(model)).collect(), ..request.clone() }
}
