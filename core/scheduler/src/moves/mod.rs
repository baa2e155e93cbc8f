//! Moves in a scheduling cycle: which ones make room for a waiting unit, and what is kept until they are over. Out
//! of scope: who may move, and the steps of a move (`muster_model::training`).

pub(crate) mod admission;
pub(crate) mod guests;
#[cfg(test)]
mod harm_test;
pub(crate) mod known;
mod lasting_harm;
pub(crate) mod room;
#[cfg(test)]
mod room_test;
mod search;
mod targets;
pub(crate) mod under_way;
