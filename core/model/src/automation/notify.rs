//! Notifications: events of jobs, the subscriptions that select them, and the deliveries that wait for their
//! receivers. Out of scope: how a receiver is reached (`muster_drivers::notify`).

use super::mlflow::{MlflowRun, MlflowServer, RunPhase, RunSent};
use super::open_lineage::{LineageEvent, LineageRun, LineageSinks};
use super::slo::{Level, Objective, Pending, SloId};
use crate::access::grants::{Author, Grant};
use crate::ids::{IndexRef, JobId, TaskNo};
use crate::time::{Stamp, Tick};
use crate::values::name::is_name;
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use strum::IntoStaticStr;

/// Number of job events that members keep for streams.
pub const JOB_EVENTS_MAX: u64 = 100_000;
/// Maximum number of subscriptions of a job, a queue or a user.
pub const SUBSCRIPTIONS_OF_ONE_MAX: usize = 20;
/// Maximum number of subscriptions of all queues and users.
pub const SUBSCRIPTIONS_MAX: usize = 10_000;
/// Maximum number of deliveries that wait.
pub const OUTBOX_MAX: usize = 100_000;
/// Number of failed deliveries that are kept.
pub const FAILED_MAX: usize = 1_000;
/// How long a delivery is retried, ms.
pub const RETRY_FOR_MS: u64 = 3 * 24 * 3_600_000;
/// Default time after which a job that has not started causes `waiting_long`, ms.
pub const WAITING_LONG_MS: u64 = 3_600_000;
/// Maximum length of a URL, and of an e-mail address, in bytes.
const URL_MAX: usize = 2_048;
const ADDRESS_MAX: usize = 254;

/// What happened to a job. New kinds are added at the end.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored, IntoStaticStr,
)]
#[strum(serialize_all = "snake_case")]
pub enum JobEventKind {
    Submitted,
    Started,
    Succeeded,
    Failed,
    Cancelled,
    Evicted,
    Budget,
    WaitingLong,
    Approval,
    Approved,
    Rejected,
    Slo,
    /// Another user has replaced or deleted an object. Its owner gets this like `Failed`.
    #[serde(skip)]
    Replaced,
    /// A run of a stored job could not be submitted. Subscribers of `Failed` get this too.
    #[serde(skip)]
    Refused,
    /// A run of a stored job was left out.
    #[serde(skip)]
    Skipped,
    /// A task gets no checkpoint, although it saves or is evicted again and again. The subscribers of `Failed` get this.
    #[serde(skip)]
    Unsaved,
    /// An attempt makes no progress.
    #[serde(skip)]
    Stalled,
    /// Its stall is over.
    #[serde(skip)]
    Recovered,
    /// A rank is slower than the others.
    #[serde(skip)]
    Straggler,
    /// The repair of a machine has failed. Only subscriptions that name it get this.
    #[serde(skip)]
    NeedsRepair,
    /// The reboot of a repair waits for a task. The subscribers of its `Failed` or `Evicted` get this, and after
    /// an hour those of `NeedsRepair`.
    #[serde(skip)]
    RepairWaits,
    /// An idle task will soon yield its GPUs. The subscribers of `Failed` or `Evicted` get this.
    #[serde(skip)]
    Idle,
}

impl JobEventKind {
    /// Those that a subscription can name.
    pub const ALL: [Self; 18] = [
        Self::Submitted,
        Self::Started,
        Self::Succeeded,
        Self::Failed,
        Self::Cancelled,
        Self::Evicted,
        Self::Budget,
        Self::WaitingLong,
        Self::Approval,
        Self::Approved,
        Self::Rejected,
        Self::Slo,
        Self::Refused,
        Self::Skipped,
        Self::Stalled,
        Self::Recovered,
        Self::Straggler,
        Self::NeedsRepair,
    ];

    /// What a subscription without `events` stores, as in 0.2.0. It also gets the later kinds.
    pub fn usual() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(|kind| (Self::Started..=Self::Slo).contains(kind))
    }

    /// The name for users and programs.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// An event of a job, or of a queue's budget or service level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct JobEvent {
    /// Consecutive, from 1.
    pub number: u64,
    pub at: Stamp,
    pub kind: JobEventKind,
    pub queue: String,
    /// `None` for an event of the queue. The name and the user are then empty.
    pub job: Option<JobId>,
    pub name: String,
    pub user: String,
    /// The task with its name, if the event concerns only one.
    pub task: Option<(TaskNo, String)>,
    /// That of `muster wait`, if the job has ended.
    pub exit_code: Option<i32>,
    /// The whole event as a sentence.
    pub text: String,
    /// The namespace in which it happened. `None` before cluster version 7.
    #[serde(skip)]
    pub namespace: Option<String>,
}

/// Where events are sent. URLs often contain tokens, so `Display` and `Debug` show only their host.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub enum Receiver {
    Webhook(String),
    Slack(String),
    Email(String),
    /// A name in `notify.programs` of the members.
    Program(String),
    /// `lineage.url` and `lineage.file` of the members.
    LineageHttp,
    LineageFile,
}

impl Receiver {
    /// Why the receiver is invalid. The text never contains a URL.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        match self {
            Self::Webhook(url) | Self::Slack(url) => {
                if url.len() > URL_MAX {
                    Some(format!("the URL has {} bytes; the maximum is {URL_MAX}", url.len()))
                } else if url.contains(|c: char| c.is_whitespace() || c.is_control() || c == '\\') {
                    Some("the URL contains a blank, a backslash or a control character".to_owned())
                } else if url.contains("{{") {
                    Some("the URL cannot be a template".to_owned())
                } else {
                    let message = "the URL must begin with https:// or http:// and a host";
                    origin(url).is_none().then(|| message.to_owned())
                }
            }
            Self::Email(address) => (!is_mail_address(address))
                .then(|| format!("{address:?} is not one e-mail address such as ann@example.org")),
            Self::LineageHttp | Self::LineageFile => None,
            Self::Program(name) => (!is_name(name)).then(|| {
                format!("{name:?} is not the name of a program in `notify.programs` of the members")
            }),
        }
    }
}

/// Whether the text is one plain address, which is safe in a header and in an SMTP command.
#[must_use]
pub fn is_mail_address(text: &str) -> bool {
    let has_only = |part: &str, signs: &[u8]| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || signs.contains(&byte))
    };
    let parts = text.split_once('@').filter(|_| text.len() <= ADDRESS_MAX);
    parts.is_some_and(|(local, domain)| has_only(local, b"._-+='") && has_only(domain, b".-"))
}

/// Scheme, host and port of a URL, without user, password and path.
pub fn origin(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://").filter(|(scheme, _)| ["http", "https"].contains(scheme))?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let host = authority.rsplit('@').next().filter(|host| !host.is_empty())?;
    Some(format!("{scheme}://{host}"))
}

impl fmt::Display for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Webhook(url) => write!(f, "webhook {}", origin(url).unwrap_or_default()),
            Self::Slack(url) => write!(f, "slack {}", origin(url).unwrap_or_default()),
            Self::Email(address) => write!(f, "email {address}"),
            Self::Program(name) => write!(f, "program {name}"),
            Self::LineageHttp => f.write_str("lineage.url"),
            Self::LineageFile => f.write_str("lineage.file"),
        }
    }
}

impl fmt::Debug for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A receiver and the events that it gets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Subscription {
    pub receiver: Receiver,
    pub events: BTreeSet<JobEventKind>,
    pub waiting_long_ms: u64,
    /// The roles of its author at that time. A receiver gets no more rights than these.
    pub grants: Vec<Grant>,
    /// Only the roles that this user still has count. `None` until a member admits the subscription.
    pub author: Option<Author>,
}

/// Whose jobs a subscription selects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub enum Subscriber {
    /// The queue and those below it.
    Queue(String),
    User(String),
}

impl fmt::Display for Subscriber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Queue(name) => write!(f, "queue {name}"),
            Self::User(name) => write!(f, "user {name}"),
        }
    }
}

/// A subscription of a queue or a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Subscribed {
    pub subscription: Subscription,
    pub by: String,
    pub since: Stamp,
}

/// What a delivery contains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum Message {
    /// `has_link`: whether the receiver gets a link that answers the approval.
    Event {
        event: Box<JobEvent>,
        has_link: bool,
    },
    Lineage(Arc<LineageEvent>),
}

/// A message that its receiver has not accepted yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct Delivery {
    pub receiver: Receiver,
    pub message: Message,
    pub queued: Stamp,
    /// Number of failed tries, and the reason of the last one.
    pub tries: u32,
    pub error: String,
}

/// Counters of events and deliveries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct NotifyHead {
    pub last_event: u64,
    pub last_delivery: u64,
    /// Deliveries that were accepted, and those that were given up.
    pub delivered: u64,
    pub failed: u64,
    pub lineage: LineageSinks,
    pub last_run: u64,
    /// Whether a restore has paused all deliveries. [`NotifyChange::Retry`] continues them.
    #[serde(skip)]
    pub is_paused: bool,
}

/// A try that failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct FailedTry {
    pub delivery: u64,
    pub error: String,
    /// Whether another try cannot succeed.
    pub is_final: bool,
}

/// A change of subscriptions, deliveries or approvals.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum NotifyChange {
    /// Sets a subscription, or deletes it if `new` is `None`.
    Subscribe { of: Subscriber, name: String, new: Option<Subscription> },
    /// The results of the leader's tries.
    Tried { delivered: Vec<u64>, failed: Option<FailedTry> },
    /// Queues failed deliveries again.
    Retry { deliveries: Vec<u64> },
    /// Something depends on the time and is due.
    Look,
    /// Answers an approval. With `asked`, only the request with this event number.
    Answer { job: JobId, task: TaskNo, asked: Option<u64>, approves: bool, comment: String },
    /// Follows the configuration of the leader.
    SetLineage(LineageSinks),
    /// Replaces the objectives of a service level. Without any, it is deleted.
    SetLevel { of: SloId, objectives: Vec<Objective> },
    /// Follows the configuration and the probes of the leader.
    #[serde(skip)]
    SetMlflow(MlflowServer),
    /// The MLflow server has these runs.
    #[serde(skip)]
    RunsSent(Vec<RunSent>),
}

/// Key of a row.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub enum NotifyKey {
    Head,
    Subscription(Subscriber, String),
    Waiting(u64),
    Failed(u64),
    /// When the next `waiting_long` of a job is due.
    Due(JobId),
    Gate(JobId, TaskNo),
    /// The open lineage run of a job or its task.
    Run(JobId, Option<TaskNo>),
    Level(SloId),
    /// What service levels still measure of a job.
    Pending(JobId),
    MlflowServer,
    Mlflow(RunPhase, IndexRef),
}

/// Value of a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum NotifyRow {
    Head(NotifyHead),
    Subscription(Subscribed),
    Delivery(Delivery),
    Due(Tick),
    Gate(super::approval::Gate),
    Run(LineageRun),
    Level(Level),
    Pending(Vec<Pending>),
    #[serde(skip)]
    MlflowServer(MlflowServer),
    #[serde(skip)]
    Mlflow(MlflowRun),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receiver_is_shown_without_its_token() {
        for url in
            ["https://h.example/T0/token", "https://h.example?token", "https://u:token@h.example#token"]
        {
            let receiver = Receiver::Webhook(url.to_owned());
            assert_eq!(
                (receiver.fault(), format!("{receiver:?}")),
                (None, "webhook https://h.example".into())
            );
        }
    }

    #[test]
    fn receiver_is_one_url_address_or_name() {
        let text = str::to_owned;
        for bad in [
            Receiver::Webhook(text("h.example/token")),
            Receiver::Webhook(text("file:///token")),
            Receiver::Slack(text("https:///token")),
            Receiver::Slack(text("https://h.example/ token")),
            Receiver::Email(text("a@example.org\r\nBcc: b@example.org")),
            Receiver::Email(text("a@example.org, b@example.org")),
            Receiver::Program(text("/bin/sh")),
        ] {
            assert!(bad.fault().is_some_and(|fault| !fault.contains("token")), "{bad}");
        }
        assert_eq!(Receiver::Email(text("ann+gpu@example.org")).fault(), None);
    }
}
