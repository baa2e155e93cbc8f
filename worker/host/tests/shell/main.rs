//! Runs texts in the real shells of this machine.

mod planted_crashes;
mod sandbox;
mod verdicts;
