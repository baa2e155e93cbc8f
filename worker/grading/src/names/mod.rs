//! What the name of a file suggests: its class, its role in a save, and its step. These are guesses, so they only
//! order and label checkpoints. Nothing here reads a file.

mod classes;
mod pattern;
mod steps;

pub use classes::FileClass;
pub use classes::{
    extension_of, is_called_best, is_first_part, is_scratch_of_database, is_table, is_temporary,
    is_usual_save, role_of,
};
pub(crate) use classes::{is_called_item, is_resume_point};
pub use pattern::Pattern;
pub use steps::{
    STEP_MAX, fold_of, likely_step, names_a_step, number_of, part_of, save_number, step_in_name,
};

/// The path and the directories above it, the path first.
pub fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |path| path.rsplit_once('/').map(|(above, _)| above))
}

pub fn name_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

/// The directory of a path. Empty for the folder itself.
pub fn parent_of(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}
