//! Conversion of wire data to core types: encoded values, and names of jobs, tasks and
//! indices.

mod packed;

mod target;

pub use packed::{BadBytes, pack, unpack};

pub use target::{BadTarget, TargetName};
