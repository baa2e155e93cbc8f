//! Decides at the end of a resumed task whether it has paid its debts.

use super::debts::Debts;
use super::listing::ResultListing;
use super::places::{OUT, ResultPlaces, Scope};
use super::records::Record;
use crate::Whose;
use muster_model::jobs::flaw::Flaw;
use muster_saving::results::is_written_whole;
use std::io;

/// The results of earlier attempts that a program which has succeeded has neither got nor written again. Blocks.
///
/// # Errors
/// The debts or the results cannot be read.
pub fn lost_results(whose: &Whose) -> io::Result<Option<Flaw>> {
    let Some(places) = &whose.results else { return Ok(None) };
    let mut debts: Debts = Record::Debts.read(&whose.root)?;
    if debts.is_empty() {
        return Ok(None);
    }
    let scope = Scope::of(places, &whose.root, whose.spec.dir.is_some())?;
    let listing = ResultListing::of(&scope)?;
    scope.with_rights(|| debts.drop_paid(&scope.root, &listing.tree, &|_, node| Some(node.size())));
    if has_only_whole_files(places, &scope, &listing) {
        debts.unknown = None;
    }
    Ok(debts.attempt().map(|attempt| Flaw::ResultsLost { files: debts.names(), attempt }))
}

/// Whether all results are declared files that exist only as a whole. A lost one is then a missing output.
fn has_only_whole_files(places: &ResultPlaces, scope: &Scope, listing: &ResultListing) -> bool {
    let in_out: Vec<String> = places.declared.iter().map(|path| format!("{OUT}/{path}")).collect();
    let is_declared = |path: &String| in_out.contains(path) || scope.declared.contains(path);
    !places.has_changed_files
        && places.declared.iter().all(|path| is_written_whole(path))
        && listing.tree.iter().all(|(path, node)| node.is_dir() != is_declared(path))
}
