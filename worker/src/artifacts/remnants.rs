//! Finds what a successful rank leaves besides its artifacts. The state decides what follows from it.

use super::places::Places;
use crate::container::program::Record;
use crate::shim::background;
use muster_blobs::{Packed, Warning};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::tree::EntryKind;
use muster_model::jobs::flaw::{Flaw, Remnant, listed};
use std::path::Path;

/// The work that the attempt in `root` has left in the background.
pub(crate) fn in_background(root: &Path) -> Option<Remnant> {
    let found = background::read(root).or_else(|| Record::of(root)?.background);
    let programs = listed(found.into_iter());
    (!programs.is_empty()).then_some(Remnant::Flaw(Flaw::Background { programs }))
}

/// What a rank above 0 has at the paths of the `outputs` that only rank 0 stores. A restored file that the rank has
/// not changed is not its output: rank 0 has got it too.
pub(crate) async fn unstored(rank: u32, places: &Places, outputs: &[(String, String)]) -> Vec<Remnant> {
    let mut all = Vec::new();
    for (name, path) in outputs {
        let written = written_after_restore(places, path).await;
        if written.as_ref().is_some_and(Vec::is_empty) {
            continue;
        }
        let Ok(packed) = super::packed(name, places, path, None).await else { continue };
        // The digest is that of all files, because ranks that write the same files also have the same older ones.
        let mut found = content(name, rank, &packed, places.is_in_start(path));
        if let (Some(Remnant::Content { files, .. }), Some(written)) = (&mut found, written) {
            *files = listed(written.into_iter());
        }
        all.extend(found);
    }
    all
}

/// See [`Places::written_after_restore`]. After an error, all files count as written, so that no loss is hidden.
async fn written_after_restore(places: &Places, below: &str) -> Option<Vec<String>> {
    let places = places.clone();
    let below = below.to_owned();
    muster_proto::tasks::blocking(move || places.written_after_restore(&below)).await.ok()?
}

/// Identifies the files of an output, without their times and modes. `None` if it has none.
pub(super) fn content(output: &str, rank: u32, packed: &Packed, is_in_workdir: bool) -> Option<Remnant> {
    let entries = packed.tree.entries.iter().filter(|entry| entry.kind != EntryKind::Dir);
    let entries: Vec<(&String, &EntryKind)> = entries.map(|entry| (&entry.path, &entry.kind)).collect();
    (!entries.is_empty()).then(|| Remnant::Content {
        output: output.to_owned(),
        rank,
        digest: BlobId::of(&muster_format::stored::append(Vec::new(), &entries)),
        files: listed(entries.iter().map(|entry| entry.0.clone())),
        is_in_workdir,
    })
}

/// The entries below `out` that an output lacks. `None` if it is complete.
pub(super) fn lacks(out: &Path, warnings: &[Warning]) -> Option<String> {
    let entries = warnings.iter().filter_map(|warning| {
        let (path, why) = match warning {
            Warning::BeyondLimit { names, .. } => return Some(format!("{names} (beyond the limit)")),
            Warning::Unreadable { path, .. } => (path, "unreadable"),
            Warning::Special { path } => (path, "a socket, a pipe or a device"),
            Warning::LeadsOut { path, .. } | Warning::Target { path } => (path, "the target of this link"),
            _ => return None,
        };
        let top = out.canonicalize().unwrap_or_default();
        Some(format!("{} ({why})", path.strip_prefix(top).unwrap_or(path).display()))
    });
    Some(listed(entries)).filter(|text| !text.is_empty())
}
