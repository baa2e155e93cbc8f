//! Errors about artifacts, for job files, commands and reads alike.

use muster_format::Stored;
use serde::{Deserialize, Serialize};

/// Why an artifact cannot be found, used or changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, Stored)]
#[error("{message}")]
pub struct ArtifactFault {
    pub kind: ArtifactFaultKind,
    pub message: String,
    pub hint: String,
}

/// The class of an [`ArtifactFault`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum ArtifactFaultKind {
    Invalid,
    Unknown,
    InUse,
    TooMany,
}

impl ArtifactFault {
    #[must_use]
    pub fn new(kind: ArtifactFaultKind, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { kind, message: message.into(), hint: hint.into() }
    }

    #[must_use]
    pub fn invalid(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(ArtifactFaultKind::Invalid, message, hint)
    }

    #[must_use]
    pub fn unknown(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(ArtifactFaultKind::Unknown, message, hint)
    }

    /// The same fault, with the place of its cause before the message.
    #[must_use]
    pub fn at(self, place: &str) -> Self {
        Self { message: format!("{place}: {}", self.message), ..self }
    }

    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.kind == ArtifactFaultKind::Unknown
    }

    #[must_use]
    pub fn is_invalid(&self) -> bool {
        self.kind == ArtifactFaultKind::Invalid
    }

    /// The stable code for programs.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self.kind {
            ArtifactFaultKind::Invalid => "BAD_ARTIFACT",
            ArtifactFaultKind::Unknown => "ARTIFACT_NOT_FOUND",
            ArtifactFaultKind::InUse => "ARTIFACT_IN_USE",
            ArtifactFaultKind::TooMany => "TOO_MANY_ARTIFACTS",
        }
    }
}
