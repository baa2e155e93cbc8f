//! The record of credentials in the store, from which a restore learns what was revoked after its backup.
//!
//! - `in_force`: the content of the record
//! - `sharing`: its part about secrets, protected objects and open services
//! - `record`: its objects in the store
//! - `upkeep`: the loop that renews it

mod in_force;
mod record;
mod sharing;
pub mod upkeep;

pub(crate) use in_force::{InForce, withdraws};
pub(crate) use record::{Found, read};
pub use record::{Gap, Recorder};
pub(crate) use sharing::{Protection, Sharing, open_objects, secrets};
