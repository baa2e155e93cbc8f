//! The long-running verbs: member, worker, gateway, and all in one process. Shared here: the runtime,
//! the limit on open files, signals.

pub mod coordinator;
pub mod death;
pub mod dev;
pub mod dev_context;
mod fixed_settings;
pub mod gateway;
mod gateway_calls;
mod gateway_certificate;
pub mod member_context;
mod reload;
mod restart;
mod systemd;
pub mod worker;

use super::ending::{Ending, ending};
use crate::daemon_failure::chain;
use muster_client::failure::{Done, Failure};
use muster_client::interrupt::is_ignored;
use muster_client::output;
use muster_worker::shim::open_files;
use nix::sys::signal::Signal;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// Number of looks for the terminal after a SIGHUP, and the time between them.
const TERMINAL_LOOKS: u32 = 10;
const TERMINAL_LOOK: Duration = Duration::from_millis(50);

/// Options of the daemons that are not settings.
#[derive(Debug, clap::Args)]
pub struct ConfigArgs {
    /// TOML file with the configuration; flags and MUSTER_<SECTION>_<KEY> variables override it.
    #[arg(long, value_name = "FILE")]
    pub config: Option<std::path::PathBuf>,
    /// Check the configuration and exit: with 0 if the settings are valid, even if the data directory and
    /// the join token are missing on this machine.
    #[arg(long)]
    pub check_config: bool,
    /// Print the configuration as a commented TOML file and exit: all settings with their
    /// descriptions, and those that are set by the file, variables and flags in effect.
    #[arg(long, conflicts_with = "check_config")]
    pub print_config: bool,
}

/// Runs a daemon on all cores.
///
/// # Errors
/// The daemon fails, or the system cannot start threads.
pub fn block_on(daemon: impl Future<Output = Done>) -> Done {
    crate::allocator::for_daemon();
    muster_crypto::install();
    // Databases and connections need more open files than the usual limit of 1,024.
    // Tasks get the old limit.
    open_files::raise(1 << 16);
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    // Clients leave one thread to Raft, so a single core needs two.
    if std::thread::available_parallelism().is_ok_and(|cores| cores.get() == 1) {
        builder.worker_threads(2);
    }
    let runtime = builder
        .enable_all()
        .build()
        .map_err(|error| Failure::new("IO", format!("cannot start threads: {error}")))?;
    let done = runtime.block_on(daemon);
    runtime.shutdown_timeout(Duration::from_secs(1));
    done
}

/// Prints warnings about the settings.
pub fn warn(warnings: &[String]) {
    for warning in warnings {
        output::talk(&format!("warning: {warning}"));
    }
}

/// Like [`ending`], and also ends when the terminal is closed. After `nohup`, it ignores that.
pub async fn ending_with_terminal() -> Ending {
    tokio::select! {
        how = ending() => how,
        () = terminal_closed() => Ending::Interrupt,
    }
}

/// Waits until the terminal of this process is closed. SIGHUP also asks a daemon to read its
/// configuration again, so the signal alone does not mean it.
async fn terminal_closed() {
    if is_ignored(Signal::SIGHUP) {
        return std::future::pending().await;
    }
    let Ok(mut hangup) = signal(SignalKind::hangup()) else { return std::future::pending().await };
    let had_terminal = has_terminal();
    while hangup.recv().await.is_some() {
        if had_terminal && loses_terminal().await {
            return;
        }
        output::talk("SIGHUP: `muster dev` has no configuration file and no certificates to read again");
    }
    std::future::pending().await
}

/// Whether a SIGHUP means that the terminal was closed.
async fn loses_terminal() -> bool {
    // The system may take the terminal away shortly after the signal.
    for _ in 0..TERMINAL_LOOKS {
        if !has_terminal() {
            return true;
        }
        tokio::time::sleep(TERMINAL_LOOK).await;
    }
    false
}

/// Whether this process has a terminal. The system removes it from all processes when it is closed.
fn has_terminal() -> bool {
    std::fs::File::open("/dev/tty").is_ok()
}

/// Like [`ending`], and logs the signal. A member or worker that ended for another reason has no such line.
pub async fn asked_to_stop() -> Ending {
    let how = ending().await;
    tracing::info!(signal = how.signal(), "asked to stop");
    systemd::notify("STOPPING=1");
    how
}
