//! Typed IDs. IDs are never reused.

use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(
            Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
            schemars::JsonSchema, muster_format::Stored,
        )]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl From<$inner> for $name {
            fn from(value: $inner) -> Self {
                Self(value)
            }
        }
    };
}

id!(
    /// ID of a job, assigned by the log from 1.
    JobId(u64)
);
id!(
    /// Position of a task in its job file, from 0.
    TaskNo(u32)
);
id!(
    /// ID of a worker, assigned by the log from 1. A worker name keeps its ID across incarnations.
    WorkerId(u64)
);
id!(
    /// Fencing token of an attempt: `max(last token + 1, log index)`. Tokens only grow.
    Token(u64)
);

id!(
    /// ID of a coordinator member, assigned by the log from 1. Never reused in a cluster.
    MemberId(u64)
);

/// One index of one task. A task without an array has only index 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
pub struct IndexRef {
    pub job: JobId,
    pub task: TaskNo,
    pub index: u32,
}

impl IndexRef {
    #[must_use]
    pub fn new(job: JobId, task: TaskNo, index: u32) -> Self {
        Self { job, task, index }
    }
}
