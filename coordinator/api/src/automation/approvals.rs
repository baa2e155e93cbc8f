//! Approval gates: the tasks that wait, and the answers of users and of signed links.

use super::notify::forbidden;
use crate::access::rights::{denied, is_contributor};
use crate::access::visible::sees_job;
use crate::service::{Service, find, request};
use muster_calls::Need;
use muster_documents::{AnswerDoc, ApprovalDoc, ApprovalsDoc};
use muster_model::access::grants::Role;
use muster_model::automation::approval::{Approval, Gate, text_fault};
use muster_model::automation::notify::NotifyChange;
use muster_model::command::{Request, Target};
use muster_model::ids::{JobId, TaskNo};
use muster_model::reply::Rejection;
use muster_model::values::rfc3339::rfc3339;
use muster_node::error::ApiError;
use muster_node::holds::DOCUMENT_ROWS;
use muster_node::notify::Link;
use muster_proto::convert::TargetName;
use muster_security::access::call::{self, Call, Identity};
use muster_security::access::rule_of;
use muster_state::{Job, Phase, State};
use std::sync::Arc;

/// The call with which a link answers.
const LINK_CALL: &str = "POST /v1/approvals/{link}";

/// Checks that the caller may answer. A contributor has the rights of a submitter for its own job.
fn check_approver(state: &State, job: &Job, approval: &Approval) -> Result<(), ApiError> {
    let Some(call) = call::current() else { return Ok(()) };
    let namespace = state.namespace_of_job(job);
    let owner = state.ownership(&state.job_object(job.id, &job.spec.queue)).unwrap_or_default().owner;
    let is_own = [&job.user, &owner].contains(&&call.caller.user);
    let has = |role: &Role| {
        call::has(*role, Some(namespace)) || (is_own && *role == Role::Submitter && is_contributor(namespace))
    };
    if !approval.by.iter().any(has) {
        return Err(forbidden(Need::one_of(&approval.by)));
    }
    let why = if call.caller.is_shared && (approval.needs_second_person || !approval.users.is_empty()) {
        "the token of the first user can name any user, and so cannot answer".to_owned()
    } else if is_own && approval.needs_second_person {
        format!("{:?} has submitted or owns the job, which needs a second person", call.caller.user)
    } else if !approval.users.is_empty() && !approval.users.contains(&call.caller.user) {
        format!("{:?} is not among the users who may answer", call.caller.user)
    } else {
        return Ok(());
    };
    Err(denied(why, approval.advice(&job.id.to_string())))
}

/// `None` if the task does not wait.
fn approval_doc(state: &State, (id, no): (JobId, TaskNo), gate: &Gate) -> Option<ApprovalDoc> {
    let job = state.job(id).filter(|job| job.task(no).phase == Phase::Gated)?;
    let approval = job.common(no).approval.as_deref()?;
    Some(ApprovalDoc {
        job: id.0,
        task: job.spec.task(no)?.name.to_string(),
        name: job.spec.name.clone(),
        user: job.user.clone(),
        by: approval.by.iter().map(|role| role.as_str().to_owned()).collect(),
        may_answer: check_approver(state, job, approval).is_ok(),
        message: approval.message.clone(),
        since: rfc3339(gate.since.wall.0),
    })
}

/// The task that a name means, and its name. The name of a job means its only task with an approval, or its
/// only one that waits.
fn gate_of(state: &State, name: TargetName) -> Result<(JobId, TaskNo, String), ApiError> {
    let Target { job: id, task, index } = find(state, name)?;
    let job = state.job(id).ok_or(ApiError::NoJob(id.0))?;
    let name = |no: TaskNo| format!("{id}.{}", job.spec.tasks[no.0 as usize].name);
    let all = (0..).map(TaskNo).take(job.tasks().len());
    let mut found: Vec<TaskNo> = match task {
        Some(no) => vec![no],
        None => all.filter(|no| job.common(*no).approval.is_some()).collect(),
    };
    if found.len() > 1 {
        found.retain(|no| job.task(*no).phase == Phase::Gated);
    }
    let no = match found[..] {
        [no] if index.is_none() => no,
        [no] => {
            return Err(ApiError::BadRequest(format!("an answer is for a whole task: write {}", name(no))));
        }
        _ => {
            let count = if found.is_empty() { "no task" } else { "several tasks" };
            let why = format!("job {id} has {count} waiting for approval");
            let hint = "`muster approve --list` lists the tasks; name one as ID.TASK".to_owned();
            return Err(Rejection::Unchangeable { why, hint }.into());
        }
    };
    job.common(no).approval.iter().try_for_each(|approval| check_approver(state, job, approval))?;
    Ok((id, no, name(no)))
}

impl Service {
    /// The visible tasks that wait for approval, oldest job first.
    ///
    /// # Errors
    /// There is no leader.
    pub async fn list_approvals(&self) -> Result<ApprovalsDoc, ApiError> {
        self.forward.catch_up().await?;
        let mut approvals = Vec::new();
        let mut next = (JobId(0), TaskNo(0));
        let read = self.forward.read_slices(|state, _, slice| {
            for (at, gate) in state.notifications().gates().range(next..) {
                next = *at;
                if !slice.admit() {
                    break;
                }
                if sees_job(state, at.0) {
                    approvals.extend(approval_doc(state, *at, gate));
                    slice.spend(DOCUMENT_ROWS);
                }
            }
        });
        read.await;
        Ok(ApprovalsDoc { approvals })
    }

    /// `muster approve` and `muster reject`. `name` is a task, or a job of which one task waits.
    ///
    /// # Errors
    /// The task does not wait for approval, the caller lacks its roles, or there is no leader.
    pub async fn answer_approval(
        &self,
        request: Request,
        name: &str,
        approves: bool,
        comment: &str,
    ) -> Result<AnswerDoc, ApiError> {
        let name: TargetName = name.parse()?;
        self.forward.catch_up().await?;
        let (job, task, id) = self.forward.read(|state| gate_of(state, name))?;
        self.write_answer(request, (job, task, None), id, approves, comment).await
    }

    async fn write_answer(
        &self,
        request: Request,
        (job, task, asked): (JobId, TaskNo, Option<u64>),
        id: String,
        approves: bool,
        comment: &str,
    ) -> Result<AnswerDoc, ApiError> {
        let comment = comment.trim().to_owned();
        if let Some(fault) = text_fault("comment", &comment) {
            return Err(ApiError::BadRequest(fault));
        }
        let answer = if approves { "approved" } else { "rejected" }.to_owned();
        call::changes(format!("{id}, {answer}"));
        self.change_notify(request, NotifyChange::Answer { job, task, asked, approves, comment }).await?;
        Ok(AnswerDoc { id, answer })
    }

    /// The request that a signed link answers. `None` if the link is invalid, or its request has ended.
    pub async fn linked_approval(&self, token: &str) -> Result<Option<(Link, ApprovalDoc)>, ApiError> {
        let Ok(link) = self.gate.secrets().any(|secret| Link::verified(secret, token).ok_or(())) else {
            return Ok(None);
        };
        self.forward.catch_up().await?;
        let at = (link.job, link.task);
        let doc = self.forward.read(|state| {
            let gate = state.notifications().gates().get(&at).filter(|gate| gate.asked == link.asked)?;
            approval_doc(state, at, gate)
        });
        Ok(doc.map(|doc| (link, doc)))
    }

    /// Answers with a link that was verified. `from` is the address of the caller, for the audit log.
    pub async fn answer_link(
        &self,
        (link, doc): (Link, ApprovalDoc),
        approves: bool,
        comment: &str,
        from: String,
    ) -> Result<AnswerDoc, ApiError> {
        let user = format!("a link for {}", link.receiver);
        let (name, rule) =
            rule_of(LINK_CALL).ok_or_else(|| ApiError::Stopped("no rule for links".to_owned()))?;
        let caller = Identity { user: user.clone(), ..Identity::unknown() };
        let (at, id) = ((link.job, link.task, Some(link.asked)), format!("{}.{}", doc.job, doc.task));
        let answer = self.write_answer(request(String::new(), user)?, at, id, approves, comment);
        call::within(Arc::new(Call::new(name, rule, caller, from)), answer).await
    }
}
