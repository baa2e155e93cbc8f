//! The namespace of a job, an event and a cost. It is that of the queue, but what has ended stays in its namespace
//! when the queue leaves. Services and secrets keep a queue from leaving. Out of scope: who sees a namespace.

use crate::{Job, State};
use muster_model::automation::definition::DefinitionFault;
use muster_model::automation::notify::{JobEvent, Message};
use muster_model::cost::accounting::{Account, Owner};
use muster_model::ids::JobId;
use muster_model::reply::Rejection;

/// Maximum number of jobs that the refusal of a move names.
const NAMED_JOBS_MAX: usize = 20;

impl State {
    /// The namespace of a job, also of one that has left memory.
    #[must_use]
    pub fn namespace_of_job<'a>(&'a self, job: &'a Job) -> &'a str {
        job.kept_by.as_deref().unwrap_or_else(|| self.access.namespace_of(&job.spec.queue))
    }

    /// The namespace of the job with this ID. `None` if it is neither in memory nor archived.
    #[must_use]
    pub fn namespace_of_id(&self, id: JobId) -> Option<&str> {
        let archived = || self.archived.get(&id).map(|job| (&job.kept_by, &job.queue));
        let (kept_by, queue) = self.job(id).map(|job| (&job.kept_by, &job.spec.queue)).or_else(archived)?;
        Some(kept_by.as_deref().unwrap_or_else(|| self.access.namespace_of(queue)))
    }

    /// The namespace of an event. `None` for one from before cluster version 7 whose job has been removed.
    #[must_use]
    pub fn namespace_of_event<'a>(&'a self, event: &'a JobEvent) -> Option<&'a str> {
        let recorded = event.namespace.as_deref();
        match event.job {
            Some(id) => self.namespace_of_id(id).or(recorded),
            None => recorded.or_else(|| Some(self.access.namespace_of(&event.queue))),
        }
    }

    /// The namespace of a delivery. An event without one has that of its queue, whose secret has to sign it.
    #[must_use]
    pub fn namespace_of_message<'a>(&'a self, message: &'a Message) -> &'a str {
        match message {
            Message::Event { event, .. } => {
                self.namespace_of_event(event).unwrap_or_else(|| self.access.namespace_of(&event.queue))
            }
            Message::Lineage(event) => &event.namespace,
        }
    }

    /// The namespace of booked cost. Empty for unused capacity.
    pub(crate) fn namespace_of_account<'a>(&'a self, account: &'a Account) -> &'a str {
        account.kept_by.as_deref().unwrap_or_else(|| self.namespace_of_owner(&Owner::of(&account.key)))
    }

    /// The namespace of cost that is not booked yet. Empty for unused capacity.
    pub(crate) fn namespace_of_owner(&self, owner: &Owner<'_>) -> &str {
        if owner.queue.is_empty() { "" } else { self.access.namespace_of(owner.queue) }
    }

    /// Checks that no service keeps a queue from moving.
    ///
    /// # Errors
    /// A service stays in its namespace, whose submitters would go on to control jobs of this queue.
    pub fn check_no_service(&self, queue: &str) -> Result<(), Rejection> {
        let Some(((id, _), _)) = self.services.templates.iter().find(|(_, job)| job.queue == queue) else {
            return Ok(());
        };
        Err(Rejection::Unchangeable {
            why: format!(
                "a revision of service {} in namespace {} uses queue {queue}",
                id.name, id.namespace
            ),
            hint: "delete the service with `muster service delete`, move the queue, and deploy it again"
                .to_owned(),
        })
    }

    /// Checks that no secret keeps a queue from moving to the namespace `to`.
    ///
    /// # Errors
    /// The admins of `to` could enter an unfinished job, and read the secrets of another namespace.
    pub fn check_no_secrets(&self, queue: &str, to: &str) -> Result<(), Rejection> {
        let has_secrets = |job: &&Job| {
            job.spec.commons.iter().any(|task| self.secrets_of(queue, task).any(|id| id.namespace != to))
        };
        let unfinished = self.jobs().filter(|job| job.ended.is_none() && job.spec.queue == queue);
        let ids: Vec<String> = unfinished.filter(has_secrets).map(|job| job.id.to_string()).collect();
        if ids.is_empty() {
            return Ok(());
        }
        let (named, others) = ids.split_at(ids.len().min(NAMED_JOBS_MAX));
        let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        Err(Rejection::Unchangeable {
            why: format!(
                "unfinished jobs of queue {queue} use secrets that namespace {to} must not get: {}{more}",
                named.join(", ")
            ),
            hint: "wait until they have ended, or cancel them with `muster cancel ID`; then move the queue"
                .to_owned(),
        })
    }

    /// Checks that the queue of a stored job is still in the namespace of that job.
    ///
    /// # Errors
    /// The queue has moved.
    pub fn check_stored_queue(&self, queue: &str, namespace: &str) -> Result<(), DefinitionFault> {
        let now = self.access.namespace_of(queue);
        if now == namespace {
            return Ok(());
        }
        let message = format!("queue {queue:?} has moved from namespace {namespace:?} to {now:?}");
        Err(DefinitionFault::invalid(
            message,
            "store the job again with `muster job put`, and delete this definition",
        ))
    }

    /// Leaves the ended jobs and the cost of a queue in its namespace, before it moves to another one.
    pub(crate) fn leave_past_behind(&mut self, queue: &str, to: &str) {
        let from = self.access.namespace_of(queue).to_owned();
        // A job to whose namespace the queue returns is an ordinary job of that queue again.
        let changes = |kept_by: Option<&str>| kept_by.is_none_or(|namespace| namespace == to);
        let change = |kept_by: &mut Option<String>| {
            *kept_by = if kept_by.is_none() { Some(from.clone()) } else { None };
        };
        let ended = self.jobs().filter(|job| job.ended.is_some() && job.spec.queue == queue);
        let ended: Vec<JobId> =
            ended.filter(|job| changes(job.kept_by.as_deref())).map(|job| job.id).collect();
        for id in ended {
            if let Some(job) = self.jobs.get_mut(id) {
                change(&mut job.facts_mut().kept_by);
            }
        }
        let archived =
            self.archived.iter().filter(|(_, job)| job.queue == queue && changes(job.kept_by.as_deref()));
        for id in archived.map(|(id, _)| *id).collect::<Vec<JobId>>() {
            if let Some(job) = self.archived.get_mut(&id) {
                change(&mut job.kept_by);
            }
        }
        self.ledger.close_accounts(queue, &from);
    }
}

impl Job {
    /// Checks that the job may run again in its queue.
    ///
    /// # Errors
    /// The queue has left the job's namespace, so a run would show its files and results to another team.
    pub fn check_has_queue(&self) -> Result<(), Rejection> {
        let Some(namespace) = &self.kept_by else { return Ok(()) };
        Err(Rejection::Unchangeable {
            why: format!(
                "job {} has ended in namespace {namespace}, which its queue {:?} has left since",
                self.id, self.spec.queue
            ),
            hint: "submit its job file again, to a queue that `muster queue list` shows".to_owned(),
        })
    }
}
