//! Subscriptions of queues and users, their deliveries, and the checks of `notify:` at a submission.

use crate::access::rights;
use crate::access::visible::{check_queue, sees_queue};
use crate::service::{Service, changed};
use muster_calls::Need;
use muster_documents::{DeliveriesDoc, DeliveryDoc, SubscriptionDoc, SubscriptionsDoc, WebhookSecretDoc};
use muster_drivers::notify::secret_text;
use muster_job_file::{NotifyFile, SpecError};
use muster_model::access::grants::{Author, DEFAULT_NAMESPACE, FIRST_USER, Grant, Role};
use muster_model::access::owner::ObjectKind;
use muster_model::automation::notify::{Delivery, Message, NotifyChange, Subscriber, Subscription};
use muster_model::command::{Command, Request};
use muster_model::jobs::job_spec::JobSpec;
use muster_model::jobs::warning::SpecWarning;
use muster_model::reply::Rejection;
use muster_model::values::name::is_name;
use muster_model::values::rfc3339::rfc3339;
use muster_node::error::ApiError;
use muster_node::notify::signing_key;
use muster_security::access::{Forbidden, call};
use muster_state::State;

/// Maximum number of waiting deliveries in a list.
const LISTED_MAX: usize = 1_000;
/// Maximum length of the name of a user, in bytes.
const USER_MAX: usize = 256;
/// The error of a subscription without rights.
const LAPSED: &str =
    "the roles or the token of its author were revoked; set it again with `muster notify set`";

pub fn forbidden(needed: Need) -> ApiError {
    ApiError::Forbidden(Forbidden::current(needed))
}

/// The error for settings that have the form of a part of a job file.
pub(crate) fn invalid(error: &SpecError) -> ApiError {
    let hint = error.hint.as_ref().map_or_else(String::new, |hint| format!("; {hint}"));
    ApiError::BadRequest(format!("{}{hint}", error.message))
}

pub(crate) fn check_name(what: &str, name: &str) -> Result<(), ApiError> {
    let message = || format!("invalid {what} {name:?}: use 1 to 63 letters, digits, `-`, `_` and `.`");
    if is_name(name) { Ok(()) } else { Err(ApiError::BadRequest(message())) }
}

/// Checks that the caller is an operator of the queue's namespace.
pub(crate) fn check_operator(state: &State, queue: &str) -> Result<(), ApiError> {
    check_name("queue", queue)?;
    check_queue(state, queue)?;
    let is_operator = call::has(Role::Operator, Some(state.access().namespace_of(queue)));
    if is_operator { Ok(()) } else { Err(forbidden(Need::role(Role::Operator))) }
}

fn caller_grants() -> Vec<Grant> {
    call::current().map(|call| call.caller.grants.clone()).unwrap_or_default()
}

/// The caller, for what acts later in its name. `None` outside of a call.
pub(crate) fn caller_as_author(state: &State) -> Option<Author> {
    let call = call::current()?;
    let (caller, access) = (&call.caller, state.access());
    let account = if caller.is_shared { FIRST_USER } else { caller.user.as_str() };
    let mut author = access.author(account, caller.token.as_deref());
    if caller.token.is_none() && !caller.is_shared {
        // The member calls for the owner of a definition, whose role may come from a login.
        let stored = access.grants_of(account);
        let is_stored = |one: &&Grant| stored.iter().any(|g| g.covers(one.role, one.namespace.as_deref()));
        author.of_login = caller.grants.iter().filter(|one| !is_stored(one)).cloned().collect();
    }
    Some(author)
}

/// Whether the author of a subscription has no rights any more.
pub(crate) fn has_lapsed(state: &State, subscription: &Subscription) -> bool {
    let author = subscription.author.as_ref();
    author.is_some_and(|by| subscription.grants.is_empty() || state.access().grants_of_author(by).is_empty())
}

/// Whether the token of the call includes the roles with which a subscription still acts. The name of its user
/// is not enough: an admin of a namespace can create tokens there for every user.
fn is_within_token(state: &State, subscription: &Subscription) -> bool {
    let now = subscription.author.as_ref().map(|by| state.access().grants_of_author(by));
    subscription.grants.iter().all(|Grant { role, namespace }| {
        let is_left =
            now.as_ref().is_none_or(|now| now.iter().any(|it| it.covers(*role, namespace.as_deref())));
        call::has(if is_left { *role } else { Role::Viewer }, namespace.as_deref())
    })
}

/// Whose subscription a call means: that of the queue or the user that it names, or the caller's own one.
fn subscriber(
    state: &State,
    by: &Request,
    queue: Option<String>,
    user: Option<String>,
) -> Result<Subscriber, ApiError> {
    match (queue, user) {
        (Some(_), Some(_)) => Err(ApiError::BadRequest("name a queue or a user, not both".to_owned())),
        (Some(queue), None) => check_operator(state, &queue).map(|()| Subscriber::Queue(queue)),
        (None, Some(user)) if user.is_empty() || user.len() > USER_MAX || user.contains(char::is_control) => {
            Err(ApiError::BadRequest("the name of the user is empty, too long or not one line".to_owned()))
        }
        (None, Some(user)) if user != by.user && !call::has(Role::Admin, None) => {
            Err(forbidden(Need::role(Role::Admin).in_cluster()))
        }
        (None, user) => Ok(Subscriber::User(user.unwrap_or_else(|| by.user.clone()))),
    }
}

impl Service {
    pub(crate) async fn change_notify(
        &self,
        request: Request,
        change: NotifyChange,
    ) -> Result<u64, ApiError> {
        let command = Command::ChangeNotify { request: Some(request), change: Box::new(change) };
        Ok(changed(&self.forward.one(command).await?))
    }

    /// Checks that the members can serve the subscription, and makes the caller its author.
    pub(crate) fn admit_subscription(&self, subscription: &mut Subscription) -> Result<(), ApiError> {
        if let Some(why) = self.notify.refusal(&subscription.receiver) {
            return Err(ApiError::BadRequest(format!("cannot notify {}: {why}", subscription.receiver)));
        }
        subscription.grants = caller_grants();
        subscription.author = self.forward.read(caller_as_author);
        Ok(())
    }

    /// Checks the notifications of a new job.
    pub(crate) fn admit_notify(&self, spec: &mut JobSpec) -> Result<Option<SpecWarning>, ApiError> {
        match spec.subscriptions.iter_mut().try_for_each(|one| self.admit_subscription(one)) {
            // Slurm also runs a script whose mail cannot be sent.
            Err(error) if spec.is_batch() => {
                spec.subscriptions.clear();
                Ok(Some(SpecWarning {
                    field: "notify".to_owned(),
                    message: format!("--mail-type is ignored: {error}"),
                }))
            }
            other => other.map(|()| None),
        }
    }

    /// `muster notify set`, and without `new`, `muster notify delete`. Without a queue and a user, the
    /// subscription is the caller's own one.
    ///
    /// # Errors
    /// The subscription is invalid or does not exist, the caller lacks a role, or there is no leader.
    pub async fn subscribe(
        &self,
        request: Request,
        name: String,
        (queue, user): (Option<String>, Option<String>),
        new: Option<NotifyFile>,
    ) -> Result<(), ApiError> {
        check_name("name", &name)?;
        self.forward.catch_up().await?;
        let of = self.forward.read(|state| subscriber(state, &request, queue, user))?;
        let is_hidden = matches!(of, Subscriber::User(_))
            && self.forward.read(|state| {
                let old = state.notifications().subscriptions().get(&(of.clone(), name.clone()));
                old.is_some_and(|old| !is_within_token(state, &old.subscription))
            });
        if is_hidden && new.is_some() {
            return Err(rights::denied(
                format!("this token cannot set subscription {name:?} of {of}"),
                "choose another name",
            ));
        } else if is_hidden {
            return Err(Rejection::no_subscription(&of, &name).into());
        }
        let mut new = new.map(|file| file.resolve("")).transpose().map_err(|error| invalid(&error))?;
        if let Some(new) = &mut new {
            self.admit_subscription(new)?;
            if new.events.contains(&muster_model::automation::notify::JobEventKind::NeedsRepair)
                && !new.grants.iter().any(|grant| grant.covers(Role::Viewer, None))
            {
                let why = "the event `needs_repair` needs a role in the whole cluster".to_owned();
                return Err(rights::denied(why, "leave it out, or ask an operator to subscribe"));
            }
            call::changes(format!("subscription {name} of {of}, {}", new.receiver));
        }
        call::changes(format!("subscription {name} of {of}"));
        self.change_notify(request, NotifyChange::Subscribe { of, name, new }).await.map(drop)
    }

    /// `muster notify list`: those of the visible queues and of the caller. Admins also see those of others.
    ///
    /// # Errors
    /// There is no leader.
    pub async fn list_subscriptions(&self) -> Result<SubscriptionsDoc, ApiError> {
        self.forward.catch_up().await?;
        let own = call::current().map(|call| call.caller.user.clone()).unwrap_or_default();
        let subscriptions = self.forward.read(|state| {
            let notify = state.notifications();
            let docs = notify.subscriptions().iter().filter_map(|((of, name), row)| {
                let (queue, user) = match of {
                    Subscriber::Queue(queue) if sees_queue(state, queue) => (Some(queue.clone()), None),
                    Subscriber::User(user)
                        if (*user == own && is_within_token(state, &row.subscription))
                            || call::has(Role::Admin, None) =>
                    {
                        (None, Some(user.clone()))
                    }
                    _ => return None,
                };
                let lane = notify.lanes().get(&row.subscription.receiver);
                let oldest = lane.and_then(|lane| notify.waiting().get(lane.first()?));
                let lapsed = has_lapsed(state, &row.subscription).then(|| LAPSED.to_owned());
                let error = lapsed.or_else(|| oldest.map(|oldest| oldest.error.clone()));
                Some(SubscriptionDoc {
                    name: name.clone(),
                    queue,
                    user,
                    receiver: row.subscription.receiver.to_string(),
                    events: row.subscription.events.iter().map(|kind| kind.as_str().to_owned()).collect(),
                    waiting_long_ms: row.subscription.waiting_long_ms,
                    by: row.by.clone(),
                    waiting: lane.map_or(0, |lane| lane.len() as u64),
                    error: error.filter(|error| !error.is_empty()),
                })
            });
            docs.collect()
        });
        Ok(SubscriptionsDoc { subscriptions })
    }

    /// `muster notify deliveries`.
    ///
    /// # Errors
    /// There is no leader.
    pub async fn list_deliveries(&self) -> Result<DeliveriesDoc, ApiError> {
        self.forward.catch_up().await?;
        Ok(self.forward.read(|state| {
            let notify = state.notifications();
            if notify.head().is_paused {
                call::warn(
                    "a restore has paused all deliveries; `muster notify retry` continues them".to_owned(),
                );
            }
            let is_visible =
                |(_, delivery): &(&u64, &Delivery)| call::sees(state.namespace_of_message(&delivery.message));
            let failed = notify.failed().iter().filter(is_visible).map(|one| delivery_doc(one, "failed"));
            let waiting = notify.waiting().iter().filter(is_visible);
            let listed = waiting.clone().take(LISTED_MAX).map(|one| delivery_doc(one, "waiting"));
            DeliveriesDoc { deliveries: failed.chain(listed).collect(), waiting: waiting.count() as u64 }
        }))
    }

    /// `muster notify retry`: queues the failed deliveries of the caller's namespaces again, or only those
    /// with these IDs. Returns their number.
    ///
    /// # Errors
    /// An ID is not that of a failed delivery, or there is no leader.
    pub async fn retry_deliveries(&self, request: Request, ids: &[u64]) -> Result<u64, ApiError> {
        self.forward.catch_up().await?;
        let (earlier, deliveries) = self.forward.read(|state| {
            let failed = state.notifications().failed().iter();
            let allowed = failed.filter(|(_, delivery)| {
                let namespace = state.namespace_of_message(&delivery.message);
                let is_own =
                    matches!(&delivery.message, Message::Event { event, .. } if event.user == request.user);
                call::may(namespace) && (is_own || !rights::is_contributor(namespace))
            });
            let named = allowed.map(|(id, _)| *id).filter(|id| ids.is_empty() || ids.contains(id));
            (state.answer_to(&request).map(changed), named.collect::<Vec<u64>>())
        });
        if let Some(count) = earlier {
            return Ok(count);
        }
        if let Some(id) = ids.iter().find(|id| !deliveries.contains(id)) {
            let message = format!("no failed delivery {id}; `muster notify deliveries` lists them");
            return Err(ApiError::BadRequest(message));
        }
        call::changes(format!("{} deliveries", deliveries.len()));
        self.change_notify(request, NotifyChange::Retry { deliveries }).await
    }

    /// `muster notify secret`. An empty namespace is the default one.
    ///
    /// # Errors
    /// The caller is no submitter of the namespace.
    pub fn webhook_secret(&self, namespace: &str) -> Result<WebhookSecretDoc, ApiError> {
        let namespace = if namespace.is_empty() { DEFAULT_NAMESPACE } else { namespace };
        check_name("namespace", namespace)?;
        if !call::may(namespace) {
            return Err(forbidden(Need::role(Role::Submitter).in_namespace(namespace)));
        }
        self.forward.read(|state| rights::check_call(state, &ObjectKind::NotifySecret.of(namespace, "")))?;
        call::reads(format!("webhook secret, namespace {namespace}"));
        let secret = secret_text(&signing_key(&self.gate.secret(), namespace));
        Ok(WebhookSecretDoc { namespace: namespace.to_owned(), secret })
    }
}

fn delivery_doc((id, delivery): (&u64, &Delivery), state: &str) -> DeliveryDoc {
    let (event, job) = match &delivery.message {
        Message::Event { event, .. } => (event.kind.as_str(), event.job),
        Message::Lineage(event) => ("lineage", Some(event.job)),
    };
    DeliveryDoc {
        id: *id,
        state: state.to_owned(),
        receiver: delivery.receiver.to_string(),
        event: event.to_owned(),
        job: job.map(|job| job.0),
        queued: rfc3339(delivery.queued.wall.0),
        tries: delivery.tries,
        error: Some(delivery.error.clone()).filter(|error| !error.is_empty()),
    }
}
