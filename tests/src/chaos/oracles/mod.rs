//! The checks. Each is a function from recorded data to violations, so that a test can pass it an
//! invalid history, which it must detect.
//!
//! - [`kernel`]: what the tasks observed with kernel locks (I3, I4, I5);
//! - [`promises`]: the answers to clients, compared with the results (I1, I2, I10, I11);
//! - [`order`]: one order of all calls explains all answers (I14);
//! - [`agreement`]: all members report the same (I15);
//! - [`books`]: every GPU-second is accounted for (I21).

pub mod agreement;
pub mod books;
pub mod kernel;
pub mod order;
pub mod promises;

use serde::Serialize;
use std::fmt;

/// A violated property.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Violation {
    /// The invariant in `docs/src/contributing/testing.md`: `I1` to `I21`.
    pub invariant: &'static str,
    pub text: String,
}

impl Violation {
    /// Creates a violation.
    #[must_use]
    pub fn new(invariant: &'static str, text: impl Into<String>) -> Self {
        Self { invariant, text: text.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.text)
    }
}
