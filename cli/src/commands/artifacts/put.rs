//! `muster artifact put NAME PATH`: uploads a file or a directory as a new version.

use super::change::ChangeArgs;
use muster_blobs::{BlobError, HashMemory, Packed, pack_remembering};
use muster_client::failure::{Done, Failure};
use muster_client::global::Global;
use muster_client::jobs::ship;
use muster_client::{Api, Client, output, user};
use muster_documents::ArtifactChangeDoc;
use muster_model::artifacts::artifact_name::publication;
use muster_model::artifacts::tree::names::stored;
use muster_proto::api::PutArtifactRequest;
use std::path::{Path, PathBuf};

/// Maximum number of warnings that are printed.
const WARNINGS_MAX: usize = 10;

/// Uploads a file or a directory as a new version of a collection, and prints its name.
///
/// Only parts that the store lacks are sent. Content that the name has already adds no version.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster artifact put datasets/raw@2026-12-01 ./data")]
pub struct Args {
    /// The collection, optionally with an alias for the version, as in datasets/raw@2026-12-01.
    #[arg(value_name = "NAME")]
    name: String,
    /// The file or the directory.
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// For the Python client: stores a file as an upload over REST does, so that both add the same version.
    #[arg(long, hide = true)]
    as_rest: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

impl Args {
    /// # Errors
    /// The name is invalid, a file cannot be read, the store fails, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        publication(&self.name).map_err(|fault| {
            let is_swapped = Path::new(&self.name).exists() && !self.path.exists();
            let hint =
                if is_swapped { "the name comes first: muster artifact put NAME PATH" } else { &fault.hint };
            Failure::new(fault.code(), &fault.message).hint(hint)
        })?;
        let mut client = Client::new(global)?;
        let packed = pack(&self.path)?;
        let packed = if self.as_rest { as_rest(packed, &self.path)? } else { packed };
        ship::artifact(&mut client, &self.path, &packed).await?;
        let request = PutArtifactRequest {
            request_id: self.change.request_id(),
            user: user(),
            name: self.name,
            namespace: self.change.namespace.clone(),
            manifest: packed.manifest.0.to_vec().into(),
        };
        let text = |doc: &ArtifactChangeDoc| {
            let id = doc.id.clone().unwrap_or_default();
            if !doc.is_new {
                output::talk(&format!("{id} has this content already, so no version was added"));
            }
            id
        };
        let ask = async |api: &mut Api| api.artifacts.put(request.clone()).await;
        self.change.make(&mut client, ask, text).await
    }
}

/// REST knows neither the mode of a single file, nor that its name is that of a link.
fn as_rest(mut packed: Packed, path: &Path) -> Result<Packed, Failure> {
    let Some(name) = path.file_name().filter(|_| packed.tree.single) else { return Ok(packed) };
    for file in &mut packed.tree.entries {
        file.path = stored(Path::new(name));
        file.mode = 0o644;
    }
    // This writes the manifest again.
    packed.without_times().map_err(|error| Failure::new("IO", error.to_string()))
}

/// Packs the files without their times. Unlike the output of a task, an upload can be repeated, so it fails
/// if a file would be missing.
pub fn pack(path: &Path) -> Result<Packed, Failure> {
    let real = path.canonicalize().map_err(|error| Failure::io("read", path, &error))?;
    let memory = HashMemory::of(&real);
    let packed = pack_remembering(&real, &memory);
    memory.save();
    let packed = packed.and_then(|packed| packed.without_times().map_err(BlobError::from));
    let packed = packed.map_err(|error| Failure::new("IO", error.to_string()))?;
    if let Some(lost) = packed.warnings.iter().find(|warning| warning.is_loss()) {
        let hint = "nothing was uploaded; make the file readable, rename it, or move it away";
        return Err(Failure::new("IO", lost.to_string()).hint(hint));
    }
    for warning in packed.warnings.iter().take(WARNINGS_MAX) {
        output::talk(&format!("warning: {warning}"));
    }
    if packed.warnings.len() > WARNINGS_MAX {
        output::talk(&format!("warning: {} more such entries", packed.warnings.len() - WARNINGS_MAX));
    }
    Ok(packed)
}
