//! Waiting for a state.

use std::fmt::Debug;
use std::time::{Duration, Instant};

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Repeats `probe` until it returns `Ok`, for at most `limit`. The pause between two calls grows from 20 to
/// 250 ms, because most probes start a program and would take the processor from the cluster.
///
/// # Panics
/// The state is not reached; the message contains `what` and the last `Err`.
pub fn until<T, E: Debug>(what: &str, limit: Duration, mut probe: impl FnMut() -> Result<T, E>) -> T {
    let start = Instant::now();
    loop {
        match probe() {
            Ok(value) => return value,
            Err(seen) if start.elapsed() > limit => {
                panic!("waited {limit:?} for {what}; last seen: {seen:?}")
            }
            Err(_) => std::thread::sleep((start.elapsed() / 8).clamp(PAUSE_MIN, PAUSE_MAX)),
        }
    }
}
