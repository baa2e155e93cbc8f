//! `notify:` of a job and `approve:` of a task. Messages never repeat a URL, because it may contain a token.

use super::faults::Faults;
use crate::error::{SpecCode, SpecError};
use crate::file::{JobFile, TaskFile};
use crate::value::Texts;
use muster_model::access::grants::Role;
use muster_model::automation::approval::{Approval, text_fault};
use muster_model::automation::notify::{
    JobEventKind, Receiver, SUBSCRIPTIONS_OF_ONE_MAX, Subscription, WAITING_LONG_MS,
};
use muster_model::values::duration::Millis;
use muster_model::values::nearest::nearest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A receiver of events. Exactly one of `webhook`, `slack`, `email` and `program`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NotifyFile {
    /// URL that receives each event as a signed CloudEvent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// URL of an incoming webhook of Slack or a compatible service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slack: Option<String>,
    /// E-mail address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
    /// Name of a program in `notify.programs` of the members. It gets each event on stdin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
    /// Events to send: `submitted`, `started`, `succeeded`, `failed`, `cancelled`, `evicted`, `budget`,
    /// `waiting_long`, `approval`, `approved`, `rejected`, `slo`, `stalled`, `recovered`, `straggler`.
    /// Default: all except `submitted`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events: Option<Texts>,
    /// Time after which a job that has not started causes `waiting_long`. Default: 1h.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_long: Option<Millis>,
}

impl NotifyFile {
    /// The subscription, without the roles of its author. `path` is its place in the file.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn resolve(&self, path: &str) -> Result<Subscription, Box<SpecError>> {
        let invalid = |field: &str, message: String| {
            SpecError::at(SpecCode::InvalidValue, format!("{path}{field}"), message)
        };
        let named = [
            (".webhook", self.webhook.clone().map(Receiver::Webhook)),
            (".slack", self.slack.clone().map(Receiver::Slack)),
            (".email", self.email.clone().map(Receiver::Email)),
            (".program", self.program.clone().map(Receiver::Program)),
        ];
        let mut named = named.into_iter().filter_map(|(field, receiver)| Some((field, receiver?)));
        let (Some((field, receiver)), None) = (named.next(), named.next()) else {
            let message = "a notification needs exactly one of `webhook`, `slack`, `email` and `program`";
            return Err(invalid("", message.to_owned()).hint("write one entry for each receiver").into());
        };
        if let Some(message) = receiver.fault() {
            return Err(invalid(field, message).into());
        }
        let kind = |name: &String| {
            JobEventKind::ALL.into_iter().find(|kind| kind.as_str() == name).ok_or_else(|| {
                let known = JobEventKind::ALL.map(JobEventKind::as_str);
                let hint = match nearest(name, known) {
                    Some(near) => format!("did you mean \"{near}\"?"),
                    None => format!("the events are {}", known.join(", ")),
                };
                Box::new(invalid(".events", format!("unknown event {name:?}")).hint(hint))
            })
        };
        let events = match &self.events {
            Some(names) => names.0.iter().map(kind).collect::<Result<_, _>>()?,
            None => JobEventKind::usual().collect(),
        };
        let waiting_long_ms = self.waiting_long.map_or(WAITING_LONG_MS, Millis::get);
        let subscription =
            Subscription { receiver, events, waiting_long_ms, grants: Vec::new(), author: None };
        if self.waiting_long.is_some() && !subscription.events.contains(&JobEventKind::WaitingLong) {
            let error = invalid(".waiting_long", "`waiting_long` is not among the events".to_owned());
            return Err(error.hint("add it to `events`").into());
        }
        // Only the entries of a job file have a place in it.
        if !path.is_empty() && subscription.events.contains(&JobEventKind::NeedsRepair) {
            let error = invalid(".events", "`needs_repair` is an event of a machine".to_owned());
            return Err(error.hint("subscribe to it with `muster notify set`").into());
        }
        if waiting_long_ms < 1_000 {
            return Err(invalid(".waiting_long", "`waiting_long` is at least 1s".to_owned()).into());
        }
        Ok(subscription)
    }
}

/// The subscriptions of a job. Adds errors in them to `faults`.
pub(crate) fn subscriptions(file: &JobFile, faults: &mut Vec<SpecError>) -> Vec<Subscription> {
    let count = file.notify.len();
    if count > SUBSCRIPTIONS_OF_ONE_MAX {
        let message = format!("the job has {count} notifications; the maximum is {SUBSCRIPTIONS_OF_ONE_MAX}");
        faults.push(SpecError::at(SpecCode::TooLarge, "notify", message));
        return Vec::new();
    }
    let all = file.notify.iter().enumerate().map(|(i, one)| one.resolve(&format!("notify[{i}]")));
    all.filter_map(|resolved| resolved.map_err(|error| faults.push(*error)).ok()).collect()
}

/// The approval that a task waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApproveFile {
    /// Roles that may answer: `contributor`, `submitter`, `operator` or `admin`, in the namespace of the job. A
    /// role includes those above it. Default: `submitter`; with `users` or `second_person`, `contributor`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<Texts>,
    /// The question for the approver, one line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Only these users may answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users: Option<Texts>,
    /// The user who submitted the job may not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_person: Option<bool>,
    /// An answer needs a login. With `false`, notifications have a link with which any reader can answer.
    /// Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<bool>,
}

/// The approval of a task. `None` if it needs none.
pub(crate) fn approval(task: &TaskFile, faults: &mut Faults) -> Option<Approval> {
    const ROLES: [Role; 4] = [Role::Contributor, Role::Submitter, Role::Operator, Role::Admin];
    const HINT: &str = "write contributor, submitter, operator or admin";
    let file = task.approve.as_deref()?;
    let mut by = Vec::new();
    for name in file.by.iter().flat_map(|names| &names.0) {
        if let Some(role) = Role::named(name).filter(|role| ROLES.contains(role)) {
            by.push(role);
        } else {
            let message = format!("{name:?} is not a role that can approve");
            faults.push_with(SpecCode::InvalidValue, "approve.by", message, HINT);
        }
    }
    let users: Vec<String> = file.users.iter().flat_map(|names| &names.0).cloned().collect();
    if file.users.is_some()
        && (users.is_empty() || users.iter().any(|name| name.is_empty() || name.contains([',', ' '])))
    {
        faults.push_with(
            SpecCode::InvalidValue,
            "approve.users",
            format!("invalid names {users:?}"),
            "write users: [ann, bob]",
        );
    }
    let needs_second_person = file.second_person == Some(true);
    let is_personal = needs_second_person || !users.is_empty();
    if is_personal && file.login == Some(false) {
        let message = "`users` and `second_person` need a login, because a link names no user".to_owned();
        faults.push_with(SpecCode::InvalidValue, "approve.login", message, "remove `login: false`");
    }
    match &file.by {
        None if is_personal => by.push(Role::Contributor),
        None => by.push(Role::Submitter),
        Some(names) if names.0.is_empty() => {
            faults.push_with(SpecCode::InvalidValue, "approve.by", "the list has no role".to_owned(), HINT);
        }
        Some(_) => {}
    }
    let message = file.message.as_deref().unwrap_or_default().trim().to_owned();
    if let Some(fault) = text_fault("message", &message) {
        faults.push(SpecCode::InvalidValue, "approve.message", fault);
    }
    if task.run.is_none() && (task.has_indices() || !task.outputs.is_empty()) {
        let message = "a task without `run` cannot have `array` or `outputs`".to_owned();
        faults.push_with(SpecCode::MissingField, "approve", message, "add `run`, or remove them");
    }
    Some(Approval { by, message, users, needs_second_person, needs_login: file.login.unwrap_or(true) })
}

#[cfg(test)]
mod tests {
    use crate::{Checked, Format, load};
    use muster_expr::template::Renderer;
    use muster_model::automation::notify::JobEventKind;
    use muster_model::ids::{JobId, TaskNo};

    fn checked(text: &str) -> Result<Checked, String> {
        let loaded = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]);
        loaded.map(|(_, checked)| checked).map_err(|errors| errors.first().message.clone())
    }

    #[test]
    fn notify_and_approve_do_not_reach_the_task() {
        let text =
            "notify: [{webhook: 'https://h.example/t', events: failed}]\ntasks: {a: {run: x, approve: {}}}";
        let spec = checked(text).expect("valid").spec;
        assert_eq!(spec.subscriptions.clone()[0].events, [JobEventKind::Failed].into());
        assert!(spec.commons[0].approval.is_some());
        assert!(Renderer::new().render(&spec, JobId(1), TaskNo(0), 0).expect("rendered").env.is_empty());
    }

    #[test]
    fn notify_urls_are_hidden_in_a_stored_file() {
        let shown = crate::definition::without_urls(
            r#"{"notify": [{"slack": "https://h.example/t0ken"}], "tasks": {"a": {"run": "x"}}}"#,
        );
        assert!(shown.contains("https://h.example") && !shown.contains("t0ken"), "{shown}");
        assert!(checked(&shown).is_err());
    }

    #[test]
    fn notify_and_approve_name_what_is_invalid() {
        for (notify, task, expected) in [
            ("{events: failed}", "run: x", "exactly one of"),
            ("{email: a@example.org, program: p}", "run: x", "exactly one of"),
            ("{email: a@example.org, events: [faild]}", "run: x", "unknown event \"faild\""),
            ("{email: a@example.org, events: failed, waiting_long: 1m}", "run: x", "not among"),
            ("{program: /bin/sh}", "run: x", "notify.programs"),
            ("", "approve: {by: [ann]}", "\"ann\" is not a role"),
            ("", "approve: {by: []}", "no role"),
            ("", "approve: {}, array: 1-3", "without `run`"),
        ] {
            let error =
                checked(&format!("notify: [{notify}]\ntasks: {{a: {{{task}}}}}")).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn approval_has_a_link_only_without_login() {
        use muster_model::access::grants::{Grant, Role};
        let has_link = |fields: &str| {
            let job = checked(&format!("tasks: {{a: {{approve: {{{fields}}}}}}}")).ok()?.spec;
            Some(job.commons[0].approval.as_ref()?.admits(&[Grant::everywhere(Role::Admin)], "default"))
        };
        let all = ["login: false", "", "users: ann", "second_person: true", "users: ann, login: false"];
        assert_eq!(all.map(has_link), [Some(true), Some(false), Some(false), Some(false), None]);
    }
}
