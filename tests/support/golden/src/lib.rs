//! Golden bytes: the released encoding of everything that is stored or sent, in text files that
//! tests compare with the code.
//!
//! postcard writes positions, not names: a field or variant that is added, removed or moved changes
//! what released data means, and nothing else notices. Each crate that owns such types has a test
//! module `golden` with a sample of each, and a folder `golden/` with one file for each family: a
//! line is the name of a sample, two spaces, and its bytes in hexadecimal.
//!
//! `MUSTER_WRITE_GOLDEN=1 cargo test golden` adds the lines that are missing. It never changes a
//! line that exists: released data does not change either. A new version of a format gets a file of
//! its own; the old file stays and is checked with [`Golden::readable`], whose decoder is then the
//! migration.

mod file;
mod hex;
mod samples;

pub use file::{Codec, Golden};
pub use samples::every_variant;
