//! Compares a disk with those of the same program on one disk. It does not ask the product.
//!
//! The program finishes its items in order, and saves after them. So at each moment, one disk has the whole results of
//! the first items, at least of those that the save counts, and perhaps half of the next one. Without that half, a
//! restart on this disk ends with all results.

use super::program::{Output, Program};
use super::run::{rows_of, saved_items};
use crate::saves::driver::Resumed;
use crate::saves::timeline::{Folder, Purpose};

fn results_of<'a>(program: &Program, resumed: &'a Resumed) -> &'a Folder {
    if program.is_inside { &resumed.folder } else { &resumed.results.files }
}

fn halves(results: &Folder) -> impl Iterator<Item = &String> {
    results.iter().filter(|(_, file)| file.purpose == Purpose::Result && !file.is_whole).map(|(path, _)| path)
}

/// The first thing that the results lack of these first items.
pub fn gap(program: &Program, results: &Folder, items: u64) -> Option<String> {
    if let Output::Rows { .. } = program.output {
        let table = results.get(&program.path(0));
        if table.is_some_and(|table| !table.is_whole) {
            return Some("earlier rows".to_owned());
        }
        let rows = rows_of(table);
        return (rows < items).then(|| format!("the rows {rows}..{items}"));
    }
    (0..items).map(|item| program.path(item)).find_map(|path| match results.get(&path) {
        None => Some(path),
        Some(file) => (!file.is_whole).then(|| format!("half of {path}")),
    })
}

/// Why the disk of a resume is none that one disk has had. With debts it may lack results, because the task then fails
/// unless it writes them again.
pub fn fault_of_resume(program: &Program, resumed: &Resumed) -> Option<String> {
    let results = results_of(program, resumed);
    let debts = &resumed.results.debts;
    if let Some(path) = halves(results).find(|path| !debts.files.contains_key(*path)) {
        return Some(format!("half of {path} comes back"));
    }
    if !debts.is_empty() {
        return None;
    }
    let saved = saved_items(&resumed.folder);
    let files = results.values().filter(|file| file.purpose == Purpose::Result).count() as u64;
    let gap = gap(program, results, saved.max(files))?;
    Some(format!("the resume lacks {gap}, although its save counts {saved} items and it has {files} files"))
}
