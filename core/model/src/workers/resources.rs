//! Resources that a task requests: CPUs, memory, disk and GPUs, in integers. Out of scope: what a
//! worker has (`worker`), and whether a request fits (the scheduler).

use std::fmt;

pub use super::gpu_model::model_matches;
use crate::jobs::placement::{Share, WHOLE};
use muster_format::Stored;
use serde::{Deserialize, Serialize};

/// Resources that one index of a task needs on one worker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
pub struct Resources {
    /// Thousandths of a CPU.
    pub cpu_milli: u64,
    /// Bytes of memory. 0 if not specified: the task has no memory limit, and the worker's free
    /// memory does not change.
    pub memory: u64,
    /// Bytes of scratch disk. 0 if not specified.
    pub disk: u64,
    pub gpus: Option<GpuRequest>,
}

impl Default for Resources {
    /// One CPU and nothing else, for a task without `resources:`.
    fn default() -> Self {
        Self { cpu_milli: 1_000, memory: 0, disk: 0, gpus: None }
    }
}

impl Resources {
    /// Number of requested devices. A fraction counts as one.
    #[must_use]
    pub fn gpu_count(&self) -> u32 {
        self.gpus.as_ref().map_or(0, |g| g.amount.devices())
    }
}

/// How many GPUs of one worker, or how much of one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
pub enum GpuAmount {
    /// Number of whole GPUs, at least 1.
    Whole(u32),
    /// Part of one GPU in thousandths: 1..=999. For a part in bytes, see [`GpuRequest::part_bytes`].
    Fraction(u16),
    /// Number of MIG instances of this profile, such as `1g.10gb`; at least 1.
    Mig(String, u32),
}

impl GpuAmount {
    /// Number of devices.
    #[must_use]
    pub fn devices(&self) -> u32 {
        match self {
            Self::Whole(count) | Self::Mig(_, count) => *count,
            Self::Fraction(_) => 1,
        }
    }

    /// Thousandths of each device.
    #[must_use]
    pub fn milli(&self) -> u16 {
        match self {
            Self::Whole(_) | Self::Mig(..) => WHOLE,
            Self::Fraction(milli) => *milli,
        }
    }

    /// The MIG profile, if MIG instances are requested.
    #[must_use]
    pub fn profile(&self) -> Option<&str> {
        match self {
            Self::Mig(profile, _) => Some(profile),
            Self::Whole(_) | Self::Fraction(_) => None,
        }
    }
}

impl Default for GpuAmount {
    /// One whole GPU.
    fn default() -> Self {
        Self::Whole(1)
    }
}

/// A request for GPUs of one worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
pub struct GpuRequest {
    /// Number of GPUs, or part of one.
    pub amount: GpuAmount,
    /// Accepted models, compared by [`model_matches`]. Empty for any model.
    pub model: Vec<String>,
    /// Minimum memory of each device in bytes. 0 for any size.
    pub memory: u64,
    /// Accepted CUDA compute capabilities.
    pub compute_capability: Option<CapabilityRule>,
    /// How the devices must be connected.
    pub link: GpuLink,
    /// The size of a part of a GPU that is written in bytes, else 0. Its share depends on the GPU that it gets.
    /// Until then, `amount` has its share of the smallest GPU that could hold it at the submission.
    #[serde(skip)]
    pub part_bytes: u64,
}

impl GpuRequest {
    /// The least memory of a device that the request accepts, in bytes.
    #[must_use]
    pub fn least_memory(&self) -> u64 {
        self.memory.max(self.part_bytes)
    }

    /// What the request takes of the device with this number, which has `total` bytes.
    #[must_use]
    pub fn share_of(&self, device: u16, total: u64) -> Share {
        if self.part_bytes == 0 || !matches!(self.amount, GpuAmount::Fraction(_)) {
            return Share { device, milli: self.amount.milli(), memory: 0 }.of(total);
        }
        // Rounded down, so that three thirds fit on one GPU. The bytes keep the sum within its memory.
        let milli = u128::from(self.part_bytes) * u128::from(WHOLE) / u128::from(total.max(1));
        Share {
            device,
            milli: u16::try_from(milli).unwrap_or(WHOLE).clamp(1, WHOLE),
            memory: self.part_bytes,
        }
    }

    /// Makes `amount` the share that a part in bytes has of a GPU with `total` bytes.
    pub fn expect_part_on(&mut self, total: u64) {
        if self.part_bytes > 0 {
            self.amount = GpuAmount::Fraction(self.share_of(0, total).milli.min(WHOLE - 1));
        }
    }
}

/// Required connection between the GPUs of one task.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored,
)]
pub enum GpuLink {
    /// Any devices of the worker.
    #[default]
    Any,
    /// All on one NUMA node.
    SameNuma,
    /// All connected by NVLink.
    Nvlink,
}

/// A comparison such as `>=8.0` against a device's compute capability.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
pub struct CapabilityRule {
    pub compare: Compare,
    pub major: u16,
    pub minor: u16,
}

/// A comparison of two versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
pub enum Compare {
    /// `==`
    Equal,
    /// `>=`
    AtLeast,
    /// `>`
    Above,
    /// `<=`
    AtMost,
    /// `<`
    Below,
}

/// The text is not a rule for a compute capability.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid compute capability `{0}`: write a comparison and a version, as in `>=8.0`")]
pub struct CapabilityError(pub String);

impl CapabilityRule {
    /// Parses `>=8.0`, `==9.0`, `<9` or `8.6`, which is the same as `>=8.6`.
    ///
    /// # Errors
    /// The text has another form.
    pub fn parse(text: &str) -> Result<Self, CapabilityError> {
        let error = || CapabilityError(text.to_owned());
        let trimmed = text.trim();
        let (compare, version) = [
            (">=", Compare::AtLeast),
            ("<=", Compare::AtMost),
            ("==", Compare::Equal),
            (">", Compare::Above),
            ("<", Compare::Below),
            ("=", Compare::Equal),
        ]
        .into_iter()
        .find_map(|(sign, compare)| trimmed.strip_prefix(sign).map(|rest| (compare, rest)))
        .unwrap_or((Compare::AtLeast, trimmed));
        let version = version.trim();
        let (major, minor) = version.split_once('.').unwrap_or((version, "0"));
        Ok(Self {
            compare,
            major: major.parse().map_err(|_| error())?,
            minor: minor.parse().map_err(|_| error())?,
        })
    }

    /// Whether a device of capability `major.minor` is accepted.
    #[must_use]
    pub fn accepts(&self, major: u16, minor: u16) -> bool {
        let order = (major, minor).cmp(&(self.major, self.minor));
        match self.compare {
            Compare::Equal => order.is_eq(),
            Compare::AtLeast => order.is_ge(),
            Compare::Above => order.is_gt(),
            Compare::AtMost => order.is_le(),
            Compare::Below => order.is_lt(),
        }
    }
}

impl fmt::Display for CapabilityRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = match self.compare {
            Compare::Equal => "==",
            Compare::AtLeast => ">=",
            Compare::Above => ">",
            Compare::AtMost => "<=",
            Compare::Below => "<",
        };
        write!(f, "{sign}{}.{}", self.major, self.minor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capability_rule_parses_and_compares_versions() {
        for (text, version, accepted) in [
            (">=8.0", (8, 0), true),
            (">=8.0", (7, 5), false),
            ("8.6", (9, 0), true),
            ("==9.0", (9, 0), true),
            ("==9.0", (9, 1), false),
            ("<9", (8, 9), true),
            ("> 8.9", (9, 0), true),
            ("<=8.9", (9, 0), false),
        ] {
            let rule = CapabilityRule::parse(text).expect(text);
            assert_eq!(rule.accepts(version.0, version.1), accepted, "{text} {version:?}");
        }
        for text in ["", "new", ">=", "8.x", "~8.0"] {
            assert!(CapabilityRule::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn model_matches_whole_words() {
        for (wanted, device, yes) in [
            ("H100", "H100-80GB", true),
            ("h100", "NVIDIA H100 80GB HBM3", true),
            ("H100-80GB", "H100-80GB", true),
            ("A10", "A100-40GB", false),
            ("A100", "NVIDIA A100-SXM4-40GB", true),
            ("RTX 4090", "NVIDIA GeForce RTX 4090", true),
            ("rtx2080ti", "NVIDIA GeForce RTX 2080 Ti", true),
            ("RTX 409", "NVIDIA GeForce RTX 4090", false),
            ("RTX4090-24GB", "RTX 4090-24GB", true),
            ("", "H100", false),
        ] {
            assert_eq!(model_matches(wanted, device), yes, "{wanted} {device}");
        }
    }
}
