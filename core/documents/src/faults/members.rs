//! The faults of members, and of the servers that they use.

use super::{ClusterFaultDoc, FaultKind};
use crate::certificate::{EXPIRING, date};
use crate::figures::span_of_seconds;
use crate::{ClusterDoc, MemberDoc, MemberFaultKind, StoreFaultKind, StoreRoomDoc};
use muster_model::values::rfc3339::parse_rfc3339;
use std::collections::BTreeMap;

/// The next step if settings differ between members.
pub const SAME_SETTINGS: &str =
    "each leader uses its own value; set the same on all members, then run `muster cluster restart`";

/// The next step for members that do not answer.
pub const START_MEMBERS: &str =
    "start the members that do not answer, or restart them if their process still runs";

impl ClusterDoc {
    /// The faults of the members. Without a majority, only those that explain its loss.
    #[must_use]
    pub fn faults(&self) -> Vec<ClusterFaultDoc> {
        if let Some(missing) = self.no_majority() {
            let down = ClusterFaultDoc::new(FaultKind::NoMajority, missing.to_string());
            // No member can be replaced now.
            let silent =
                self.members.iter().filter_map(silence).map(|it| ClusterFaultDoc { hint: None, ..it });
            return std::iter::once(down.with_hint(START_MEMBERS)).chain(silent).collect();
        }
        let mut all: Vec<ClusterFaultDoc> =
            self.members.iter().flat_map(|member| of_member(member, self.leader)).collect();
        let mut outages = store_outages(&self.members);
        if self.store_room.as_ref().is_some_and(|room| room.full) {
            // The fault of its room has the next step.
            outages.iter_mut().for_each(|outage| outage.hint = None);
        }
        all.extend(outages);
        all.extend(self.store_room.as_ref().map(StoreRoomDoc::fault));
        all.extend(self.backup_faults());
        all.extend(mlflow_outage(self));
        all.extend(self.late_job_records.map(late_records));
        for line in &self.different_settings {
            all.push(ClusterFaultDoc::new(FaultKind::Settings, line).with_hint(SAME_SETTINGS));
        }
        all
    }
}

impl MemberDoc {
    /// The warning for a certificate that ends soon.
    #[must_use]
    pub fn expiring(&self) -> Option<String> {
        let ends = self.certificate_ends.as_ref().filter(|_| self.certificate_ends_soon)?;
        let ends = date(parse_rfc3339(ends).ok()?);
        self.fault.is_none().then(|| format!("its certificate expires on {ends}; {EXPIRING}"))
    }
}

fn of_member(member: &MemberDoc, leader: Option<u64>) -> Vec<ClusterFaultDoc> {
    let MemberDoc { id, address, .. } = member;
    let named = |kind, text: String| ClusterFaultDoc::new(kind, format!("member {id} ({address}): {text}"));
    let mut all = Vec::new();
    all.extend(silence(member).or_else(|| member.fault.clone().map(|text| named(FaultKind::Member, text))));
    if member.disk_full {
        let then = if leader == Some(*id) { "; new jobs are rejected" } else { "" };
        all.push(ClusterFaultDoc::new(FaultKind::Member, format!("the disk of member {id} is full{then}")));
    }
    all.extend(member.state_faults());
    all.extend(member.expiring().map(|text| named(FaultKind::CertificateExpires, text)));
    all
}

/// That the member does not answer, and the reason if it is known.
fn silence(member: &MemberDoc) -> Option<ClusterFaultDoc> {
    if member.role != "unreachable" {
        return None;
    }
    let MemberDoc { id, address, .. } = member;
    let why = member.fault.as_ref().map_or_else(String::new, |fault| format!(": {fault}"));
    let fault =
        ClusterFaultDoc::new(FaultKind::Member, format!("member {id} ({address}) does not answer{why}"));
    Some(match member.fault_kind {
        None => fault.with_hint(format!(
            "{START_MEMBERS}; if its machine is lost, replace it: `muster cluster add ADDRESS --replace {id}`"
        )),
        Some(MemberFaultKind::CertificateExpired) => {
            fault.with_hint(format!("give member {id} a new certificate, and start it if it does not run"))
        }
        Some(_) => fault,
    })
}

/// Members that cannot use the store for the same reason share an entry.
fn store_outages(members: &[MemberDoc]) -> Vec<ClusterFaultDoc> {
    let mut by_reason: BTreeMap<&str, Vec<&MemberDoc>> = BTreeMap::new();
    for member in members {
        if let Some(why) = member.store_fault.as_deref() {
            by_reason.entry(why).or_default().push(member);
        }
    }
    by_reason.into_iter().map(|(why, members)| store_outage(why, &members)).collect()
}

fn store_outage(why: &str, members: &[&MemberDoc]) -> ClusterFaultDoc {
    let longest = members.iter().filter_map(|member| member.store_fault_seconds).max().unwrap_or(0);
    let longest = span_of_seconds(longest as f64);
    let ids: Vec<String> = members.iter().map(|member| member.id.to_string()).collect();
    let noun = if ids.len() == 1 { "member" } else { "members" };
    let text = format!("the store has been unusable for {longest} on {noun} {}: {why}", ids.join(", "));
    let is_foreign = members.iter().any(|member| member.store_fault_kind == Some(StoreFaultKind::Foreign));
    let hint = if is_foreign {
        "if the other cluster was restored from a backup of this cluster, stop this cluster; otherwise set \
         another `store.url` here"
    } else {
        "check that the store runs, and that these members reach it and may use it; results stay on the \
         workers until then"
    };
    ClusterFaultDoc::new(FaultKind::StoreOutage, text).with_hint(hint)
}

fn mlflow_outage(cluster: &ClusterDoc) -> Option<ClusterFaultDoc> {
    let server = cluster.mlflow.as_ref().filter(|server| server.down)?;
    let text = format!(
        "the MLflow server {} is down or rejects the cluster's login; runs that wait for it: {}",
        server.url, server.waiting_runs
    );
    let hint = "the log of the leader has the error; after a restore, run `muster notify retry`";
    Some(ClusterFaultDoc::new(FaultKind::MlflowOutage, text).with_hint(hint))
}

fn late_records(jobs: u64) -> ClusterFaultDoc {
    let text = format!("finished jobs whose records have waited for the store for over 5 minutes: {jobs}");
    let hint = "the log of the leader has the error; the members keep the records in memory until then";
    ClusterFaultDoc::new(FaultKind::LateRecords, text).with_hint(hint)
}
