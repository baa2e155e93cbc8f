//! The worker's session, one stream to any member: finds a member that answers, registers, sends
//! and receives. It makes no decisions.

use crate::certificate::Renewal;
use crate::config::WorkerConfig;
use crate::join::Identity;
use crate::session_silence::SessionSilence;
pub use crate::session_silence::UNHEARD;
use muster_agent::{Instruction, Thinning};
use muster_host::clock::boot_ms;
use muster_model::compat::version::{BASELINE, ClusterVersion, LAST_RELEASE};
use muster_model::ids::{Token, WorkerId};
use muster_model::training::vitals::Vitals;
use muster_model::values::backoff::Backoff;
use muster_model::workers::lease::{
    FAILOVER_P99_MS, RECONNECT_P99_MS, RENEW_MS, TERM_BEFORE_MS, WORKER_LEASE_MS,
};
use muster_model::workers::telemetry::Telemetry;
use muster_proto::caller::{WORKER_REVOKED, retry_after};
use muster_proto::channel::{Bearer, ChannelError, MESSAGE_BYTES_MAX, Tls, dial_for};
use muster_proto::convert::{BadBytes, pack_tagged, unpack};
use muster_proto::purpose::Purpose;
use muster_proto::tls::Fault;
use muster_proto::worker::member_message::Kind as Down;
use muster_proto::worker::worker_api_client::WorkerApiClient;
use muster_proto::worker::worker_message::Kind as Up;
use muster_proto::worker::{
    self as wire, MemberMessage, Refused, Register, Registered, VitalsMessage, WorkerMessage,
};
use parking_lot::Mutex;
use rand::RngExt;
use rand::seq::SliceRandom;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{Sender, UnboundedSender, channel, unbounded_channel};
use tokio::time::Instant;
use tokio_stream::wrappers::{ReceiverStream, UnboundedReceiverStream};
use tonic::Streaming;
use tonic::transport::Channel;

/// Timeout of a registration. A member without a leader delays its answer, so another member is
/// tried afterwards.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of a worker without attempts doubles up to this value.
const REGISTER_TIMEOUT_MAX: Duration = Duration::from_secs(12);
/// Maximum number of queued log pieces. A slow reader delays only log pieces.
const LOGS_QUEUED: usize = 64;
/// First and maximum delay after all members have failed. The first is short because an election
/// takes only a second.
const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_LAST: Duration = Duration::from_secs(2);
/// The interval over which reconnects are spread at random. If a member dies, all of its workers
/// reconnect at the same time. The delay is part of the reconnect time that the lease allows for.
const SPREAD: Duration = Duration::from_secs(1);
// The lease must outlast `UNHEARD`, a reconnect, and the time that the shim needs.
const _: () = assert!(
    RENEW_MS + FAILOVER_P99_MS + RECONNECT_P99_MS < WORKER_LEASE_MS - TERM_BEFORE_MS
        && SPREAD.as_millis() < RECONNECT_P99_MS as u128
);
/// Delay after a refusal that only an operator can resolve.
const RETRY_REFUSED: Duration = Duration::from_secs(5);
/// What released members answer if they find no description of the worker.
const NO_SPEC: [&str; 2] = ["empty message", "unreadable message: the value is empty"];

/// Reasons why there is no session.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    #[error(transparent)]
    Channel(#[from] ChannelError),
    #[error("{}", .0.message())]
    Status(#[from] Box<tonic::Status>),
    #[error("the member rejected the worker: {0}")]
    Refused(String),
    /// An operator removed or revoked the worker, so a retry is useless.
    #[error("{0}")]
    Removed(String),
    /// A member is older than the last release, or an older program keeps the cluster version down.
    #[error("the member has cluster version {0}, but this worker needs version {BASELINE} or later")]
    ClusterTooOld(ClusterVersion),
    /// Members whose cluster version has no tagged format look for another field.
    #[error(
        "the member cannot read the registration, so it is older than {LAST_RELEASE} or its cluster is: {0}"
    )]
    Unread(String),
    #[error("the member did not answer the registration in time")]
    Silent,
    #[error("no renewal of the lease has come through the member in time")]
    Unrenewed,
    #[error("the member closed the session")]
    Ended,
}

impl SessionError {
    /// The next step if the certificates, the token or the version are the reason. `cluster` is that of the worker.
    #[must_use]
    pub fn hint(&self, cluster: &str) -> Option<String> {
        match self {
            Self::Channel(error @ (ChannelError::Tls { .. } | ChannelError::Certificates(_))) => {
                Some(error.hint().to_owned())
            }
            Self::ClusterTooOld(_) | Self::Unread(_) => Some(format!(
                "first upgrade all members and workers to {LAST_RELEASE}, until `muster cluster status` shows \
                 cluster version {BASELINE}; run {LAST_RELEASE} on this worker until then"
            )),
            // Without this code, the connection has no certificate.
            Self::Status(status)
                if status.metadata().get("muster-code").is_some_and(|code| code == "UNAUTHENTICATED") =>
            {
                Some(format!(
                    "this worker belongs to cluster {cluster}; if the secret of the cluster was replaced \
                     while the worker was off, or to join another cluster: stop the worker, remove its data \
                     directory, and start it with a new join token, which it ignores until then: muster \
                     worker token --token-file FILE"
                ))
            }
            _ => None,
        }
    }

    /// The fault of TLS behind a failed call to `member`: with TLS 1.3, the member rejects a
    /// certificate only after the handshake of the worker.
    fn with_fault(self, member: String) -> Self {
        let Self::Status(status) = &self else { return self };
        match Fault::behind(&**status) {
            Some(fault) => ChannelError::Tls { address: member, fault }.into(),
            None => self,
        }
    }

    /// Whether the member rejects the token or the certificate of this worker.
    #[must_use]
    pub fn is_unauthenticated(&self) -> bool {
        matches!(self, Self::Status(status) if status.code() == tonic::Code::Unauthenticated)
    }

    /// When the member may accept the worker, if it named a time.
    fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Status(status) => retry_after(status),
            _ => None,
        }
    }

    fn needs_a_hand(&self) -> bool {
        match self {
            Self::Refused(_) | Self::Removed(_) | Self::ClusterTooOld(_) | Self::Unread(_) => true,
            Self::Status(status) => {
                matches!(
                    status.code(),
                    tonic::Code::Unauthenticated | tonic::Code::PermissionDenied | tonic::Code::Unimplemented
                )
            }
            Self::Channel(_) | Self::Silent | Self::Unrenewed | Self::Ended => false,
        }
    }
}

/// An open session.
#[derive(Debug)]
pub struct Session {
    pub member: String,
    /// For other calls to the same member.
    pub connection: Channel,
    pub registered: Registered,
    pub outbox: Outbox,
    pub incoming: Streaming<MemberMessage>,
    silence: Mutex<SessionSilence>,
}

impl Session {
    /// When the worker gives this session up, unless it reads a renewal or hears that the leader lives.
    #[must_use]
    pub fn silent_at(&self) -> Instant {
        self.silence.lock().limit()
    }

    /// The member has sent `LeaderLives`.
    pub fn on_leader_lives(&self) {
        self.silence.lock().on_leader_lives(Instant::now());
    }

    /// The instructions in a message. Also follows the member's wish for fewer measurements.
    ///
    /// # Errors
    /// The instructions are unreadable.
    pub fn read(&self, message: &wire::Instructions) -> Result<Vec<Instruction>, BadBytes> {
        self.read_with(message, Instruction::unpack_hosts)
    }

    /// Like [`Session::read`], for workers in one process that share the hosts of a gang.
    ///
    /// # Errors
    /// The instructions are unreadable.
    pub fn read_with(
        &self,
        message: &wire::Instructions,
        unpack_hosts: fn(&mut Instruction) -> muster_format::Read<()>,
    ) -> Result<Vec<Instruction>, BadBytes> {
        let mut instructions: Vec<Instruction> = unpack(&message.instructions)?;
        instructions.iter_mut().try_for_each(unpack_hosts).map_err(BadBytes)?;
        let mut thinning = self.outbox.thinning.lock();
        thinning.on_asked(message.thinning);
        for instruction in &instructions {
            if let Instruction::Renewed { seq, term } = instruction {
                thinning.on_renewed(boot_ms(), *seq, *term);
                *self.silence.lock() = SessionSilence::since(Instant::now());
            }
        }
        Ok(instructions)
    }
}

/// The sending end. Control messages never wait behind log pieces.
#[derive(Debug, Clone)]
pub struct Outbox {
    control: UnboundedSender<WorkerMessage>,
    pub logs: Sender<WorkerMessage>,
    thinning: Arc<Mutex<Thinning>>,
}

impl Outbox {
    /// Sends a message. If the session has just ended, the message is lost.
    pub fn send(&self, message: Up) {
        if let Up::Heartbeat(beat) = &message {
            self.thinning.lock().on_heartbeat(boot_ms(), beat.seq);
        }
        let _ = self.control.send(WorkerMessage { kind: Some(message) });
    }

    /// Sends vitals, unless the member can do without them.
    pub fn send_vitals(&self, vitals: &[Vitals]) {
        if self.thinning.lock().admits_vitals(vitals) {
            self.send(Up::Vitals(VitalsMessage { vitals: pack_tagged(&vitals) }));
        }
    }

    /// Whether the member needs this measurement, as [`Thinning::admits_telemetry`] decides.
    #[must_use]
    pub fn admits_telemetry(&self, measured: &Telemetry, attempts: &[Token], is_needed: bool) -> bool {
        self.thinning.lock().admits_telemetry(measured, attempts, is_needed)
    }
}

/// Opens a session with `member` on a new connection.
///
/// # Errors
/// The member is unreachable or refuses the session.
pub async fn open(
    member: String,
    token: String,
    tls: Option<Tls>,
    register: Register,
    patience: Duration,
) -> Result<Session, SessionError> {
    let connection = dial_for(Purpose::Session, &member, tls.as_ref()).await?;
    let opened = open_over(connection, member.clone(), &token, register, patience).await;
    opened.map_err(|error| error.with_fault(member))
}

/// Opens a session with `member` on an existing connection.
///
/// # Errors
/// The member refuses the session or does not answer.
pub async fn open_over(
    connection: Channel,
    member: String,
    token: &str,
    register: Register,
    patience: Duration,
) -> Result<Session, SessionError> {
    let mut client = WorkerApiClient::with_interceptor(connection.clone(), Bearer::new(token))
        .max_decoding_message_size(MESSAGE_BYTES_MAX);
    let (control, control_queue) = unbounded_channel();
    let (logs, log_queue) = channel::<WorkerMessage>(LOGS_QUEUED);
    // The registration is queued before the call, because the member may answer the call only after
    // it has received the registration.
    let _ = control.send(WorkerMessage { kind: Some(Up::Register(register)) });
    let control_first = |_: &mut ()| futures::stream::PollNext::Left;
    let outgoing = futures::stream::select_with_strategy(
        UnboundedReceiverStream::new(control_queue),
        ReceiverStream::new(log_queue),
        control_first,
    );
    let registration = async {
        let mut incoming = client.session(outgoing).await.map_err(of_status)?.into_inner();
        match incoming.message().await.map_err(of_status)?.and_then(|m| m.kind) {
            Some(Down::Registered(registered)) => check_version(&registered).map(|()| (registered, incoming)),
            Some(Down::Refused(refused)) => Err(refusal(refused)),
            _ => Err(SessionError::Ended),
        }
    };
    let (registered, incoming) =
        tokio::time::timeout(patience, registration).await.map_err(|_| SessionError::Silent)??;
    let mut thinning = Thinning::new(WorkerId(registered.worker));
    thinning.on_registered(registered.thinning);
    let outbox = Outbox { control, logs, thinning: Arc::new(Mutex::new(thinning)) };
    let silence = Mutex::new(SessionSilence::since(Instant::now()));
    Ok(Session { member, connection, registered, outbox, incoming, silence })
}

/// The worker takes no task before its first heartbeat, so a session that ends here has done no harm.
fn check_version(registered: &Registered) -> Result<(), SessionError> {
    let version = ClusterVersion(registered.cluster_version);
    if version < BASELINE { Err(SessionError::ClusterTooOld(version)) } else { Ok(()) }
}

fn of_status(status: tonic::Status) -> SessionError {
    let message = status.message();
    // A revoked worker is like a removed one: no member accepts it again.
    if status.metadata().get("muster-code").is_some_and(|code| code == WORKER_REVOKED) {
        return SessionError::Removed(message.to_owned());
    }
    if status.code() == tonic::Code::InvalidArgument && NO_SPEC.contains(&message) {
        return SessionError::Unread(message.to_owned());
    }
    Box::new(status).into()
}

fn refusal(Refused { reason, hint, removed }: Refused) -> SessionError {
    match removed {
        true => SessionError::Removed(reason),
        false if hint.is_empty() => SessionError::Refused(reason),
        false => SessionError::Refused(format!("{reason}; {hint}")),
    }
}

/// Selects the next member and the delay before the next attempt.
#[derive(Debug)]
pub struct Members {
    all: BTreeSet<String>,
    round: Vec<String>,
    /// The member to which the open session is to move.
    destination: Option<String>,
    backoff: Backoff,
    idle_patience: Duration,
    /// Renews the certificate for connections to the members.
    renewal: Option<Renewal>,
}

impl Members {
    pub fn new(all: impl IntoIterator<Item = String>) -> Self {
        Self {
            all: all.into_iter().filter(|m| !m.is_empty()).collect(),
            round: Vec::new(),
            destination: None,
            backoff: Backoff::new(RETRY_FIRST, RETRY_LAST),
            idle_patience: REGISTER_TIMEOUT,
            renewal: None,
        }
    }

    /// The members that this worker knows. Renews the certificate of the worker while they are
    /// used.
    pub fn certified(config: &WorkerConfig, identity: &Identity, bearer: Bearer) -> Self {
        let members = Self::new(config.join.iter().chain(&identity.members).cloned());
        let renewal = Renewal::start(config, bearer, members.all());
        Self { renewal: Some(renewal), ..members }
    }

    /// The certificates for connections to the members.
    #[must_use]
    pub fn tls(&self) -> Option<Tls> {
        self.renewal.as_ref().map(|renewal| renewal.tls().clone())
    }

    fn all(&self) -> Vec<String> {
        self.all.iter().cloned().collect()
    }

    /// Adds the members that the coordinator named. The configured ones remain.
    pub fn learn(&mut self, members: &[String]) {
        self.all.extend(members.iter().filter(|m| !m.is_empty()).cloned());
        if let Some(renewal) = &self.renewal {
            renewal.learn(self.all());
        }
    }

    /// The member has sent `MoveSession`.
    pub fn move_to(&mut self, member: String) {
        self.destination = Some(member);
    }

    /// Whether a session is to be opened beside the current one, which it replaces only if it opens.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        self.destination.is_some()
    }

    /// The destination of a move, or else the next member of this round, in random order.
    pub fn pick(&mut self) -> String {
        if let Some(member) = self.destination.take() {
            return member;
        }
        if self.round.is_empty() {
            self.round = self.all.iter().cloned().collect();
            self.round.shuffle(&mut rand::rng());
        }
        self.round.pop().unwrap_or_default()
    }

    /// How long the answer to this registration may take. When thousands register at once, a fixed timeout
    /// makes them discard and repeat each other's work. The leases of a worker with attempts run out, so
    /// it waits longer only after two members were silent.
    #[must_use]
    pub fn patience(&self, register: &Register) -> Duration {
        if register.held.is_empty() {
            self.idle_patience
        } else {
            REGISTER_TIMEOUT.max(self.idle_patience / 2)
        }
    }

    /// Records an open session with `member`. After its loss, the other members are tried first.
    pub fn opened(&mut self, member: &str) {
        self.destination = None;
        self.backoff.reset();
        self.idle_patience = REGISTER_TIMEOUT;
        self.round = self.all.iter().filter(|m| *m != member).cloned().collect();
        self.round.shuffle(&mut rand::rng());
        self.round.insert(0, member.to_owned());
    }

    /// The delay after a lost session. If a stream breaks, the sessions of other workers probably
    /// break too, so the delay is random. A session without answers is detected at a different time
    /// on each worker, so there is no delay.
    #[must_use]
    pub fn lost(&self, error: &SessionError) -> Duration {
        match error {
            SessionError::Unrenewed => Duration::ZERO,
            _ => SPREAD.mul_f64(rand::rng().random_range(0.0..1.0)),
        }
    }

    /// The delay after a failed attempt. It is short while the round has more members.
    pub fn failed(&mut self, error: &SessionError) -> Duration {
        if let (Some(renewal), true) = (&self.renewal, error.is_unauthenticated()) {
            renewal.request();
        }
        if matches!(error, SessionError::Silent) {
            self.idle_patience = (self.idle_patience * 2).min(REGISTER_TIMEOUT_MAX);
        }
        if !self.round.is_empty() {
            return match error {
                // The member is overloaded or down, and its other workers detect this at the same
                // time.
                SessionError::Silent | SessionError::Channel(_) => {
                    (SPREAD / 4).mul_f64(rand::rng().random_range(0.0..1.0))
                }
                _ => Duration::ZERO,
            };
        }
        let pause = if error.needs_a_hand() { RETRY_REFUSED } else { self.backoff.pause() };
        // A member that is too busy states when to come back. The delay is limited, because leases run out.
        let pause = pause.max(error.retry_after().unwrap_or_default().min(RETRY_LAST));
        self.backoff.double();
        pause.mul_f64(rand::rng().random_range(0.5..1.5))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_proto::caller::RETRY_AFTER_MS;

    #[test]
    fn session_loss_tries_the_other_members_first() {
        let mut members = Members::new(["a:1", "b:1", "c:1"].map(str::to_owned));
        members.opened("b:1");
        let order: Vec<String> = (0..3).map(|_| members.pick()).collect();
        assert_eq!(order[2], "b:1");
        assert!(members.failed(&SessionError::Ended) > Duration::ZERO);
        members.pick();
        assert_eq!(members.failed(&SessionError::Ended), Duration::ZERO);
    }

    #[test]
    fn session_with_the_token_of_another_cluster_has_a_next_step() {
        let hint = |status| SessionError::Status(Box::new(status)).hint("625e");
        let mut refused = tonic::Status::unauthenticated("the token is not valid");
        assert_eq!(hint(refused.clone()), None);
        refused.metadata_mut().insert("muster-code", "UNAUTHENTICATED".parse().unwrap());
        assert!(hint(refused).is_some_and(|hint| hint.starts_with("this worker belongs to cluster 625e; ")));
    }

    #[test]
    fn session_move_is_tried_once() {
        let mut members = Members::new(["a:1".to_owned()]);
        members.move_to("b:1".to_owned());
        assert!(members.is_moving());
        assert_eq!([members.pick(), members.pick()], ["b:1", "a:1"]);
        assert!(!members.is_moving());
    }

    #[test]
    fn worker_without_attempts_waits_longest_for_a_busy_member() {
        let mut members = Members::new(["a:1".to_owned()]);
        let idle = Register::default();
        let busy = Register { held: vec![7], ..Register::default() };
        for seconds in [[3, 3], [6, 3], [12, 6], [12, 6]] {
            assert_eq!([&idle, &busy].map(|it| members.patience(it).as_secs()), seconds);
            members.failed(&SessionError::Silent);
        }
        members.opened("a:1");
        assert_eq!(members.patience(&idle), REGISTER_TIMEOUT);
    }

    #[test]
    fn revoked_worker_does_not_retry() {
        let mut revoked = tonic::Status::unauthenticated("the credentials were revoked");
        assert!(matches!(of_status(revoked.clone()), SessionError::Status(_)));
        revoked.metadata_mut().insert("muster-code", WORKER_REVOKED.parse().unwrap());
        assert!(matches!(of_status(revoked), SessionError::Removed(reason) if reason.contains("revoked")));
    }

    #[test]
    fn session_with_an_old_cluster_is_refused_with_a_next_step_and_retried() {
        let check = |cluster_version| check_version(&Registered { cluster_version, ..Registered::default() });
        assert!(check(BASELINE.0).is_ok() && check(BASELINE.0 + 1).is_ok());
        let unread = NO_SPEC.map(|message| of_status(tonic::Status::invalid_argument(message)));
        for refused in [check(BASELINE.0 - 1).unwrap_err()].into_iter().chain(unread) {
            let hint = refused.hint("625e").unwrap();
            assert!(hint.starts_with("first upgrade all members and workers to "), "{hint}");
            let mut members = Members::new(["a:1".to_owned()]);
            members.pick();
            assert!((RETRY_REFUSED / 2..RETRY_REFUSED * 2).contains(&members.failed(&refused)));
        }
    }

    #[test]
    fn reconnect_waits_as_long_as_a_busy_member_asks() {
        let mut busy = tonic::Status::resource_exhausted("too many connections");
        busy.metadata_mut().insert(RETRY_AFTER_MS, 1_500_u64.into());
        let mut members = Members::new(["a:1".to_owned()]);
        members.pick();
        let pause = members.failed(&SessionError::Status(Box::new(busy)));
        assert!(pause >= Duration::from_millis(750), "{pause:?}");
    }

    #[test]
    fn reconnect_delay_grows_to_a_limit_and_is_reset() {
        let mut members = Members::new(["a:1".to_owned()]);
        let mut pauses = Vec::new();
        for _ in 0..20 {
            members.pick();
            pauses.push(members.failed(&SessionError::Silent));
        }
        assert!(pauses[0] <= RETRY_FIRST.mul_f64(1.5) && pauses[19] >= RETRY_LAST.mul_f64(0.5), "{pauses:?}");
        assert!(pauses.iter().all(|p| *p <= RETRY_LAST.mul_f64(1.5)));
        members.opened("a:1");
        members.pick();
        assert!(members.failed(&SessionError::Ended) <= RETRY_FIRST.mul_f64(1.5));
    }

    #[test]
    fn reconnects_after_a_broken_stream_are_spread() {
        let members = Members::new(["a:1".to_owned()]);
        let pauses: Vec<Duration> = (0..100).map(|_| members.lost(&SessionError::Ended)).collect();
        let (least, most) = (pauses.iter().min().expect("some"), pauses.iter().max().expect("some"));
        assert!(*most <= SPREAD && *most - *least > SPREAD / 2, "{least:?} to {most:?}");
        assert_eq!(members.lost(&SessionError::Unrenewed), Duration::ZERO);
    }
}
