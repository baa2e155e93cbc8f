//! What a worker may report about an attempt while members of the last release run.

use super::version::{BASELINE, Rules};
use crate::workers::instruction::LaunchOrder;

impl LaunchOrder {
    /// The rules that all members know. A leader of the last release names no version.
    #[must_use]
    pub fn rules(&self) -> Rules {
        self.version.unwrap_or(BASELINE).rules()
    }
}
