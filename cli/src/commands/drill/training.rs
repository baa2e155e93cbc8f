//! The drills with a faulty rank. They submit their own training, because the fault of a rank counts
//! against the retries of its job.

use super::Common;
use super::fault::ask;
use super::probe::cancel;
use super::report::{Row, all_met, seconds, table};
use crate::commands::ending::ending;
use muster_client::failure::{DONE, Done, Failure, REFUSED};
use muster_client::global::Global;
use muster_client::jobs::job_page::fetch;
use muster_client::jobs::submit::send;
use muster_client::output::plural::plural;
use muster_client::output::time::now_ms;
use muster_client::pages::{self, List, Trust};
use muster_client::{Client, output, request_id, user};
use muster_documents::{AttemptDoc, AttemptStateWord, WorkerStateWord, WorkersDoc};
use muster_model::values::rfc3339::{parse_rfc3339, rfc3339};
use muster_proto::api::{JobPageRequest, SignalJobRequest};
use serde_json::json;
use std::time::{Duration, Instant};

const LOOK: Duration = Duration::from_millis(100);
/// Default number of ranks.
const RANKS: usize = 3;
/// `stall.after` of the training, s.
const STALL_S: f64 = 3.0;
/// Target from a failure or the end of `stall.after` until all ranks have ended, s. Stacks are saved
/// first, and a suspended rank may only end by SIGKILL.
const ENDED_S: f64 = 15.0;
/// Target from there until all ranks run again, s.
const RESTART_S: f64 = 5.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RankFault {
    Hang,
    Kill,
}

impl RankFault {
    fn name(self) -> &'static str {
        match self {
            Self::Hang => "hang-rank",
            Self::Kill => "kill-rank",
        }
    }
}

#[derive(Debug, clap::Args)]
pub struct Options {
    /// Number of ranks [default: the ready workers, at most 3].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    workers: Option<u32>,
    #[command(flatten)]
    common: Common,
}

/// Runs the drill and prints its report.
///
/// # Errors
/// The drill is not allowed, not possible or interrupted. Its job is cancelled first.
pub async fn perform(fault: RankFault, options: Options, global: &Global) -> Done {
    let (begun, common) = (Instant::now(), options.common);
    let mut client = Client::new(global)?;
    ask(&mut client, common.yes, None).await?;
    let ranks = ranks(&mut client, options.workers).await?;
    let within = Duration::from_millis(common.within.0);
    let file = job_file(fault, ranks, within);
    let job = send(&mut client, &file, None, &request_id(None), Default::default()).await?.job;
    let target = format!("rank {} of {job}.train", ranks - 1);
    output::talk(&format!("drill {} on {target}", fault.name()));
    let observed = tokio::select! {
        observed = observe(&mut client, job, within) => observed,
        _ = ending() => Err(Failure::new("INTERRUPTED", "the drill was interrupted")),
    };
    let has_succeeded =
        observed.as_ref().is_ok_and(|(_, all)| all.iter().any(|it| it.state == AttemptStateWord::Succeeded));
    if !has_succeeded && let Err(failure) = cancel(&mut client, job).await {
        output::talk(&format!("job {job} was not cancelled: {}", failure.message));
    }
    let (at, attempts) = observed?;
    let rows = rows(fault, ranks, at, &attempts);
    let met = all_met(&rows);
    if common.output.is_json() {
        let document = json!({
            "drill": fault.name(),
            "target": target,
            "started": rfc3339(at),
            "took_seconds": begun.elapsed().as_secs_f64(),
            "met": met,
            "rows": rows,
            "attempts": attempts,
        });
        output::document(&document.to_string())?;
    } else {
        output::data(&table(&rows))?;
    }
    if met {
        output::talk("all targets are met");
        return Ok(DONE);
    }
    let missed = rows.iter().filter(|row| row.met == Some(false)).count();
    output::talk(&format!("{} missed\nhint: muster show {job}", plural(missed as u64, "target")));
    Ok(REFUSED)
}

async fn ranks(client: &mut Client, wanted: Option<u32>) -> Result<u32, Failure> {
    let (_, doc) = pages::fetch::<WorkersDoc>(client, List::Workers, Trust::Current).await?;
    let ready = doc.workers.iter().filter(|worker| worker.state == WorkerStateWord::Ready).count();
    let ranks = wanted.unwrap_or(u32::try_from(ready.clamp(1, RANKS)).unwrap_or(1));
    if ranks as usize > ready {
        let message = format!(
            "the drill needs {}, but the cluster has {ready}",
            plural(u64::from(ranks), "ready worker")
        );
        return Err(Failure::new("DRILL_REFUSED", message).hint("add workers, or lower --workers"));
    }
    Ok(ranks)
}

fn job_file(fault: RankFault, ranks: u32, within: Duration) -> String {
    // The job also ends if this command is killed.
    let timeout = format!("{}s", within.as_secs().min(1_500) * 2 + 60);
    let signal = if fault == RankFault::Hang { "STOP" } else { "KILL" };
    let mut task = json!({
        "run": include_str!("training.sh"),
        "workers": ranks,
        "env": {"FAULT": signal, "FAULTY": (ranks - 1).to_string()},
        "resources": {"cpus": 0.1},
        "retry": {"attempts": 2, "backoff": {"initial": "10ms"}},
        "timeout": timeout,
    });
    if fault == RankFault::Hang {
        task["stall"] = json!({"after": format!("{STALL_S}s"), "start": timeout, "action": "restart"});
    }
    // The signal of the drill may end a `sleep` of the script, which must then continue.
    json!({"name": "drill", "labels": {"drill": fault.name()}, "strict": false, "tasks": {"train": task}})
        .to_string()
}

/// Causes the fault after the first checkpoint. Returns its time, and the attempts at the end.
async fn observe(client: &mut Client, job: u64, within: Duration) -> Result<(i64, Vec<AttemptDoc>), Failure> {
    let is_ready = |all: &[AttemptDoc]| {
        all.first().is_some_and(|it| it.state == AttemptStateWord::Running && it.checkpoint_step.is_some())
    };
    if !is_ready(&attempts_when(client, job, within, is_ready).await?) {
        let message = format!("job {job}, the training of the drill, did not reach its first checkpoint");
        let hint = format!("see `muster show {job}`; on a busy cluster, raise --within or lower --workers");
        return Err(Failure::new("DRILL_REFUSED", message).hint(hint));
    }
    let (at, target) = (now_ms(), job.to_string());
    let request =
        SignalJobRequest { request_id: request_id(None), target, user: user(), signal: "USR1".to_owned() };
    client.change(async |api| api.signal(request.clone()).await).await?;
    Ok((at, attempts_when(client, job, within, |_| false).await?))
}

/// The attempts when they meet the condition, the job has ended or the time is over.
async fn attempts_when(
    client: &mut Client,
    job: u64,
    within: Duration,
    is_reached: impl Fn(&[AttemptDoc]) -> bool,
) -> Result<Vec<AttemptDoc>, Failure> {
    let (begun, request) =
        (Instant::now(), JobPageRequest { id: job.to_string(), ..JobPageRequest::default() });
    loop {
        let mut doc = fetch(client, &request).await?.job;
        let attempts = doc.tasks.pop().map(|task| task.attempts).unwrap_or_default();
        if is_reached(&attempts) || doc.ended.is_some() || begun.elapsed() >= within {
            return Ok(attempts);
        }
        tokio::time::sleep(LOOK).await;
    }
}

fn rows(fault: RankFault, ranks: u32, at: i64, attempts: &[AttemptDoc]) -> Vec<Row> {
    let [first, next] = [0, 1].map(|n: usize| attempts.get(n).cloned().unwrap_or_default());
    let ms = |time: Option<&str>| parse_rfc3339(time?).ok();
    let (cause, limit) = match fault {
        RankFault::Hang => ("stalled", STALL_S + ENDED_S),
        RankFault::Kill => ("signal(9)", RESTART_S),
    };
    // A sandbox reports a signal as a shell does.
    let is_expected = first.cause.as_deref().is_some_and(|it| it == cause || it == "exit(137)");
    let ended = ms(first.ended.as_deref()).filter(|_| is_expected);
    let down = ms(next.started.as_deref()).zip(ended).map(|(started, ended)| started - ended);
    let (key, what) = ("culprit_missed", "culprit not named");
    let culprit = if ranks == 1 {
        Row::new(key, what, None, "").note("needs two workers, as in `muster dev --workers 3`")
    } else {
        let named = first.failed_rank.map(|rank| format!("rank {rank} is named")).unwrap_or_default();
        Row::count(key, what, usize::from(first.failed_rank != Some(ranks - 1))).at_most(0.0).note(named)
    };
    let resumed = next.resumed_step.filter(|_| next.state == AttemptStateWord::Succeeded);
    vec![
        Row::new("noticed_seconds", "noticed and stopped", seconds(ended.map(|ended| ended - at)), "s")
            .at_most(limit)
            .note(first.cause_text.unwrap_or_default()),
        culprit,
        Row::new("running_again_seconds", "running again", seconds(down), "s").at_most(RESTART_S),
        Row::count("not_resumed", "checkpoint not resumed", usize::from(resumed.is_none()))
            .at_most(0.0)
            .note(resumed.map(|step| format!("each rank has its files of step {step}")).unwrap_or_default()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drill_misses_all_targets_without_a_recovery() {
        let wrong = AttemptDoc { failed_rank: Some(0), ..AttemptDoc::default() };
        assert!(rows(RankFault::Hang, 3, 0, &[wrong]).iter().all(|row| row.met == Some(false)));
    }
}
