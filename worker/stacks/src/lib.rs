//! Finds out where the processes of an attempt are: from `/proc`, py-spy and the flight recorder of
//! `PyTorch`. `muster_model::training::culprit` draws the conclusions.

pub mod dump;
mod look;
mod pickle;
mod place;
pub mod prober;
pub mod recorder;
pub mod roster;
pub mod spy;

/// The first `most` bytes of a text from a task, without control characters.
fn plain(bytes: &[u8], most: usize) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(most)]).replace(char::is_control, "?")
}
