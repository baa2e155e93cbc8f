//! Values that all subjects use, and their notations.

pub mod backoff;
pub mod duration;
pub mod figures;
pub mod json_text;
pub mod name;
pub mod nearest;
pub mod plain_text;
pub mod ranges;
pub mod rfc3339;
pub mod scalar;
mod schema;
pub mod shell;
pub mod size;
pub mod string_list;
pub mod text_file;
