//! Runs texts in the real shells of this machine.

mod decisions;
mod planted_crashes;
mod sandbox;
mod verdicts;
