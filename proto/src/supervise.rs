//! Supervises the background loops of members, workers and gateways, so that a panic never leaves a process
//! that runs without one of its parts. Each loop has a name, and one of two policies:
//!
//! - [`restarting`]: the loop starts again with the same inputs. This suits a loop that reads all it needs
//!   from shared state, and whose steps are safe to repeat, as they must be after a restart of the process.
//! - [`vital`]: the process ends. This suits a loop that owns a receiver, a listener or unique state.
//!
//! [`caught`] is for work that ends, such as a step of an attempt: the caller turns the panic into a failure.
//!
//! A loop that returns has finished, and a loop that is dropped was cancelled. Neither is a panic. A restart
//! meets no poisoned lock: those of `parking_lot` and Tokio have no poison, and the users of the standard
//! locks ignore it. So a loop that can leave shared state half changed must be vital.
//!
//! Out of scope: loops that hang, and the tasks of one request or connection, whose peer sees their end.

use muster_metrics::{Exposition, Kind};
use muster_model::values::backoff::Backoff;
use std::any::Any;
use std::collections::BTreeMap;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::Instant;

/// The pause before the first restart. It doubles with each further panic.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
/// The longest pause. A loop that always panics then writes two errors a minute.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// After a run of this length, the next pause is the first again.
const STABLE_AFTER: Duration = Duration::from_secs(60);
const REPORT_HINT: &str = "this is a bug in Muster; report it with `muster support-bundle`";

/// The number of panics in this process, by the name of the loop.
static PANICS: Mutex<BTreeMap<&'static str, u64>> = Mutex::new(BTreeMap::new());

/// A supervised future. It is boxed, so that the supervisor and Tokio are compiled once for all loops.
pub type Task<T = ()> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A panic that was caught, logged and counted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("internal error in `{name}`: {message}")]
pub struct Panic {
    name: &'static str,
    message: String,
}

/// Runs `run` with a clone of `inputs`, and again after each panic. `name` is the label of the metric.
pub fn restarting<I, F>(name: &'static str, inputs: I, run: impl Fn(I) -> F + Send + 'static) -> Task
where
    I: Clone + Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    restart(name, Box::new(move || -> Task { Box::pin(run(inputs.clone())) }))
}

/// Starts [`restarting`] as a task. Aborting the task ends the loop.
pub fn spawn_restarting<I, F>(
    name: &'static str,
    inputs: I,
    run: impl Fn(I) -> F + Send + 'static,
) -> JoinHandle<()>
where
    I: Clone + Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    tokio::spawn(restarting(name, inputs, run))
}

/// The body of a thread that runs `work`, and again after each panic.
pub fn restarting_thread(name: &'static str, mut work: impl FnMut()) -> impl FnOnce() {
    move || {
        let mut restarts = Restarts::new(name);
        while let Err(panic) = catch(name, &mut work) {
            std::thread::sleep(restarts.on_panic(&panic, Instant::now()));
        }
    }
}

/// Runs `work`, and ends the process if it panics.
pub fn vital<T: Send + 'static>(
    name: &'static str,
    work: impl Future<Output = T> + Send + 'static,
) -> Task<T> {
    end_on_panic(name, Box::pin(work))
}

/// Starts [`vital`] as a task.
pub fn spawn_vital(name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(vital(name, work))
}

/// The body of a thread that runs `work`, and ends the process if it panics.
pub fn vital_thread(name: &'static str, work: impl FnOnce()) -> impl FnOnce() {
    move || {
        if let Err(panic) = catch(name, work) {
            end_process(&panic);
        }
    }
}

/// Runs `work`. A panic is logged and counted, and becomes an error.
pub fn caught<F: Future>(name: &'static str, work: F) -> impl Future<Output = Result<F::Output, Panic>> {
    let mut work = Box::pin(work);
    std::future::poll_fn(move |context| {
        poll_caught(name, || work.as_mut().poll(context)).map(|ended| ended.inspect_err(on_failed_step))
    })
}

/// Like [`caught`], for work that blocks.
///
/// # Errors
/// `work` has panicked.
pub fn caught_blocking<T>(name: &'static str, work: impl FnOnce() -> T) -> Result<T, Panic> {
    catch(name, work).inspect_err(on_failed_step)
}

/// Continues the panic of a task in the loop that awaited it, so that the supervisor sees it. Returns if the
/// task was cancelled, because the runtime stops.
pub fn resume_panic(error: JoinError) {
    if let Ok(payload) = error.try_into_panic() {
        resume_unwind(payload);
    }
}

/// Writes the number of panics. A loop that restarts has its series from its start.
pub fn write_panics(all: &mut Exposition) {
    let help = "Panics of background loops and steps that the process survived.";
    let mut family = all.family(Kind::Counter, "muster_loop_panics_total", help);
    for (name, count) in panics().iter() {
        family.count(&[("loop", *name)], *count);
    }
}

fn restart(name: &'static str, mut start: Box<dyn FnMut() -> Task + Send>) -> Task {
    Box::pin(async move {
        let mut restarts = Restarts::new(name);
        loop {
            let ended = match catch(name, &mut start) {
                Ok(task) => finish(name, task).await,
                Err(panic) => Err(panic),
            };
            let Err(panic) = ended else { return };
            tokio::time::sleep(restarts.on_panic(&panic, Instant::now())).await;
        }
    })
}

fn end_on_panic<T: Send + 'static>(name: &'static str, task: Task<T>) -> Task<T> {
    Box::pin(async move { finish(name, task).await.unwrap_or_else(|panic| end_process(&panic)) })
}

/// Polls `task` to its end. A guard that asks `thread::panicking` would also take a task for broken that is
/// only dropped during the panic of other code.
async fn finish<T>(name: &'static str, mut task: Task<T>) -> Result<T, Panic> {
    std::future::poll_fn(move |context| poll_caught(name, || task.as_mut().poll(context))).await
}

fn poll_caught<T>(name: &'static str, poll: impl FnOnce() -> Poll<T>) -> Poll<Result<T, Panic>> {
    match catch(name, poll) {
        Ok(polled) => polled.map(Ok),
        Err(panic) => Poll::Ready(Err(panic)),
    }
}

fn catch<T>(name: &'static str, work: impl FnOnce() -> T) -> Result<T, Panic> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|payload| count(name, &*payload))
}

fn count(name: &'static str, payload: &(dyn Any + Send)) -> Panic {
    *panics().entry(name).or_default() += 1;
    let literal = payload.downcast_ref::<&str>().copied();
    let message = literal.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    Panic { name, message: message.unwrap_or("no message").to_owned() }
}

fn panics() -> MutexGuard<'static, BTreeMap<&'static str, u64>> {
    PANICS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn on_failed_step(panic: &Panic) {
    let name = panic.name;
    tracing::error!(
        reason = panic.message.as_str(),
        hint = REPORT_HINT,
        "the step `{name}` panicked and counts as failed; the process continues"
    );
}

/// Aborts the process. `exit` would run the destructors of RocksDB while its threads work.
fn end_process(panic: &Panic) -> ! {
    let line = format!(
        "the loop `{}` panicked and cannot restart; the process exits; start it again if no service \
         manager does",
        panic.name
    );
    if tracing::enabled!(tracing::Level::ERROR) {
        tracing::error!(reason = panic.message.as_str(), hint = REPORT_HINT, "{line}");
    } else {
        // A process without a log. `eprintln!` would panic if stderr is closed.
        let _ = writeln!(std::io::stderr(), "error: {line}\nhint: {REPORT_HINT}");
    }
    std::process::abort()
}

/// The pauses between the runs of one loop.
struct Restarts {
    backoff: Backoff,
    run_began: Instant,
}

impl Restarts {
    fn new(name: &'static str) -> Self {
        // Prometheus sees no increase in a series that begins with 1.
        panics().entry(name).or_default();
        Self { backoff: Backoff::new(PAUSE_FIRST, PAUSE_MAX), run_began: Instant::now() }
    }

    /// Logs the panic, and returns the pause before the next run.
    fn on_panic(&mut self, panic: &Panic, now: Instant) -> Duration {
        if now.saturating_duration_since(self.run_began) >= STABLE_AFTER {
            self.backoff.reset();
        }
        let pause = self.backoff.next_pause();
        self.run_began = now + pause;
        let name = panic.name;
        tracing::error!(
            reason = panic.message.as_str(),
            hint = REPORT_HINT,
            "the loop `{name}` panicked; its work waits until it restarts in {pause:?}"
        );
        pause
    }
}

#[cfg(test)]
#[path = "supervise_test.rs"]
mod tests;
