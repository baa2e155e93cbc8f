//! `muster cluster check`: whether the cluster can work now, in one word and an exit code.

use super::{releases, status};
use muster_calls::cluster::ListFaults;
use muster_client::Client;
use muster_client::failure::{DEGRADED, DONE, Done, Failure, UNREACHABLE};
use muster_client::global::Global;
use muster_client::output::visible::visible;
use muster_client::output::{self, OutputArgs};
use muster_client::pages::Trust;
use muster_documents::MemberDoc;
use muster_documents::faults::{ClusterFaultsDoc, FaultLevel};
use serde_json::json;
use std::time::Duration;

/// Time limit for the whole check. It covers an election.
const WITHIN: Duration = Duration::from_secs(10);
/// The next step if no member answers within this time.
const SILENT: &str = "hint: check that the members run, that their disks respond and that this machine can \
                      reach them";
/// Maximum number of reasons of one kind.
const NAMED: usize = 5;

/// Prints whether the cluster can work now: ok, degraded, down or unknown.
///
/// The reasons are on stderr. The exit code is 0 for ok, 4 for degraded, and 3 for down and unknown.
/// The state is unknown if members run, but reject the certificate of this machine or the reverse.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster cluster check\n  muster cluster check --output json")]
pub struct Args {
    #[command(flatten)]
    output: OutputArgs,
}

/// Whether the cluster can work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Ok,
    /// It works, but something is wrong.
    Degraded,
    /// It accepts and starts nothing.
    Down,
    /// The certificates of this machine and the members do not fit, so it cannot ask.
    Unknown,
}

impl State {
    fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Degraded => "degraded",
            Self::Down => "down",
            Self::Unknown => "unknown",
        }
    }

    fn exit(self) -> u8 {
        match self {
            Self::Ok => DONE,
            Self::Degraded => DEGRADED,
            Self::Down | Self::Unknown => UNREACHABLE,
        }
    }
}

impl Args {
    /// # Errors
    /// The token is invalid, or no address is configured.
    pub async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        let (state, reasons) = match tokio::time::timeout(WITHIN, check(&mut client)).await {
            Ok(Ok(found)) => found,
            Ok(Err(failure)) if failure.exit == UNREACHABLE => unanswered(failure),
            Ok(Err(failure)) => return Err(failure),
            Err(_) => {
                (State::Down, vec![format!("no answer within {} s", WITHIN.as_secs()), SILENT.to_owned()])
            }
        };
        if self.output.is_json() {
            output::document(&json!({"state": state.as_str(), "reasons": reasons}).to_string())?;
        } else {
            output::data(state.as_str())?;
            reasons.iter().for_each(|reason| output::talk(reason));
        }
        Ok(state.exit())
    }
}

/// The state if no member could be asked. A fault of TLS says nothing about the cluster.
fn unanswered(failure: Failure) -> (State, Vec<String>) {
    let state = if failure.code == "TLS" { State::Unknown } else { State::Down };
    let hint = failure.hint.map(|hint| format!("hint: {hint}"));
    (state, std::iter::once(failure.message).chain(hint).collect())
}

async fn check(client: &mut Client) -> Result<(State, Vec<String>), Failure> {
    let (_, cluster) = status::ask(client).await?;
    releases::warn_of_distance(&cluster.version);
    if cluster.no_majority().is_some() || !cluster.members.iter().any(MemberDoc::answers_reads) {
        return Ok((State::Down, reasons(&ClusterFaultsDoc::of(cluster.faults()))));
    }
    // A current list proves that the leader has a majority.
    let (_, found) = client.ask_trusting(ListFaults {}, Trust::Current).await?;
    Ok((if found.is_degraded() { State::Degraded } else { State::Ok }, reasons(&found)))
}

/// The first faults of each kind, and then the next steps. Notes are no faults of the cluster.
fn reasons(doc: &ClusterFaultsDoc) -> Vec<String> {
    let mut lines = Vec::new();
    let mut hints = Vec::new();
    for alike in doc.by_kind().filter(|alike| alike[0].level != FaultLevel::Note) {
        let first = &alike[0];
        let mark = if first.level == FaultLevel::Degraded { "" } else { "warning: " };
        lines.extend(alike.iter().take(NAMED).map(|fault| format!("{mark}{}", visible(&fault.text))));
        let more = doc.beyond(&first.kind, NAMED);
        if more > 0 {
            lines.push(format!("{mark}{more} more of this kind; `muster top` has a table of faults"));
        }
        // The steps for workers and jobs differ only in their names.
        let steps = if first.workers.is_empty() && first.job.is_none() { NAMED } else { 1 };
        let named = alike.iter().filter_map(|fault| fault.hint.as_deref()).take(steps);
        hints.extend(named.map(|hint| format!("hint: {}", visible(hint))));
    }
    hints.dedup();
    lines.extend(hints);
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::ClusterDoc;
    use muster_documents::faults::{ClusterFaultDoc, FaultKind};

    #[test]
    fn cluster_check_does_not_know_the_state_without_a_valid_certificate() {
        let failure = |code: &str| Failure::new(code, "m").exit(UNREACHABLE);
        let unknown = unanswered(failure("TLS").hint("renew it"));
        assert_eq!(unknown, (State::Unknown, vec!["m".to_owned(), "hint: renew it".to_owned()]));
        assert_eq!(unanswered(failure("UNREACHABLE")), (State::Down, vec!["m".to_owned()]));
        assert_eq!(State::Unknown.exit(), 3);
    }

    #[test]
    fn cluster_check_names_the_members_that_a_majority_needs() {
        let member = |id, role: &str| MemberDoc {
            id,
            address: format!("m{id}:1"),
            role: role.into(),
            ..MemberDoc::default()
        };
        let members = vec![member(1, "follower"), member(2, "unreachable"), member(3, "unreachable")];
        let cluster = ClusterDoc { members, voters: 3, answering: 1, needed: 2, ..ClusterDoc::default() };
        let expected = [
            "no majority: 1 of 3 members answers, 2 are needed",
            "member 2 (m2:1) does not answer",
            "member 3 (m3:1) does not answer",
            "hint: start the members that do not answer, or restart them if their process still runs",
        ];
        assert_eq!(reasons(&ClusterFaultsDoc::of(cluster.faults())), expected);
    }

    #[test]
    fn cluster_check_counts_further_warnings_and_leaves_out_notes() {
        let mut all: Vec<_> =
            (1..=8).map(|job| ClusterFaultDoc::of_job(FaultKind::Stall, job, "is stalled")).collect();
        all.push(ClusterFaultDoc::new(FaultKind::Drain, "worker w1 is draining"));
        let expected = [
            "warning: job 5 is stalled",
            "warning: 3 more of this kind; `muster top` has a table of faults",
            "hint: `muster explain 1` shows why",
        ];
        assert_eq!(reasons(&ClusterFaultsDoc::of(all))[NAMED - 1..], expected);
    }
}
