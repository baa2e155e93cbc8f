//! Tasks about which a view says the same. Documents have an entry for each task, and the CLI and the
//! dashboard say what is equal once.

use super::explain::TaskExplainDoc;
use super::job::TaskDoc;
use std::collections::BTreeMap;

/// Maximum number of tasks that a list names.
const NAMES_MAX: usize = 8;

/// The first names of tasks, and the number of the others.
#[must_use]
pub fn task_names(names: &[impl AsRef<str>]) -> String {
    let first: Vec<&str> = names.iter().take(NAMES_MAX).map(AsRef::as_ref).collect();
    match names.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// A note, and the tasks that have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedNote<'a> {
    pub text: &'a str,
    pub tasks: Vec<&'a str>,
}

impl<'a> SharedNote<'a> {
    /// Each note once, in their order. `tasks` has the name and the notes of each task.
    pub fn all(tasks: impl Iterator<Item = (&'a str, &'a [String])>) -> Vec<Self> {
        let mut all: Vec<Self> = Vec::new();
        let mut places: BTreeMap<&str, usize> = BTreeMap::new();
        for (task, notes) in tasks {
            for text in notes {
                let place = *places.entry(text).or_insert(all.len());
                if place == all.len() {
                    all.push(Self { text, tasks: vec![task] });
                } else if all[place].tasks.last() != Some(&task) {
                    all[place].tasks.push(task);
                }
            }
        }
        all
    }
}

/// The first task of each reason in a table of tasks.
#[derive(Debug, Default)]
pub struct FirstReasons<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> FirstReasons<'a> {
    /// The text for the row of a task with this reason. If an earlier row has the same, it names that one. A
    /// task that has ended keeps its own text, because users search for the cause of an end.
    pub fn text(&mut self, task: &'a TaskDoc, reason: &'a str) -> String {
        if task.state.has_ended() {
            return reason.to_owned();
        }
        let first = *self.0.entry(reason).or_insert(&task.name);
        if first == task.name { reason.to_owned() } else { format!("same as {first}") }
    }
}

/// Explained tasks that wait for the same reasons. There is at least one.
#[derive(Debug, Clone)]
pub struct AlikeTasks<'a> {
    pub first: &'a TaskExplainDoc,
    all: Vec<&'a TaskExplainDoc>,
}

impl<'a> AlikeTasks<'a> {
    /// Joins the tasks with equal states and blockers that `may_join` also accepts, in their order.
    pub fn of(
        tasks: impl Iterator<Item = &'a TaskExplainDoc>,
        may_join: impl Fn(&TaskExplainDoc, &TaskExplainDoc) -> bool,
    ) -> Vec<Self> {
        let mut sets: Vec<Self> = Vec::new();
        for task in tasks {
            match sets.iter_mut().find(|set| waits_alike(set.first, task) && may_join(set.first, task)) {
                Some(set) => set.all.push(task),
                None => sets.push(Self::one(task)),
            }
        }
        sets
    }

    #[must_use]
    pub fn one(task: &'a TaskExplainDoc) -> Self {
        Self { first: task, all: vec![task] }
    }

    #[must_use]
    pub fn is_one(&self) -> bool {
        self.all.len() == 1
    }

    #[must_use]
    pub fn names(&self) -> String {
        task_names(&self.all.iter().map(|task| task.task.as_str()).collect::<Vec<&str>>())
    }

    /// Each note once. One that only some of the tasks have begins with their names.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let notes = SharedNote::all(self.all.iter().map(|task| (task.task.as_str(), task.notes.as_slice())));
        let text = |note: &SharedNote<'_>| {
            if note.tasks.len() == self.all.len() {
                return note.text.to_owned();
            }
            format!("{}: {}", task_names(&note.tasks), note.text)
        };
        notes.iter().map(text).collect()
    }
}

/// Tasks that run have only notes, and each keeps its own. Those at one barrier have equal ones.
fn waits_alike(one: &TaskExplainDoc, other: &TaskExplainDoc) -> bool {
    let starts_alike = one.is_starting && other.is_starting && one.notes == other.notes;
    (!one.blockers.is_empty() || one.workers > 0 || starts_alike)
        && one.state == other.state
        && one.blockers == other.blockers
        && one.workers == other.workers
        && one.fitting_workers == other.fitting_workers
        && one.position.is_some() == other.position.is_some()
}
