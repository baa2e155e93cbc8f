//! Templates, expressions and calendars. The leader evaluates them. The state does not depend on this
//! crate, so a new version of one of its libraries cannot make members differ.

pub mod calendar;
pub mod expr;
pub mod expr_facts;
mod expr_syntax;
pub mod metrics;
mod param_use;
pub mod rule;
mod rule_arithmetic;
pub mod rule_facts;
pub mod stop_if;
pub mod template;
pub mod template_numbers;
mod template_use;
mod written_values;
