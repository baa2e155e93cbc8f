//! Services and their routes.

pub mod access;
pub mod answers;
pub mod routes;
pub mod service_commands;
pub mod services_bad_input;
pub mod services_faults;
pub mod services_protection;
pub mod services_rollouts;
pub mod services_score;
pub mod serving;
