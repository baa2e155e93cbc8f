//! The environments of tasks with `packages`: what goes into a build, and what comes out of it. This crate
//! starts no process. The worker's `run::packages` has the steps, and a shim runs `build.sh` like a task.
//!
//! Code map: `content` what an environment depends on · `choice` its extras and groups · `settings` what a
//! build gets from the worker · `downloads` what builds share · `traces` what a build reads and writes ·
//! `handover`, `built` its result · `changes` writes to it · `lock` outdated lock files · `failure`,
//! `index_fault` causes and hints · `task_indexes` the indexes of a task's own installs.

pub mod built;
pub mod changes;
pub mod choice;
pub mod content;
pub mod downloads;
pub mod failure;
pub mod handover;
pub mod index_fault;
mod lock;
pub mod settings;
pub mod task_indexes;
pub mod traces;

/// The environment that the worker has built from `packages`.
pub const PACKAGES_VARIABLE: &str = "MUSTER_PACKAGES";

/// The programs of a build, by their file names.
pub const SCRIPTS: [(&str, &str); 5] = [
    ("build.sh", include_str!("build.sh")),
    ("clone.py", include_str!("clone.py")),
    ("finish.py", include_str!("finish.py")),
    ("from_poetry.py", include_str!("from_poetry.py")),
    ("guard.py", include_str!("guard.py")),
];
