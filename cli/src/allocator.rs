//! The allocator. Daemons take small blocks from mimalloc, because glibc is slow when one thread frees what
//! another has allocated, or frees hundreds of blocks at once. Large blocks stay with glibc, which returns
//! them to the system at once.
//!
//! All other commands use only glibc. Some run inside of tasks, where the address space that mimalloc reserves
//! would count against a limit.

use mimalloc::{MiMalloc, sys};
use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicBool, Ordering};

/// The largest block that mimalloc serves, bytes.
const SMALL_MAX: usize = 16 << 10;
/// mimalloc reserves address space in steps of this size, KiB.
const RESERVE_KIB: libc::c_long = 64 << 10;

static IS_DAEMON: AtomicBool = AtomicBool::new(false);

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

struct Allocator;

/// Prepares both allocators for a daemon. Call it before the first thread starts.
pub fn for_daemon() {
    return_memory();
    muster_storage::constructors::run();
    // A preloaded allocator or heap profiler has to see all blocks.
    if std::env::var_os("LD_PRELOAD").is_some_and(|libraries| !libraries.is_empty()) {
        return;
    }
    // Not with the crate's feature `no_thp`, which turns huge pages off for the process and thus for all tasks.
    mimalloc::option_set_enabled(sys::mi_option_allow_thp, false);
    mimalloc::option_set(sys::mi_option_arena_reserve, RESERVE_KIB);
    IS_DAEMON.store(true, Ordering::Relaxed);
}

/// Makes glibc return the memory of a large submission to the system. By default, glibc raises the
/// size above which a block gets its own mapping, and keeps an arena for each thread: `muster bench
/// submit --running` held 72 MiB instead of 55.
/// Source: mallopt(3).
#[cfg(target_env = "gnu")]
fn return_memory() {
    muster_store::reused_memory::return_large_blocks();
    // SAFETY: called before the daemon's first thread; mallopt takes plain numbers and cannot
    // fail harmfully.
    let _ = unsafe { libc::mallopt(libc::M_ARENA_MAX, 2) };
}

#[cfg(not(target_env = "gnu"))]
fn return_memory() {}

/// Whether a new block of this size comes from mimalloc.
fn is_small(size: usize) -> bool {
    size <= SMALL_MAX && IS_DAEMON.load(Ordering::Relaxed)
}

/// Whether mimalloc has allocated the block. Small blocks from before [`for_daemon`] belong to glibc.
fn is_from_mimalloc(block: *mut u8, size: usize) -> bool {
    // SAFETY: the function accepts any address, and does not read from it.
    is_small(size) && unsafe { sys::mi_any_heap_contains(block.cast()) }
}

// SAFETY: each call is passed on unchanged, and a block always returns to the allocator that it came from.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees hold for both.
        unsafe { if is_small(layout.size()) { MiMalloc.alloc(layout) } else { System.alloc(layout) } }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        unsafe {
            if is_small(layout.size()) { MiMalloc.alloc_zeroed(layout) } else { System.alloc_zeroed(layout) }
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe {
            if is_from_mimalloc(block, layout.size()) {
                MiMalloc.dealloc(block, layout);
            } else {
                System.dealloc(block, layout);
            }
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as above. The caller guarantees that `size` is valid for this alignment.
        unsafe {
            match (is_from_mimalloc(block, layout.size()), is_small(size)) {
                (true, true) => MiMalloc.realloc(block, layout, size),
                (false, false) => System.realloc(block, layout, size),
                _ => {
                    let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
                    if !moved.is_null() {
                        moved.copy_from_nonoverlapping(block, layout.size().min(size));
                        self.dealloc(block, layout);
                    }
                    moved
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_keep_their_bytes_when_they_change_the_allocator() {
        let owner = |bytes: &mut Vec<u8>| is_from_mimalloc(bytes.as_mut_ptr(), bytes.capacity());
        let mut bytes = b"from before the daemon".to_vec();
        muster_storage::constructors::run();
        IS_DAEMON.store(true, Ordering::Relaxed);
        assert!(!owner(&mut bytes));
        for (capacity, is_mimalloc) in [(100, true), (SMALL_MAX, true), (SMALL_MAX + 1, false), (50, true)] {
            bytes.reserve_exact(capacity - bytes.len());
            bytes.shrink_to(capacity);
            assert_eq!(owner(&mut bytes), is_mimalloc, "{capacity}");
            assert_eq!(bytes, b"from before the daemon");
        }
    }

    #[test]
    fn daemon_leaves_huge_pages_on_for_its_children() {
        let setting = || {
            let status = std::fs::read_to_string("/proc/self/status").unwrap();
            status.lines().find(|line| line.starts_with("THP_enabled")).map(str::to_owned)
        };
        let before = setting();
        for_daemon();
        assert_eq!(setting(), before);
    }
}
