//! `/v1/workdirs`: uploads of working directories, which submissions then name.

use crate::rest::doc::Doc;
use crate::rest::extract::{media_type, unsupported};
use crate::rest::openapi::Api;
use crate::rest::problem::Problem;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::routing::put;
use futures::StreamExt;
use muster_api::jobs::workdir::UploadError;
use muster_api::service::Service;
use muster_calls::operation::Operation;
use muster_model::artifacts::tree::BadTree;
use muster_node::error::ApiError;
use muster_node::limits::CutOff;
use schemars::JsonSchema;
use serde::Serialize;
use std::io;

/// The code for an archive with invalid contents.
const BAD_ARCHIVE: &str = "BAD_ARCHIVE";

/// A stored working directory.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "UploadedWorkdir")]
struct WorkdirDoc {
    /// The value for the parameter `workdir` of a submission. Equal directories have the same ID.
    id: String,
    /// Number of files, directories and links.
    entries: u64,
    /// Total size of the files.
    bytes: u64,
}

pub(crate) fn routes(api: Api) -> Api {
    let about = "Upload a working directory.\nThe body is a tar archive, which may be compressed with gzip. \
        `POST /v1/jobs?workdir=ID` submits a job with these files. They are kept for at least 7 days, and \
        while a job needs them.";
    let upload =
        Operation::new("jobs", "uploadWorkdir", about).binary().answers::<WorkdirDoc>("The stored directory");
    // The body has no size limit, like the upload of `muster submit`, because it is not held in memory.
    api.private("put", "/v1/workdirs", put(upload_workdir), &upload)
}

async fn upload_workdir(
    State(service): State<Service>,
    request: Request,
) -> Result<Doc<WorkdirDoc>, Problem> {
    let media = media_type(request.headers());
    if media.as_deref().is_some_and(|media| media.starts_with("multipart/")) {
        let problem = unsupported(media.as_deref(), "application/x-tar");
        return Err(problem.hint("send the archive alone, and not as a form: tar cz . | curl -T - URL"));
    }
    let archive = request.into_body().into_data_stream().map(|bytes| bytes.map_err(io::Error::other));
    let stored = service.store_workdir(archive.boxed()).await?;
    Ok(Doc(WorkdirDoc { id: stored.id.to_string(), entries: stored.entries as u64, bytes: stored.bytes }))
}

impl From<UploadError> for Problem {
    fn from(error: UploadError) -> Self {
        // The archive is incomplete because of the connection, not of its contents.
        if let Some(limited) = CutOff::behind(&error) {
            return ApiError::from(limited.clone()).into();
        }
        let text = error.to_string();
        let (status, code, hint) = match error {
            UploadError::Store(error) => return ApiError::from(error).into(),
            UploadError::Stopped(_) => return ApiError::Stopped(text).into(),
            UploadError::TooLarge | UploadError::Tree(BadTree::TooLarge { .. }) => (
                StatusCode::PAYLOAD_TOO_LARGE,
                "TOO_LARGE",
                "leave out files that the job does not need: tar --exclude",
            ),
            UploadError::Special(_) => (StatusCode::BAD_REQUEST, BAD_ARCHIVE, "leave it out: tar --exclude"),
            UploadError::Archive(_) | UploadError::Format(_) => (
                StatusCode::BAD_REQUEST,
                BAD_ARCHIVE,
                "send a complete tar archive, for example: tar cz . | curl -T - URL",
            ),
            UploadError::Path(_) | UploadError::Link { .. } | UploadError::Tree(_) => (
                StatusCode::BAD_REQUEST,
                BAD_ARCHIVE,
                "create the archive in the directory, with relative paths: tar cz -C DIR .",
            ),
        };
        Self::new(status, code, text).hint(hint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_api::artifacts::tar::TarError;
    use muster_node::limits::Limited;

    #[test]
    fn upload_problem_tells_a_bad_archive_from_a_large_one() {
        let cut_off = io::Error::other(CutOff::error(Limited::SlowRequest));
        for (error, status, code) in [
            (UploadError::Archive(cut_off.into()), 408, "SLOW_REQUEST"),
            (UploadError::Archive(TarError::Checksum), 400, "BAD_ARCHIVE"),
            (UploadError::Format("a zip file"), 400, "BAD_ARCHIVE"),
            (UploadError::Path("../x".into()), 400, "BAD_ARCHIVE"),
            (UploadError::Tree(BadTree::Orphan("a/b".into())), 400, "BAD_ARCHIVE"),
            (UploadError::TooLarge, 413, "TOO_LARGE"),
            (UploadError::Tree(BadTree::TooLarge { entries: 1, bytes: 1 }), 413, "TOO_LARGE"),
        ] {
            let problem = Problem::from(error);
            let doc = problem.doc();
            assert_eq!((doc.status, doc.code.as_str(), doc.hint.is_some()), (status, code, true));
        }
    }
}
