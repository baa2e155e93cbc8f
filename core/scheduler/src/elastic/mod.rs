//! Elastic gangs. Each step above `min` has a turn in the order of the queues, at the start and, with `grow`, while
//! the gang runs. Such a gang also gives workers back at a save, and continues with what a preemption leaves.

#[cfg(test)]
mod elastic_test;
mod gain;
mod growing;
pub(crate) mod growth_round;
pub(crate) mod known;
mod loans;
#[cfg(test)]
mod order_test;
mod reclaiming;
mod shrinking;
#[cfg(test)]
pub(crate) mod site;
pub(crate) mod sizes;
mod starting;
pub(crate) mod steps;
