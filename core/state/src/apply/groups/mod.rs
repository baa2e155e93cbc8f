//! Groups: their start, and what the end of one attempt means for the others.

mod blame;
mod first_error;
mod follow;
mod start;
