//! A remark about a job that does not prevent its submission.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A warning about a field that is accepted, but not fully supported.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SpecWarning {
    /// Path of the field.
    pub field: String,
    /// What is not supported.
    pub message: String,
}

impl fmt::Display for SpecWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.message)
    }
}
