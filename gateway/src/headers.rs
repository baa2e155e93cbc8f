//! See the code map in `lib.rs`.
