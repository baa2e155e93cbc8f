//! Inserts the checks into a text.
//!
//! Code map: `answers` exit codes that are no failure · `handling` where the text handles a failure itself ·
//! `statements` and `commands` the walk that inserts the calls · `writer` the edits.

mod answers;
mod commands;
mod handling;
mod statements;
mod writer;

pub use writer::{Checked, Dialect, Setting, with_checks};
