//! Drills: authorization, and the members that take part. `muster_node::drills` injects the faults.
//!
//! All members ignore the messages of a worker that is cut off, because the worker would otherwise
//! connect to another member. The leader handles the exit of a leader and device faults. A
//! simulated preemption notice is a normal notice that is marked as a drill.

use crate::service::Service;
use muster_documents::WorkerDoc;
use muster_leader::Input;
use muster_model::ids::WorkerId;
use muster_model::workers::device_event::{DeviceEvent, DeviceEventKind};
use muster_node::drills::{Death, Silences};
use muster_node::error::ApiError;
use muster_node::forward::Forward;
use muster_node::leader::thread::{LeaderHandle, ToLeader};
use muster_proto::api::drill_request::Fault;
use muster_proto::api::{DeviceXid, DrillReply, LeaderDeath, WorkerSilence};
use muster_proto::convert::{pack, unpack};
use muster_proto::member::drill_order::Fault as Order;
use muster_proto::member::{DeathOrder, DrillOrder, SicknessOrder, SilenceOrder};
use muster_raft::{Member, Role};
use muster_storage::util::clock::wall_ms;
use std::time::{Duration, Instant};

/// How long a leader that exits in a drill stays down. The others elect a new leader in less time,
/// and no lease expires.
pub const AWAY: Duration = Duration::from_secs(3);
/// Time between the reply and the exit.
const ANSWER_WITHIN: Duration = Duration::from_millis(200);
/// Maximum time for which the messages of a worker are ignored.
pub const SILENCE_MAX: Duration = Duration::from_secs(120);
/// Timeout for the confirmation of each member.
const TAKES_PART_WITHIN: Duration = Duration::from_secs(2);

/// This member's part in drills. Cloning it is cheap.
#[derive(Clone)]
pub struct Drills {
    /// Whether drills need no confirmation.
    pub staging: bool,
    silences: Silences,
    death: Death,
    leader: LeaderHandle,
    forward: Forward,
}

impl Drills {
    #[must_use]
    pub fn new(
        staging: bool,
        silences: Silences,
        death: Death,
        leader: LeaderHandle,
        forward: Forward,
    ) -> Self {
        Self { staging, silences, death, leader, forward }
    }

    /// Marks the workers in `workers` that a drill silences on this member.
    pub fn mark(&self, workers: &mut [WorkerDoc]) {
        let now = Instant::now();
        for worker in workers {
            worker.drill = self.silences.of(&worker.name).map(|silence| {
                let left = silence.until.saturating_duration_since(now).as_secs();
                format!("{}: its messages are ignored for another {left} s", silence.drill)
            });
        }
    }

    /// Executes this member's part of a drill.
    ///
    /// # Errors
    /// Only the leader can execute this part, and another member leads.
    pub fn execute(&self, order: DrillOrder) -> Result<(), ApiError> {
        let user = order.user;
        match order.fault {
            Some(Order::Silence(SilenceOrder { worker, for_ms: 0, drill })) => {
                if self.silences.end(&worker) {
                    tracing::warn!(
                        worker,
                        drill,
                        user,
                        "drill ended; the messages of the worker are accepted again"
                    );
                }
            }
            Some(Order::Silence(SilenceOrder { worker, for_ms, drill })) => {
                tracing::warn!(worker, for_ms, drill, user, "drill: the messages of the worker are ignored");
                self.silences.begin(&worker, Duration::from_millis(for_ms).min(SILENCE_MAX), drill);
            }
            Some(Order::Death(DeathOrder { member, away_ms })) => {
                self.must_lead(Some(member))?;
                tracing::warn!(member, away_ms, user, "drill: this member exits now and restarts");
                self.death.ask(ANSWER_WITHIN, Duration::from_millis(away_ms));
            }
            Some(Order::Sickness(SicknessOrder { worker, event })) => {
                self.must_lead(None)?;
                let event: DeviceEvent = unpack(&event)?;
                let (device, kind) = (&event.uuid, &event.kind);
                tracing::warn!(worker, device, ?kind, user, "drill: a simulated device fault is reported");
                self.leader.send(ToLeader::Input(Input::Drill { worker: WorkerId(worker), event }));
            }
            None => return Err(ApiError::BadRequest("the drill names no fault".to_owned())),
        }
        Ok(())
    }

    fn must_lead(&self, member: Option<u64>) -> Result<(), ApiError> {
        let own = self.forward.member();
        if let Some(member) = member.filter(|member| *member != own) {
            return Err(ApiError::Drill(format!(
                "the drill is for member {member}, but this is member {own}"
            )));
        }
        if self.forward.node().status().borrow().role != Role::Leader {
            return Err(ApiError::Drill(format!("member {own} is no longer the leader")));
        }
        Ok(())
    }

    /// Requests that `member` execute its part.
    async fn ask(&self, member: &Member, order: &DrillOrder) -> Result<(), ApiError> {
        if member.id == self.forward.member() {
            return self.execute(order.clone());
        }
        let silent = |why: &str| {
            ApiError::Drill(format!(
                "member {} at {} cannot take part in the drill: {why}",
                member.id, member.address
            ))
        };
        let mut peer =
            self.forward.peers().at(&member.address).map_err(|error| silent(&error.to_string()))?;
        match tokio::time::timeout(TAKES_PART_WITHIN, peer.drill(order.clone())).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) if status.code() == tonic::Code::FailedPrecondition => {
                Err(ApiError::Peer(Box::new(status)))
            }
            Ok(Err(status)) => Err(silent(status.message())),
            Err(_) => Err(silent("it does not answer")),
        }
    }

    async fn ask_leader(&self, order: &DrillOrder) -> Result<(), ApiError> {
        let status = self.forward.node().status().borrow().clone();
        let leader = status.leader.and_then(|(id, _)| status.members.into_iter().find(|m| m.id == id));
        let leader = leader.ok_or_else(|| ApiError::NoLeader("no leader is known".to_owned()))?;
        self.ask(&leader, order).await
    }

    /// Makes all members ignore the worker, or none. Otherwise the worker would connect to a member
    /// that still accepts it.
    async fn ask_all(&self, user: &str, silence: &SilenceOrder) -> Result<(), ApiError> {
        let order = |silence| DrillOrder { user: user.to_owned(), fault: Some(Order::Silence(silence)) };
        let members = self.forward.node().status().borrow().members.clone();
        let begun = order(silence.clone());
        let asked = members.iter().map(|member| self.ask(member, &begun));
        let refused = futures::future::join_all(asked).await.into_iter().find_map(Result::err);
        let Some(error) = refused else { return Ok(()) };
        let over = order(SilenceOrder { for_ms: 0, ..silence.clone() });
        futures::future::join_all(members.iter().map(|member| self.ask(member, &over))).await;
        Err(error)
    }
}

impl Service {
    /// Injects a fault. Without one, only checks whether drills are allowed.
    ///
    /// # Errors
    /// The drill is not confirmed and the cluster is not a staging cluster, the target does not
    /// exist, or a member does not take part.
    pub async fn drill(
        &self,
        confirmed: bool,
        user: String,
        fault: Option<Fault>,
    ) -> Result<DrillReply, ApiError> {
        if !confirmed && !self.drills.staging {
            return Err(ApiError::NotStaging);
        }
        let (at_ms, mut away_ms) = (wall_ms(), 0);
        match fault {
            None => self.forward.catch_up().await?,
            Some(Fault::LeaderDeath(LeaderDeath { member })) => {
                away_ms = u64::try_from(AWAY.as_millis()).unwrap_or_default();
                let fault = Some(Order::Death(DeathOrder { member, away_ms }));
                self.drills.ask_leader(&DrillOrder { user, fault }).await?;
            }
            Some(Fault::WorkerSilence(WorkerSilence { worker, for_ms, drill })) => {
                if for_ms > SILENCE_MAX.as_millis() as u64 {
                    let most = SILENCE_MAX.as_secs();
                    return Err(ApiError::BadRequest(format!(
                        "a worker cannot be cut off for {for_ms} ms; the maximum is {most} s"
                    )));
                }
                let id = self.worker(&worker).await?;
                let name = self.forward.read(|state| state.worker(id).map(|w| w.spec.name.clone()));
                let worker = name.ok_or(ApiError::NoWorker(worker))?;
                self.drills.ask_all(&user, &SilenceOrder { worker, for_ms, drill }).await?;
            }
            Some(Fault::DeviceXid(DeviceXid { uuid, code })) => {
                let uuid = self.device(&uuid).await?;
                let has = |w: &&muster_model::workers::worker::Worker| {
                    w.spec.devices.iter().any(|device| device.uuid == uuid)
                };
                let worker = self.forward.read(|state| state.workers().find(has).map(|w| w.id.0));
                let worker = worker.ok_or_else(|| ApiError::NoDevice(uuid.clone()))?;
                crate::workers::repairs::expect_drill(
                    &self.forward,
                    muster_model::ids::WorkerId(worker),
                    &uuid,
                )
                .await?;
                let event = DeviceEvent {
                    seq: 0,
                    uuid,
                    kind: DeviceEventKind::Xid(code),
                    at: wall_ms(),
                    detail: format!("drill by {user}"),
                    required: None,
                    line: None,
                };
                let fault = Some(Order::Sickness(SicknessOrder { worker, event: pack(&event) }));
                self.drills.ask_leader(&DrillOrder { user, fault }).await?;
            }
        }
        Ok(DrillReply { at_ms, away_ms })
    }
}
