//! `/v1/artifacts` . A name is a parameter and not a part of the path, because it has
//! slashes, which proxies decode.

mod checkpoints;
pub(super) mod outputs;
pub(super) mod publish;
pub(super) mod transfer;

use super::access::behind_proxy;
use super::doc::Doc;
use super::extract::{Mutation, Query, media_type, unsupported};
use super::openapi::Api;
use super::page;
use super::problem::Problem;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Uri};
use axum::response::Response;
use axum::routing::put;
use futures::StreamExt;
use muster_api::artifacts::{ArtifactPage, Named};
use muster_api::service::Service;
use muster_calls::artifacts::Which;
use muster_calls::operation::Operation;
use muster_documents::{ArtifactChangeDoc, ArtifactDoc, ArtifactsDoc};
use muster_node::error::ApiError;
use outputs::{ARCHIVE, FILE, send};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::io;

/// The header of a download with the artifact that its name meant.
const ARTIFACT: &str = "muster-artifact";
/// The header of the download of a rejected output.
const REJECTED: &str = "muster-rejected";

/// The query of a list.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Listed {
    /// Lists the versions of this collection, newest first.
    #[schemars(length(min = 1))]
    collection: Option<String>,
    /// Lists the outputs of this job.
    job: Option<u64>,
    /// Only this namespace.
    #[schemars(length(min = 1))]
    namespace: Option<String>,
    /// Maximum number of artifacts in the page.
    #[schemars(range(min = 1, max = 1_000), extend("default" = 100))]
    limit: Option<u32>,
    /// `next` of the previous page.
    #[schemars(length(min = 1))]
    after: Option<String>,
}

/// The query of a download.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Wanted {
    /// As in `models/digits@prod`, `models/digits@3` or `42.train.model`.
    #[schemars(length(min = 1))]
    name: String,
    /// Namespace of the collection. Default: the caller's only one, else `default`.
    #[schemars(length(min = 1))]
    namespace: Option<String>,
    /// Only this file of a directory, for example `logs/train.csv`.
    #[schemars(length(min = 1))]
    path: Option<String>,
}

/// The query of an upload.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Sent {
    /// The collection, optionally with an alias for the new version, as in `models/digits@prod`.
    #[schemars(length(min = 1))]
    name: String,
    /// Namespace of the collection. Default: the caller's only one, else `default`.
    #[schemars(length(min = 1))]
    namespace: Option<String>,
    /// The body is one file with this name. Default: it is a tar archive of a directory.
    #[schemars(length(min = 1))]
    file: Option<String>,
}

pub(super) fn routes(api: Api) -> Api {
    let call = |id, about| Operation::new("artifacts", id, about).refuses(&[404]);
    let change = |id, about| call(id, about).mutation().answers::<ArtifactChangeDoc>("The result");

    let about = "Artifacts.\nThe newest version of each collection, the versions of one collection, or the \
        outputs of a job.";
    let list_them = call("listArtifacts", about)
        .query::<Listed>()
        .answers::<ArtifactsDoc>("A page of artifacts")
        .answer_header("Link", "URL of the next page with `rel=\"next\"`, if there is one");
    let about = "An artifact and what made it.";
    let show_it = call("getArtifact", about).query::<Which>().answers::<ArtifactDoc>("The artifact");
    let about = "Download an artifact.\nA file is sent as it is, and a directory as a tar archive. For a \
        file, the header `Range` requests a part of it.";
    let download_it = call("downloadArtifact", about)
        .query::<Wanted>()
        .file("The artifact", FILE)
        .file("The artifact", ARCHIVE)
        .answer_header("Muster-Artifact", "The artifact that the name meant, as in `models/digits@3`")
        .answer_header("Muster-Incomplete", "`true` if the artifact lacks files that its task has written")
        .answer_header(
            "Muster-Rejected",
            "`true` if the output is kept only for inspection, because its attempt did not succeed",
        )
        .refuses(&[206, 304, 416]);
    let about = "Upload a new version.\nThe body is a tar archive, which may be compressed with gzip, or with \
        `file` one file. Content that the name has already adds no version.";
    let upload_it = change("uploadArtifact", about).query::<Sent>().binary();

    checkpoints::routes(api)
        .get("/v1/artifacts", list, list_them)
        .get("/v1/artifacts/info", show, show_it)
        .get("/v1/artifacts/content", download, download_it)
        // The body has no size limit, because it is not held in memory.
        .private("put", "/v1/artifacts/content", put(upload), &upload_it)
}

async fn list(
    State(service): State<Service>,
    uri: Uri,
    headers: HeaderMap,
    Query(asked): Query<Listed>,
) -> Result<Response, Problem> {
    #[derive(Serialize)]
    struct List {
        artifacts: Vec<ArtifactDoc>,
    }
    let Listed { collection, job, namespace, limit, after } = asked;
    let wanted = ArtifactPage { namespace, collection, job, after, limit: page::limit(limit)? };
    let ArtifactsDoc { mut artifacts, next } = service.list_artifacts(&wanted).await?;
    for artifact in &mut artifacts {
        artifact.url.insert_str(0, &behind_proxy::prefix(&headers));
    }
    Ok(page::linked(Doc(List { artifacts }), &uri, next.map(|next| ("after", next))))
}

async fn show(
    State(service): State<Service>,
    headers: HeaderMap,
    Query(Which { name, namespace }): Query<Which>,
) -> Result<Doc<ArtifactDoc>, Problem> {
    let mut doc = service.show_artifact(&Named { name, namespace }).await?;
    doc.url.insert_str(0, &behind_proxy::prefix(&headers));
    Ok(Doc(doc))
}

async fn download(
    State(service): State<Service>,
    headers: HeaderMap,
    Query(Wanted { name, namespace, path }): Query<Wanted>,
) -> Result<Response, Problem> {
    let (doc, stored) = service.open_artifact(&Named { name, namespace }, path.as_ref()).await?;
    let mut response = send(stored, &headers, ApiError::from).await?;
    if let Ok(id) = HeaderValue::try_from(doc.id) {
        response.headers_mut().insert(ARTIFACT, id);
    }
    if doc.incomplete.is_some() {
        response.headers_mut().insert("muster-incomplete", HeaderValue::from_static("true"));
    }
    if doc.rejected {
        response.headers_mut().insert(REJECTED, HeaderValue::from_static("true"));
    }
    Ok(response)
}

async fn upload(
    State(service): State<Service>,
    Mutation(call): Mutation,
    Query(Sent { name, namespace, file }): Query<Sent>,
    request: Request,
) -> Result<Doc<ArtifactChangeDoc>, Problem> {
    let named = Named { name, namespace };
    // Before the files, which may take long.
    named.publication()?;
    let media = media_type(request.headers());
    if media.as_deref().is_some_and(|media| media.starts_with("multipart/")) {
        let problem = unsupported(media.as_deref(), FILE);
        return Err(problem.hint("send the file or the archive alone, and not as a form: curl -T FILE URL"));
    }
    let body = request.into_body().into_data_stream().map(|bytes| bytes.map_err(io::Error::other)).boxed();
    let manifest = match file {
        Some(file) => service.store_artifact_file(file, body).await?,
        None => service.store_artifact_archive(body).await?,
    };
    Ok(Doc(service.put_artifact(call, &named, manifest).await?))
}
