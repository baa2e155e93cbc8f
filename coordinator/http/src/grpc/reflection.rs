//! Reflection: clients such as `grpcurl` read the public services from the member instead of from
//! files.

use muster_api::handler::GrpcServices;
use tonic::codec::CompressionEncoding;
use tonic_reflection::server::{Builder, Error};

/// Adds both versions of the reflection service, because many clients know only the older one. They
/// need a user token, as the services that they describe.
pub fn add(services: &mut GrpcServices) {
    if let Err(error) = try_add(services) {
        tracing::error!(%error, "gRPC reflection is off; clients need the proto files");
    }
}

fn try_add(services: &mut GrpcServices) -> Result<(), Error> {
    let v1 = described()
        .build_v1()?
        .accept_compressed(CompressionEncoding::Gzip)
        .send_compressed(CompressionEncoding::Gzip);
    let v1alpha = described()
        .build_v1alpha()?
        .accept_compressed(CompressionEncoding::Gzip)
        .send_compressed(CompressionEncoding::Gzip);
    services.serve(v1).serve(v1alpha);
    Ok(())
}

fn described() -> Builder<'static> {
    Builder::configure()
        .register_encoded_file_descriptor_set(muster_proto::PUBLIC_DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reflection_accepts_the_descriptors() {
        assert!(described().build_v1().is_ok() && described().build_v1alpha().is_ok());
    }
}
