//! The commands that change schedules, triggers, approvals and notifications.

mod approval;
mod definition;
mod firing;
mod held_checkpoints;
mod missed;
mod mlflow;
mod notify;
mod open_lineage;
mod slo;
