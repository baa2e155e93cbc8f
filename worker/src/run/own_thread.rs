//! The thread of the worker's loop. It also serves the connections to the member and to the resident
//! shim, because a message that crosses threads costs more to deliver than to handle.
//!
//! Everything else that the loop spawns runs on the runtime of the caller, so slow work delays neither
//! the loop nor these connections.

use futures::future::BoxFuture;
use tokio::runtime::{Builder, Handle};

/// As much as the main thread of a process has.
const STACK_BYTES: usize = 8 << 20;

/// Starts a runtime with one thread. Returns the current runtime if that fails.
pub fn start() -> Handle {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).thread_name("agent").thread_stack_size(STACK_BYTES).enable_all();
    match builder.build() {
        Ok(runtime) => {
            let handle = runtime.handle().clone();
            // The thread ends with the process, so that it still sends the last messages of the loop.
            std::mem::forget(runtime);
            handle
        }
        Err(error) => {
            tracing::warn!(%error, "the agent has no thread of its own");
            Handle::current()
        }
    }
}

/// Gives the tasks, sockets and timers that `work` creates to `runtime`, whichever thread polls it.
pub fn within<T: 'static>(runtime: Handle, mut work: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    Box::pin(std::future::poll_fn(move |context| {
        let _entered = runtime.enter();
        work.as_mut().poll(context)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread::ThreadId;

    async fn thread_of_a_task() -> ThreadId {
        tokio::spawn(async { std::thread::current().id() }).await.unwrap()
    }

    #[tokio::test]
    async fn loop_shares_its_thread_with_connections_but_not_with_other_work() {
        let own = start();
        let connection = within(own.clone(), Box::pin(thread_of_a_task()));
        let work = async move { [std::thread::current().id(), connection.await, thread_of_a_task().await] };
        let [of_loop, of_connection, of_other] =
            own.spawn(within(Handle::current(), Box::pin(work))).await.unwrap();
        assert_eq!(of_connection, of_loop);
        assert_ne!(of_other, of_loop);
    }
}
