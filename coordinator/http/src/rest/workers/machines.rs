//! The certificates of machines: what a member or worker may call with its own. For listeners with
//! TLS.
//!
//! People need no certificate; their token decides. The services of members and workers need the
//! certificate of such a machine, in addition to its token. Processes on this machine may connect
//! without TLS, and are known by their token alone.

use crate::rest::is_grpc;
use crate::rest::problem::Problem;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use muster_model::ids::MemberId;
use muster_node::forward::Forward;
use muster_proto::tls::{Connection, MachineIdentity, MachineRole};
use muster_security::access::{Needs, rule_of};
use muster_security::authority::CurrentAuthority;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The call that renews a certificate. It is the only one that accepts an expired certificate.
pub const RENEW: &str = "/muster.worker.v1.WorkerApi/Renew";
/// The call with which a removed member learns that it was removed.
const STANDING: &str = "/muster.member.v1.MemberApi/Standing";

/// Why a machine is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
enum Refused {
    #[error("the certificate of this machine has expired")]
    Expired,
    #[error("this call needs the certificate of a {}", .0.as_str())]
    Missing(MachineRole),
    #[error("the certificate is that of a {}, which may not make this call", .0.as_str())]
    OtherRole(MachineRole),
    #[error("the certificate is that of a machine of another cluster")]
    OtherCluster,
    #[error("the certificate is that of a removed member")]
    Removed,
}

impl Refused {
    fn hint(self) -> &'static str {
        match self {
            Self::Expired => "a worker renews it by itself within 30 days; after that, it has to join again",
            Self::Missing(_) | Self::OtherRole(_) => {
                "a machine gets its certificate when it joins with a join token: muster worker token"
            }
            Self::OtherCluster => "use an empty data directory and a join token of this cluster",
            Self::Removed => "join as a new member with an empty data directory",
        }
    }
}

/// Minimum time between two log lines about the same machine, and the number of remembered ones.
/// Rejected machines try again and again.
const REPORT_EVERY: Duration = Duration::from_secs(60);
const REPORTED_MAX: usize = 1024;

/// When the rejection of a machine was logged.
type Reported = HashMap<(Option<IpAddr>, Refused), Instant>;

/// What the check needs.
pub struct Machines {
    forward: Forward,
    authority: CurrentAuthority,
    reported: Mutex<Reported>,
}

/// The certificate that a call needs. `None` for calls of users, and for those that a join token or an
/// expired certificate allows.
fn needed_by(path: &str) -> Option<MachineRole> {
    match rule_of(path)?.1.needs {
        Needs::Member => Some(MachineRole::Member),
        Needs::Worker if path != RENEW => Some(MachineRole::Worker),
        _ => None,
    }
}

impl Machines {
    #[must_use]
    pub fn new(forward: Forward, authority: CurrentAuthority) -> Self {
        Self { forward, authority, reported: Mutex::default() }
    }

    /// The answer to the call of a machine without the right certificate. `None` if the call may continue:
    /// the request then has the identity of the machine.
    pub fn refuse(&self, request: &mut Request) -> Option<Response> {
        let connection =
            request.extensions().get::<Connection>().filter(|connection| !connection.is_clear)?;
        let Err(refused) = self.admit(connection, request.uri().path()) else {
            if let Some(machine) = connection.machine.clone() {
                request.extensions_mut().insert(machine);
            }
            return None;
        };
        self.report(connection, request.uri().path(), refused);
        connection.end_soon();
        let hint = refused.hint();
        if is_grpc(request.headers()) {
            return Some(tonic::Status::unauthenticated(format!("{refused}: {hint}")).into_http());
        }
        let problem = Problem::new(StatusCode::UNAUTHORIZED, "UNAUTHENTICATED", refused.to_string());
        Some(problem.hint(hint).into_response())
    }

    /// Logs a rejected call, unless a similar one was logged recently.
    fn report(&self, connection: &Connection, path: &str, refused: Refused) {
        let from = connection.remote.map(|remote| remote.ip());
        let mut reported = self.reported.lock();
        if reported.get(&(from, refused)).is_some_and(|at| at.elapsed() < REPORT_EVERY) {
            return;
        }
        if reported.len() >= REPORTED_MAX {
            reported.clear();
        }
        reported.insert((from, refused), Instant::now());
        let machine = connection.machine.as_ref().map(ToString::to_string);
        let from = from.map(|from| from.to_string());
        tracing::warn!(from, machine, path, hint = refused.hint(), "a call was rejected: {refused}");
    }

    fn admit(&self, connection: &Connection, path: &str) -> Result<(), Refused> {
        if connection.has_expired && path != RENEW {
            return Err(Refused::Expired);
        }
        let Some(role) = needed_by(path) else { return Ok(()) };
        match connection.machine.as_deref() {
            None if self.authority.is_required() => Err(Refused::Missing(role)),
            None => Ok(()),
            Some(machine) if machine.role != role => Err(Refused::OtherRole(machine.role)),
            Some(machine) if !self.is_known(machine) => Err(Refused::OtherCluster),
            Some(machine) if path != STANDING && self.is_removed(machine) => Err(Refused::Removed),
            Some(_) => Ok(()),
        }
    }

    fn is_known(&self, machine: &MachineIdentity) -> bool {
        self.authority.get().is_some_and(|authority| authority.cluster() == machine.cluster)
    }

    /// Whether this was a member that has left. IDs are never reused.
    fn is_removed(&self, machine: &MachineIdentity) -> bool {
        if machine.role != MachineRole::Member {
            return false;
        }
        let Ok(id) = machine.id.parse::<u64>() else { return true };
        let is_spent = self.forward.read(|state| {
            state.last_member() >= MemberId(id) && !state.admissions().contains_key(&MemberId(id))
        });
        if !is_spent {
            return false;
        }
        let status = self.forward.node().status();
        let members: Vec<u64> = status.borrow().members.iter().map(|member| member.id).collect();
        is_left_out(id, &members)
    }
}

/// Whether a known membership lacks this ID. A new member can apply the first entries before its status
/// has any membership.
fn is_left_out(id: u64, members: &[u64]) -> bool {
    !members.is_empty() && !members.contains(&id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_member_is_not_assumed_before_a_membership_is_known() {
        assert!(!is_left_out(1, &[]));
        assert!(!is_left_out(1, &[1, 2]));
        assert!(is_left_out(1, &[2, 3]));
    }

    #[test]
    fn machine_calls_need_the_role_of_their_service() {
        for (path, role) in [
            ("/muster.raft.v1.Raft/Append", Some(MachineRole::Member)),
            ("/muster.member.v1.MemberApi/Propose", Some(MachineRole::Member)),
            ("/muster.member.v1.MemberApi/CheckJoin", None),
            ("/muster.member.v1.MemberApi/JoinMember", None),
            ("/muster.worker.v1.WorkerApi/Session", Some(MachineRole::Worker)),
            ("/muster.worker.v1.WorkerApi/Join", None),
            (RENEW, None),
            ("/muster.api.v1.Api/ListJobs", None),
            ("/v1/jobs", None),
            ("/", None),
        ] {
            assert_eq!(needed_by(path), role, "{path}");
        }
    }
}
