//! Selects the files that a job takes along. Each way to submit a job uses [`crate::Workdir::select`].
//!
//! The first rule that applies to an entry decides:
//!
//! 1. Muster's own data stays behind.
//! 2. The job's `ignore`, and then `.musterignore`, leave it out.
//! 3. Credentials and environments stay behind, unless a pattern with `!` names them (`private`, `credentials`).
//! 4. A pattern with `!` sends it.
//! 5. What Muster has downloaded stays behind, unless git tracks it (`downloads`).
//! 6. Git decides (`git_rules`).
//!
//! As in git, nothing in a folder that is left out can be included again, so the walk does not enter it.

pub(crate) mod credentials;
pub(crate) mod git_dir;
mod git_rules;
mod history;
mod patterns;
mod private;
pub(crate) mod repository;
mod selection;
#[cfg(test)]
mod selection_test;
mod walk;

pub use git_dir::has_version_from_git;
pub(crate) use history::History;
pub use private::is_environment;
pub use selection::Selection;
pub(crate) use selection::{Reason, Scope, Withheld};
