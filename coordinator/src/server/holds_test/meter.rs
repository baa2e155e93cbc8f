//! Counts the allocations of each hold of the state. They stand for its work, and do not depend on the load of
//! the machine. Out of scope: a search that allocates nothing.

use muster_node::holds::{HoldMeter, METER, ROWS_MAX};
use parking_lot::Mutex;
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

thread_local! {
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
}

/// The longest hold of each function.
static LONGEST: Mutex<BTreeMap<&str, u64>> = Mutex::new(BTreeMap::new());

static SLICE_ROWS: AtomicUsize = AtomicUsize::new(ROWS_MAX);

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: `System` gets every call unchanged. The counter neither allocates nor has a destructor.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: the caller has the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller has the same contract.
        unsafe { System.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller has the same contract.
        unsafe { System.realloc(block, layout, size) }
    }
}

fn record(reader: &'static str, work: u64) {
    let mut longest = LONGEST.lock();
    let known = longest.entry(reader).or_default();
    *known = work.max(*known);
}

/// Sets the size of the slices of a measurement.
pub fn set_slice_rows(rows: usize) {
    SLICE_ROWS.store(rows, Ordering::Relaxed);
}

/// The longest hold of each function since the last call. The first call starts the measurement.
pub fn take_holds() -> BTreeMap<&'static str, u64> {
    METER.get_or_init(|| HoldMeter {
        work: || ALLOCATIONS.get(),
        record,
        slice_rows: || SLICE_ROWS.load(Ordering::Relaxed),
    });
    std::mem::take(&mut *LONGEST.lock())
}
