//! Names the reason why a test does nothing on this machine.

use std::fmt::Display;
use std::io::Write;

/// Prints why the current test is skipped. The test runner hides what `eprintln` prints in tests that pass,
/// but not this.
pub fn skip(why: impl Display) {
    let thread = std::thread::current();
    let _ = writeln!(std::io::stderr(), "skipped: {}: {why}", thread.name().unwrap_or("a test"));
}
