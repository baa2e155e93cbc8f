//! The state of cost and budgets.

pub(crate) mod accounting;
#[cfg(test)]
mod ledger_test;
pub mod report;
