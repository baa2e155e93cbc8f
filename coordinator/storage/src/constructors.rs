//! The static constructors of RocksDB and mimalloc. They take as long as the rest of a short command, so the
//! linker script `cli/constructors.ld` moves them into a section of their own, and only daemons and commands
//! that open a database run them. In a program without that script, such as a test, the loader has run them.

use std::sync::Once;

type Constructor = unsafe extern "C" fn();

extern "C" fn nothing() {}

/// Makes the section exist in every program.
#[used]
#[unsafe(link_section = "deferred_constructors")]
static FIRST: Constructor = nothing;

// The linker defines these for each section whose name is an identifier.
unsafe extern "C" {
    static __start_deferred_constructors: [Constructor; 0];
    static __stop_deferred_constructors: [Constructor; 0];
}

/// Runs the constructors, unless they have run. Call it before the first use of either library.
pub fn run() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        // A linker removes a section to which only its bounds refer.
        std::hint::black_box(&FIRST);
        let start = std::hint::black_box((&raw const __start_deferred_constructors).cast::<Constructor>());
        let bytes = (&raw const __stop_deferred_constructors).addr() - start.addr();
        // SAFETY: the section contains only addresses of constructors, and nothing writes to it.
        let constructors = unsafe { std::slice::from_raw_parts(start, bytes / size_of::<Constructor>()) };
        for constructor in constructors {
            // SAFETY: each runs once, in the order of the loader, and before its library is used.
            unsafe { constructor() };
        }
    });
}
