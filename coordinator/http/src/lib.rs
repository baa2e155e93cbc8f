//! The adapters of REST, gRPC and KEDA. They convert requests and call the use cases of `muster_api`.

pub mod grpc;
pub mod keda;
pub mod rest;
