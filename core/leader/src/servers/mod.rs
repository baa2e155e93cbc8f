//! The servers that starts need, such as hubs, registries and package indexes.

mod questions;
#[cfg(test)]
mod questions_test;

pub(crate) use questions::Answers;
