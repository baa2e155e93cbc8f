//! Placement of an attempt: shares of devices, and a seat for each rank.

use crate::ids::WorkerId;
use muster_format::Stored;
use serde::{Deserialize, Serialize};

/// A whole device in thousandths.
pub const WHOLE: u16 = 1_000;

/// The part of a device that an attempt uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
pub struct Share {
    /// Device number on the worker.
    pub device: u16,
    /// Thousandths of the device, 1..=1000.
    pub milli: u16,
    /// Bytes of device memory. 0 for a part in proportion to `milli`; a granted share always has
    /// the bytes.
    pub memory: u64,
}

impl Share {
    /// A share of a whole device.
    #[must_use]
    pub fn whole(device: u16) -> Self {
        Self { device, milli: WHOLE, memory: 0 }
    }

    /// Whether the share excludes all other attempts from the device.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.milli >= WHOLE
    }

    /// Bytes that the share takes of a device with `total` bytes.
    #[must_use]
    pub fn bytes(&self, total: u64) -> u64 {
        if self.memory > 0 {
            return self.memory;
        }
        // In two parts, because the product may not fit 64 bits, and a division of 128 bits is slow.
        let milli = u64::from(self.milli);
        let whole = u64::from(WHOLE);
        let of_thousands = (total / whole).checked_mul(milli);
        of_thousands.and_then(|bytes| bytes.checked_add(total % whole * milli / whole)).unwrap_or(total)
    }

    /// The same share with its memory in bytes, on a device with `total` bytes.
    #[must_use]
    pub fn of(self, total: u64) -> Self {
        Self { memory: self.bytes(total), ..self }
    }
}

/// The worker and devices of one rank of an attempt. The rank is the position among the seats. Each
/// seat is on another worker.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
pub struct Seat {
    pub worker: WorkerId,
    pub devices: Vec<Share>,
}

impl Seat {
    /// A seat with whole devices, by number.
    #[must_use]
    pub fn whole(worker: WorkerId, devices: &[u16]) -> Self {
        Self { worker, devices: devices.iter().map(|d| Share::whole(*d)).collect() }
    }
}

/// The used part of a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct DeviceUse {
    /// Sum of the shares in thousandths, at most 1000.
    pub milli: u16,
    /// Used memory in bytes.
    pub memory: u64,
}

/// Ports on each worker that ranks of gangs use to connect.
pub const GANG_PORTS: std::ops::Range<u16> = 20_000..30_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_without_bytes_takes_proportional_memory() {
        let half = Share { device: 0, milli: 500, memory: 0 };
        assert_eq!((half.bytes(80 << 30), half.of(80 << 30).memory), (40 << 30, 40 << 30));
        assert_eq!(Share { memory: 7, ..half }.bytes(80 << 30), 7);
        assert_eq!(Share::whole(3).bytes(u64::MAX), u64::MAX);
    }
}
