//! Device events, as workers report them, and the leader's verdict on each. Out of scope: the
//! policy that maps error codes to verdicts (`health`).

use super::health::{LineSeverity, RECOVERY_CHANGED};
use super::repair::Remedy;
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Maximum length of a stored event text in bytes.
pub const DETAIL_MAX: usize = 200;

/// One event of a device, reported by its worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct DeviceEvent {
    /// Sequence number within the worker's incarnation. 0 until the agent has assigned it. An event
    /// that was already applied changes nothing.
    pub seq: u64,
    pub uuid: String,
    pub kind: DeviceEventKind,
    /// Time on the worker's clock, milliseconds since 1970-01-01 UTC. For display.
    pub at: i64,
    /// Message of the driver, at most [`DETAIL_MAX`] bytes.
    pub detail: String,
    /// The step that the driver names for the GPU. `Technician` after a failed row remapping.
    #[serde(skip)]
    pub required: Option<Remedy>,
    /// What the kernel's log says about this XID. `None` if the event has another source.
    #[serde(skip)]
    pub line: Option<LineSeverity>,
}

/// Type of a device event.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub enum DeviceEventKind {
    /// The driver logged this XID error, or this SXid of a switch.
    Xid(u32),
    /// Memory errors that ECC could not correct.
    EccUncorrected,
    /// The device does not respond, or has disappeared from the bus.
    LostFromBus,
    /// The device is too hot to operate.
    Thermal,
    /// The driver did not answer in time.
    DriverHung,
    /// An attempt ended and its device did not become free, for this reason.
    NotClean(String),
    /// The worker checked the device again and found no fault.
    Recovered,
    /// The worker has found the device in this state.
    #[serde(skip)]
    Condition(Condition),
}

/// A lasting state of a GPU, with its own rule in the policy.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Stored, strum::IntoStaticStr, strum::EnumString,
)]
#[strum(serialize_all = "snake_case")]
pub enum Condition {
    FabricNotReady,
    NvlinkDegraded,
    RemappingFailed,
    PowerBrake,
}

impl DeviceEventKind {
    /// The fault that the event indicates. `None` for a recovery.
    #[must_use]
    pub fn fault(&self) -> Option<Fault> {
        Some(match self {
            Self::Xid(code) => Fault::Xid(*code),
            Self::EccUncorrected => Fault::EccUncorrected,
            Self::LostFromBus => Fault::LostFromBus,
            Self::Thermal => Fault::Thermal,
            Self::DriverHung => Fault::DriverHung,
            // Conditions have no faults of their own, and use the nearest ones.
            Self::Condition(Condition::FabricNotReady) => Fault::Xid(RECOVERY_CHANGED),
            Self::NotClean(_) | Self::Condition(_) => Fault::NotClean,
            Self::Recovered => return None,
        })
    }
}

/// Why a device is out of service. This is the text between the parentheses of the cause
/// `device(…)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    Xid(u32),
    EccUncorrected,
    LostFromBus,
    Thermal,
    DriverHung,
    NotClean,
    /// An operator took the device out of service.
    Operator,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Xid(code) => return write!(f, "{code}"),
            Self::EccUncorrected => "ecc_uncorrected",
            Self::LostFromBus => "lost_from_bus",
            Self::Thermal => "thermal",
            Self::DriverHung => "driver_hung",
            Self::NotClean => "not_clean",
            Self::Operator => "operator",
        })
    }
}

/// Who can end a quarantine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
#[serde(rename_all = "snake_case")]
pub enum Returns {
    /// Only an operator: the device needs a reset, a reboot or a replacement.
    Operator,
    /// An operator, or the worker after a check without a fault.
    Probe,
}

/// What to do about an event. The leader decides this by its policy, so that apply needs no policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum DeviceResponse {
    /// Only record the event in the device's history.
    Note,
    /// Quarantine the device and evict the attempts that hold it.
    Quarantine { fault: Fault, returns: Returns },
    /// The worker found no fault: the device may return to service.
    Recover,
}

/// An event and its verdict, as recorded in the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Judged {
    pub event: DeviceEvent,
    pub verdict: DeviceResponse,
    /// A description for display, such as `XID 79: the GPU has fallen off the bus`.
    pub text: String,
    /// `faults_per_day` of the policy. 0: no limit.
    #[serde(skip)]
    pub faults_per_day: u32,
}

/// `text` truncated to at most [`DETAIL_MAX`] bytes, at a character boundary.
#[must_use]
pub fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(DETAIL_MAX)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detail_is_truncated_at_a_character_boundary() {
        let long = "é".repeat(DETAIL_MAX);
        assert_eq!(cut(&long).len(), DETAIL_MAX);
        assert_eq!(cut("short"), "short");
        let odd = format!("x{}", "é".repeat(DETAIL_MAX));
        assert_eq!(cut(&odd).len(), DETAIL_MAX - 1);
    }
}
