//! The digests of the images of tasks, and the progress of their pulls. Only workers know them, and write
//! them to the store.

use crate::service::Service;
use futures::future::{join, join_all};
use muster_documents::figures::size;
use muster_documents::{AttemptDoc, AttemptStateWord, JobDoc, TaskDoc};
use muster_model::ids::JobId;
use muster_model::jobs::container::{Runtime, is_file};
use muster_model::jobs::image_version::{fallback_key, pin_key, pinned_digest, progress_key};
use std::collections::BTreeSet;
use std::time::Duration;

/// Maximum number of images, and of pulls, that are read for one document.
const READS_MAX: usize = 16;
/// Timeout for the store. The other parts of the document do not need it.
const WITHIN: Duration = Duration::from_secs(2);

impl Service {
    /// Adds the digests and the notes about pulls to the tasks of the document.
    pub(super) async fn describe_images(&self, doc: &mut JobDoc) {
        if doc.tasks.iter().all(|task| task.image.is_none()) || self.store.outages().current().is_some() {
            return;
        }
        let adding = async {
            self.add_digests(doc).await;
            self.add_pulls(doc).await;
        };
        let _ = tokio::time::timeout(WITHIN, adding).await;
    }

    async fn add_digests(&self, doc: &mut JobDoc) {
        let id = JobId(doc.id);
        let deployed_by =
            self.forward.read(|state| state.job(id)?.spec.deployed_by.as_ref().map(|(id, _)| *id));
        let job = deployed_by.unwrap_or(id).0;
        let mut images: BTreeSet<String> = BTreeSet::new();
        for task in doc.tasks.iter().filter(|task| !task.attempts.is_empty()) {
            images.extend(task.image.clone().filter(|image| !is_file(image) && !image.contains("{{")));
        }
        let mut reads = Vec::new();
        for image in images.iter().take(READS_MAX) {
            reads.push(join(self.image_digest(job, image), self.stored_text(fallback_key(job, image))));
        }
        for (image, (digest, fallback)) in images.iter().zip(join_all(reads).await) {
            for task in doc.tasks.iter_mut().filter(|task| task.image.as_ref() == Some(image)) {
                task.image_digest.clone_from(&digest);
                task.notes.extend(fallback.iter().map(|why| {
                    format!("the job runs the image that a worker had, which may be outdated: {why}")
                }));
            }
        }
    }

    /// `None` until an attempt has decided on the version.
    async fn image_digest(&self, job: u64, image: &str) -> Option<String> {
        if let Some((_, digest)) = image.split_once('@') {
            return Some(digest.to_owned());
        }
        for runtime in [Runtime::Podman, Runtime::Docker] {
            if let Some(text) = self.stored_text(pin_key(job, runtime, image)).await {
                return pinned_digest(&text).map(str::to_owned);
            }
        }
        None
    }

    async fn add_pulls(&self, doc: &mut JobDoc) {
        let (mut places, mut reads) = (Vec::new(), Vec::new());
        for (place, task) in doc.tasks.iter().enumerate() {
            if let Some(attempt) = starting(task).filter(|_| reads.len() < READS_MAX) {
                places.push((place, attempt.worker.clone()));
                reads.push(self.stored_text(progress_key(doc.id, attempt.token)));
            }
        }
        for ((place, worker), text) in places.into_iter().zip(join_all(reads).await) {
            if let Some(bytes) = text.and_then(|text| text.parse::<u64>().ok()) {
                let note = format!("the pull of the image on {worker} has written {}", size(bytes));
                doc.tasks[place].notes.push(note);
            }
        }
    }

    /// `None` if the store does not have the object.
    pub(super) async fn stored_text(&self, key: String) -> Option<String> {
        let bytes = self.store.read_from(&key, 0).await.ok()??;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }
}

/// The attempt of a task that may wait for its image. Workers report no pulls for arrays.
fn starting(task: &TaskDoc) -> Option<&AttemptDoc> {
    task.attempts
        .last()
        .filter(|attempt| task.image.is_some() && !task.array && attempt.state == AttemptStateWord::Starting)
}
