//! `muster cluster restart`: restarts the members one after another, without access to their
//! machines.

use super::complete::{applied, missing, until};
use super::restart_order::order;
use super::status;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs, time};
use muster_client::{Client, user};
use muster_documents::{ClusterDoc, MemberDoc};
use muster_model::values::duration::Millis;
use muster_model::values::rfc3339::parse_rfc3339;
use muster_proto::api::RestartMemberRequest;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

/// Time limit for the members that do not take part before a restart. It covers an election.
const COMPLETE_WITHIN: Millis = Millis::from_secs(10);

/// Restarts the members one after another, the leader last.
///
/// Each member starts the program that is installed on its machine now, with the same options and
/// its current configuration file. A member whose program would reject them continues to run, and
/// the command ends. The next member follows when all of them take part again, so the cluster works
/// all the time if it has three members or more.
///
/// Changes of a systemd unit need `systemctl restart` on each machine instead, in the order of
/// `muster cluster restart-order`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster cluster restart\n  muster cluster restart 2 --timeout 10m")]
pub struct Args {
    /// IDs of the members to restart; without them, all.
    #[arg(value_name = "ID")]
    ids: Vec<u64>,
    /// Time limit for each member.
    #[arg(long, value_name = "DURATION", default_value = "5m")]
    timeout: Millis,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// A member does not exist, would not start again or does not return in time, or no coordinator
    /// is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        let (_, cluster) = status::ask(&mut client).await?;
        let members = chosen(&cluster, &self.ids)?;
        let mut done = Vec::with_capacity(members.len());
        for (at, member) in members.iter().enumerate() {
            let asked = ask(&mut client, member).await.map_err(|failure| left(failure, &members[at..]))?;
            let back = self.wait(&mut client, member, asked).await;
            done.push(back.map_err(|failure| left(failure, &members[at + 1..]))?);
        }
        if self.output.is_json() {
            output::data(&json!({ "members": done }).to_string())?;
        }
        Ok(DONE)
    }

    /// Waits until a restarted member takes part again. Returns its document.
    async fn wait(&self, client: &mut Client, member: &MemberDoc, asked: Asked) -> Result<Value, Failure> {
        let Asked { before, end, begun } = asked;
        let id = member.id;
        let is_it = |known: &&MemberDoc| known.id == id;
        let is_back = AtomicBool::new(false);
        let cluster = until(client, self.timeout, async |_, cluster| {
            let known = cluster.members.iter().find(is_it);
            let is_new = known.is_some_and(|known| known.started.is_some() && known.started != before);
            is_back.store(is_new, Ordering::Relaxed);
            if known.is_some_and(|known| known.started.is_some() && known.started == before) {
                return Ok(vec![format!("member {id} has not stopped yet")]);
            }
            Ok(missing(cluster, end))
        })
        .await
        .map_err(|failure| after_restart(failure, member, is_back.load(Ordering::Relaxed)))?;
        let version =
            cluster.members.iter().find(is_it).map(|known| known.version.clone()).unwrap_or_default();
        let took = begun.elapsed();
        let span = time::span(i64::try_from(took.as_millis()).unwrap_or(i64::MAX));
        output::talk(&format!(
            "member {id} ({}) has restarted in {span} with version {version}",
            member.address
        ));
        Ok(json!({"id": id, "address": member.address, "version": version, "seconds": took.as_secs_f64()}))
    }
}

/// The state before the restart of a member.
struct Asked {
    /// The time at which it had started.
    before: Option<String>,
    /// The last log entry that the leader had applied.
    end: u64,
    begun: Instant,
}

/// Tells a member to restart.
async fn ask(client: &mut Client, member: &MemberDoc) -> Result<Asked, Failure> {
    let id = member.id;
    // 1. All members must take part, because the cluster may need each of the others.
    let cluster = until(client, COMPLETE_WITHIN, async |_, cluster| Ok(missing(cluster, 0))).await?;
    let (end, begun) = (applied(&cluster), Instant::now());
    let is_it = |known: &&MemberDoc| known.id == id;
    let before = cluster.members.iter().find(is_it).and_then(|known| known.started.clone());
    // 2. Restart it. The time of its start makes the call safe to repeat.
    let started_ms = before.as_deref().and_then(|at| parse_rfc3339(at).ok()?.try_into().ok());
    let request = RestartMemberRequest { member: id, started_ms, user: user() };
    let asked = client.call(async |api| api.restart_member(request.clone()).await).await;
    asked?;
    Ok(Asked { before, end, begun })
}

/// Says that the failure came after the restart. `is_back`: the member has answered since.
fn after_restart(failure: Failure, member: &MemberDoc, is_back: bool) -> Failure {
    let restarted = format!("member {} ({}) was restarted", member.id, member.address);
    if is_back || failure.code != "TIMEOUT" {
        return Failure { message: format!("{restarted}; {}", failure.message), ..failure };
    }
    Failure { message: format!("{restarted} and did not come back; {}", failure.message), ..failure }
        .hint("read its log on its machine: journalctl -u muster-coordinator")
}

/// The members to restart, in order.
fn chosen(cluster: &ClusterDoc, ids: &[u64]) -> Result<Vec<MemberDoc>, Failure> {
    if let Some(id) = ids.iter().find(|id| !cluster.members.iter().any(|member| member.id == **id)) {
        return Err(Failure::new("MEMBER_NOT_FOUND", format!("the cluster has no member {id}"))
            .hint("`muster cluster status` lists the members"));
    }
    let is_chosen = |member: &&MemberDoc| ids.is_empty() || ids.contains(&member.id);
    Ok(order(cluster).into_iter().filter(is_chosen).cloned().collect())
}

/// Adds the members that have not restarted to the failure of one of them.
fn left(failure: Failure, members: &[MemberDoc]) -> Failure {
    if members.is_empty() {
        return failure;
    }
    let left: Vec<String> = members.iter().map(|member| member.id.to_string()).collect();
    let message = format!("{}; not restarted: {}", failure.message, left.join(", "));
    Failure { message, ..failure }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> ClusterDoc {
        let member = |id, role: &str| MemberDoc { id, role: role.into(), ..MemberDoc::default() };
        let members = vec![member(1, "leader"), member(2, "follower"), member(3, "follower")];
        ClusterDoc { members, leader: Some(1), ..ClusterDoc::default() }
    }

    #[test]
    fn restart_of_given_members_keeps_the_order() {
        let of = |ids: &[u64]| {
            chosen(&cluster(), ids).map(|members| members.iter().map(|member| member.id).collect::<Vec<_>>())
        };
        assert_eq!(of(&[]), Ok(vec![2, 3, 1]));
        assert_eq!(of(&[1, 3]), Ok(vec![3, 1]));
        assert_eq!(of(&[7]).unwrap_err().message, "the cluster has no member 7");
    }

    #[test]
    fn restart_that_fails_names_the_members_that_are_left() {
        let members = chosen(&cluster(), &[]).unwrap();
        let failure = left(Failure::new("TIMEOUT", "after 5m: no answer"), &members[1..]);
        assert_eq!(failure.message, "after 5m: no answer; not restarted: 3, 1");
    }

    #[test]
    fn restart_names_the_log_of_a_member_that_does_not_come_back() {
        let member = MemberDoc { id: 3, address: "m3:1".into(), ..MemberDoc::default() };
        let timeout = || Failure::new("TIMEOUT", "after 5m: no answer");
        let away = left(after_restart(timeout(), &member, false), &[]);
        assert_eq!(away.message, "member 3 (m3:1) was restarted and did not come back; after 5m: no answer");
        assert!(away.hint.is_some_and(|hint| hint.contains("journalctl")));
        let back = after_restart(timeout(), &member, true);
        assert_eq!(back.message, "member 3 (m3:1) was restarted; after 5m: no answer");
    }
}
