//! Scenarios: what a seed has found, as a short script for the real state and leader. A scenario uses no random
//! number, so it stays when a change shifts the runs of the seeds.
//!
//! A test whose name begins with `known_fault` asserts a wrong outcome of the product, and says what is right. It
//! fails when the fault is corrected: then assert the right outcome, and rename it.

mod cluster;
mod moves;
mod partitions;
mod provider;
