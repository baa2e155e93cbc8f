//! A thread that runs simulated workers in the order in which they wake. An overloaded runtime with several
//! threads has no such order. It can leave the task of a shared connection waiting, and with it thousands of
//! sessions.

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// The thread ends when this value is dropped.
pub struct Lane {
    pub runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl Lane {
    /// # Errors
    /// The system cannot start a thread.
    pub fn start() -> std::io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (stop, stopped) = oneshot::channel();
        let lane = Self { runtime: runtime.handle().clone(), _stop: stop };
        std::thread::Builder::new().name("herd".to_owned()).spawn(move || runtime.block_on(stopped))?;
        Ok(lane)
    }
}
