//! `/v1/jobs`: submission of jobs, and their status.

pub(super) mod changes;
pub(super) mod indices;
pub(super) mod log_events;
mod log_text;
pub(super) mod logs;
mod not_a_job;
pub(super) mod rerun;
pub(super) mod usage;
pub(super) mod wait;
pub(super) mod workdirs;

use super::doc::Doc;
use super::extract::{Id, Mutation, Query, media_type, read_body, since_ms, unsupported};
use super::openapi::Api;
use super::page;
use super::problem::Problem;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::header::LOCATION;
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use muster_api::answer_size::AnswerSize;
use muster_api::jobs::submit::{Submission, Submitted};
use muster_api::service::{Change, Service, Verb};
use muster_api::views::{JobFilter, NameParts, TaskPage};
use muster_calls::Changed;
use muster_calls::jobs::target_schema;
use muster_calls::operation::Operation;
use muster_documents::{ExplainDoc, JobDoc, JobsDoc, PlanDoc, StateCriterion, TaskDoc};
use muster_job_file::{Format, JobFile};
use muster_model::artifacts::blob::BlobId;
use muster_model::ids::JobId;
use muster_model::jobs::limits;
use muster_model::jobs::warning::SpecWarning;
use muster_node::error::ApiError;
use muster_security::access::call;
use not_a_job::Sent;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// Content types of a job file.
pub(super) const JOB_FILES: &[(&str, Format)] =
    &[("application/json", Format::Json), ("application/yaml", Format::Yaml)];

/// Other names for YAML that programs send.
const YAML: [&str; 3] = ["application/x-yaml", "text/yaml", "text/x-yaml"];

/// Maximum wait for the end of a job. Behind a proxy, it is often 60 s: the proxy closes silent
/// connections after that.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// The query of a list of jobs.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct JobsQuery {
    /// Maximum number of jobs in the page.
    #[schemars(range(min = 1, max = 1_000), extend("default" = 100))]
    limit: Option<u32>,
    /// Only jobs after this one in the list, which begins with the newest: `next` of the previous
    /// page.
    after: Option<u64>,
    /// The same as `after`: only jobs with a lower ID.
    before: Option<u64>,
    /// Only jobs in one of these states. `running` includes `waiting`.
    #[serde(default, deserialize_with = "super::page::listed_states")]
    state: Vec<StateCriterion>,
    /// Only jobs with this name.
    name: Option<String>,
    /// Only jobs whose name contains each of these words, in upper or lower case.
    search: Option<String>,
    /// Only jobs of this queue.
    queue: Option<String>,
    /// Only jobs of this user.
    user: Option<String>,
    /// Only jobs with all of these labels, each as `key=value` or `key`.
    #[serde(default)]
    label: Vec<String>,
    /// Only jobs that were submitted at or after this time.
    #[schemars(extend("format" = "date-time"))]
    since: Option<String>,
}

/// The query of a submission.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct How {
    /// Values for parameters of the job file, each as `name=value`.
    #[serde(default)]
    #[schemars(inner(regex(pattern = "^[^=]+=")))]
    param: Vec<String>,
    /// Submit the job on hold: it does not start before it is released.
    #[serde(default)]
    hold: bool,
    /// Tasks with `cache: true` run in any case. Their results replace those in the cache.
    #[serde(default)]
    no_cache: bool,
    /// The working directory: an ID from `PUT /v1/workdirs`.
    #[schemars(regex(pattern = "^[0-9a-f]{64}$"))]
    workdir: Option<String>,
    /// Use the working directory of this job.
    workdir_of: Option<u64>,
}

/// The query of a plan.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Planned {
    /// Values for parameters of the job file, each as `name=value`.
    #[serde(default)]
    #[schemars(inner(regex(pattern = "^[^=]+=")))]
    param: Vec<String>,
}

/// The query of a list of tasks.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Tasks {
    /// Maximum number of tasks in the page.
    #[schemars(range(min = 1, max = 1_000), extend("default" = 100))]
    limit: Option<u32>,
    /// Only tasks after the one with this name, which is the last one of the previous page.
    after: Option<String>,
    /// `summary` leaves out commands, attempts and reasons.
    fields: Option<Fields>,
}

/// How much a document contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
enum Fields {
    All,
    Summary,
}

/// The query of one job. Other parameters are ignored, as in the first release.
#[derive(Debug, Default, Deserialize, JsonSchema)]
struct Shown {
    /// How long to wait for the end of the job, at most 300 s, for example `30s`. Returns as soon as the
    /// job is final, or after this time with its current state.
    #[schemars(regex(pattern = "^([0-2]?[0-9]?[0-9]|300)s$"))]
    wait: Option<String>,
    /// `summary` leaves out the tasks and the timeline, which can be large. `tasks_omitted` is then
    /// the number of tasks.
    fields: Option<Fields>,
    /// Adds `summary`: what happened and what to do, with errors from the logs. Not with `fields=summary`.
    with_summary: Option<bool>,
}

/// The query of an explanation.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Explained {
    /// Explain this past time instead of the present: an RFC 3339 time, or a duration before now such as
    /// `10m`.
    at: Option<String>,
}

/// The query of a cancel.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct CancelQuery {
    /// Give up the last saves and the results that are not stored yet. Otherwise the cancel waits for them.
    #[serde(default)]
    discard_results: bool,
}

/// The query of a rerun.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Repeated {
    /// Read the inputs of the submission, although their names have newer versions.
    #[serde(default)]
    old_inputs: bool,
}

/// The created job.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Submitted")]
pub(super) struct SubmittedDoc {
    /// ID of the job, as in the other documents.
    id: u64,
    /// The same as `id`.
    job: u64,
    tasks: u32,
    /// Number of task indices, which includes every index of an array.
    indices: u64,
    name: String,
    /// Fields of the job file that have no effect, and requests that this cluster cannot satisfy
    /// now.
    warnings: Vec<WarningDoc>,
}

/// A warning about a job that was accepted.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "JobWarning")]
struct WarningDoc {
    /// The path of the field in the job file, for example `tasks.train.workers`.
    field: String,
    /// What has no effect or cannot be satisfied, for people.
    message: String,
}

/// Tasks of a job, in the order of the job file.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "TasksDoc")]
struct TasksDoc {
    tasks: Vec<TaskDoc>,
}

/// The schema of a job's ID in a path.
pub(super) fn id_schema() -> Value {
    json!({ "type": "integer", "format": "uint64", "minimum": 0, "maximum": u64::MAX })
}

pub(super) fn routes(api: Api) -> Api {
    let list = "Jobs, newest first.\nIncludes finished jobs. The header `Link` contains the next page.";
    let submit = "Submit a job.\nThe body is a job file as JSON or YAML. A job that no worker could ever run \
        is rejected. A job file with `workdir` needs the parameter `workdir` or `workdir_of`.";
    let types: Vec<&'static str> = JOB_FILES.iter().map(|(media, _)| *media).collect();
    let submit = Operation::new("jobs", "submitJob", submit)
        .query::<How>()
        .mutation()
        .bodies::<JobFile>(&types)
        .answers::<SubmittedDoc>("The job")
        .status(201)
        .answer_header("Location", "The job")
        .link("getJob", "job")
        .link("listTasks", "job")
        .link("explain", "job")
        .link("getLogs", "job")
        .link("listOutputs", "job")
        .link("hold", "job")
        .link("release", "job")
        .link("cancel", "job")
        .link("rerun", "job")
        .refuses(&[404, 422]);
    let plan = "Plan a job without submitting it.\nThe body is a job file as JSON or YAML. The answer states \
        whether, where and when the job would start, what it would preempt and what it would cost.";
    let plan = Operation::new("jobs", "planJob", plan)
        .query::<Planned>()
        .bodies::<JobFile>(&types)
        .answers::<PlanDoc>("The plan")
        .refuses(&[404, 409, 422]);
    let a_job = "ID of the job";
    let get_job = "A job with its tasks, attempts and timeline.\nWith `wait`, returns when the job is final. \
        For polling, `fields=summary` is much smaller. Of a long array, only 1,000 attempts are listed, \
        failed ones first; `listIndices` returns all.";
    let tasks = "Tasks of a job, with their attempts.\nThe header `Link` contains the next page.";
    let explain = "Why a job, a task or an index is waiting.";
    let api = api
        .get(
            "/v1/jobs",
            list_jobs,
            Operation::new("jobs", "listJobs", list)
                .query::<JobsQuery>()
                .pages::<JobsDoc, u64>("A page of jobs"),
        )
        .private(
            "post",
            "/v1/jobs",
            post(submit_job).layer(DefaultBodyLimit::max(limits::FILE_BYTES)),
            &submit,
        )
        .private("post", "/v1/plan", post(plan_job).layer(DefaultBodyLimit::max(limits::FILE_BYTES)), &plan)
        .get(
            "/v1/jobs/{id}",
            get,
            Operation::new("jobs", "getJob", get_job)
                .path("id", a_job, id_schema())
                .query::<Shown>()
                .answers::<JobDoc>("The job"),
        )
        .get(
            "/v1/jobs/{id}/tasks",
            list_tasks,
            Operation::new("jobs", "listTasks", tasks)
                .path("id", a_job, id_schema())
                .query::<Tasks>()
                .pages::<TasksDoc, String>("A page of tasks"),
        )
        .get(
            "/v1/jobs/{id}/explain",
            explain_target,
            Operation::new("jobs", "explain", explain)
                .path("id", "ID of a job, a task or an index", target_schema())
                .query::<Explained>()
                .answers::<ExplainDoc>("The reasons"),
        );
    let changed = |id, about| {
        Operation::new("jobs", id, about)
            .path("id", "ID of a job, a task or an index", target_schema())
            .mutation()
            .answers::<Changed>("Number of changed indices")
    };
    api.post(
        "/v1/jobs/{id}/cancel",
        cancel,
        changed("cancel", "Cancel a job, a task or an index.\nStops running tasks; waiting tasks never run.")
            .query::<CancelQuery>(),
    )
    .post(
        "/v1/jobs/{id}/hold",
        hold,
        changed(
            "hold",
            "Hold a job, a task or an index.\nWaiting tasks do not start; running tasks continue.",
        ),
    )
    .post("/v1/jobs/{id}/release", release, changed("release", "Release a held job, task or index."))
    .post(
        "/v1/jobs/{id}/rerun",
        rerun,
        changed("rerun", "Rerun failed and cancelled tasks, and the tasks that depend on them.")
            .query::<Repeated>(),
    )
}

/// Parses the ID of a job.
pub(super) fn job_id(text: &str) -> Result<u64, Problem> {
    let bad = || {
        // The ID of a task also begins with that of its job, and some programs write 42 as 42.0.
        let number = text.split('.').next().filter(|number| number.parse::<u64>().is_ok()).unwrap_or("42");
        Problem::bad_request(format!("{text:?} is not a job ID; write a number, for example {number}"))
    };
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(bad());
    }
    // A number beyond 64 bits is no job either.
    let none = |_| Problem::new(StatusCode::NOT_FOUND, "JOB_NOT_FOUND", format!("no job {text}"));
    text.parse().map_err(none)
}

async fn list_jobs(
    State(service): State<Service>,
    uri: Uri,
    Query(asked): Query<JobsQuery>,
) -> Result<Response, Problem> {
    let limit = page::limit(asked.limit)?;
    let before = [asked.after, asked.before].into_iter().flatten().min();
    let filter = JobFilter {
        states: asked.state,
        name: asked.name.unwrap_or_default(),
        name_parts: NameParts::new(&asked.search.unwrap_or_default()),
        queue: asked.queue.unwrap_or_default(),
        user: asked.user.unwrap_or_default(),
        labels: asked.label,
        since_ms: since_ms(asked.since.as_deref())?,
        // One more job than requested, to determine whether there is a next page.
        limit: u32::try_from(limit + 1).unwrap_or(u32::MAX),
        before: before.unwrap_or_default(),
        since_ago_ms: None,
        count: false,
    };
    if before == Some(0) {
        // For the service, zero means all jobs. In a query, no job has a smaller ID.
        return Ok(page::linked(Doc(JobsDoc::default()), &uri, None::<(&str, u64)>));
    }
    let mut doc = service.list_jobs(&filter).await?;
    let more = page::cut(&mut doc.jobs, limit, None::<fn(&_) -> bool>).unwrap_or_default();
    let last = doc.jobs.last().filter(|_| more).map(|job| job.id);

    Ok(page::linked(Doc(doc), &uri, last.map(|last| ("before", last))))
}

/// The format of the job file in the body.
pub(super) fn format_of(request: &Request) -> Result<Format, Problem> {
    let media = media_type(request.headers());
    let media =
        media.map(|media| if YAML.contains(&media.as_str()) { JOB_FILES[1].0.to_owned() } else { media });
    let format =
        JOB_FILES.iter().find(|(known, _)| Some(*known) == media.as_deref()).map(|(_, format)| *format);
    format.ok_or_else(|| {
        let problem = unsupported(media.as_deref(), "application/json or application/yaml");
        not_a_job::explain_type(problem, media.as_deref())
    })
}

/// The values of the query parameter `param`.
fn params_of(texts: &[String]) -> Result<BTreeMap<String, String>, Problem> {
    let mut params = BTreeMap::new();
    for text in texts {
        let (name, value) = text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or_else(|| {
            Problem::bad_request(format!("param: {text:?} has no name or no value; write NAME=VALUE"))
                .hint("write param=NAME%3DVALUE")
        })?;
        params.insert(name.to_owned(), value.to_owned());
    }
    Ok(params)
}

async fn plan_job(
    State(service): State<Service>,
    Query(how): Query<Planned>,
    Mutation(call): Mutation,
    request: Request,
) -> Result<Doc<PlanDoc>, Problem> {
    let (format, params) = (format_of(&request)?, params_of(&how.param)?);
    // Its memory counts until the job is planned.
    let file = service.guard.job_file();
    let job: Vec<u8> = read_body(file.count(request), &()).await?.into();
    let sent = Sent::of(&job, format)?;
    let submission = Submission { request: Some(call), params, job, format, ..Submission::default() };
    let doc = service.plan(submission).await.map_err(|error| match error {
        ApiError::Spec(errors) => sent.explain(Problem::from(ApiError::Spec(errors.clone())), &errors),
        error => error.into(),
    })?;
    drop(file);
    Ok(Doc(doc))
}

async fn submit_job(
    State(service): State<Service>,
    Query(how): Query<How>,
    Mutation(call): Mutation,
    request: Request,
) -> Result<Response, Problem> {
    let (format, params) = (format_of(&request)?, params_of(&how.param)?);
    let workdir = workdir(&service, &how).await?;
    // Its memory counts until the job is submitted.
    let file = service.guard.job_file();
    let job: Vec<u8> = read_body(file.count(request), &()).await?.into();
    let sent = Sent::of(&job, format)?;
    let submission = Submission {
        request: Some(call),
        params,
        workdir,
        job,
        format,
        hold: how.hold,
        no_cache: how.no_cache,
        ..Submission::default()
    };
    let done = service.submit(submission).await.map_err(|error| match error {
        ApiError::Spec(errors) => sent.explain(Problem::from(ApiError::Spec(errors.clone())), &errors),
        error => error.into(),
    })?;
    drop(file);
    Ok(created(done))
}

/// The answer to a submission.
pub(super) fn created(done: Submitted) -> Response {
    let doc = SubmittedDoc {
        id: done.job.0,
        job: done.job.0,
        tasks: done.tasks,
        indices: done.indices,
        name: done.name,
        warnings: done
            .file_warnings
            .into_iter()
            .chain(done.warnings)
            .map(|SpecWarning { field, message }| WarningDoc { field, message })
            .collect(),
    };
    let mut response = (StatusCode::CREATED, Doc(doc)).into_response();
    if let Ok(location) = HeaderValue::try_from(format!("/v1/jobs/{}", done.job)) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

/// The working directory that the query names.
async fn workdir(service: &Service, how: &How) -> Result<Option<BlobId>, Problem> {
    let invalid = |code, text: String| Problem::new(StatusCode::UNPROCESSABLE_ENTITY, code, text);
    match (&how.workdir, how.workdir_of) {
        (None, None) => Ok(None),
        (Some(id), None) => {
            let parsed: Result<BlobId, _> = id.parse();
            let id = parsed.map_err(|error| {
                Problem::bad_request(format!("workdir: {error}")).hint("`PUT /v1/workdirs` returns the ID")
            })?;
            // An old upload may have been deleted, or a part of it.
            if service.has_workdir(id).await? {
                return Ok(Some(id));
            }
            let text = format!("the store does not have the working directory {id}, or not all its files");
            Err(invalid("WORKDIR_MISSING", text).hint("upload it again with `PUT /v1/workdirs`"))
        }
        (None, Some(job)) => match service.workdir_of(job).await? {
            Some(id) => Ok(Some(id)),
            None => Err(invalid("WORKDIR_MISSING", format!("job {job} has no working directory"))),
        },
        (Some(_), Some(job)) => {
            let text = format!("the query names two working directories: `workdir`, and that of job {job}");
            Err(invalid("TWO_WORKDIRS", text).hint("use either `workdir` or `workdir_of`"))
        }
    }
}

async fn get(
    State(service): State<Service>,
    Id(id): Id,
    Query(asked): Query<Shown>,
) -> Result<Response, Problem> {
    let (id, wait) = (job_id(&id)?, wait::parse(asked.wait.as_deref(), WAIT_MAX)?);
    if !wait.is_zero() {
        // An unknown job is an error at once.
        service.target(&id.to_string()).await?;
        // After the wait, the response is the job as it is then.
        let denied = service.guard.until_denied(call::current());
        tokio::select! {
            _ = tokio::time::timeout(wait, until_final(&service, JobId(id))) => {}
            error = denied => return Err(error.into()),
        }
    }
    let job = match asked.fields {
        Some(Fields::Summary) => service.get_job_summary(&id.to_string()).await?,
        Some(Fields::All) | None => {
            let mut job = service.get_job(&id.to_string()).await?;
            if asked.with_summary == Some(true) {
                service.add_summary(&mut job).await;
            }
            job
        }
    };
    Ok(AnswerSize::of_tasks(&job.tasks).run(|| Doc(job).into_response()))
}

/// Waits until a job is final, or forgotten.
async fn until_final(service: &Service, job: JobId) {
    // The watcher is created before the job is read, so that no change is missed.
    let mut watcher = service.hub.watch(job);
    while service.peek(job).is_some_and(|(_, exit_code)| exit_code.is_none()) {
        watcher.next().await;
        // Several changes need one look.
        while watcher.try_next().is_some() {}
    }
}

async fn list_tasks(
    State(service): State<Service>,
    Id(id): Id,
    uri: Uri,
    Query(asked): Query<Tasks>,
) -> Result<Response, Problem> {
    let (id, limit) = (job_id(&id)?, page::limit(asked.limit)?);
    let from = match &asked.after {
        Some(name) => service.position_after(JobId(id), name).await?,
        None => 0,
    };
    let limit = u32::try_from(limit).unwrap_or(u32::MAX);
    let brief = asked.fields == Some(Fields::Summary);
    let wanted = TaskPage { from: Some(from), limit, brief, ..TaskPage::default() };
    let (JobDoc { tasks, tasks_omitted, .. }, _) = service.get_job_page(&id.to_string(), &wanted).await?;
    let last = tasks.last().filter(|_| tasks_omitted > 0).map(|task| task.name.clone());
    let next = last.as_deref().map(|last| ("after", last));
    Ok(AnswerSize::of_tasks(&tasks).run(|| page::linked(Doc(TasksDoc { tasks }), &uri, next)))
}

async fn explain_target(
    State(service): State<Service>,
    Id(id): Id,
    Query(asked): Query<Explained>,
) -> Result<Doc<ExplainDoc>, Problem> {
    Ok(Doc(match asked.at {
        Some(at) => service.explain_at(&id, &at).await?,
        None => service.explain(&id).await?,
    }))
}

async fn cancel(
    State(service): State<Service>,
    Id(id): Id,
    Query(CancelQuery { discard_results }): Query<CancelQuery>,
    call: Mutation,
) -> Result<Doc<Changed>, Problem> {
    mutate(&service, Change { discard_results, ..Verb::Cancel.into() }, &id, call).await
}

async fn hold(State(service): State<Service>, Id(id): Id, call: Mutation) -> Result<Doc<Changed>, Problem> {
    mutate(&service, Verb::Hold, &id, call).await
}

async fn release(
    State(service): State<Service>,
    Id(id): Id,
    call: Mutation,
) -> Result<Doc<Changed>, Problem> {
    mutate(&service, Verb::Release, &id, call).await
}

async fn rerun(
    State(service): State<Service>,
    Id(id): Id,
    Query(Repeated { old_inputs }): Query<Repeated>,
    call: Mutation,
) -> Result<Doc<Changed>, Problem> {
    mutate(&service, Change { old_inputs, ..Verb::Rerun.into() }, &id, call).await
}

async fn mutate(
    service: &Service,
    change: impl Into<Change>,
    id: &str,
    Mutation(call): Mutation,
) -> Result<Doc<Changed>, Problem> {
    Ok(Doc(Changed { changed: service.mutate(change, call, id).await? }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::JOB_CRITERIA;

    #[test]
    fn job_criteria_are_the_parameters_of_rest() {
        let schema = schemars::schema_for!(JobsQuery).to_value();
        let mut names: Vec<&str> =
            schema["properties"].as_object().unwrap().keys().map(String::as_str).collect();
        // `search` is the form that the dashboard gives to `name`.
        names.retain(|name| !["limit", "after", "before", "search"].contains(name));
        names.sort_unstable();
        assert_eq!(names, JOB_CRITERIA);
    }
}
