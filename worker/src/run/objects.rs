//! Downloads the inputs of an attempt that are objects in buckets of users. The task gets a file only if it
//! has the digest in the job file.

use super::prepare::Preparer;
use crate::shim::client::AttemptDirs;
use muster_agent::StartOrder;
use muster_blobs::Cache;
use muster_model::artifacts::artifact_name::ObjectName;
use muster_model::artifacts::blob::BlobId;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::{CauseKind, Unstarted};
use muster_model::jobs::checkpoint::Sha256;
use muster_store::StoreError;
use muster_store::outside::{Fault, in_named_region};
use std::path::{Path, PathBuf};
use tokio_util::sync::CancellationToken;

impl Preparer {
    /// Places the objects. Returns the name of each input, and its path.
    pub(super) async fn place_objects(
        &self,
        order: &StartOrder,
        dirs: &AttemptDirs,
        cancel: &CancellationToken,
    ) -> Result<Vec<(String, PathBuf)>, Outcome> {
        let mut placed = Vec::new();
        for input in &order.launch.objects {
            placed.extend(super::outside::path_of(&dirs.root, input).map(|path| (input.name.clone(), path)));
            let Some(object) = input.object() else { continue };
            let of_task = self.variables_of(order).await?;
            let path = dirs.input(&input.name).join(object.key.rsplit('/').next().unwrap_or_default());
            let fetched = tokio::select! {
                fetched = fetch(&self.cache, &object, &of_task, &path) => fetched,
                () = cancel.cancelled() => return Err(Outcome::Fenced),
            };
            fetched.map_err(|error| Outcome::Launch(unstarted(&input.name, &object, &error)))?;
            placed.push((input.name.clone(), path));
        }
        Ok(placed)
    }
}

async fn fetch(
    cache: &std::sync::Arc<Cache>,
    object: &ObjectName,
    of_task: &[(String, String)],
    to: &Path,
) -> Result<(), StoreError> {
    if let Some(dir) = to.parent() {
        let made = std::fs::create_dir_all(dir);
        made.map_err(|source| StoreError::Local { what: "make", path: dir.to_owned(), source })?;
    }
    let mut bucket = cache.store().open_foreign(&format!("s3://{}", object.bucket), of_task)?;
    // This also proves that the task may read the cached file.
    let mut found = bucket.look_at(&object.key).await;
    if found.is_err()
        && let Some(moved) = in_named_region(cache.store(), &bucket, of_task).await
    {
        bucket = moved;
        found = bucket.look_at(&object.key).await;
    }
    let found = found?.ok_or_else(|| StoreError::Missing { key: object.key.clone() })?;
    // Both digests are written as 64 hexadecimal digits.
    let digest =
        object.sha256.parse::<BlobId>().map_or_else(|_| Sha256::default(), |digits| Sha256(digits.0));
    if found.size > cache.usage().bytes_max {
        return bucket.get_file(&object.key, to, found.size, digest).await;
    }
    let local = |source| StoreError::Local { what: "write", path: to.to_owned(), source };
    let id = BlobId::of(format!("{object:?} {found:?}").as_bytes());
    let entry = cache.entry(id).await.map_err(local)?;
    let cached = entry.dir().join("object");
    if !entry.is_kept() {
        bucket.get_file(&object.key, &cached, found.size, digest).await?;
        tokio::fs::File::open(&cached).await.map_err(local)?.sync_all().await.map_err(local)?;
        entry.keep(found.size).map_err(local)?;
    }
    // The task may change this kind of input.
    tokio::fs::copy(cached, to).await.map(drop).map_err(local)
}

/// Why the attempt does not start without the input `name`.
fn unstarted(name: &str, object: &ObjectName, error: &StoreError) -> Unstarted {
    let detail = format!("cannot download input {name} from {}: {}", object.url(), reason(error));
    let why = CauseKind::Launch.because(detail).by(error);
    match Fault::of_store(error) {
        Fault::Passing => why.during_outage(&format!("the bucket {}", object.bucket), None),
        Fault::Local => why,
        Fault::Final => Unstarted { is_final: true, ..why },
    }
}

/// The error in words that do not blame the cluster's store.
fn reason(error: &StoreError) -> String {
    match error {
        StoreError::Missing { .. } => "the object does not exist".to_owned(),
        StoreError::Damaged { reason, .. } => format!("it is not the pinned content: {reason}"),
        StoreError::Denied { .. } => "access is denied; give the task the secrets AWS_ACCESS_KEY_ID and \
            AWS_SECRET_ACCESS_KEY of a user who may read it"
            .to_owned(),
        StoreError::BadUrl { reason, .. }
        | StoreError::NoClient { reason, .. }
        | StoreError::Unreachable { reason, .. } => reason.clone(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_input_waits_only_for_a_passing_fault_of_its_bucket() {
        let object = ObjectName { bucket: "data".to_owned(), key: "a".to_owned(), sha256: "0".repeat(64) };
        let failed =
            |reason: &str| StoreError::Unreachable { key: "a".to_owned(), reason: reason.to_owned() };
        for (error, server, is_final) in [
            (failed("503 Service Unavailable"), Some("the bucket data"), false),
            (failed("Connection refused (os error 111)"), Some("the bucket data"), false),
            (failed("404 Not Found: NoSuchBucket"), None, false),
            (StoreError::Missing { key: "a".to_owned() }, None, true),
        ] {
            let why = unstarted("rows", &object, &error);
            let awaited = why.outage.as_deref().map(|outage| outage.server.as_str());
            assert_eq!((awaited, why.is_final), (server, is_final), "{error}");
        }
    }
}
