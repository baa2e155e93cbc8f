//! GPU memory that programs outside of Muster hold, and the requests that it keeps from a GPU. Out of scope: how
//! a worker tells it from that of its attempts (`gpu_use` in `agent`).

use super::resources::{GpuAmount, GpuRequest};
use super::worker::Device;
use std::collections::BTreeMap;

/// Up to this many bytes delay no request that names its need. Drivers and small tools hold that much.
pub const ALLOWANCE: u64 = 1 << 30;

/// Bytes by the UUID of the GPU. A GPU on which they keep no request away has no entry.
pub type ForeignMemory = BTreeMap<String, u64>;

/// Whether a task that names no need of memory avoids a GPU with `total` bytes.
#[must_use]
pub fn is_taken(foreign: u64, total: u64) -> bool {
    total > 0 && foreign > total / 2
}

/// Whether these bytes can keep any request from a GPU with `total` bytes.
#[must_use]
pub fn matters(foreign: u64, total: u64) -> bool {
    foreign > ALLOWANCE || is_taken(foreign, total)
}

/// Whether the request may start beside `foreign` bytes, on a GPU of which other attempts have `granted` bytes.
#[must_use]
pub fn leaves_room(request: &GpuRequest, foreign: u64, granted: u64, total: u64) -> bool {
    let needed = match request.amount {
        GpuAmount::Fraction(_) => request.share_of(0, total).memory,
        GpuAmount::Whole(_) | GpuAmount::Mig(..) => request.memory,
    };
    if needed == 0 {
        return !is_taken(foreign, total);
    }
    foreign <= ALLOWANCE || total.saturating_sub(foreign).saturating_sub(granted) >= needed
}

/// The same bytes by the numbers of these devices.
#[must_use]
pub fn by_number(foreign: &ForeignMemory, devices: &[Device]) -> BTreeMap<u16, u64> {
    if foreign.is_empty() {
        return BTreeMap::new();
    }
    (0_u16..).zip(devices).filter_map(|(number, it)| Some((number, *foreign.get(&it.uuid)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn foreign_memory_delays_a_request_only_if_it_leaves_too_little() {
        let any = GpuRequest::default();
        let card = |gib| GpuRequest { memory: gib * GIB, ..GpuRequest::default() };
        let quarter = GpuRequest { amount: GpuAmount::Fraction(250), memory: 80 * GIB, ..any.clone() };
        let part = GpuRequest { part_bytes: 12 * GIB, ..quarter.clone() };
        for (request, foreign, granted, expected) in [
            (&any, 40 * GIB, 0, true),
            (&any, 40 * GIB + 1, 0, false),
            (&card(40), 78 * GIB, 0, false),
            (&card(40), 40 * GIB, 0, true),
            (&card(10), 60 * GIB, 0, true),
            (&card(80), GIB, 0, true),
            (&card(80), GIB + 1, 0, false),
            (&quarter, 60 * GIB, 0, true),
            (&quarter, 50 * GIB, 20 * GIB, false),
            (&part, 68 * GIB, 0, true),
            (&part, 69 * GIB, 0, false),
        ] {
            assert_eq!(leaves_room(request, foreign, granted, 80 * GIB), expected, "{request:?} {foreign}");
        }
    }

    #[test]
    fn foreign_memory_matters_above_the_allowance_or_half_of_a_small_gpu() {
        assert!(!matters(GIB, 80 * GIB) && matters(GIB + 1, 80 * GIB));
        assert!(matters(GIB, GIB) && !matters(GIB, 0));
    }
}
