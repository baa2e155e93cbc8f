//! Replaces the CA while work runs: machines first trust the next CA, then get its certificates, and then forget
//! the previous one. Each machine learns of a step with its next certificate, so the following step waits for that.

use super::secure::Step;
use crate::service::Service;
use muster_model::access::identity::{Authority as Record, IdentityChange, OtherAuthority};
use muster_model::command::Command;
use muster_model::workers::worker::WorkerState;
use muster_node::error::ApiError;
use muster_security::Gate;
use muster_security::authority::Authority;

/// The machines that the next step would lock out.
#[derive(Default)]
struct Behind {
    running: Vec<String>,
    /// Lost workers may never return, so they delay no step.
    lost: Vec<String>,
}

impl Service {
    /// Takes one of the three steps. A repeated call changes nothing.
    pub(super) async fn replace_authority(&self, step: Step, known: Record) -> Result<(), ApiError> {
        let next = match (step, known.other.clone()) {
            (Step::NextCa, None) => {
                let created = self.gate.secrets().any(|secret| Authority::with_next(&known, secret));
                created.map_err(|error| ApiError::Stopped(error.to_string()))?
            }
            (Step::SwitchCa, Some(OtherAuthority::Next { certificate, key })) => {
                let other = Some(OtherAuthority::Previous { certificate: known.certificate.clone() });
                Record { certificate, key, other, ..known.clone() }
            }
            (Step::PreviousCa, Some(OtherAuthority::Previous { .. })) => {
                Record { other: None, ..known.clone() }
            }
            (Step::NextCa, Some(OtherAuthority::Next { .. }))
            | (Step::SwitchCa, Some(OtherAuthority::Previous { .. }))
            | (Step::PreviousCa, None) => return Ok(()),
            _ => {
                let due = Step::of_ca(&known).name();
                return Err(ApiError::BadRequest(format!(
                    "another step comes first: muster cluster secure {due}"
                )));
            }
        };
        if known.other.is_some() {
            let Behind { running, .. } = self.behind_authority(&known).await;
            if let Some(first) = running.first() {
                return Err(ApiError::BadRequest(format!(
                    "the step would lock out {first}; machines renew their certificates after half of \
                     coordinator.certificate_life, and `muster cluster secure` lists the remaining ones"
                )));
            }
        }
        let change = IdentityChange::ReplaceAuthority { known: Box::new(known), next: Box::new(next) };
        self.forward.one(Command::ChangeIdentity { request: None, change }).await.map(drop)
    }

    /// What would stop working with the next step.
    pub(super) async fn ends_with_authority(&self, known: &Record) -> Vec<String> {
        let Behind { running: mut all, lost } = self.behind_authority(known).await;
        all.extend(lost);
        if Step::of_ca(known) == Step::SwitchCa {
            let others = [
                "copies of tls/ca.pem from before the step next-ca",
                "all join tokens, because they name the CA",
                "the signatures of earlier exports of the audit log",
            ];
            all.extend(others.map(str::to_owned));
        }
        all
    }

    async fn behind_authority(&self, known: &Record) -> Behind {
        let seen = self.uses_and_renewals().await;
        let unseen = |machine: String| {
            let is_seen = seen.contains_key(&Gate::certified(known, &machine));
            (!is_seen).then(|| format!("{machine}, not seen with a new certificate"))
        };
        let mut behind = Behind::default();
        let members = self.forward.node().status().borrow().members.clone();
        behind.running.extend(members.iter().filter_map(|member| unseen(format!("member {}", member.id))));
        self.forward.read(|state| {
            for worker in state.workers() {
                let machine = format!("worker {}", worker.spec.name);
                let list =
                    if worker.state == WorkerState::Lost { &mut behind.lost } else { &mut behind.running };
                list.extend(unseen(machine));
            }
        });
        behind
    }
}
