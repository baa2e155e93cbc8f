//! `muster cluster status`: the leader and the members, each with its version, its disk and when it was
//! last heard.

use muster_client::Client;
use muster_client::failure::{DONE, Done, Failure, UNREACHABLE};
use muster_client::global::Global;
use muster_client::output::table::Table;
use muster_client::output::{OutputArgs, time};
use muster_documents::faults::START_MEMBERS;
use muster_documents::{ClusterDoc, MemberDoc};
use muster_model::compat::version::understood_by;
use muster_model::values::rfc3339::parse_rfc3339;
use muster_proto::api::ListRequest;
use std::fmt::Write as _;
use std::time::Duration;

/// Time limit for the other members if the first one has no majority. A member needs up to a second,
/// because it asks all others itself.
const OTHERS_WITHIN: Duration = Duration::from_secs(3);

/// Shows the leader and the members, with their versions and disks.
///
/// Also works without a majority of the members; the exit code is then 3.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster cluster status --output json")]
pub struct Args {
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// No coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let (json, cluster) = ask(&mut Client::new(global)?).await?;
        super::releases::warn_of_distance(&cluster.version);
        self.output.show(&json, || text(&cluster, time::now_ms()))?;
        Ok(if cluster.no_majority().is_some() { UNREACHABLE } else { DONE })
    }
}

/// The status of the cluster, as received and as a parsed value. A member that is cut off from the
/// others sees no majority, so the others are asked too.
///
/// # Errors
/// No coordinator is reachable.
pub async fn ask(client: &mut Client) -> Result<(String, ClusterDoc), Failure> {
    let mut best = ask_one(client).await?;
    if best.1.no_majority().is_none() {
        return Ok(best);
    }
    // All at the same time, because some of them may hang.
    let others = client.others().into_iter().map(async |mut other| {
        let answer = tokio::time::timeout(OTHERS_WITHIN, ask_one(&mut other)).await;
        answer.ok().and_then(Result::ok)
    });
    for other in futures::future::join_all(others).await.into_iter().flatten() {
        if other.1.answering > best.1.answering || other.1.no_majority().is_none() {
            best = other;
        }
    }
    Ok(best)
}

async fn ask_one(client: &mut Client) -> Result<(String, ClusterDoc), Failure> {
    client.document(async |api| api.cluster_status(ListRequest {}).await).await
}

fn text(cluster: &ClusterDoc, now_ms: i64) -> String {
    let head = match (cluster.no_majority(), cluster.leader) {
        (Some(missing), _) => format!(
            "{missing}\njobs cannot be submitted or changed, nothing starts, and running tasks are stopped \
             when their leases expire\nhint: {START_MEMBERS}"
        ),
        (None, Some(leader)) => format!("leader {leader}, term {}", cluster.term),
        (None, None) => "no leader, election in progress".to_owned(),
    };
    let disk_heading = if cluster.members.iter().any(|member| member.disk_full) { "!DISK" } else { "~DISK" };
    let mut table =
        Table::new(&[">MEMBER", "ADDRESS", "*ROLE", ">APPLIED", "~VERSION", disk_heading, ">LAST HEARD"]);
    for member in &cluster.members {
        table.row([
            member.id.to_string(),
            member.address.clone(),
            member.role.clone(),
            member.last_applied.map(|index| index.to_string()).unwrap_or_default(),
            member.version.clone(),
            disk(member),
            member.last_heard.as_deref().map(|at| heard(at, now_ms)).unwrap_or_default(),
        ]);
    }
    let mut text = format!("{head}\n\n{}", table.render());
    let fault = |member: &MemberDoc| member.fault.clone().or_else(|| member.expiring());
    let faults = cluster.members.iter().filter_map(|member| Some((member.id, fault(member)?)));
    for (at, (member, fault)) in faults.enumerate() {
        let _ = writeln!(text, "{}member {member}: {fault}", if at == 0 { "\n" } else { "" });
    }
    for fault in cluster.members.iter().flat_map(MemberDoc::state_faults) {
        let _ = writeln!(text, "\n{}", fault.text);
        text.extend(fault.hint.map(|hint| format!("hint: {hint}\n")));
    }
    let outdated = outdated(cluster);
    if outdated.is_empty() && cluster.old_shims.is_empty() {
        let rises = cluster.cluster_version < understood_by(&cluster.version).0;
        let upgrade = if rises { "it rises within seconds" } else { "no upgrade in progress" };
        let _ = writeln!(text, "\ncluster version {}: {upgrade}", cluster.cluster_version);
    } else {
        let shims = cluster.old_shims.iter().map(|name| {
            format!(
                "worker {name} is not upgraded: its old shim stays until it is empty; drain it if it never is"
            )
        });
        let waits = outdated.into_iter().chain(shims).collect::<Vec<_>>().join("\n  ");
        let _ = write!(
            text,
            "\nupgrade not finished (cluster version {}):\n  {waits}\n",
            cluster.cluster_version
        );
    }
    match &cluster.last_backup {
        Some(at) => drop(writeln!(text, "last backup: {} ago", time::ago(at, now_ms))),
        // A cluster with one member is often a test.
        None if cluster.voters > 1 => text.push_str("last backup: none\n"),
        None => {}
    }
    text
}

/// How full the member's disk is, as in `12% of 700MiB`. Empty if unknown.
fn disk(member: &MemberDoc) -> String {
    let (Some(total), Some(available)) = (member.disk_total, member.disk_available) else {
        return String::new();
    };
    let used = 100 - (u128::from(available) * 100).checked_div(u128::from(total)).unwrap_or(0).min(100);
    let full = if member.disk_full { ": full" } else { "" };
    format!("{used}% of {}{full}", time::size_cell(total))
}

/// Time since a member or worker was heard, as in `3m20s ago`. The clocks of two machines may
/// differ by a second.
#[must_use]
pub fn heard(at: &str, now_ms: i64) -> String {
    match parse_rfc3339(at) {
        Ok(then) if now_ms - then < 2_000 => "now".to_owned(),
        _ => format!("{} ago", time::ago_cell(at, now_ms)),
    }
}

/// What an upgrade has yet to reach. A member that is not upgraded itself does not list the others.
fn outdated(cluster: &ClusterDoc) -> Vec<String> {
    let answering = || cluster.members.iter().filter(|member| !member.version.is_empty());
    let newest = answering().map(|member| understood_by(&member.version)).max();
    let older = answering().filter(|member| Some(understood_by(&member.version)) < newest);
    let named = older.map(|it| format!("member {} ({}) runs version {}", it.id, it.address, it.version));
    named.filter(|line| !cluster.outdated.contains(line)).chain(cluster.outdated.iter().cloned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_status_lists_older_members_that_the_answering_one_does_not() {
        let member = |id: u64, version: &str| MemberDoc {
            id,
            address: format!("c{id}:7070"),
            version: version.to_owned(),
            ..MemberDoc::default()
        };
        let members = vec![member(1, "0.6.0"), member(2, ""), member(3, "0.7.0")];
        let line = "member 1 (c1:7070) runs version 0.6.0".to_owned();
        for listed in [Vec::new(), vec![line.clone()]] {
            let cluster = ClusterDoc { members: members.clone(), outdated: listed, ..ClusterDoc::default() };
            assert_eq!(outdated(&cluster), std::slice::from_ref(&line));
        }
    }
    use muster_documents::certificate::EXPIRING;

    #[test]
    fn cluster_status_names_the_leader_above_the_members() {
        let member = MemberDoc {
            id: 1,
            address: "a:7070".into(),
            role: "leader".into(),
            last_applied: Some(42),
            version: "0.6.0".into(),
            disk_total: Some(700 << 20),
            disk_available: Some(14 << 20),
            disk_full: true,
            last_heard: Some("1970-01-01T00:00:10Z".into()),
            fault: Some("its certificate expired".into()),
            ..MemberDoc::default()
        };
        let cluster = ClusterDoc {
            members: vec![member],
            leader: Some(1),
            term: 3,
            cluster_version: 6,
            ..ClusterDoc::default()
        };
        let expected = "leader 1, term 3

MEMBER  ADDRESS  ROLE    APPLIED  VERSION  DISK                 LAST HEARD
     1  a:7070   leader       42  0.6.0    98% of 700MiB: full         now

member 1: its certificate expired

cluster version 6: no upgrade in progress
";
        assert_eq!(text(&cluster, 10_500), expected);
        let backup = |last_backup: Option<&str>| {
            let last_backup = last_backup.map(str::to_owned);
            text(&ClusterDoc { last_backup, voters: 3, answering: 3, ..cluster.clone() }, 3_600_000)
        };
        assert!(backup(None).ends_with("\nlast backup: none\n"));
        assert!(backup(Some("1970-01-01T00:00:00Z")).ends_with("\nlast backup: 1 h ago\n"));
        let leaderless = text(&ClusterDoc::default(), 0);
        assert!(leaderless.starts_with("no leader, election in progress\n"), "{leaderless}");
    }

    #[test]
    fn cluster_status_names_a_certificate_that_expires_soon() {
        let member = MemberDoc {
            id: 2,
            certificate_ends: Some("1970-01-02T03:04:05Z".into()),
            certificate_ends_soon: true,
            ..MemberDoc::default()
        };
        let text_of = |member: &MemberDoc| {
            text(&ClusterDoc { members: vec![member.clone()], ..ClusterDoc::default() }, 0)
        };
        let warning = format!("\nmember 2: its certificate expires on 1970-01-02 03:04 UTC; {EXPIRING}\n");
        assert!(text_of(&member).contains(&warning), "{}", text_of(&member));
        let expired = MemberDoc { fault: Some("its certificate expired".into()), ..member.clone() };
        assert!(!text_of(&expired).contains("expires on"), "{}", text_of(&expired));
        let young = MemberDoc { certificate_ends_soon: false, ..member };
        assert!(!text_of(&young).contains("expires on"), "{}", text_of(&young));
    }

    #[test]
    fn cluster_status_without_a_majority_states_the_consequences() {
        let silent = MemberDoc {
            id: 3,
            role: "unreachable".into(),
            last_heard: Some("1970-01-01T00:00:00Z".into()),
            ..MemberDoc::default()
        };
        let (members, term) = (vec![silent], 10);
        let cluster =
            ClusterDoc { members, term, voters: 3, answering: 1, needed: 2, ..ClusterDoc::default() };
        let text = text(&cluster, 200_000);
        let head = "no majority: 1 of 3 members answers, 2 are needed\njobs cannot be submitted or changed";
        assert!(text.starts_with(head) && text.contains("3m20s ago"), "{text}");
        assert!(!text.contains("leader"), "{text}");
    }

    #[test]
    fn cluster_status_names_what_keeps_an_upgrade_from_finishing() {
        let outdated = vec!["worker w7 runs version 0.6.0".to_owned()];
        let cluster = ClusterDoc { cluster_version: 6, outdated, ..ClusterDoc::default() };
        assert!(
            text(&cluster, 0)
                .ends_with("\nupgrade not finished (cluster version 6):\n  worker w7 runs version 0.6.0\n")
        );
    }
}
