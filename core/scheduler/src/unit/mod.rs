//! What holds for each [`muster_state::Unit`], be it a task, a gang, a group or a replica: which workers can
//! hold it, and what its stop loses.

pub(crate) mod domains;
pub(crate) mod packing;
pub(crate) mod part;
pub(crate) mod request;
pub(crate) mod stake;

#[cfg(test)]
mod agreement_test;
