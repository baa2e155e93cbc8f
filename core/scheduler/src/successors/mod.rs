//! The workers on which an index will probably continue, so that they can prepare while its attempt ends. This is a
//! guess in the leader's memory. It holds no resources, and a placement only prefers these workers.

mod foresight;
pub(crate) mod known;
mod review;
