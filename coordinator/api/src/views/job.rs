//! The document of one job, with all or some of its tasks.

use super::attempts::{LaunchFailure, Listed, ended_doc, live_doc, omit_extra};
use super::convert::{counts, split_live};
use super::fit::{LIST_BYTES_MAX, fit_task};
use super::groups::{self, GroupAttempts};
use super::index::{command, selected};
use super::jobs::summary;
use super::saving;
use super::task_page::{Part, TaskPage, ends, parts, unread};
use super::timeline::timeline;
use super::transfer::{image, transfers};
use crate::jobs::archived::Found;
use crate::jobs::barrier::BarrierTexts;
use crate::jobs::silent_peer::{self, GroupSilences, LateWorkers};
use crate::jobs::unmet::why_skipped;
use crate::queues::kept_reservations::is_ready;
use crate::service::Service;
use muster_documents::{JobDoc, LISTED_MAX, NeedDoc, TaskDoc};
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::job::IndexState;
use muster_model::jobs::job_change::requests_text;
use muster_model::jobs::job_spec::NeedWhen;
use muster_node::error::ApiError;
use muster_proto::convert::TargetName;
use muster_scheduler::{KeptReservation, Reasons, advice};
use muster_state::{Job, Phase, State};
use std::collections::{BTreeMap, BTreeSet};

/// How often a job is read at most if its attempts end meanwhile.
const READS_MAX: u32 = 5;

/// The ended attempts of each task.
type Ended = BTreeMap<TaskNo, Listed>;

impl Service {
    /// The job with all its tasks.
    ///
    /// # Errors
    /// The job does not exist, or there is no leader.
    pub async fn get_job(&self, id: &str) -> Result<JobDoc, ApiError> {
        Ok(self.read_job(id, None).await?.0)
    }

    /// The job without its tasks and its timeline. Its size does not depend on that of the job.
    ///
    /// # Errors
    /// The job does not exist, or there is no leader.
    pub async fn get_job_summary(&self, id: &str) -> Result<JobDoc, ApiError> {
        let look =
            |found: &Found| self.forward.read(|state| Ok::<_, ApiError>(head(state, found.job(state)?)));
        match look(&self.find(id).await?) {
            // The job left memory between two steps, and is now archived.
            Err(ApiError::Forgotten(_)) => look(&self.find(id).await?),
            outcome => outcome,
        }
    }

    /// `muster show`: the job with some of its tasks, or with the task that `id` names. Also returns
    /// the position of the next task, if the page has a beginning and is not the last one.
    ///
    /// # Errors
    /// The job or task does not exist, or there is no leader.
    pub async fn get_job_page(&self, id: &str, page: &TaskPage) -> Result<(JobDoc, Option<u32>), ApiError> {
        self.read_job(id, Some(page)).await
    }

    async fn read_job(&self, id: &str, page: Option<&TaskPage>) -> Result<(JobDoc, Option<u32>), ApiError> {
        // Callers that show one attempt choose it from those of its index.
        let name = TargetName::with_attempt(id)?;
        match self.job_doc(&self.find_named(name.clone()).await?, page).await {
            // The job left memory between two steps, and is now archived.
            Err(ApiError::Forgotten(_)) => self.job_doc(&self.find_named(name).await?, page).await,
            outcome => outcome,
        }
    }

    /// The position of the task after the one with this name.
    ///
    /// # Errors
    /// The job or task does not exist, or there is no leader.
    pub async fn position_after(&self, id: JobId, name: &str) -> Result<u32, ApiError> {
        let found = self.find(&id.to_string()).await?;
        self.forward.read(|state| {
            let job = found.job(state)?;
            let none = || ApiError::NoTask { job: id.0, task: name.to_owned(), known: Vec::new() };
            job.spec.find(name).map(|no| no.0 + 1).ok_or_else(none)
        })
    }

    async fn job_doc(
        &self,
        found: &Found,
        page: Option<&TaskPage>,
    ) -> Result<(JobDoc, Option<u32>), ApiError> {
        let is_brief = page.is_some_and(|page| page.brief);
        let waits = !is_brief && self.forward.read(|state| state.job(found.target.job).is_some_and(is_ready));
        let kept = if waits { self.kept_reservations().await } else { Vec::new() };
        let mut reads = 0;
        loop {
            reads += 1;
            if let Some(mut read) = self.read_job_doc(found, page, &kept, reads == READS_MAX).await? {
                self.note_left_saves(found, &mut read.0).await;
                self.describe_images(&mut read.0).await;
                self.add_progress_of_tasks(&mut read.0).await;
                return Ok(read);
            }
        }
    }

    /// `None` if an attempt ended between the two reads, which then would be in neither, unless this `is_last`.
    async fn read_job_doc(
        &self,
        found: &Found,
        page: Option<&TaskPage>,
        kept: &[KeptReservation],
        is_last: bool,
    ) -> Result<Option<(JobDoc, Option<u32>)>, ApiError> {
        let target = &found.target;
        let id = target.job;
        let wanted = target.task.zip(target.index).map(|(task, index)| IndexRef::new(id, task, index));
        let is_brief = page.is_some_and(|page| page.brief);
        // 1. Choose the tasks.
        let choose = |state: &State| {
            let job = found.job(state)?;
            let order = match page {
                Some(page) => page.order(job, target.task),
                None => TaskPage::default().order(job, None),
            };
            let limit = page.map_or(order.len(), TaskPage::limit).min(order.len());
            let parts = if is_brief { Vec::new() } else { parts(job, &order[..limit], wanted) };
            let before = ends(job, &order[..limit], wanted);
            let groups = if is_brief { Vec::new() } else { groups::listed(&job.spec, &order[..limit]) };
            Ok::<_, ApiError>((order, limit, parts, before, groups))
        };
        let (order, limit, parts, before, groups) = self.forward.read_stored(choose).await??;
        // 2. Read their ended attempts from disk.
        let mut ended = self.ended(id, parts, wanted).await?;
        let history = Box::pin(self.group_history(id, &groups)).await?;
        let silences = Box::pin(self.past_silences(&history)).await?;
        let late = if groups.is_empty() { LateWorkers::new() } else { Box::pin(self.late_workers(id)).await };
        // 3. Fill the document.
        let outage = self.store.outages().current().map(|outage| outage.to_string());
        self.forward.read_now(|state, now| {
            let job = found.job(state)?;
            if !is_brief && !is_last && ends(job, &order[..limit], wanted) != before {
                return Ok(None);
            }
            let groups: Vec<GroupAttempts<'_>> = groups
                .iter()
                .map(|group| GroupAttempts::new(state, job, group, &history, &silences, now))
                .collect();
            let mut reasons = Reasons::new(state, now).with_reservations(kept);
            let silent = GroupSilences::default();
            let mut barriers = BarrierTexts::default();
            // They have no size limit that a message of gRPC could rely on.
            let has_settings = page.is_none_or(|page| !page.fits_message && !page.brief);
            let params = job.spec.params.iter().filter(|_| has_settings);
            let (mut tasks, mut bytes) = (Vec::with_capacity(limit), 0);
            for no in &order[..limit] {
                let mut doc = if is_brief {
                    brief_doc(state, job, *no)
                } else {
                    let listed = ended.remove(no).unwrap_or_default();
                    let effective_time = if job.spec.group_of(*no).is_some() {
                        let only = (job.task(*no).indices.len() == 1).then_some(IndexRef::new(id, *no, 0));
                        let at = wanted.or(only).filter(|_| target.task == Some(*no));
                        at.and_then(|at| groups.iter().find_map(|group| group.of_index(at)))
                    } else {
                        super::effective::of_task(state, job, *no, (&listed, wanted), now)
                    };
                    TaskDoc {
                        effective_time,
                        ..task_doc(state, job, *no, &mut reasons, (&listed, wanted), outage.as_deref())
                    }
                };
                for group in &groups {
                    group.add_losses(*no, &mut doc);
                    group.explain_ends(*no, &mut doc);
                }
                if !is_brief && let Some(wait) = barriers.of_task(state, job, *no) {
                    // Clients show the blocker only for a task without a reason.
                    doc.reason = doc.reason.take().map(|reason| format!("{reason}; {wait}"));
                    doc.blocker = Some(wait);
                }
                doc.notes.extend(groups.iter().find_map(|group| group.early_exit_note(*no)));
                let index = wanted.filter(|at| at.task == *no).map(|at| at.index);
                if !is_brief
                    && let Some(why) = silent_peer::reason(state, job, *no, index, &late, now, &silent)
                {
                    // Clients show the blocker only for a task without a reason.
                    doc.reason = doc.reason.take().map(|reason| format!("{reason}; {why}"));
                    doc.blocker = Some(why);
                }
                if has_settings && target.task == Some(*no) {
                    let names = job.spec.env.keys().chain(job.common(*no).env.keys());
                    let own: BTreeSet<&String> = names.collect();
                    doc.variables = own.into_iter().cloned().collect();
                }
                if page.is_some_and(|page| page.fits_message) {
                    bytes += fit_task(&mut doc);
                    if bytes > LIST_BYTES_MAX && !tasks.is_empty() {
                        break;
                    }
                }
                tasks.push(doc);
            }
            let next =
                order.get(tasks.len()).map(|no| no.0).filter(|_| page.is_some_and(|p| p.from.is_some()));
            let mut doc = JobDoc {
                timeline: if is_brief { Vec::new() } else { timeline(state, job, &order, &tasks) },
                tasks_omitted: (order.len() - tasks.len()) as u64,
                tasks,
                params: params.map(|(name, value)| (name.clone(), value.plain())).collect(),
                groups: groups.iter().map(GroupAttempts::document).collect(),
                ..head(state, job)
            };
            for flaw in doc.tasks.iter().flat_map(|task| super::partial_outputs::flaws(&job.spec, task)) {
                let mut known = doc.flaws.iter();
                if !known.any(|it| it.task == flaw.task && it.kind == flaw.kind && it.subject == flaw.subject)
                {
                    doc.flaws.push(flaw);
                }
            }
            Ok(Some((doc, next)))
        })
    }

    /// Reads parts of the history of a job.
    async fn ended(&self, id: JobId, parts: Vec<Part>, wanted: Option<IndexRef>) -> Result<Ended, ApiError> {
        let history = self.history.clone();
        let ended = tokio::task::spawn_blocking(move || {
            let mut by_task = Ended::new();
            for (task, index) in parts {
                history.visit(id, task, index, &mut |ended| {
                    by_task.entry(ended.at.task).or_default().add(ended, wanted);
                    true
                })?;
            }
            Ok::<_, std::io::Error>(by_task)
        });
        Ok(ended.await??)
    }
}

/// The document of a job without its tasks and its timeline.
fn head(state: &State, job: &Job) -> JobDoc {
    let head = summary(state, job);
    JobDoc {
        id: head.id,
        name: head.name,
        state: head.state,
        shown_state: head.shown_state,
        queue: head.queue,
        user: head.user,
        submitted: head.submitted,
        started: head.started,
        ended: head.ended,
        priority: head.priority,
        labels: head.labels,
        counts: head.tasks,
        timeline: Vec::new(),
        tasks_omitted: job.tasks().len() as u64,
        tasks: Vec::new(),
        exit_code: job.exit_code(),
        warnings: super::flaws::ignored(state, &job.spec),
        flaws: super::flaws::of_job(job),
        // The workdir of a job with a directory has only the environment of its submitter.
        has_workdir: job.spec.workdir.is_some() && job.spec.directory.is_none(),
        directory: job.spec.directory.clone(),
        slurm: head.slurm,
        strict: job.spec.is_strict(),
        ignore: job.spec.ignore.clone(),
        params: BTreeMap::new(),
        groups: Vec::new(),
        summary: None,
    }
}

/// Indices of an array that failed, as the user wrote them.
fn failed_indices(job: &Job, no: TaskNo) -> Vec<u32> {
    let Some(array) = job.spec.task(no).and_then(|task| task.array()) else { return Vec::new() };
    if job.task(no).indices.count(IndexState::Failed) == 0 {
        return Vec::new();
    }
    let runs = job.task(no).indices.ranges(IndexState::Failed).into_iter();
    runs.flat_map(|(first, last)| first..=last).filter_map(|i| array.index(i)).take(LISTED_MAX).collect()
}

fn kind_without_attempt(job: &Job, no: TaskNo) -> Option<CauseKind> {
    let kind = job.task(no).indices.memory(0)?.cause.as_ref()?.kind();
    let is_of_task = matches!(
        kind,
        CauseKind::ArrayFrom
            | CauseKind::InputMissing
            | CauseKind::Condition
            | CauseKind::NotDeployed
            | CauseKind::Rejected
    );
    (is_of_task && job.task_counts(no).failed > 0).then_some(kind)
}

/// The name, state, counts and needs of a task.
fn brief_doc(state: &State, job: &Job, no: TaskNo) -> TaskDoc {
    let spec = &job.spec;
    let task = &spec.tasks[no.0 as usize];
    let needs = task.needs.iter().map(|need| NeedDoc {
        task: spec.task(need.task).map_or(String::new(), |t| t.name.to_string()),
        when: match need.when {
            NeedWhen::Unsaid | NeedWhen::Succeeded => "succeeded",
            NeedWhen::Failed => "failed",
            NeedWhen::Finished => "finished",
            NeedWhen::Skipped => "skipped",
        }
        .to_owned(),
    });
    TaskDoc {
        name: task.name.to_string(),
        state: job.task_state(no).into(),
        needs: needs.collect(),
        failed_upstream: job.failed_upstream(no).map(str::to_owned),
        rule: spec.common(task).rule.name().to_owned(),
        array: task.array().is_some(),
        counts: split_live(counts(&job.task_counts(no)), state.live_of_task(job.id, no)),
        ..TaskDoc::default()
    }
}

fn task_doc<'a>(
    state: &'a State,
    job: &'a Job,
    no: TaskNo,
    reasons: &mut Reasons<'a>,
    (listed, wanted): (&Listed, Option<IndexRef>),
    outage: Option<&str>,
) -> TaskDoc {
    let spec = &job.spec;
    let mut doc = TaskDoc {
        cause_kind: kind_without_attempt(job, no),
        search: super::search::summary(job, no),
        reason: job.task(no).reason.as_deref().map(str::to_owned),
        blocker: transfers(state, job, no, outage)
            .or_else(|| reasons.of_task(job, no))
            .or_else(|| why_skipped(job, no)),
        run: command(&spec.tasks[no.0 as usize].run),
        resume: job.common(no).resume_command().map(command),
        image: image(job, no).map(str::to_owned),
        packages: job.common(no).process.packages.as_deref().map(str::to_owned),
        requests: requests_text(job.common(no)),
        failed: failed_indices(job, no),
        selected: wanted.filter(|at| at.task == no).and_then(|at| selected(job, at)),
        notes: advice(state, job, no, state.tick()),
        ..brief_doc(state, job, no)
    };
    super::reuse::mark(&mut doc, job, no, wanted.filter(|at| at.task == no).map(|at| at.index));
    doc.notes.extend(crate::jobs::ignored::notes(state, spec, &spec.tasks[no.0 as usize]));
    if job.task(no).phase == Phase::Gated {
        let id = format!("{}.{}", job.id, doc.name);
        doc.notes.extend(job.common(no).approval.as_deref().map(|approval| approval.advice(&id)));
    }
    doc.notes.extend(state.verdict_notes(job, no, wanted.map(|at| at.index), reasons.now()));
    doc.notes.extend(reasons.deadlock_note(job, no));
    doc.notes.extend(state.reboot_note(job, no, wanted.map(|at| at.index)));
    doc.notes.extend(super::flaws::inputs_note(job, no));
    doc.notes.extend(job.absent_notes(no));
    doc.notes.extend(super::search::overtaken_note(job, no));
    doc.notes.extend(crate::automation::mlflow::notes::of_task(state, job.id, no));
    doc.notes.extend(crate::training::copies::notes(state, job, no));
    doc.notes.extend(super::task_paths::note(state, job, no, listed.iter()));
    doc.notes.extend(saving::notes(state, job, no, listed.iter()));
    // An attempt that has just ended may be in the history and in the state.
    let live: BTreeSet<Token> = state.live_of_task(job.id, no).map(|attempt| attempt.token).collect();
    let over = listed.iter().filter(|ended| !live.contains(&ended.token));
    doc.attempts.extend(over.map(|ended| {
        let failure = LaunchFailure::of(job, no, ended.at.index);
        ended_doc(state, spec, &job.notes, ended, failure.as_ref())
    }));
    doc.attempts_omitted = listed.omitted + unread(job, no, doc.attempts.len() as u64 + listed.omitted);
    doc.attempts.extend(state.live_of_task(job.id, no).map(|attempt| live_doc(state, spec, attempt)));
    doc.attempts.sort_by_key(|attempt| (attempt.index, attempt.number));
    omit_extra(&mut doc, LISTED_MAX);
    let doubtful = crate::training::doubtful::notes(state, job, no, wanted, &doc);
    doc.notes.extend(doubtful);
    doc
}
