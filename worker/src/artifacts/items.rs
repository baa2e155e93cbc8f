//! Lists the elements of outputs from which other tasks get their values. An output that is no list is
//! stored nevertheless: the task that needs the list fails.

use super::Collected;
use super::places::Places;
use muster_isolation::with_rights_of;
use muster_model::artifacts::cache_key::Digest;
use muster_model::artifacts::tree::{Entry, EntryKind, Tree};
use muster_model::search::table::{Items, ROWS_MAX};
use muster_model::values::json_text::{JsonText, Parts};
use muster_model::values::text_file;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// The list enters the log, and each element becomes a variable.
const LIST_BYTES: usize = 1 << 20;
const ITEM_BYTES: usize = 64 << 10;

/// Adds their items to the artifacts of the `listed` ones among the `outputs`.
pub(crate) async fn list(
    all: &mut Collected,
    places: &Places,
    outputs: &[(String, String)],
    listed: &[String],
) {
    for ((artifact, tree), (name, below)) in all.artifacts.iter_mut().zip(all.trees.drain(..)).zip(outputs) {
        if listed.contains(name) {
            let (top, path) = (places.out.clone(), places.path(below));
            let found =
                tokio::task::spawn_blocking(move || with_rights_of(&top, || read(&path, &tree))).await;
            let found = found.unwrap_or_else(|error| Err(format!("cannot be read: {error}")));
            artifact.items = Some(Box::new(or_fault(found)));
        }
    }
}

pub(super) fn or_fault(found: Result<Items, String>) -> Items {
    found.unwrap_or_else(|why| Items { fault: Some(why), ..Items::default() })
}

/// The entries at the top of a folder.
pub(super) fn of_folder(tree: &Tree) -> Result<Items, String> {
    let mut entries = BTreeMap::<&str, Vec<(&String, &EntryKind)>>::new();
    let mut linking = BTreeSet::new();
    for entry in &tree.entries {
        let name = entry.path.split('/').next().unwrap_or_default();
        entries.entry(name).or_default().push((&entry.path, &entry.kind));
        linking.extend(may_link_to_other(entry).then_some(name));
    }
    let values = limited(entries.keys().map(|name| JsonText::of(&Value::from(*name))).collect())?;
    let own: Vec<Digest> = entries.values().map(Digest::of).collect();
    let whole = Digest::of(&own);
    let contents =
        entries.keys().zip(own).map(|(name, own)| if linking.contains(name) { whole } else { own });
    Ok(Items { values, contents: contents.collect(), fault: None })
}

fn read(path: &Path, tree: &Tree) -> Result<Items, String> {
    if path.is_dir() {
        return of_folder(tree);
    }
    let mut bytes = Vec::new();
    let file = std::fs::File::options().read(true).custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY).open(path);
    let read = file.and_then(|file| file.take(LIST_BYTES as u64 + 1).read_to_end(&mut bytes));
    read.map_err(|error| format!("cannot be read: {error}"))?;
    Ok(Items { values: elements(&bytes)?, ..Items::default() })
}

/// Whether the entry may be a link to the files of another element. A link out of the output has mode 0.
pub(crate) fn may_link_to_other(entry: &Entry) -> bool {
    entry.mode != 0 && entry.target().is_some_and(|to| !entry.path.contains('/') || to.contains(".."))
}

fn elements(bytes: &[u8]) -> Result<Vec<JsonText>, String> {
    if bytes.len() > LIST_BYTES {
        return Err(too_large("has more than 1 MiB"));
    }
    let text = text_file::decode(bytes).map_err(|error| format!("is not a JSON list: {error}"))?;
    // This also limits the depth.
    serde_json::from_str::<Value>(&text).map_err(|error| format!("is not a JSON list: {error}"))?;
    match JsonText(text.trim().into()).parts() {
        Parts::List(values) => limited(values.iter().map(JsonText::compact).collect()),
        _ => Err("is JSON, but not a list".to_owned()),
    }
}

fn limited(values: Vec<JsonText>) -> Result<Vec<JsonText>, String> {
    let bytes: usize = values.iter().map(|value| value.0.len()).sum();
    if values.len() > ROWS_MAX || bytes > LIST_BYTES {
        return Err(too_large(&format!("has {} elements in {bytes} bytes", values.len())));
    }
    match values.iter().position(|value| value.0.len() > ITEM_BYTES || value.plain().contains('\0')) {
        Some(i) => Err(format!("has a NUL byte or more than 64 KiB in element {i}")),
        None => Ok(values),
    }
}

fn too_large(what: &str) -> String {
    format!("{what}, but the limit is {ROWS_MAX} elements in 1 MiB; combine several elements into one")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn array_from_data_needs_a_list_of_limited_size() {
        let found = elements(b"\xef\xbb\xbf [3.10, {\"a\": 1}]\n").unwrap();
        assert_eq!(found.iter().map(JsonText::plain).collect::<Vec<_>>(), ["3.10", "{\"a\":1}"]);
        let many = |count| format!("[{}1]", "1,".repeat(count));
        for text in ["{}", "[1,", "[\"\\u0000\"]", &many(ROWS_MAX), &many(1_000_000), &"[".repeat(9_999)] {
            assert!(elements(text.as_bytes()).is_err());
        }
    }
}
