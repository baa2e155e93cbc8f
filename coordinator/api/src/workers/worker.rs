//! The gRPC adapter of `muster.worker.v1`. A worker joins and keeps one session. The session is
//! forwarded to the leader, within this process or over the relay.
//!
//! A session survives a change of the leader ([`muster_node::sessions::forwarder`]). A worker that
//! reconnects with an unchanged registration opens a session without a log entry. This matters when
//! a member dies, because thousands of unchanged workers then reconnect at once.

use super::devices::{awaiting_operator, has_all_in_service};
use super::worker_credentials::{address, revoked};
use super::worker_faults::WorkerFaults;
use crate::access::secrets::Secrets;
use crate::jobs::name_conflict::Names;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use muster_model::cluster_event::{ClusterEventKind as Kind, Happened};
use muster_model::command::Command;
use muster_model::ids::{Token, WorkerId};
use muster_model::reply::{Rejection, Reply};
use muster_model::training::copies::Question;
use muster_model::values::name::{NAME_MAX, is_name};
use muster_model::workers::lease::RENEW_MS;
use muster_model::workers::worker::{Device, Incarnation, WorkerSpec, WorkerState};
use muster_node::audit::{Reads, record_join};
use muster_node::compat::versions::check_program;
use muster_node::drills::Silences;
use muster_node::error::ApiError;
use muster_node::forward::Forward;
use muster_node::leader::thread::Up;
use muster_node::membership::record::add_event;
use muster_node::peers::Leadership;
use muster_node::sessions::certificates::Certificates;
use muster_node::sessions::forwarder::{Admitted, Uplink};
use muster_node::sessions::registration::Registrar;
use muster_node::sessions::registry::Sessions;
use muster_node::store::Store;
use muster_node::store::events::on_given_up;
use muster_proto::channel::{MESSAGE_BYTES_MAX, bearer_of};
use muster_proto::convert::{unpack, unpack_tagged};
use muster_proto::worker::worker_api_server::{WorkerApi, WorkerApiServer};
use muster_proto::worker::{
    CopiesReply, CopiesRequest, JoinReply, JoinRequest, MemberMessage, Quarantined, Refused, Register,
    Registered, RenewReply, RenewRequest, SecretValue, SecretsReply, SecretsRequest, WorkerMessage,
    member_message, worker_message,
};
use muster_security::authority::CurrentAuthority;
use muster_security::{CertificateEnd, Gate, WorkerSubject};
use muster_state::State;
use std::pin::pin;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::sleep;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// Timeout for the first message of a session.
const REGISTER_WITHIN: Duration = Duration::from_secs(10);
/// How long to wait for a leader during an election.
const LEADER_WITHIN: Duration = Duration::from_secs(5);
/// Longest time between two looks whether the credentials of a connected worker were revoked. Each heartbeat
/// causes a look, and comes earlier, so that no timer has to wake the session.
const REVOKED_WITHIN: Duration = Duration::from_millis(RENEW_MS + 500);
/// If the ledger has all devices of a worker in service, only one of this many heartbeats searches their UUIDs
/// among those of the cluster. That finds a GPU whose quarantine was booked on its former worker.
const SEARCH_EVERY: u64 = 15;
/// The version of a worker whose registration has no description that this program reads.
const WITHOUT_SPEC: &str = "0.2.0 or older";
/// Results that were given up are recorded one after another. All workers give up at about the same time, and
/// each record reads the list of events.
static GIVEN_UP: Semaphore = Semaphore::const_new(1);

/// Handles calls of workers.
#[derive(Clone)]
pub struct Workers {
    pub forward: Forward,
    pub sessions: Sessions,
    pub certificates: Certificates,
    pub registrar: Registrar,
    pub names: Names,
    pub uplink: Uplink,
    pub gate: Gate,
    pub cluster_id: String,
    pub store: Store,
    pub silences: Silences,
    pub secrets: Secrets,
    pub reads: Reads,
    pub authority: CurrentAuthority,
    /// Lifetime of the certificates of workers.
    pub life: Duration,
}

impl Workers {
    /// Creates the service in a form that can be added to a server. It verifies tokens itself,
    /// because its calls need different ones.
    #[must_use]
    pub fn server(self) -> WorkerApiServer<Self> {
        WorkerApiServer::new(self)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    fn members(&self) -> Vec<String> {
        self.forward.node().status().borrow().members.iter().map(|member| member.address.clone()).collect()
    }

    async fn serve(
        &self,
        subject: &WorkerSubject,
        mut token: String,
        mut inbound: Streaming<WorkerMessage>,
        send: &mpsc::UnboundedSender<Result<MemberMessage, Status>>,
    ) -> Result<(), Status> {
        let name = subject.name.as_str();
        // 1. Register the worker.
        let admitted = tokio::select! {
            biased;
            () = self.silences.begins(name) => return Err(ignored_by_drill()),
            admitted = self.admit(subject, &mut inbound, send) => admitted?,
            // The worker has given up and connects to another member. Further work for it would
            // delay other workers.
            () = send.closed() => return Ok(()),
        };
        let Some(admitted) = admitted.filter(|_| !send.is_closed()) else {
            return Ok(());
        };
        // 2. Forward the session to the current leader.
        let worker = admitted.worker;
        let seat = self.sessions.sit(worker, send.clone());
        let _ = send.send(Ok(self.registered(worker, self.next_token(subject, &mut token))));
        let mut faults = WorkerFaults::new(worker, admitted.incarnation.clone());
        let linked = self.uplink.link(admitted, send.clone());
        // 3. Forward messages in both directions until one side ends.
        let mut given_up = String::new();
        let mut quarantined = None;
        let mut look = pin!(sleep(Duration::ZERO));
        // This set polls only what was woken. Each of these futures would else take a lock for each message.
        let ended = || Status::unavailable("the leader ended the session; register again");
        let replaced = || Status::aborted("the worker opened another session");
        let mut ends = FuturesUnordered::from_iter([
            self.silences.begins(name).map(|()| Err(ignored_by_drill())).boxed(),
            linked.over.cancelled().map(|()| Err(ended())).boxed(),
            seat.replaced.cancelled().map(|()| Err(replaced())).boxed(),
            send.closed().map(Ok).boxed(),
        ]);
        let mut check_session = || {
            if self.is_revoked(subject) {
                return Err(revoked(subject));
            }
            let next = self.next_token(subject, &mut token);
            if !next.is_empty() {
                let _ = send.send(Ok(self.registered(worker, next)));
            }
            Ok(tokio::time::Instant::now() + REVOKED_WITHIN)
        };
        loop {
            tokio::select! {
                // The order of the branches matters. The worker's messages are last, so that none
                // of them is accepted after a silence has begun.
                biased;
                Some(end) = ends.next() => return end,
                () = &mut look => look.as_mut().reset(check_session()?),
                message = inbound.message() => match message?.and_then(|message| message.kind) {
                    Some(worker_message::Kind::Heartbeat(beat)) => {
                        look.as_mut().reset(check_session()?);
                        let is_due = quarantined != Some(Quarantined::default())
                            || beat.seq.is_multiple_of(SEARCH_EVERY);
                        if is_due || !self.forward.read(|state| has_all_in_service(state, worker)) {
                            self.tell_quarantined(worker, &mut quarantined, send);
                        }
                        faults.heard(&self.forward, &beat);
                        linked.up(Up::Heartbeat { seq: beat.seq, held: beat.held.into_iter().map(Token).collect() });
                    }
                    Some(worker_message::Kind::Reports(reports)) => {
                        linked.up(Up::Reports(reports.read().map_err(ApiError::from)?));
                    }
                    Some(worker_message::Kind::DeviceEvents(message)) => {
                        let events = unpack(&message.events).map_err(ApiError::from)?;
                        linked.up(Up::DeviceEvents(events));
                    }
                    Some(worker_message::Kind::Notice(message)) => {
                        linked.up(Up::Notice(unpack(&message.notice).map_err(ApiError::from)?));
                    }
                    Some(worker_message::Kind::Telemetry(message)) => {
                        linked.up(Up::Telemetry(worker, unpack(&message.telemetry).map_err(ApiError::from)?));
                        crate::jobs::checkpoints::on_unsaved(&self.forward, worker, message.unsaved);
                        if let Some(found) = &message.divergences {
                            let found = unpack(found).map_err(ApiError::from)?;
                            crate::jobs::divergence::on_divergences(&self.forward, worker, found);
                        }
                        if let Some(news) = &message.resumes {
                            let news = unpack_tagged(news).map_err(ApiError::from)?;
                            crate::jobs::resume_news::on_resume_news(&self.forward, worker, news);
                        }
                        if let Some(scores) = &message.save_scores {
                            let scores = unpack_tagged(scores).map_err(ApiError::from)?;
                            crate::training::best::on_save_scores(&self.forward, worker, scores);
                        }
                        if let Some(risks) = &message.risks {
                            let risks = unpack_tagged(risks).map_err(ApiError::from)?;
                            crate::jobs::risk::on_risk_warnings(&self.forward, worker, risks);
                        }
                        if let Some(at) = message.certificate_ends {
                            let end = CertificateEnd { at, is_soon: message.certificate_ending };
                            self.certificates.note(worker, end, Instant::now());
                        }
                        // The worker repeats it for a while, so one that has to wait is not lost.
                        if !message.given_up.is_empty()
                            && message.given_up != given_up
                            && let Ok(turn) = GIVEN_UP.try_acquire()
                        {
                            given_up.clone_from(&message.given_up);
                            let (forward, worker) = (self.forward.clone(), name.to_owned());
                            tokio::spawn(async move {
                                on_given_up(forward, worker, message.given_up).await;
                                drop(turn);
                            });
                        }
                    }
                    Some(worker_message::Kind::Vitals(message)) => {
                        linked.up(Up::Vitals(worker, unpack_tagged(&message.vitals).map_err(ApiError::from)?));
                    }
                    Some(worker_message::Kind::Repair(message)) => {
                        faults.on_repair(&self.forward, unpack_tagged(&message.report).map_err(ApiError::from)?);
                    }
                    Some(worker_message::Kind::Signalled(it)) => self.sessions.delivered().add(worker, it),
                    Some(worker_message::Kind::Log(data)) => self.sessions.on_log(data),
                    Some(worker_message::Kind::Register(_)) => {
                        return Err(Status::invalid_argument("the session is already registered"));
                    }
                    None => return Ok(()),
                },
            }
        }
    }

    /// Tells a worker its ID, the members, and its next token.
    fn registered(&self, worker: WorkerId, token: String) -> MemberMessage {
        let registered = Registered {
            worker: worker.0,
            members: self.members(),
            token,
            cluster_version: self.forward.read(State::version).0,
            thinning: self.uplink.thinning(),
        };
        MemberMessage { kind: Some(member_message::Kind::Registered(registered)) }
    }

    /// Sends the worker its quarantined devices, if they have changed since `told`. Workers without
    /// devices get no message.
    fn tell_quarantined(
        &self,
        worker: WorkerId,
        told: &mut Option<Quarantined>,
        send: &mpsc::UnboundedSender<Result<MemberMessage, Status>>,
    ) {
        let devices = self.forward.read(|state| awaiting_operator(state, worker));
        if devices.is_some() && devices != *told {
            let message = devices.clone().unwrap_or_default();
            let _ = send.send(Ok(MemberMessage { kind: Some(member_message::Kind::Quarantined(message)) }));
            *told = devices;
        }
    }

    /// Reads the registration and registers the worker if necessary. `None` if the registration was
    /// rejected.
    async fn admit(
        &self,
        subject: &WorkerSubject,
        inbound: &mut Streaming<WorkerMessage>,
        send: &mpsc::UnboundedSender<Result<MemberMessage, Status>>,
    ) -> Result<Option<Admitted>, Status> {
        let first = tokio::time::timeout(REGISTER_WITHIN, inbound.message())
            .await
            .map_err(|_| Status::deadline_exceeded("the first message of a session must be Register"))??;
        let Some(WorkerMessage { kind: Some(worker_message::Kind::Register(register)) }) = first else {
            return Err(Status::invalid_argument("the first message of a session must be Register"));
        };
        let name = subject.name.as_str();
        let refuse = |refused: Refused| {
            let _ = send.send(Ok(MemberMessage { kind: Some(member_message::Kind::Refused(refused)) }));
            Ok(None)
        };
        let is_urgent = self.forward.read(|state| has_lease_at_risk(state, name, &register));
        let turn = if is_urgent { None } else { Some(self.registrar.turn().await) };
        let mut spec = spec_of(&register)?;
        if let Some(refused) = refusal_of_program(name, &spec.version) {
            tracing::warn!(worker = name, reason = refused.reason, "worker refused");
            return refuse(refused);
        }
        if spec.name != name {
            return Err(Status::permission_denied(format!(
                "the token belongs to worker {name:?}, not to {:?}",
                spec.name
            )));
        }
        if let Some(pool) = subject.pool.as_ref().filter(|pool| **pool != spec.pool) {
            return Err(Status::permission_denied(format!(
                "worker {name:?} joined as one of pool {pool:?}, not of pool {:?}",
                spec.pool
            )));
        }
        let incarnation = Incarnation(register.incarnation);
        let ended: Vec<Incarnation> = register.ended.into_iter().map(Incarnation).collect();
        let held: Vec<Token> = register.held.into_iter().map(Token).collect();
        // If this member knows no leader, the error makes the worker connect to another member.
        wait_known(&mut self.forward.leadership()).await?;
        if register.devices_unknown {
            spec.devices = self.forward.read(|state| last_devices(state, name));
        }
        if register.started > 0 && self.forward.read(|state| is_registered(state, name, &incarnation)) {
            let event = Happened::new(Kind::AgentStarted, name, format!("version {}", spec.version));
            add_event(&self.forward, format!("agent-{}-{}", incarnation.0, register.started), event);
        }
        if let Some(worker) = self.known(&spec, &incarnation) {
            return Ok(Some(Admitted { worker, incarnation, held, turn }));
        }
        let registered = match self.names.check(name, incarnation.boot(), Some(&incarnation), &ended).await {
            Ok(()) => self.register(spec, &incarnation, &held, ended).await,
            Err(error) => Err(error),
        };
        match registered {
            Ok(worker) => Ok(Some(Admitted { worker, incarnation, held, turn })),
            Err(
                error @ (ApiError::Rejected(_) | ApiError::NameTaken { .. } | ApiError::NameHasTasks { .. }),
            ) => refuse(Refused {
                reason: error.to_string(),
                hint: error.hint().unwrap_or_default(),
                removed: matches!(error, ApiError::Rejected(Rejection::WorkerRemoved { .. })),
            }),
            Err(error) => Err(error.into()),
        }
    }

    /// The registered worker, if its registration in this member's state is identical. The state
    /// may be outdated. The leader therefore compares the incarnation when the session opens and
    /// when it acknowledges a heartbeat, and ends the session of another incarnation or of a lost
    /// worker.
    fn known(&self, spec: &WorkerSpec, incarnation: &Incarnation) -> Option<WorkerId> {
        self.forward.read(|state| {
            let worker = state.worker_named(&spec.name)?;
            let same = worker.incarnation == *incarnation && worker.spec == *spec;
            (same && worker.state != WorkerState::Lost).then_some(worker.id)
        })
    }

    /// `ended`: incarnations that ended with earlier boots of the machine.
    async fn register(
        &self,
        spec: WorkerSpec,
        incarnation: &Incarnation,
        held: &[Token],
        ended: Vec<Incarnation>,
    ) -> Result<WorkerId, ApiError> {
        let (spec, incarnation, held) = (Box::new(spec), incarnation.clone(), held.to_vec());
        let command = if ended.is_empty() {
            Command::Register { spec, incarnation, held }
        } else {
            Command::RegisterAfterReboot { spec, incarnation, held, ended }
        };
        match self.registrar.register(command).await? {
            Reply::Registered { worker } => Ok(worker),
            _ => Err(ApiError::Stopped("unexpected reply to a registration".to_owned())),
        }
    }
}

/// The description of a worker. One in a form that is no longer read has only a version.
fn spec_of(register: &Register) -> Result<WorkerSpec, ApiError> {
    if register.has_spec() {
        return Ok(register.read_spec()?);
    }
    Ok(WorkerSpec { version: WITHOUT_SPEC.to_owned(), ..WorkerSpec::default() })
}

/// The answer to a worker whose program is too old for this member. `None` if it may register.
fn refusal_of_program(name: &str, program: &str) -> Option<Refused> {
    let error = check_program(&format!("worker {name}"), program).err()?;
    // The oldest workers print only the reason.
    let reason = error.hint().map_or_else(|| error.to_string(), |hint| format!("{error}; {hint}"));
    Some(Refused { reason, hint: String::new(), removed: false })
}

/// Whether a delay can cost the worker its attempts, or make it count as lost.
fn has_lease_at_risk(state: &State, name: &str, register: &Register) -> bool {
    let same = state.worker_named(name).filter(|worker| worker.incarnation.0 == register.incarnation);
    !register.held.is_empty() || same.is_some_and(|worker| worker.state != WorkerState::Lost)
}

/// Whether the worker has registered before with the same data directory, since the last boot.
fn is_registered(state: &State, name: &str, incarnation: &Incarnation) -> bool {
    state.worker_named(name).is_some_and(|worker| worker.incarnation == *incarnation)
}

/// The devices of the last registration, with an unknown state.
fn last_devices(state: &State, name: &str) -> Vec<Device> {
    let devices = state.worker_named(name).into_iter().flat_map(|worker| &worker.spec.devices);
    devices.map(|device| Device { absent: true, ..device.clone() }).collect()
}

fn ignored_by_drill() -> Status {
    Status::unavailable("drill: the messages of this worker are ignored for a while")
}

/// Waits until this member knows a leader.
async fn wait_known(leadership: &mut tokio::sync::watch::Receiver<Leadership>) -> Result<(), Status> {
    let known = leadership.wait_for(|known| known.leader.is_some());
    match tokio::time::timeout(LEADER_WITHIN, known).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(Status::unavailable("no leader is known")),
    }
}

impl WorkerApi for Workers {
    async fn join(&self, call: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        let claims = crate::access::identities::counted(&self.forward, self.gate.join(&call)?);
        let (from, token_id) = (address(&call), claims.id.clone());
        let request = call.into_inner();
        let JoinRequest { name, boot, .. } = &request;
        if !is_name(name) {
            let message = format!(
                "invalid worker name {name:?}: use at most {NAME_MAX} letters, digits, '-', '_' and '.'"
            );
            return Err(ApiError::BadRequest(message).into());
        }
        self.names.check(name, boot, None, &[]).await?;
        let subject = self.admitted(claims, &request).await?;
        let certificate = self.certificate(&subject, &request.public_key)?;
        record_join(&self.forward, "WorkerApi/Join", format!("worker {name}"), from, token_id.as_deref())
            .await;
        Ok(Response::new(JoinReply {
            certificate,
            token: self.gate.secret().worker_token(&subject.to_string()),
            cluster_id: self.cluster_id.clone(),
            members: self.members(),
            store_url: self.store.url().to_owned(),
            store_marked: self.store.is_marked(),
            isolates: self.authority.get().is_some_and(|authority| authority.record().isolates),
        }))
    }

    type SessionStream = UnboundedReceiverStream<Result<MemberMessage, Status>>;

    async fn session(
        &self,
        call: Request<Streaming<WorkerMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let subject = self.authenticate(&call)?;
        let token = bearer_of(&call).unwrap_or_default().to_owned();
        let (send, receive) = mpsc::unbounded_channel();
        let this = self.clone();
        // Unsupervised: it serves one session, and the worker opens the next.
        tokio::spawn(async move {
            let name = subject.name.clone();
            match this.serve(&subject, token, call.into_inner(), &send).await {
                Ok(()) => tracing::debug!(worker = name, "worker session ended"),
                Err(status) => {
                    tracing::info!(worker = name, reason = status.message(), "worker session ended");
                    let _ = send.send(Err(status));
                }
            }
        });
        Ok(Response::new(UnboundedReceiverStream::new(receive)))
    }

    async fn renew(&self, call: Request<RenewRequest>) -> Result<Response<RenewReply>, Status> {
        self.renewed(call)
    }

    async fn secrets(&self, call: Request<SecretsRequest>) -> Result<Response<SecretsReply>, Status> {
        let (worker, from) = (self.authenticate(&call)?, address(&call));
        let token = Token(call.into_inner().token);
        let mut values = self.secrets.of_attempt(token, &worker.name).await?;
        self.note_read(&worker, from, token, &values);
        values.extend(self.secrets.for_services(token, &worker.name));
        let secrets = values.into_iter().map(|(name, value)| {
            let value = value.bytes().to_vec().into();
            SecretValue { name, value }
        });
        Ok(Response::new(SecretsReply { secrets: secrets.collect() }))
    }

    async fn copies(&self, call: Request<CopiesRequest>) -> Result<Response<CopiesReply>, Status> {
        let worker = self.authenticate(&call)?;
        let question: Question = unpack(&call.into_inner().question).map_err(ApiError::from)?;
        let answer = crate::training::copies::answer(&self.forward, &worker.name, &question).await?;
        let answer = answer.ok_or_else(|| Status::unavailable("the worker is not registered"))?;
        Ok(Response::new(CopiesReply { answer: muster_proto::convert::pack(&answer) }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::compat::version::LAST_RELEASE;

    #[test]
    fn worker_that_is_too_old_is_refused_with_its_name_and_the_next_step() {
        let running = |version: &str| {
            let spec = WorkerSpec { version: version.to_owned(), ..WorkerSpec::default() };
            Register::default().with_spec(&spec)
        };
        let refusal =
            |register: &Register| refusal_of_program("w7", &spec_of(register).expect("readable").version);
        assert_eq!(refusal(&running(LAST_RELEASE)), None);
        assert_eq!(refusal(&running(env!("CARGO_PKG_VERSION"))), None);
        for (register, version) in [(running("0.5.0"), "0.5.0"), (Register::default(), WITHOUT_SPEC)] {
            let Refused { reason, removed, .. } = refusal(&register).expect("too old");
            assert!(["worker w7", version, "install"].iter().all(|part| reason.contains(part)), "{reason}");
            assert!(!removed);
        }
    }
}
