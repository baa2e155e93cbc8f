//! Conversion of wire data to core types: encoded values, and names of jobs, tasks and
//! indices.

mod packed;
mod session;
mod target;

pub use packed::{BadBytes, pack, pack_tagged, unpack, unpack_tagged};

pub use target::{BadTarget, TargetName};
