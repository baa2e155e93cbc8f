//! muster-proto: the network protocol. Generated messages, connections and listeners ([`channel`]),
//! their limits ([`connections`]) and certificates ([`tls`]), and calls to any member ([`caller`]).
//! [`tasks`] starts tasks with little code, for all crates that use the protocol, and [`supervise`] the
//! background loops of all daemons.
//!
//! Architecture invariant: message types are used only here and in the adapters
//! (`coordinator/http`, `worker`, `cli/client`). Opaque `bytes` fields contain
//! an encoded core type and are decoded only through [`convert`].

pub mod caller;
pub mod channel;
pub mod codec;
pub mod connections;
pub mod convert;
mod hanging;
pub mod purpose;
mod redacted;
pub mod supervise;
pub mod tasks;
pub mod tls;
pub mod tunnel;

/// Descriptors of [`api`] and [`externalscaler`] with their comments, for clients that ask for them
/// by reflection.
pub const PUBLIC_DESCRIPTORS: &[u8] = tonic::include_file_descriptor_set!("public");

/// The calls of all services, as in `muster.api.v1.Api/Submit`.
pub const CALLS: &[&str] = include!(concat!(env!("OUT_DIR"), "/calls.rs"));

/// API for users.
pub mod api {
    #![allow(clippy::all, missing_docs, rustdoc::all)]
    tonic::include_proto!("muster.api.v1");

    impl From<u64> for MutationReply {
        fn from(indices: u64) -> Self {
            Self { indices }
        }
    }
}
/// Session of a worker.
pub mod worker {
    #![allow(clippy::all, missing_docs, rustdoc::all)]
    tonic::include_proto!("muster.worker.v1");
}
/// Calls between members.
pub mod member {
    #![allow(clippy::all, missing_docs, rustdoc::all)]
    tonic::include_proto!("muster.member.v1");
}
/// Raft between members.
pub mod raft {
    #![allow(clippy::all, missing_docs, rustdoc::all)]
    tonic::include_proto!("muster.raft.v1");
}
/// Interface that KEDA calls.
pub mod externalscaler {
    #![allow(clippy::all, missing_docs, rustdoc::all)]
    tonic::include_proto!("externalscaler");
}
