//! The order in which waiting tasks get their turn.

pub(crate) mod first_turns;
#[cfg(test)]
mod first_turns_test;
pub(crate) mod lanes;
pub(crate) mod quotas;
pub(crate) mod shares;
pub(crate) mod turns;
#[cfg(test)]
mod turns_test;
pub(crate) mod waiting;
