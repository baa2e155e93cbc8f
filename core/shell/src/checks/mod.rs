//! Inserts the checks into a text.
//!
//! Code map: `answers` exit codes that are no failure · `questions` the programs that have them · `handling` where
//! the text handles a failure itself · `statements` and `commands` the walk that inserts the calls · `expansions`
//! errors of the shell itself · `numbers` substitutions in conditions · `retries` loops that repeat a program ·
//! `writer` the edits.

mod answers;
mod commands;
mod expansions;
mod handling;
mod numbers;
mod questions;
mod retries;
mod statements;
mod writer;

pub use writer::{Checked, Dialect, Setting, with_checks};
