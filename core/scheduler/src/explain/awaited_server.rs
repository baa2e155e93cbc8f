//! Explains a task that waits for a server with a passing fault.

use super::Blocker;
use muster_model::ids::TaskNo;
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::cause_kind::{AWAITS_SERVER, Unstarted};
use muster_model::jobs::job::IndexState;
use muster_model::time::Tick;
use muster_state::{Job, State};

fn text(server: &str, why: &Unstarted) -> String {
    let own = format!("{server} is unavailable: ");
    let detail = why.detail.strip_prefix(&own).unwrap_or(&why.detail);
    let asked = match why.outage.as_deref().map_or(0, |outage| outage.wait_ms / 1000) {
        0 => String::new(),
        seconds => format!("; the server has asked for a pause of {seconds} s, which `muster requeue` ends"),
    };
    format!("{AWAITS_SERVER}{server} ({detail}){asked}")
}

/// What an index waits for after this end.
pub(super) fn of_cause(cause: &Cause) -> Option<String> {
    let Cause::Launch(why) = cause else { return None };
    Some(text(&why.outage.as_deref()?.server, why))
}

/// The reason of indices that wait until others have reached the server.
pub(super) fn blocker(
    state: &State,
    job: &Job,
    no: TaskNo,
    index: Option<u32>,
    now: Tick,
) -> Option<Blocker> {
    let probes = state.server_probes(job, no);
    if probes.iter().any(|probe| Some(probe.index) == index) {
        return None;
    }
    let first = probes.iter().min_by_key(|probe| probe.due)?;
    let next = match first.due {
        None => "another index tries it now".to_owned(),
        Some(due) if due > now => format!("the next attempt starts in {} s", due.since(now).div_ceil(1000)),
        // The probe itself waits for something else.
        Some(_) => return None,
    };
    let count = if index.is_some() { 1 } else { job.task(no).indices.count(IndexState::Pending) };
    Some(Blocker::new(format!("{}; {next}", text(first.server, first.why)), u64::from(count)))
}
