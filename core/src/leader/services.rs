//! When the leader decides about services.

use super::step::Leader;
use crate::serving::load::Loads;

impl Leader {
    /// What the gateways have reported. `now` is the clock of [`Leader::step`].
    #[must_use]
    pub fn service_loads(&self, _now: u64) -> Loads {
        Loads::default()
    }
}
