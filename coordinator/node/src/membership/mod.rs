//! Handling of removed and unreachable members, and of a missing majority.

pub mod absences;
pub mod certificate_ends;
pub mod changes;
pub mod comparisons;
pub mod leaderless;
pub mod machine_certificate;
pub mod majority;
pub mod own_events;
pub mod record;
pub mod removal;
pub mod shared_secret;
pub mod standing;
pub mod unreachable;
