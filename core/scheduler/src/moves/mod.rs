//! Moves in a scheduling cycle: which ones make room for a waiting unit, and what is kept until they are over. Out
//! of scope: who may move, and the steps of a move (`muster_model::training`).

pub(crate) mod known;
mod room;
#[cfg(test)]
mod room_test;
mod search;
mod targets;
mod under_way;
