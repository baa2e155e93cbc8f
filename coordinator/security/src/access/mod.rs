//! Who may make which call. `table` has one rule for each call of gRPC and REST; a call without a rule
//! fails a test. `call` is the current call, which use cases ask about the objects that they read.

pub mod call;
mod forbidden;
pub mod rule;
pub mod table;
pub mod user_token;

pub use forbidden::{Forbidden, role_options};
pub use rule::{Effect, Needs, Rule, UNKNOWN, rule_of, rule_of_verb, verbs};
