//! Gangs with `elastic.grow`: they take free workers at a save, and continue with what a preemption leaves.

#[cfg(test)]
mod elastic_test;
mod gain;
mod growing;
pub(crate) mod known;
mod shrinking;
