//! Whether all members take part, so that one of them can be restarted.

use super::status;
use muster_client::Client;
use muster_client::failure::{Failure, UNREACHABLE};
use muster_client::output::status::StatusLine;
use muster_documents::{ClusterDoc, MemberDoc};
use muster_model::values::duration::Millis;
use std::time::{Duration, Instant};

/// Time between two looks at the cluster.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// What is missing until every member takes part: it answers, votes, and has applied the log up to
/// entry `applied`. Empty if nothing is.
#[must_use]
pub fn missing(cluster: &ClusterDoc, applied: u64) -> Vec<String> {
    if let Some(majority) = cluster.no_majority() {
        return vec![majority.to_string()];
    }
    if cluster.leader.is_none() {
        return vec!["there is no leader".to_owned()];
    }
    let fault = |member: &MemberDoc| {
        let at = member.last_applied.unwrap_or_default();
        let why = match member.role.as_str() {
            "unreachable" => "does not answer".to_owned(),
            "learner" => "still receives the state and the log".to_owned(),
            _ if at < applied => format!("has applied log entry {at} of {applied}"),
            _ => return None,
        };
        Some(format!("member {} ({}) {why}", member.id, member.address))
    };
    cluster.members.iter().filter_map(fault).collect()
}

/// The last log entry that the leader has applied. 0 if there is no leader.
#[must_use]
pub fn applied(cluster: &ClusterDoc) -> u64 {
    let leader = cluster.members.iter().find(|member| Some(member.id) == cluster.leader);
    leader.and_then(|member| member.last_applied).unwrap_or_default()
}

/// Asks for the status until `look` finds nothing that is missing. The cluster may be unreachable
/// meanwhile.
///
/// # Errors
/// The time is over, or the members reject this client.
pub async fn until(
    client: &mut Client,
    within: Millis,
    mut look: impl AsyncFnMut(&mut Client, &ClusterDoc) -> Result<Vec<String>, Failure>,
) -> Result<ClusterDoc, Failure> {
    let (line, end) = (StatusLine, Instant::now() + Duration::from_millis(within.0));
    loop {
        let asked = match status::ask(client).await {
            Ok((_, cluster)) => {
                let looked = look(&mut *client, &cluster).await;
                looked.map(|missing| (cluster, missing))
            }
            Err(failure) => Err(failure),
        };
        let missing = match asked {
            Ok((cluster, missing)) if missing.is_empty() => return Ok(cluster),
            Ok((_, missing)) => missing,
            // A fault of a certificate does not end by itself.
            Err(failure) if failure.exit == UNREACHABLE && failure.code != "TLS" => vec![failure.message],
            Err(failure) => return Err(failure),
        };
        if Instant::now() >= end {
            return Err(Failure::new("TIMEOUT", format!("after {within}: {}", missing.join("; ")))
                .hint("`muster cluster check` shows what to do"));
        }
        line.show(&format!("waiting: {}", missing.join("; ")));
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_is_complete_when_all_members_have_applied_the_log() {
        let member = |id, role: &str, last_applied| MemberDoc {
            id,
            address: format!("m{id}:1"),
            role: role.into(),
            last_applied,
            ..MemberDoc::default()
        };
        let of = |members: Vec<MemberDoc>| ClusterDoc { members, leader: Some(1), ..ClusterDoc::default() };
        let leader = || member(1, "leader", Some(50));
        let whole = of(vec![leader(), member(2, "follower", Some(49))]);
        assert_eq!((applied(&whole), missing(&whole, 49)), (50, vec![]));
        let members = vec![leader(), member(2, "follower", Some(7)), member(3, "learner", Some(50))];
        let expected = [
            "member 2 (m2:1) has applied log entry 7 of 49",
            "member 3 (m3:1) still receives the state and the log",
            "member 4 (m4:1) does not answer",
        ];
        let part = of([members, vec![member(4, "unreachable", None)]].concat());
        assert_eq!(missing(&part, 49), expected);
        assert_eq!(missing(&ClusterDoc::default(), 0), ["there is no leader"]);
    }
}
