//! `/v1/definitions` and `/v1/hooks`: stored jobs, and the calls that trigger them.

use crate::rest::doc::Doc;
use crate::rest::extract::{Id, Json, Mutation, Query, read_body};
use crate::rest::jobs::{JOB_FILES, SubmittedDoc, created, format_of};
use crate::rest::openapi::Api;
use crate::rest::problem::Problem;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::post;
use muster_api::automation::definitions::{HookCall, Manual, Named};
use muster_api::service::Service;
use muster_calls::automation::DEFINITION;
use muster_calls::automation::InNamespace;
use muster_calls::operation::Operation;
use muster_documents::DefinitionChangedDoc;
use muster_job_file::JobFile;
use muster_model::access::grants::DEFAULT_NAMESPACE;
use muster_model::artifacts::blob::BlobId;
use muster_model::automation::definition::FILE_BYTES_MAX;
use muster_security::access::call;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// Maximum size of the body of a webhook's call, bytes.
const HOOK_BYTES_MAX: usize = 1 << 20;
const HOOK_HEADERS: [&str; 3] = ["webhook-id", "webhook-timestamp", "webhook-signature"];
const GITHUB_HEADERS: [&str; 3] = ["x-github-delivery", "x-github-event", "x-hub-signature-256"];

/// The query of a new version.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct WithWorkdir {
    /// The working directory: an ID from `PUT /v1/workdirs`.
    #[schemars(regex(pattern = "^[0-9a-f]{64}$"))]
    workdir: Option<String>,
}

/// An accepted call of a webhook.
#[derive(Debug, Serialize, JsonSchema)]
struct HookDoc {
    /// Number of definitions that have the webhook as a trigger.
    definitions: u64,
}

pub(crate) fn routes(api: Api) -> Api {
    let about =
        "Store a job file under its name.\nA changed file becomes a new version, and the caller its owner.";
    let put_it = Operation::new("jobs", "putDefinition", about)
        .query::<WithWorkdir>()
        .mutation()
        .bodies::<JobFile>(&JOB_FILES.iter().map(|(media, _)| *media).collect::<Vec<_>>())
        .answers::<DefinitionChangedDoc>("The definition");
    let submit_it = Operation::new("jobs", "submitDefinition", "Submit a job of a definition now.")
        .path("name", DEFINITION.0, DEFINITION.1())
        .query::<InNamespace>()
        .mutation()
        .body::<Manual>()
        .status(201)
        .answers::<SubmittedDoc>("The job");

    let about = "Trigger the definitions that have this webhook.\nThe call has no token, but a signature as in \
                 Standard Webhooks, or GitHub's. Calls with the same ID fire once.";
    let text = || json!({"type": "string"});
    let hook_it = Operation::new("jobs", "callHook", about)
        .public()
        .path("name", "Name of the webhook", text())
        .query::<InNamespace>()
        .header(HOOK_HEADERS[0], "ID of the event: letters, digits, `-` and `_`", text())
        .header(HOOK_HEADERS[1], "Time of the signature in seconds since 1970", text())
        .header(HOOK_HEADERS[2], "`v1,` and the HMAC-SHA256 of `ID.TIMESTAMP.BODY` in Base64", text())
        .binary()
        .refuses(&[401, 503])
        .answers::<HookDoc>("The call is stored");
    api.private("post", "/v1/definitions", post(put).layer(DefaultBodyLimit::max(FILE_BYTES_MAX)), &put_it)
        .post("/v1/definitions/{name}/submit", submit, submit_it)
        .private(
            "post",
            "/v1/hooks/{name}",
            post(hook).layer(DefaultBodyLimit::max(HOOK_BYTES_MAX)),
            &hook_it,
        )
}

async fn put(
    State(service): State<Service>,
    Query(with): Query<WithWorkdir>,
    Mutation(call): Mutation,
    request: Request,
) -> Result<Doc<DefinitionChangedDoc>, Problem> {
    let format = format_of(&request)?;
    let workdir = with.workdir.map(|id| id.parse::<BlobId>()).transpose().map_err(|error| {
        Problem::bad_request(format!("workdir: {error}")).hint("`PUT /v1/workdirs` returns the ID")
    })?;
    let job: Vec<u8> = read_body(request, &()).await?.into();
    Ok(Doc(service.put_definition(call, (job, format), workdir, None).await?))
}

async fn submit(
    State(service): State<Service>,
    Id(name): Id,
    Query(of): Query<InNamespace>,
    Mutation(call): Mutation,
    Json(manual): Json<Manual>,
) -> Result<Response, Problem> {
    let named = Named { name, namespace: of.namespace.unwrap_or_default() };
    Ok(created(service.submit_definition(call, &named, manual).await?))
}

async fn hook(
    State(service): State<Service>,
    Id(name): Id,
    Query(of): Query<InNamespace>,
    request: Request,
) -> Result<Doc<HookDoc>, Problem> {
    let is_github =
        request.headers().contains_key(GITHUB_HEADERS[2]) && !request.headers().contains_key(HOOK_HEADERS[2]);
    let names = if is_github { GITHUB_HEADERS } else { HOOK_HEADERS };
    let [id, time_or_event, signature] = names.map(|header| {
        request.headers().get(header).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
    });
    let body = read_body(request, &()).await?;
    let namespace = of.namespace.as_deref().unwrap_or(DEFAULT_NAMESPACE);
    let hook = HookCall {
        namespace,
        name: &name,
        id: &id,
        timestamp: &time_or_event,
        github: is_github.then_some(time_or_event.as_str()),
        signature: &signature,
        body: &body,
    };
    let answer = service.call_hook(&hook).await?;
    answer.map(|definitions| Doc(HookDoc { definitions })).map_err(|why| {
        if let Some(call) = call::current() {
            service.guard.note_denied(&call, "", "UNAUTHENTICATED");
        }
        let hint =
            "sign as Standard Webhooks or GitHub do, with the key in the secret WEBHOOK_NAME of the namespace";
        Problem::new(StatusCode::UNAUTHORIZED, "UNAUTHENTICATED", why).hint(hint)
    })
}
