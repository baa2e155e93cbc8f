//! Verdicts about trainings.

pub(crate) mod barriers;
#[cfg(test)]
mod barriers_test;
pub(crate) mod group_peers;
mod group_stalls;
pub(crate) mod group_starts;
#[cfg(test)]
mod groups_test;
pub(crate) mod large_gangs;
#[cfg(test)]
mod large_gangs_test;
pub(crate) mod last_saves;
pub(crate) mod moves;
mod peer_ports;
pub(crate) mod preparations;
#[cfg(test)]
mod preparations_test;
pub(crate) mod pruning;
pub(crate) mod results;
mod slow_starts;
pub(crate) mod stalls;
#[cfg(test)]
mod stalls_test;
