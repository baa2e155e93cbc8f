//! Gangs: topology of the workers, and the placement of all ranks together.

#[cfg(test)]
mod gang_test;
pub(crate) mod placement;
pub(crate) mod topology;
