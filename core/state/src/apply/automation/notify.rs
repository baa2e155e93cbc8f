//! Events of jobs, and their deliveries. A delivery is queued by the command that causes its event, so it is
//! as durable as that command.

use crate::apply::{Answer, Apply};
use muster_documents::EndFacts;
use muster_model::access::grants::{Grant, Role};
use muster_model::automation::notify::{
    Delivery, FailedTry, JobEvent, JobEventKind as Kind, Message, NotifyChange, RETRY_FOR_MS, Receiver,
    SUBSCRIPTIONS_MAX, SUBSCRIPTIONS_OF_ONE_MAX, Subscribed, Subscriber, Subscription,
};
use muster_model::cluster_event::{ClusterEventKind, Happened};
use muster_model::cost::budget::{Scope, usd};
use muster_model::event::Event;
use muster_model::ids::IndexRef;
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::job::{JobState, TaskOutcome};
use muster_model::reply::{Rejection, Reply};
use muster_model::time::Tick;
use muster_model::training::group::GroupId;
use muster_model::values::duration::Millis;
use std::collections::BTreeMap;

/// Maximum length of the text of an event, in characters.
const TEXT_MAX: usize = 1_000;

impl Apply<'_> {
    pub(crate) fn change_notify(&mut self, change: &NotifyChange, user: &str) -> Answer {
        match change {
            NotifyChange::Subscribe { of, name, new: Some(new) } => {
                return self.subscribe(of, name, new, user);
            }
            NotifyChange::Subscribe { of, name, new: None } => self.unsubscribe(of, name)?,
            NotifyChange::Tried { delivered, failed } => self.tried(delivered, failed.as_ref()),
            NotifyChange::Retry { deliveries } => {
                let notify = &mut self.state.notify;
                if notify.head.is_paused {
                    notify.head.edit().is_paused = false;
                }
                let mut indices = 0;
                for number in deliveries {
                    let Some(old) = notify.failed.remove(number) else { continue };
                    notify.enqueue(Delivery { queued: self.stamp, tries: 0, error: String::new(), ..old });
                    indices += 1;
                }
                return Ok(Reply::Changed { indices });
            }
            NotifyChange::Look => {
                self.look_at_waits();
                self.look_at_levels();
            }
            NotifyChange::SetLineage(sinks) => self.state.notify.head.edit().lineage = *sinks,
            NotifyChange::SetMlflow(server) => self.set_mlflow(server),
            NotifyChange::RunsSent(all) => all.iter().for_each(|sent| self.on_run_sent(sent)),
            NotifyChange::SetLevel { of, objectives } => return self.set_level(of, objectives),
            NotifyChange::Answer { job, task, asked, approves, comment } => {
                return self.answer_gate((*job, *task), *asked, *approves, (user, comment));
            }
        }
        Ok(Reply::Done)
    }

    fn subscribe(&mut self, of: &Subscriber, name: &str, new: &Subscription, user: &str) -> Answer {
        let (notify, key) = (&mut self.state.notify, (of.clone(), name.to_owned()));
        let why = if notify.of(of.clone()).count() >= SUBSCRIPTIONS_OF_ONE_MAX {
            Some(format!("{of} has {SUBSCRIPTIONS_OF_ONE_MAX} subscriptions, which is the maximum"))
        } else {
            (notify.subscriptions.len() >= SUBSCRIPTIONS_MAX)
                .then(|| format!("the cluster has {SUBSCRIPTIONS_MAX} subscriptions, which is the maximum"))
        };
        if let Some(why) = why.filter(|_| !notify.subscriptions.contains_key(&key)) {
            return Err(Rejection::Unchangeable {
                why,
                hint: "`muster notify delete` deletes one".to_owned(),
            });
        }
        let subscribed = Subscribed { subscription: new.clone(), by: user.to_owned(), since: self.stamp };
        notify.subscriptions.insert(key, subscribed);
        if new.events.contains(&Kind::WaitingLong) {
            let waiting = self.state.jobs.values().filter(|job| job.started.is_none() && job.open > 0);
            for id in waiting.map(|job| job.id).collect::<Vec<JobId>>() {
                let from =
                    self.state.notify.due.get(&id).map_or(self.stamp.tick, |due| self.stamp.tick.min(*due));
                self.plan_wait(id, from);
            }
        }
        Ok(Reply::Done)
    }

    fn unsubscribe(&mut self, of: &Subscriber, name: &str) -> Result<(), Rejection> {
        let removed = self.state.notify.subscriptions.remove(&(of.clone(), name.to_owned()));
        removed.map(drop).ok_or_else(|| Rejection::no_subscription(of, name))
    }

    fn tried(&mut self, delivered: &[u64], failed: Option<&FailedTry>) {
        let notify = &mut self.state.notify;
        for number in delivered {
            if notify.dequeue(*number).is_some() {
                notify.head.edit().delivered += 1;
            }
        }
        let Some(failed) = failed else { return };
        let Some(receiver) = notify.count_try(failed.delivery, &failed.error) else { return };
        let now = self.stamp.tick;
        let is_over = |number: &u64| {
            (failed.is_final && *number == failed.delivery)
                || notify.waiting().get(number).is_some_and(|old| now.since(old.queued.tick) > RETRY_FOR_MS)
        };
        let lane = notify.lanes().get(&receiver).into_iter().flatten().copied();
        for number in lane.take_while(is_over).collect::<Vec<u64>>() {
            notify.give_up(number, &failed.error);
        }
    }

    /// Turns what the command has caused into events of jobs. Only whole jobs and evictions have events, so
    /// other tasks cost nothing.
    pub(crate) fn announce_events(&mut self) {
        for id in std::mem::take(&mut self.started_jobs) {
            self.state.notify.due.remove(&id);
            self.announce(id, Kind::Started, None, "started");
            self.measure_run(id);
        }
        let events = std::mem::take(&mut self.events);
        let mut evicted: BTreeMap<(JobId, TaskNo), (u64, &Cause)> = BTreeMap::new();
        for event in &events {
            match event {
                Event::JobSubmitted { job } if !self.is_replica(*job) => {
                    self.announce(*job, Kind::Submitted, None, "was submitted");
                    self.plan_wait(*job, Tick(0));
                    self.ask_first_gates(*job);
                    self.watch_run(*job);
                }
                Event::AttemptEnded { at, cause, .. } if cause.end_state() == "evicted" => {
                    evicted.entry((at.job, at.task)).or_insert((0, cause)).0 += 1;
                }
                Event::TaskFinished { job, task } => self.forget_gate(*job, *task),
                Event::JobFinished { job } => {
                    self.announce_end(*job);
                    self.measure_run(*job);
                }
                Event::BudgetPassed { scope, percent, spent, budget } => {
                    let amounts = format!("{} of {} USD", usd(*spent), usd(budget.micro_usd));
                    let text = format!("has reached {percent} % of its budget: {amounts}");
                    match scope {
                        Scope::Job(job) => drop(self.announce(*job, Kind::Budget, None, &text)),
                        Scope::Queue(queue) => self.announce_of_queue(queue, Kind::Budget, &text),
                        Scope::Namespace(name) => self.announce_budget_of(name, &text),
                    }
                }
                _ => {}
            }
        }
        for ((job, task), (count, cause)) in evicted {
            let attempts = if count == 1 { String::new() } else { format!(" ({count} attempts)") };
            let text = format!("was interrupted{attempts}: {}", EndFacts::default().text(cause));
            self.announce(job, Kind::Evicted, Some(task), &text);
        }
        self.trace_lineage(&events);
        self.track_runs(&events);
        self.events = events;
    }

    fn announce_end(&mut self, id: JobId) {
        self.state.notify.due.remove(&id);
        let Some(job) = self.state.jobs.get(&id) else { return };
        let (kind, text) = match job.state() {
            JobState::Succeeded => (Kind::Succeeded, job.success_text()),
            JobState::Cancelled => (Kind::Cancelled, "was cancelled".to_owned()),
            JobState::Failed => {
                let failed = |(_, run): &(_, &crate::TaskRun)| run.outcome() == Some(TaskOutcome::Failed);
                let mut tasks = job.spec.tasks.iter().zip(job.tasks()).filter(failed);
                let place = match (tasks.next(), tasks.count()) {
                    (Some((task, _)), 0) => format!(" in task {}", task.name),
                    (_, more) => format!(" in {} tasks", more + 1),
                };
                let cause = job.first_failure.as_ref().map(|cause| EndFacts::default().text(cause));
                (Kind::Failed, format!("failed{place}: {}", cause.unwrap_or_default()))
            }
            JobState::Pending | JobState::Running | JobState::Held => return,
        };
        self.announce(id, kind, None, &text);
    }

    /// Announces that a task gets no checkpoint, where its failures are sent.
    pub(crate) fn announce_unsaved(&mut self, id: JobId, task: TaskNo, text: &str) {
        self.announce_with(id, Kind::Unsaved, task, text, &[Kind::Failed]);
    }

    /// Announces an event that no subscription can name to the subscribers of any kind in `with`.
    pub(crate) fn announce_with(&mut self, id: JobId, kind: Kind, task: TaskNo, text: &str, with: &[Kind]) {
        let Some(event) = self.event_of(id, kind, Some(task), text) else { return };
        let all = self.subscriptions_of(id).into_iter().map(|(subscription, _)| subscription);
        let wanted = all.filter(|one| with.iter().any(|named| one.events.contains(named)));
        let wanted = wanted.map(|one| Subscription { events: [kind].into(), ..one }).collect();
        self.record(event, wanted);
    }

    /// Announces a verdict about the progress of an index, also to subscriptions without `events`.
    pub(crate) fn announce_progress(&mut self, at: IndexRef, kind: Kind, text: &str) {
        let array = self.state.jobs.get(&at.job).and_then(|job| job.spec.task(at.task)?.array());
        let index = array.and_then(|array| array.index(at.index));
        let text = index.map_or_else(|| text.to_owned(), |index| format!("{text} (index {index})"));
        self.announce_to_all(at.job, kind, Some(at.task), &text);
    }

    /// Tells the owner of a job if the leader has found it in a deadlock, in which it makes no progress.
    pub(crate) fn announce_deadlock(&mut self, found: &Happened) {
        if found.kind == ClusterEventKind::JobDeadlocked
            && let Ok(id) = found.subject.parse()
        {
            self.announce_to_all(
                JobId(id),
                Kind::Stalled,
                None,
                &format!("is in a deadlock: {}", found.detail),
            );
            // The leader counts the wait before a restart from this command.
            let count = self.state.job(JobId(id)).map_or(0, |job| job.spec.groups.len() as u32);
            self.changes.groups.extend((0..count).map(|number| GroupId { job: JobId(id), number }));
        }
    }

    fn announce_to_all(&mut self, id: JobId, kind: Kind, task: Option<TaskNo>, text: &str) {
        let Some(event) = self.event_of(id, kind, task, text) else { return };
        let all = self.subscriptions_of(id).into_iter().map(|(subscription, _)| subscription);
        let wanted = all.filter(|one| super::missed::wants(one, kind));
        self.record(event, wanted.map(|one| Subscription { events: [kind].into(), ..one }).collect());
    }

    /// Records an event of a job or its task, and queues its deliveries. `text` follows the name of either.
    /// Returns the number of the event.
    pub(crate) fn announce(&mut self, id: JobId, kind: Kind, task: Option<TaskNo>, text: &str) -> u64 {
        let Some(event) = self.event_of(id, kind, task, text) else { return 0 };
        let subscriptions = self.subscriptions_of(id).into_iter().map(|(subscription, _)| subscription);
        self.record(event, subscriptions.collect())
    }

    fn event_of(&self, id: JobId, kind: Kind, task: Option<TaskNo>, text: &str) -> Option<JobEvent> {
        // No user has submitted a replica, and replicas come and go with the load. Only a reboot needs its owner.
        let job =
            self.state.jobs.get(&id).filter(|job| job.spec.replica.is_none() || kind == Kind::RepairWaits)?;
        let task = task.and_then(|no| Some((no, job.spec.task(no)?.name.to_string())));
        let of_task = task.as_ref().map_or_else(String::new, |(_, name)| format!("task {name} of "));
        Some(JobEvent {
            number: 0,
            at: self.stamp,
            kind,
            queue: job.spec.queue.clone(),
            job: Some(id),
            name: job.spec.name.clone(),
            user: job.user.clone(),
            task,
            exit_code: job.ended.and_then(|_| job.exit_code()),
            text: format!("{of_task}job {id} ({}) {text}", job.spec.name),
            namespace: None,
        })
    }

    pub(crate) fn announce_of_queue(&mut self, queue: &str, kind: Kind, text: &str) {
        let subscriptions = self.subscribed(queue, None).into_iter().map(|(subscription, _)| subscription);
        self.record(self.event_in(queue, kind, format!("queue {queue} {text}")), subscriptions.collect());
    }

    /// Tells the receivers of all queues of a namespace about its budget.
    fn announce_budget_of(&mut self, namespace: &str, text: &str) {
        let is_inside = |of: &Subscriber| matches!(of, Subscriber::Queue(queue) if self.state.access.namespace_of(queue) == namespace);
        let inside = self.state.notify.subscriptions.iter().filter(|((of, _), _)| is_inside(of));
        let inside = inside.map(|(_, one)| one.subscription.clone()).collect();
        self.announce_in(namespace, Kind::Budget, &format!("namespace {namespace} {text}"), inside);
    }

    /// Records an event of a namespace. The queue of an event decides who sees it, so it gets the first one.
    pub(crate) fn announce_in(&mut self, namespace: &str, kind: Kind, text: &str, to: Vec<Subscription>) {
        let access = &self.state.access;
        let queues = access.namespaces().keys().map(String::as_str);
        let first = queues.chain(["default", ""]).find(|queue| access.namespace_of(queue) == namespace);
        if let Some(queue) = first {
            self.record(self.event_in(queue, kind, text.to_owned()), to);
        }
    }

    pub(crate) fn event_in(&self, queue: &str, kind: Kind, text: String) -> JobEvent {
        JobEvent {
            number: 0,
            at: self.stamp,
            kind,
            queue: queue.to_owned(),
            job: None,
            name: String::new(),
            user: String::new(),
            task: None,
            exit_code: None,
            text,
            namespace: None,
        }
    }

    /// Numbers the event, and queues it once for each receiver that wants it, and whose author may still
    /// see it.
    pub(crate) fn record(&mut self, mut event: JobEvent, subscriptions: Vec<Subscription>) -> u64 {
        self.state.notify.head.edit().last_event += 1;
        let number = self.state.notify.head.last_event;
        event.number = number;
        event.text =
            event.text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(TEXT_MAX).collect();
        let gate = event.job.zip(event.task.as_ref()).filter(|_| event.kind == Kind::Approval);
        let approval =
            gate.and_then(|(id, (no, _))| self.state.jobs.get(&id)?.common(*no).approval.as_deref());
        let mut namespace = self.state.access.namespace_of(&event.queue);
        if self.state.rules().ended_jobs_keep_their_namespace() {
            namespace = event.job.and_then(|id| self.state.namespace_of_id(id)).unwrap_or(namespace);
            event.namespace = Some(namespace.to_owned());
        }
        let mut receivers: BTreeMap<Receiver, bool> = BTreeMap::new();
        for wanted in subscriptions.into_iter().filter(|wanted| wanted.events.contains(&event.kind)) {
            let left = wanted.author.map(|by| self.state.access.grants_left(&by, &wanted.grants, namespace));
            if left.as_ref().is_some_and(|left| !left.iter().any(|grant| grant.role == Role::Viewer)) {
                continue;
            }
            let grants = left.unwrap_or(wanted.grants);
            let has_link = approval.as_ref().is_some_and(|approval| approval.admits(&grants, namespace));
            *receivers.entry(wanted.receiver).or_default() |= has_link;
        }
        for (receiver, has_link) in receivers {
            self.send(receiver, Message::Event { event: Box::new(event.clone()), has_link });
        }
        self.changes.job_events.push(event);
        number
    }

    pub(crate) fn send(&mut self, receiver: Receiver, message: Message) {
        let delivery = Delivery { receiver, message, queued: self.stamp, tries: 0, error: String::new() };
        self.state.notify.enqueue(delivery);
    }

    /// The subscriptions that select a job, each with the tick from which it exists.
    fn subscriptions_of(&self, id: JobId) -> Vec<(Subscription, Tick)> {
        let Some(job) = self.state.jobs.get(&id) else { return Vec::new() };
        // The receivers of its queue are now those of another team.
        let mut found = if job.kept_by.is_some() {
            Vec::new()
        } else {
            self.subscribed(&job.spec.queue, Some(&job.user))
        };
        for mut own in job.spec.subscriptions.clone() {
            if own.author.is_none() {
                // Whatever submitted the job had this role.
                own.grants.push(Grant::everywhere(Role::Submitter));
            }
            found.push((own, Tick(0)));
        }
        found
    }

    /// The subscriptions of a queue, of those above it, and of a user, if their authors could see the queue.
    pub(crate) fn subscribed(&self, queue: &str, user: Option<&str>) -> Vec<(Subscription, Tick)> {
        let notify = &self.state.notify;
        if notify.subscriptions.is_empty() {
            return Vec::new();
        }
        let above = self.state.queues.specs().above(queue).skip(1).map(|(name, _)| name);
        let mut whose: Vec<Subscriber> = above.map(|name| Subscriber::Queue(name.to_owned())).collect();
        whose.push(Subscriber::Queue(queue.to_owned()));
        whose.extend(user.map(|user| Subscriber::User(user.to_owned())));
        let namespace = Some(self.state.access.namespace_of(queue));
        let sees =
            |one: &&Subscribed| one.subscription.grants.iter().any(|g| g.covers(Role::Viewer, namespace));
        let all = whose.into_iter().flat_map(|of| notify.of(of)).filter(sees);
        all.map(|one| (one.subscription.clone(), one.since.tick)).collect()
    }

    /// The subscriptions that want `waiting_long` of a job, each with the tick at which it is due.
    fn waits_of(&self, id: JobId) -> Vec<(Subscription, Tick)> {
        let submitted = self.state.jobs.get(&id).map_or(Tick(0), |job| job.submitted.tick);
        let all =
            self.subscriptions_of(id).into_iter().filter(|(one, _)| one.events.contains(&Kind::WaitingLong));
        all.map(|(one, since)| {
            let due = submitted.plus(one.waiting_long_ms).max(since);
            (one, due)
        })
        .collect()
    }

    /// Notes the first `waiting_long` of the job that is due at `from` or later.
    fn plan_wait(&mut self, id: JobId, from: Tick) {
        match self.waits_of(id).into_iter().map(|(_, due)| due).filter(|due| *due >= from).min() {
            Some(due) => self.state.notify.due.insert(id, due),
            None => self.state.notify.due.remove(&id),
        };
    }

    fn look_at_waits(&mut self) {
        let now = self.stamp.tick;
        let due = self.state.notify.due.iter().filter(|(_, due)| **due <= now);
        for (id, from) in due.map(|(id, due)| (*id, *due)).collect::<Vec<(JobId, Tick)>>() {
            let waits = self.waits_of(id).into_iter().filter(|(_, due)| (from..=now).contains(due));
            let subscriptions: Vec<Subscription> = waits.map(|(one, _)| one).collect();
            let waited = self.state.jobs.get(&id).map_or(0, |job| now.since(job.submitted.tick));
            let text = format!("has not started after {}", Millis::from_secs(waited / 1_000));
            let event = self.event_of(id, Kind::WaitingLong, None, &text);
            if let Some(event) = event.filter(|_| !subscriptions.is_empty()) {
                self.record(event, subscriptions);
            }
            self.plan_wait(id, now.plus(1));
        }
    }
}
