//! One try of one delivery.

use super::config::NotifyConfig;
use super::message::{self, Link, signing_key};
use super::open_lineage::{LineageConfig, run_event};
use muster_documents::JobEventDoc;
use muster_drivers::notify::{Mail, MailServer, SendError, Webhooks, run_program, signature};
use muster_model::automation::notify::{Delivery, JobEvent, Message, Receiver};
use muster_model::automation::open_lineage::{LineageEvent, LineageSinks};
use muster_security::Gate;
use muster_storage::util::clock::wall_ms;
use std::io::{self, Write};
use std::sync::{Arc, OnceLock};

const CONTENT_TYPE: &str = "content-type";

/// Reaches receivers.
pub struct Sender {
    config: Arc<NotifyConfig>,
    lineage: LineageConfig,
    gate: Gate,
    cluster: String,
    /// The URL of the cluster, without a slash at the end.
    base: String,
    /// Created at the first use, because that reads the certificates of the machine.
    webhooks: OnceLock<Result<Webhooks, SendError>>,
    /// For the URL of the operator, which may be on this machine.
    collector: OnceLock<Result<Webhooks, SendError>>,
}

impl Sender {
    /// `own_url` is that of this member.
    pub fn new(config: Arc<NotifyConfig>, lineage: LineageConfig, gate: Gate, own_url: &str) -> Self {
        let base = config.public_url.as_deref().unwrap_or(own_url).trim_end_matches('/').to_owned();
        Self {
            cluster: gate.secrets().cluster_id,
            config,
            gate,
            base,
            lineage,
            webhooks: OnceLock::new(),
            collector: OnceLock::new(),
        }
    }

    /// `namespace` is that of the message's queue.
    pub(super) async fn send(&self, delivery: &Delivery, namespace: &str) -> Result<(), SendError> {
        match &delivery.message {
            Message::Lineage(event) => self.send_lineage(&delivery.receiver, event).await,
            Message::Event { event, has_link } => {
                self.send_event(&delivery.receiver, event, *has_link, namespace).await
            }
        }
    }

    async fn send_event(
        &self,
        receiver: &Receiver,
        event: &JobEvent,
        has_link: bool,
        namespace: &str,
    ) -> Result<(), SendError> {
        // A cluster that was restored from a backup uses numbers again.
        let id = format!("{}-{}-{}", self.cluster, event.number, event.at.wall.0);
        let gate = event.job.zip(event.task.as_ref()).filter(|_| has_link);
        let approval_url = gate.map(|(job, (task, _))| {
            let link = Link { job, task: *task, asked: event.number, receiver: receiver.to_string() };
            format!("{}/v1/approvals/{}", self.base, link.signed(&self.gate.secret()))
        });
        let doc = JobEventDoc { approval_url, ..JobEventDoc::from(event) };
        match receiver {
            Receiver::Webhook(url) => {
                let (body, seconds) = (message::cloud_event(&id, &self.cluster, &doc), wall_ms() / 1_000);
                // While the secret of the cluster is replaced, both keys sign.
                let secrets = self.gate.secrets();
                let all = std::iter::once(&secrets.cluster)
                    .chain(secrets.other.as_ref().map(|other| other.secret()));
                let signed: Vec<String> = all
                    .map(|secret| signature(&signing_key(secret, namespace), &id, seconds, &body))
                    .collect();
                let headers = vec![
                    (CONTENT_TYPE, "application/cloudevents+json".to_owned()),
                    ("webhook-id", id),
                    ("webhook-timestamp", seconds.to_string()),
                    ("webhook-signature", signed.join(" ")),
                ];
                self.webhooks()?.post(url, headers, body).await
            }
            Receiver::Slack(url) => {
                let headers = vec![(CONTENT_TYPE, "application/json".to_owned())];
                self.webhooks()?.post(url, headers, message::slack(&doc)).await
            }
            Receiver::Email(to) => {
                let (subject, text) = message::mail(&doc);
                let from = self.config.mail_from.clone().unwrap_or_default();
                let id = format!("{id}@{}", from.rsplit('@').next().unwrap_or_default());
                self.mail_server().await?.send(Mail { id, from, to: to.clone(), subject, text }).await
            }
            Receiver::LineageHttp | Receiver::LineageFile => {
                Err(SendError::passing("it only gets lineage events"))
            }
            Receiver::Program(name) => {
                let missing = || SendError::passing("the leader has no such program in `notify.programs`");
                let program = self.config.programs.get(name).ok_or_else(missing)?;
                let line = message::cloud_event(&id, &self.cluster, &doc) + "\n";
                run_program(program, line.into_bytes()).await
            }
        }
    }

    /// Where this member sends lineage events.
    pub(super) fn sinks(&self) -> LineageSinks {
        self.lineage.sinks()
    }

    async fn send_lineage(&self, receiver: &Receiver, event: &LineageEvent) -> Result<(), SendError> {
        let json = run_event(&self.lineage, &self.cluster, event);
        if *receiver == Receiver::LineageFile {
            return self.with_file(move |file| file.write_all((json + "\n").as_bytes())).await;
        }
        let url =
            self.lineage.endpoint().ok_or_else(|| SendError::passing("the leader has no `lineage.url`"))?;
        let mut headers = vec![(CONTENT_TYPE, "application/json".to_owned())];
        if let Some(file) = &self.lineage.api_key_file {
            let key = tokio::fs::read_to_string(file).await;
            let key = key.map_err(|error| {
                SendError::passing(format!("cannot read `lineage.api_key_file`: {error}"))
            })?;
            headers.push(("authorization", format!("Bearer {}", key.trim())));
        }
        let client = self.collector.get_or_init(|| Webhooks::new(true)).as_ref().map_err(Clone::clone)?;
        client.post(&url, headers, json).await
    }

    /// Makes what a receiver has accepted durable, before it leaves the outbox.
    pub(super) async fn finish(&self, receiver: &Receiver) -> Result<(), SendError> {
        if *receiver == Receiver::LineageFile {
            self.with_file(|file| file.sync_data()).await
        } else {
            Ok(())
        }
    }

    /// The file is opened each time, so that it can be rotated. A failed write leaves no part of a line.
    async fn with_file(
        &self,
        work: impl FnOnce(&mut std::fs::File) -> io::Result<()> + Send + 'static,
    ) -> Result<(), SendError> {
        let path = self
            .lineage
            .file
            .clone()
            .ok_or_else(|| SendError::passing("the leader has no `lineage.file`"))?;
        let done = tokio::task::spawn_blocking(move || {
            let mut file = std::fs::File::options().create(true).append(true).open(path)?;
            let length = file.metadata()?.len();
            work(&mut file).inspect_err(|_| drop(file.set_len(length)))
        });
        let done = done.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        done.map_err(|error| SendError::passing(format!("cannot write `lineage.file`: {error}")))
    }

    fn webhooks(&self) -> Result<&Webhooks, SendError> {
        self.webhooks.get_or_init(|| Webhooks::new(self.config.allow_loopback)).as_ref().map_err(Clone::clone)
    }

    /// The password is read for each mail, so that it can change without a restart.
    async fn mail_server(&self) -> Result<MailServer, SendError> {
        let (host, port) =
            self.config.smtp().ok_or_else(|| SendError::passing("the leader has no `notify.smtp_server`"))?;
        let mut login = None;
        if let (Some(user), Some(file)) = (&self.config.smtp_user, &self.config.smtp_password_file) {
            let password = tokio::fs::read_to_string(file).await;
            let password = password.map_err(|error| {
                SendError::passing(format!("cannot read `notify.smtp_password_file`: {error}"))
            })?;
            login = Some((user.clone(), password.trim_end_matches(['\r', '\n']).to_owned()));
        }
        Ok(MailServer { host: host.to_owned(), port, tls: self.config.smtp_tls, login })
    }
}
