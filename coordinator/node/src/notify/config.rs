//! The section `[notify]` of a member.

use muster_drivers::notify::{MailTls, url_refusal};
use muster_drivers::process;
use muster_model::automation::notify::{Receiver, is_mail_address};
use muster_model::values::name::is_name;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// How notifications are sent. Each leader uses its own settings, so use the same ones for all members.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NotifyConfig {
    /// Whether URLs of users may reach the loopback addresses of the members.
    pub allow_loopback: bool,
    /// The URL at which people reach the cluster, for links. Default: the address of the leader.
    pub public_url: Option<String>,
    /// The programs that users can name.
    pub programs: BTreeMap<String, PathBuf>,
    /// As `host:port`.
    pub smtp_server: Option<String>,
    pub smtp_tls: MailTls,
    pub smtp_user: Option<String>,
    pub smtp_password_file: Option<PathBuf>,
    pub mail_from: Option<String>,
}

impl NotifyConfig {
    /// Host and port of the SMTP server.
    pub(super) fn smtp(&self) -> Option<(&str, u16)> {
        let (host, port) = self.smtp_server.as_deref()?.rsplit_once(':')?;
        (!host.is_empty()).then_some((host, port.parse().ok()?))
    }

    /// All invalid settings.
    #[must_use]
    pub fn faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for (name, program) in &self.programs {
            if !is_name(name) {
                faults.push(format!("notify.programs has the invalid name {name:?}"));
            }
            faults.extend(process::find(program).err().map(|error| format!("notify.programs: {error}")));
        }
        let is_url = |url: &String| Receiver::Webhook(url.clone()).fault().is_none();
        let has_sender = self.mail_from.as_deref().is_some_and(is_mail_address);
        let checks = [
            (
                self.public_url.iter().all(is_url),
                "notify.public_url is not a URL such as https://muster.example",
            ),
            (self.smtp_server.is_some() == self.smtp().is_some(), "notify.smtp_server is not host:port"),
            (
                self.smtp_server.is_none() || has_sender,
                "notify.smtp_server needs an address in notify.mail_from",
            ),
            (
                self.smtp_user.is_some() == self.smtp_password_file.is_some(),
                "notify.smtp_user and notify.smtp_password_file need each other",
            ),
            (
                self.smtp_user.is_none() || self.smtp_tls != MailTls::None,
                "notify.smtp_tls is none, so the password would be sent in the clear",
            ),
        ];
        faults.extend(checks.into_iter().filter(|(holds, _)| !holds).map(|(_, fault)| fault.to_owned()));
        faults
    }

    /// Why these members cannot send to a receiver that a user names.
    #[must_use]
    pub fn refusal(&self, receiver: &Receiver) -> Option<String> {
        match receiver {
            Receiver::Webhook(url) | Receiver::Slack(url) => url_refusal(url, self.allow_loopback),
            Receiver::LineageHttp | Receiver::LineageFile => Some("it only gets lineage events".to_owned()),
            Receiver::Email(_) => {
                let why = "the members have no SMTP server; an operator sets `notify.smtp_server`";
                self.smtp().is_none().then(|| why.to_owned())
            }
            Receiver::Program(name) => (!self.programs.contains_key(name)).then(|| {
                let names: Vec<&str> = self.programs.keys().map(String::as_str).collect();
                let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
                format!("the members have no such program; `notify.programs` has {known}")
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notify_config_decides_what_users_can_name() {
        let text =
            "programs = { log = '/bin/sh' }\nsmtp_server = 'mail.example:587'\nmail_from = 'm@example.org'";
        let config: NotifyConfig = toml::from_str(text).expect("valid");
        assert!(config.faults().is_empty());
        for receiver in [Receiver::Program("log".to_owned()), Receiver::Email("a@example.org".to_owned())] {
            assert!(
                config.refusal(&receiver).is_none() && NotifyConfig::default().refusal(&receiver).is_some()
            );
        }
        assert!(
            config.refusal(&Receiver::Program("sh".to_owned())).is_some_and(|why| why.ends_with("has log"))
        );
        assert_eq!(NotifyConfig { mail_from: None, ..config }.faults().len(), 1);
    }
}
