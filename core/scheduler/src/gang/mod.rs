//! Gangs: topology of the workers, and the placement of all ranks together.

mod again;
pub(crate) mod candidate;
mod fewest;
#[cfg(test)]
mod gang_test;
mod keeping;
#[cfg(test)]
mod keeping_test;
pub(crate) mod kept;
mod levels;
#[cfg(test)]
mod levels_test;
pub(crate) mod placement;
mod segment_spares;
mod spare_room;
mod spares;
pub(crate) mod topology;
