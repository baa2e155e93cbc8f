//! When glibc returns large blocks to the system. A daemon wants that at once, and a large transfer does not: with a
//! new mapping for each chunk, each copy of a GiB costs 0.8 s of page faults, against 0.04 s in a reused block.

use std::sync::{Mutex, PoisonError};

/// A smaller transfer gains less than it costs to search the heap for free pages afterwards.
const TRANSFER_BYTES_MIN: u64 = 32 << 20;

/// Sizes in bytes. Source: mallopt(3).
#[derive(Clone, Copy)]
#[cfg_attr(not(target_env = "gnu"), allow(dead_code))]
struct Thresholds {
    /// A block of this size gets its own mapping.
    mapped: libc::c_int,
    /// The free end of the heap is returned from this size.
    trimmed: libc::c_int,
}

const AT_REST: Thresholds = Thresholds { mapped: 128 << 10, trimmed: 1 << 20 };
/// Above the size of a pack, and above what a transfer reads ahead.
const IN_TRANSFER: Thresholds = Thresholds { mapped: 4 << 20, trimmed: 64 << 20 };

/// Number of large transfers in this process.
static TRANSFERS: Mutex<usize> = Mutex::new(0);

/// While a value exists, the process keeps freed blocks of the size of a chunk, and uses them again.
#[derive(Debug)]
pub struct ReusedMemory(());

impl ReusedMemory {
    /// `None` if a transfer of this many bytes is too small to gain.
    #[must_use]
    pub fn for_transfer(bytes: u64) -> Option<Self> {
        if bytes < TRANSFER_BYTES_MIN {
            return None;
        }
        let mut transfers = TRANSFERS.lock().unwrap_or_else(PoisonError::into_inner);
        if *transfers == 0 {
            set(IN_TRANSFER);
        }
        *transfers += 1;
        Some(Self(()))
    }
}

impl Drop for ReusedMemory {
    fn drop(&mut self) {
        let mut transfers = TRANSFERS.lock().unwrap_or_else(PoisonError::into_inner);
        *transfers -= 1;
        if *transfers == 0 {
            return_large_blocks();
        }
    }
}

/// Returns the free pages of the heap to the system, and from now on each large block when it is freed.
pub fn return_large_blocks() {
    set(AT_REST);
    #[cfg(target_env = "gnu")]
    // SAFETY: the function takes a plain number, and the locks of the heap.
    let _ = unsafe { libc::malloc_trim(0) };
}

#[cfg(target_env = "gnu")]
fn set(Thresholds { mapped, trimmed }: Thresholds) {
    for (parameter, value) in [(libc::M_MMAP_THRESHOLD, mapped), (libc::M_TRIM_THRESHOLD, trimmed)] {
        // SAFETY: the function takes plain numbers. Another thread sees the old or the new one, as when glibc
        // adapts these thresholds by itself.
        let _ = unsafe { libc::mallopt(parameter, value) };
    }
}

#[cfg(not(target_env = "gnu"))]
fn set(_: Thresholds) {}

#[cfg(all(test, target_env = "gnu"))]
mod tests {
    use super::*;

    fn page_faults() -> libc::c_long {
        // SAFETY: zeros are a valid `rusage`, and the call only writes to it.
        unsafe {
            let mut usage: libc::rusage = std::mem::zeroed();
            assert_eq!(libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage), 0);
            usage.ru_minflt
        }
    }

    #[test]
    fn reused_memory_spares_a_large_transfer_its_page_faults() {
        assert!(ReusedMemory::for_transfer(1 << 20).is_none());
        let _memory = ReusedMemory::for_transfer(1 << 30);
        // The end of another transfer changes nothing.
        drop(ReusedMemory::for_transfer(1 << 30));
        let before = page_faults();
        for _ in 0..100 {
            drop(std::hint::black_box(vec![1_u8; 1 << 20]));
        }
        let faults = page_faults() - before;
        assert!(faults < 2_560, "{faults} faults, and 100 new blocks have 25,600 pages");
    }
}
