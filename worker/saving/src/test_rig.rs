//! Runs the machine in tests.
