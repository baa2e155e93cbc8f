//! A checkpoint as one archive, with the parts of all ranks merged as `muster checkpoint get` does.

use super::{Pieces, aborted, archive, file_name};
use crate::addresses::Subject;
use crate::visit::Visit;
use crate::words;
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use muster_api::artifacts::tar_head::{Head, HeadKind};
use muster_checkpoints::download::{FileCheck, MergedEntry, MergedKind, merged_entries};
use muster_documents::{CheckpointDoc, preferred_checkpoint};
use muster_http::rest::Problem;
use muster_model::training::checkpoint_name::SavePick;
use muster_node::error::ApiError;
use muster_proto::api::ReadCheckpointRequest;
use std::io;

/// Reads the manifests and the files of one checkpoint.
#[derive(Clone)]
struct CheckpointReader {
    visit: Visit,
    /// The request for the manifest of rank 0.
    first: ReadCheckpointRequest,
    /// The folder in the archive.
    folder: String,
    /// The time of entries without their own, in seconds since 1970.
    committed: i64,
}

fn not_found(detail: String, hint: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, "ARTIFACT_NOT_FOUND", detail).hint(hint)
}

fn owner(doc: &CheckpointDoc) -> Subject {
    Subject { job: doc.job, task: doc.task.clone(), index: doc.index, attempt: None }
}

async fn chosen(
    visit: &Visit,
    id: &str,
    step: Option<u64>,
    pick: Option<SavePick>,
) -> Result<CheckpointDoc, Problem> {
    let all = visit.read("GET /v1/checkpoints", visit.service.list_checkpoints(id)).await?.checkpoints;
    let Some(found) = preferred_checkpoint(&all, step, pick) else {
        let of_step = step.map(|step| format!(" of step {step}")).unwrap_or_default();
        let hint = "a newer one may have replaced it; the page of its task lists those that are kept";
        return Err(not_found(format!("{id} has no checkpoint{of_step}"), hint));
    };
    if all.iter().any(|other| owner(other) != owner(found)) {
        let problem = Problem::bad_request(format!("several tasks or indices of {id} have checkpoints"));
        return Err(problem.hint("download one on the page of its task or index"));
    }
    Ok(found.clone())
}

/// The pieces of a file. The last one is held back unless the whole is the committed file.
fn verified(pieces: Pieces, check: FileCheck) -> Pieces {
    let all = stream::try_unfold((pieces, check), |(mut pieces, mut check)| async move {
        let Some(piece) = pieces.try_next().await? else { return check.finish().map(|()| None) };
        check.add(&piece)?;
        Ok(Some((piece, (pieces, check))))
    });
    all.boxed()
}

impl CheckpointReader {
    async fn read(
        &self,
        request: ReadCheckpointRequest,
    ) -> Result<BoxStream<'static, Result<Bytes, ApiError>>, Problem> {
        let service = &self.visit.service;
        let pieces = self.visit.read("GET /v1/checkpoints/content", service.read_checkpoint(request)).await?;
        Ok(service.guard.limited(Some(self.visit.call.clone()), pieces))
    }

    async fn manifest(&self, rank: u32) -> Result<Vec<u8>, Problem> {
        let mut pieces = self.read(ReadCheckpointRequest { rank, ..self.first.clone() }).await?;
        let mut manifest = Vec::new();
        while let Some(piece) = pieces.try_next().await? {
            manifest.extend_from_slice(&piece);
        }
        Ok(manifest)
    }

    /// The header of an entry, and for a file its content and its padding.
    async fn member(self, entry: MergedEntry) -> io::Result<Pieces> {
        let path = format!("{}/{}", self.folder, entry.path);
        let (kind, size) = match &entry.kind {
            MergedKind::Dir => (HeadKind::Dir, 0),
            MergedKind::Link { to } => (HeadKind::Symlink { to }, 0),
            MergedKind::File { size, .. } => (HeadKind::File, *size),
        };
        let modified = entry.modified.unwrap_or((self.committed, 0));
        let head = Head { path: &path, mode: entry.mode, size, modified, kind };
        let header = stream::iter([Ok(Bytes::from(head.bytes()))]);
        let padding = stream::iter([Ok(Bytes::from(vec![0; head.padding()]))]);
        let MergedKind::File { key, digest, .. } = entry.kind else { return Ok(header.boxed()) };
        let request = ReadCheckpointRequest { key: Some(key), ..self.first.clone() };
        let content = self.read(request).await.map_err(|problem| aborted(&problem))?;
        let check = FileCheck::new(entry.path, size, digest);
        Ok(header.chain(verified(content.map_err(io::Error::other).boxed(), check)).chain(padding).boxed())
    }
}

/// # Errors
/// There is no such checkpoint, or the store has no copy of it.
pub async fn send(visit: &Visit, subject: &Subject) -> Result<Response, Problem> {
    let revision = visit.fields.number("revision")?;
    let pick = visit.fields.number("saved_by")?.map(|attempt| SavePick { attempt, revision });
    let doc = chosen(visit, &subject.index_id(), visit.fields.number("step")?, pick).await?;
    let id = owner(&doc).index_id();
    let reader = CheckpointReader {
        visit: visit.clone(),
        first: ReadCheckpointRequest {
            id: id.clone(),
            token: doc.token,
            step: doc.step,
            revision: Some(doc.revision),
            ..Default::default()
        },
        folder: format!("checkpoint-{}", doc.step),
        committed: words::ms(&doc.committed).map_or(0, |ms| ms / 1_000),
    };
    let mut manifests = Vec::new();
    for rank in 0..u32::try_from(doc.ranks).unwrap_or(u32::MAX) {
        manifests.push(reader.manifest(rank).await?);
    }
    // Otherwise the manifests of a gang could be of two revisions.
    let now = chosen(visit, &id, Some(doc.step), Some(doc.pick())).await?;
    if (now.token, now.revision) != (doc.token, doc.revision) {
        let detail = format!("{id} has just replaced its checkpoint {}", doc.step);
        return Err(not_found(detail, "try again, or choose an older step"));
    }
    let merged = muster_node::limits::on_thread(move || merged_entries(&manifests)).await;
    let entries = merged.map_err(io::Error::other).and_then(|entries| entries).map_err(|error| {
        let detail = format!("cannot download checkpoint {} of {id}: {error}", doc.step);
        not_found(detail, "the page of its task says where each checkpoint is")
    })?;
    let name = file_name(&owner(&doc), &reader.folder);
    Ok(archive(&name, stream::iter(entries).then(move |entry| reader.clone().member(entry))))
}
