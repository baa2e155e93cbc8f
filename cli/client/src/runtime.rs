//! Runs a verb on one thread.

use crate::failure::{Done, Failure};
use std::pin::{Pin, pin};

/// Runs a client verb on this thread alone. Starting a thread pool would delay a verb that takes
/// only milliseconds.
///
/// # Errors
/// The verb fails, or the system has no file descriptor left.
pub fn block_on(verb: impl Future<Output = Done>) -> Done {
    let verb = pin!(verb);
    drive(verb)
}

/// Not generic, so that the binary has the code of the runtime once.
pub fn drive(verb: Pin<&mut dyn Future<Output = Done>>) -> Done {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new("IO", format!("cannot start the runtime: {error}")))?
        .block_on(verb)
}
