//! Downloads the inputs of an attempt that are objects in buckets of users. The task gets a file only if it
//! has the digest in the job file.

use super::prepare::Preparer;
use crate::shim::client::AttemptDirs;
use muster_agent::StartOrder;
use muster_model::artifacts::artifact_name::ObjectName;
use muster_model::artifacts::blob::BlobId;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::checkpoint::Sha256;
use muster_store::{Store, StoreError};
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
        if order.launch.objects.is_empty() {
            return Ok(Vec::new());
        }
        let mut of_task = order.launch.env.clone();
        if !order.launch.process.secrets.is_empty() {
            let values = self.secrets.of_attempt(order.token.0).await?;
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            of_task.extend(values.into_iter().map(|(name, value)| (name, text(value.bytes()))));
        }
        let mut placed = Vec::new();
        for input in &order.launch.objects {
            let Some(object) = input.object() else { continue };
            let path = dirs.input(&input.name).join(object.key.rsplit('/').next().unwrap_or_default());
            let fetched = tokio::select! {
                fetched = fetch(self.cache.store(), &object, &of_task, &path) => fetched,
                () = cancel.cancelled() => return Err(Outcome::Fenced),
            };
            fetched.map_err(|error| {
                let (name, url) = (&input.name, object.url());
                Outcome::Launch(
                    CauseKind::Launch
                        .because(format!("cannot download input {name} from {url}: {}", reason(&error)))
                        .by(&error),
                )
            })?;
            placed.push((input.name.clone(), path));
        }
        Ok(placed)
    }
}

async fn fetch(
    own: &Store,
    object: &ObjectName,
    of_task: &[(String, String)],
    to: &Path,
) -> Result<(), StoreError> {
    if let Some(dir) = to.parent() {
        let made = std::fs::create_dir_all(dir);
        made.map_err(|source| StoreError::Local { what: "make", path: dir.to_owned(), source })?;
    }
    let bucket = own.open_foreign(&object.bucket, of_task)?;
    let found = bucket.look_at(&object.key).await?;
    let size = found.ok_or_else(|| StoreError::Missing { key: object.key.clone() })?.size;
    // Both digests are written as 64 hexadecimal digits.
    let digest =
        object.sha256.parse::<BlobId>().map_or_else(|_| Sha256::default(), |digits| Sha256(digits.0));
    bucket.get_file(&object.key, to, size, digest).await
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
