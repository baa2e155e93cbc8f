//! The syntax of bash, as far as it decides which commands run, with the position of each part in the text.

mod parser;
mod tree;
mod words;

pub use parser::parse;
pub use tree::{Command, Join, Kind, List, Pipeline, Redirection, Span, Statement, Substitution, Tree, Word};
pub use words::command_words;
