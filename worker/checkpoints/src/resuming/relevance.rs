//! What the read of each restored file says about a resume. A folder also has prepared data and scores, which a program
//! reads whether it continues or not. Nothing here reads a file.

use muster_grading::Habits;
use muster_grading::names::{FileClass, is_called_best, is_usual_save, role_of};
use std::collections::BTreeMap;
use std::time::SystemTime;

/// A file of the restored folder, other than a log or a description.
#[derive(Debug, Clone)]
pub(super) struct RestoredFile {
    pub path: String,
    pub size: u64,
    pub modified: SystemTime,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relevance {
    /// A part of the saves. A program that replaces it unread loses work.
    Save,
    /// It has work too: a save of another kind, or what was written since the newest save, such as a database.
    Work,
    /// A program may continue from it or only look into it, as with its best model.
    Unclear,
    /// It is older than the saves, as prepared data is. It has work only if the program goes on to change it.
    Input,
    /// A score or a report.
    None,
}

/// The relevance of each file.
pub(super) fn relevances(files: &[RestoredFile], habits: &Habits) -> Vec<Relevance> {
    let is_saved = |file: &&RestoredFile| file.size > 0 && is_in_saves(&file.path, habits);
    let has_regular_data =
        files.iter().filter(is_saved).any(|file| is_data(&file.path) && !is_called_best(&file.path));
    let is_save = |file: &RestoredFile| is_saved(&file) && !is_side_file(&file.path, has_regular_data);
    let newest_save = beginning_of_newest(files.iter().filter(|file| is_save(file)));
    let relevance = |file| match newest_save {
        _ if is_save(file) => Relevance::Save,
        Some(began) if habits.has_save() => beside_saves(file, began, habits),
        // Without saves, any file can be the work.
        _ => Relevance::Work,
    };
    files.iter().map(relevance).collect()
}

fn is_data(path: &str) -> bool {
    FileClass::of(path) == FileClass::Data
}

fn is_in_saves(path: &str, habits: &Habits) -> bool {
    if habits.has_save() { habits.is_usual(&role_of(path)) } else { is_data(path) }
}

/// Whether a file only accompanies a save. The best model is the save of a program that has no other.
fn is_side_file(path: &str, has_regular_data: bool) -> bool {
    is_called_best(path) && (has_regular_data || !is_data(path))
}

/// When the first file of the newest save was written. The folder can have older saves with the same roles.
fn beginning_of_newest<'a>(saves: impl Iterator<Item = &'a RestoredFile>) -> Option<SystemTime> {
    let mut newest: BTreeMap<String, SystemTime> = BTreeMap::new();
    for file in saves {
        let modified = newest.entry(role_of(&file.path)).or_insert(file.modified);
        *modified = file.modified.max(*modified);
    }
    newest.into_values().min()
}

/// The relevance of a file that is no part of the newest save, which `began` at this time.
fn beside_saves(file: &RestoredFile, began: SystemTime, habits: &Habits) -> Relevance {
    let path = file.path.as_str();
    let is_recurring = habits.is_recurring(&role_of(path));
    match FileClass::of(path) {
        FileClass::Report => Relevance::None,
        _ if is_called_best(path) && is_usual_save(path) => Relevance::Unclear,
        _ if is_called_best(path) => Relevance::None,
        _ if file.modified > began => Relevance::Work,
        FileClass::Data if is_recurring => Relevance::Work,
        // It may be the real save, and the newest one only a result.
        FileClass::Data if habits.has_saved_with_usual(&role_of(path)) => Relevance::Unclear,
        FileClass::Text if is_recurring => Relevance::Unclear,
        FileClass::Text => Relevance::None,
        _ => Relevance::Input,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use muster_grading::{Change, FolderScan, Form, Grader, Scope, Settings, Writing};
    use std::time::Duration;

    /// The habits of a program that writes these groups of files, with a long rest after each.
    pub(in crate::resuming) fn habits_after(groups: &[&[&str]]) -> Habits {
        let settings = Settings { settle_ms: 1_000, scope: Scope::Folder, watch: None, done: None, rank: 0 };
        let mut grader = Grader::new(settings, Habits::default(), 0);
        let mut written = std::collections::BTreeSet::new();
        for (at_ms, group) in (1..).map(|number| number * 10_000).zip(groups) {
            let change = |path: &&str| Change {
                path: (*path).to_owned(),
                at_ms,
                written_ms: at_ms,
                size: 100_000,
                writing: if written.insert((*path).to_owned()) { Writing::New } else { Writing::Replaced },
                is_renamed: true,
                is_link: false,
            };
            let first = FolderScan {
                now_ms: at_ms,
                changes: group.iter().map(change).collect(),
                ..FolderScan::default()
            };
            for scan in [first, FolderScan { now_ms: at_ms + 5_000, ..FolderScan::default() }] {
                for candidate in grader.on_scan(&scan, &|_| Form::Unknown) {
                    grader.taken(&candidate, scan.now_ms);
                }
            }
        }
        grader.habits_with_round()
    }

    #[test]
    fn only_saves_and_later_work_show_a_resume() {
        use Relevance::{Input, None, Save, Unclear, Work};
        let save: &[&str] = &["last.pt", "state.json", "best_score.json", "best.pt"];
        let habits = habits_after(&[&["tokens.pt", "labels.json"], save, save, save]);
        let expected = [
            ("tokens.pt", 1, Input),
            ("labels.json", 1, None),
            ("last.pt", 10, Save),
            ("state.json", 11, Save),
            ("best_score.json", 12, None),
            ("best.pt", 13, Unclear),
            ("study.db", 14, Work),
            ("metrics.csv", 15, None),
        ];
        let file = |(path, second, _): (&str, u64, _)| RestoredFile {
            path: path.to_owned(),
            size: 1,
            modified: SystemTime::UNIX_EPOCH + Duration::from_secs(second),
        };
        assert_eq!(relevances(&expected.map(file), &habits), expected.map(|(.., relevance)| relevance));
        let result_last = habits_after(&[&["search.ckp", "tree.bin"], &["tree.bin"], &["tree.bin"]]);
        let files = [("search.ckp", 1, Unclear), ("tree.bin", 9, Save)];
        assert_eq!(relevances(&files.map(file), &result_last), [Unclear, Save]);
        let only_best = habits_after(&[&["best.pt"], &["best.pt"]]);
        assert_eq!(relevances(&[file(("best.pt", 1, Save))], &only_best), [Save]);
    }
}
