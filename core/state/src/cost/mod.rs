//! The state of cost and budgets.

pub(crate) mod accounting;
mod budgets;
#[cfg(test)]
mod budgets_test;
mod elastic;
#[cfg(test)]
mod ledger_test;
mod records;
#[cfg(test)]
mod records_test;
pub mod report;
mod timesheet;
