//! The eight classes of time. Every thousandth of a device is in exactly one class at any moment.

use muster_format::Stored;
use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

/// The use of a part of a worker.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored, IntoStaticStr,
)]
#[strum(serialize_all = "snake_case")]
#[serde(rename_all = "snake_case")]
#[repr(u8)]
pub enum Class {
    /// In use by a running task.
    Useful = 0,
    /// Not held by any attempt.
    Idle = 1,
    /// Held by a running attempt or kept as its spare, but idle.
    HeldEmpty = 2,
    /// Held by a rank of a gang that waits for other ranks to start or end.
    WaitingForPeers = 3,
    /// Held by a first attempt that is starting.
    Starting = 4,
    /// Held by a later attempt that is starting, or by one that resumes from a checkpoint.
    Restarting = 5,
    /// Lost work: the attempt ended without success before it saved the work, or it was stalled,
    /// or a later attempt has started over.
    Lost = 6,
    /// Out of service, and not held by any attempt.
    Unhealthy = 7,
}

impl Class {
    /// All classes in the order of their numbers.
    pub const ALL: [Self; 8] = [
        Self::Useful,
        Self::Idle,
        Self::HeldEmpty,
        Self::WaitingForPeers,
        Self::Starting,
        Self::Restarting,
        Self::Lost,
        Self::Unhealthy,
    ];

    /// The name in API documents and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn class_order_matches_the_numbers() {
        for (number, class) in Class::ALL.into_iter().enumerate() {
            assert_eq!(class as usize, number, "{}", class.as_str());
        }
    }
}
