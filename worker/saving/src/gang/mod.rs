//! What the ranks of a gang tell each other through the store. Out of scope: what a note means for a save or a stop,
//! which [`muster_grading::pairing`] decides.

pub(crate) mod notes;
pub(crate) mod reports;
pub(crate) mod rhythm;
