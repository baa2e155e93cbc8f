//! The audit log of a member: `entry` describes the current call for the log entry with its effect,
//! `denials` collects denied calls, `reader` reads and verifies the stored entries, `heads` signs them, and
//! `retention` removes old ones. `core/state/src/access/audit.rs` adds the entries. `reads` records reads outside of
//! the replicated log.

mod denials;
mod entry;
mod heads;
mod object;
mod reader;
mod reads;
pub mod retention;

pub use denials::Denials;
pub use entry::{announced, record, record_join};
pub use heads::Heads;
pub use reader::{AuditFilter, before, list, verify};
pub use reads::Reads;
