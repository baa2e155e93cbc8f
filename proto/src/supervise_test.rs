//! Tests of the supervision. The counts belong to the process, so each test has its own name of a loop.

use super::*;
use muster_metrics::Format;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Tells the test binary, as a child process, how its vital loop ends.
const CHILD: &str = "MUSTER_VITAL_CHILD";
const SIGABRT: i32 = 6;

/// The value of the metric.
fn counted(name: &str) -> Option<u64> {
    let mut all = Exposition::new(Format::Prometheus);
    write_panics(&mut all);
    let series = format!("muster_loop_panics_total{{loop=\"{name}\"}} ");
    all.finish().lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

async fn broken() {
    panic!("on purpose");
}

#[tokio::test(start_paused = true)]
async fn panic_restarts_a_loop_and_is_counted() {
    let runs = Arc::new(AtomicU32::new(0));
    let began = Instant::now();

    let task = spawn_restarting("flaky", runs.clone(), |runs| async move {
        assert!(runs.fetch_add(1, Ordering::Relaxed) >= 3, "on purpose");
    });
    task.await.expect("the fourth run returns");

    assert_eq!((runs.load(Ordering::Relaxed), counted("flaky")), (4, Some(3)));
    assert!(began.elapsed() >= Duration::from_millis(100 + 200 + 400));
}

#[test]
fn panic_restarts_a_thread_and_is_counted() {
    let mut runs = 0;

    restarting_thread("flaky_thread", || {
        runs += 1;
        assert!(runs > 1, "on purpose");
    })();

    assert_eq!((runs, counted("flaky_thread")), (2, Some(1)));
}

#[test]
fn panic_pause_grows_to_its_limit_and_shrinks_after_a_stable_run() {
    let panic = Panic { name: "paused", message: String::new() };
    let mut restarts = Restarts::new(panic.name);
    let now = Instant::now();

    let pauses: Vec<u128> = (0..11).map(|_| restarts.on_panic(&panic, now).as_millis()).collect();

    assert_eq!(pauses, [100, 200, 400, 800, 1_600, 3_200, 6_400, 12_800, 25_600, 30_000, 30_000]);
    assert_eq!(restarts.on_panic(&panic, now + PAUSE_MAX + STABLE_AFTER), PAUSE_FIRST);
}

#[tokio::test]
async fn cancelled_loop_is_no_panic_and_releases_its_inputs() {
    let started = Arc::new(tokio::sync::Notify::new());
    let task = spawn_restarting("cancelled", started.clone(), |started| async move {
        started.notify_one();
        std::future::pending::<()>().await;
    });
    started.notified().await;

    task.abort();

    assert!(task.await.expect_err("aborted").is_cancelled());
    assert_eq!((Arc::strong_count(&started), counted("cancelled")), (1, Some(0)));
}

#[tokio::test]
async fn panic_of_a_step_becomes_an_error() {
    assert_eq!(caught("step", async { 7 }).await, Ok(7));
    let panic = caught("step", broken()).await.expect_err("a panic");
    assert_eq!(panic.to_string(), "internal error in `step`: on purpose");

    let joined = tokio::spawn(broken()).await.expect_err("a panic");
    assert_eq!(caught_blocking("step", || resume_panic(joined)), Err(panic));
    assert_eq!(counted("step"), Some(2));
}

/// Runs a vital loop in a child process. Its main thread would continue after a panic.
fn child(ending: &str) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    match ending {
        "task" => drop(runtime.block_on(runtime.spawn(vital("example", broken())))),
        "thread" => drop(std::thread::spawn(vital_thread("example", || panic!("on purpose"))).join()),
        "returns" => runtime.block_on(vital("example", async {})),
        _ => {
            let waiting = runtime.spawn(vital("example", std::future::pending::<()>()));
            runtime.block_on(tokio::task::yield_now());
            waiting.abort();
        }
    }
}

#[test]
fn panic_of_a_vital_loop_ends_the_process() {
    if let Ok(ending) = std::env::var(CHILD) {
        return child(&ending);
    }
    for (ending, is_fatal) in [("task", true), ("thread", true), ("returns", false), ("cancelled", false)] {
        let mut command = Command::new(std::env::current_exe().expect("this binary"));
        command.args(["--exact", "supervise::tests::panic_of_a_vital_loop_ends_the_process"]);
        let output = command.env(CHILD, ending).output().expect("a child");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.signal(), is_fatal.then_some(SIGABRT), "{ending}: {stderr}");
        assert_eq!(output.status.success(), !is_fatal, "{ending}: {stderr}");
        assert_eq!(stderr.contains("the loop `example` panicked and cannot restart"), is_fatal, "{stderr}");
    }
}
