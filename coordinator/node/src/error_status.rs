//! The single mapping of an error to a gRPC status. Code and hint are sent as metadata.

use crate::error::ApiError;
use muster_proto::caller::{EFFECT, MAJORITY, MISSING, RETRY_AFTER_MS, UNCHANGED};
use muster_security::refused;
use tonic::Status;
use tonic::metadata::{BinaryMetadataValue, MetadataValue};

impl From<ApiError> for Status {
    fn from(error: ApiError) -> Self {
        let error = match error {
            ApiError::Peer(status) => return *status,
            ApiError::Token(error) => return refused(error),
            error => error,
        };
        let mut status = Self::new(error.grpc(), error.to_string());
        let metadata = status.metadata_mut();
        metadata.insert("muster-code", MetadataValue::from_static(error.code()));
        let (cause, is_unconfirmed) = match &error {
            ApiError::Unconfirmed(cause) => (&**cause, true),
            error => (error, false),
        };
        if matches!(cause, ApiError::NoMajority(_)) {
            metadata.insert(MAJORITY, MetadataValue::from_static(MISSING));
        }
        let has_no_effect = matches!(
            cause,
            ApiError::NoLeader(_)
                | ApiError::NoMajority(_)
                | ApiError::StateInDoubt(_)
                | ApiError::Limited(_)
        );
        if !is_unconfirmed && has_no_effect {
            metadata.insert(EFFECT, MetadataValue::from_static(UNCHANGED));
        }
        if let ApiError::Limited(limited) = cause {
            metadata.insert(RETRY_AFTER_MS, MetadataValue::from(limited.retry().as_millis() as u64));
        }
        if let Some(state) = error.state().and_then(|state| state.parse().ok()) {
            metadata.insert("muster-state", state);
        }
        if let Some(hint) = error.hint() {
            // Some parsers accept any byte in a header, but some proxies accept only ASCII. Other
            // text is therefore sent as binary metadata.
            let plain = hint.bytes().all(|byte| (b' '..=b'~').contains(&byte));
            match hint.parse() {
                Ok(ascii) if plain => drop(metadata.insert("muster-hint", ascii)),
                _ => drop(
                    metadata.insert_bin("muster-hint-bin", BinaryMetadataValue::from_bytes(hint.as_bytes())),
                ),
            }
        }
        status
    }
}

impl From<tokio::task::JoinError> for ApiError {
    fn from(error: tokio::task::JoinError) -> Self {
        Self::Stopped(error.to_string())
    }
}
