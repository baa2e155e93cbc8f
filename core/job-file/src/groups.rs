//! The field `groups`: tasks that start and end together. Whether a cluster can hold a group is checked by the
//! member that accepts the job.

use crate::checks::{graph, names};
use crate::error::{SpecCode, SpecError, SpecErrors};
use crate::file::{JobFile, TaskFile};
use crate::value::Texts;
use muster_model::ids::TaskNo;
use muster_model::jobs::job_spec::{JobSpec, TaskSpec};
use muster_model::jobs::limits;
use muster_model::jobs::warning::SpecWarning;
use muster_model::training::group::{PEERS_MAX, TaskGroup};
use muster_model::training::peers::{HOSTS_PREFIX, variable_suffix};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of the links of a cycle in its error.
const LINKS_SHOWN: usize = 20;

/// Tasks that start together, get each other's addresses, and end together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupFile {
    /// The names of its tasks.
    pub tasks: Texts,
    /// The task whose end stops the others. Default: the group ends when all its tasks have ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends_with: Option<String>,
    /// The tasks whose indices restart alone. An interruption of any other task restarts the whole group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replace: Option<Texts>,
}

/// Adds the groups of the file to a specification whose tasks have all their needs.
pub(crate) fn resolve(file: &JobFile, spec: &mut JobSpec) -> Result<(), SpecErrors> {
    if file.groups.is_empty() {
        return Ok(());
    }
    let numbers = (0..).zip(&file.tasks.0).map(|(no, (name, _))| (name.as_str(), TaskNo(no))).collect();
    let mut reader = GroupReader { numbers, ..GroupReader::default() };
    let groups = file.groups.0.iter().map(|(name, written)| reader.group(name, written)).collect();
    let mut faults = reader.faults;
    if faults.is_empty() {
        spec.add_groups(groups, &reader.replaced);
        let tasks = file.tasks.0.iter().zip(&spec.tasks);
        faults.extend(tasks.filter_map(|((_, written), task)| setting_fault(spec, written, task)));
        faults.extend(size_faults(spec).chain(cycle_fault(spec)));
    }
    spec.commons.iter_mut().for_each(muster_model::stored::constraints::add_for_inputs_and_group);
    faults.truncate(limits::ERRORS);
    if faults.is_empty() { Ok(()) } else { Err(SpecErrors(faults)) }
}

/// Replaces the names in groups by numbers.
#[derive(Default)]
struct GroupReader<'a> {
    numbers: BTreeMap<&'a str, TaskNo>,
    names: BTreeSet<&'a str>,
    /// The name of the group of each task.
    owners: BTreeMap<TaskNo, &'a str>,
    replaced: BTreeSet<TaskNo>,
    faults: Vec<SpecError>,
}

impl<'a> GroupReader<'a> {
    fn group(&mut self, name: &'a str, written: &GroupFile) -> TaskGroup {
        let path = format!("groups.{name}");
        if let Some(message) = names::artifact_fault("group", name) {
            self.faults.push(SpecError::at(SpecCode::InvalidName, &path, message));
        }
        if !self.names.insert(name) {
            let error = SpecError::at(SpecCode::Duplicate, &path, format!("duplicate group \"{name}\""));
            self.faults.push(error.hint("rename one of the two"));
        }
        if written.tasks.0.is_empty() {
            let error =
                SpecError::at(SpecCode::MissingField, &path, format!("group \"{name}\" has no tasks"));
            self.faults.push(error.hint("name them, as in tasks: [server, trainer]"));
        }
        let tasks = self.tasks(name, &written.tasks.0);
        let listed: BTreeSet<&str> = written.tasks.0.iter().map(String::as_str).collect();
        let ends_with =
            written.ends_with.as_ref().and_then(|task| self.part(name, "ends_with", task, &listed));
        for task in written.replace.iter().flat_map(|all| &all.0) {
            let found = self.part(name, "replace", task, &listed);
            self.replaced.extend(found);
        }
        TaskGroup { name: name.to_owned(), tasks, ends_with }
    }

    fn tasks(&mut self, group: &'a str, written: &[String]) -> Vec<TaskNo> {
        let path = format!("groups.{group}.tasks");
        let mut tasks = Vec::new();
        let mut suffixes = BTreeMap::new();
        for task in written {
            let Some(no) = self.find(&path, task) else { continue };
            tasks.push(no);
            let duplicate = |message: String| SpecError::at(SpecCode::Duplicate, &path, message);
            let suffix = variable_suffix(task);
            self.faults.extend(match self.owners.insert(no, group) {
                Some(other) if other == group => {
                    Some(duplicate(format!("task \"{task}\" is listed twice")).hint("keep one of the two"))
                }
                Some(other) => {
                    let message = format!("task \"{task}\" is in the groups \"{other}\" and \"{group}\"");
                    Some(duplicate(message).hint("remove it from one of them, or merge the groups"))
                }
                None => suffixes.insert(suffix.clone(), task).map(|other| {
                    let message =
                        format!("the tasks \"{other}\" and \"{task}\" would share {HOSTS_PREFIX}{suffix}");
                    duplicate(message).hint("rename one of them")
                }),
            });
        }
        tasks
    }

    /// The task that `field` names, which must be one of the `listed` ones.
    fn part(&mut self, group: &str, field: &str, task: &str, listed: &BTreeSet<&str>) -> Option<TaskNo> {
        let path = format!("groups.{group}.{field}");
        let no = self.find(&path, task)?;
        if !listed.contains(task) {
            let message = format!("task \"{task}\" is not in the group \"{group}\"");
            let error = SpecError::at(SpecCode::InvalidValue, path, message);
            self.faults.push(error.hint("add it to `tasks` of the group, or name one of those"));
        }
        Some(no)
    }

    fn find(&mut self, path: &str, task: &str) -> Option<TaskNo> {
        let found = self.numbers.get(task).copied();
        // Each hint searches all tasks.
        let most = limits::ERRORS.min(5 * limits::TASKS / self.numbers.len().max(1));
        if found.is_none() && self.faults.len() < most {
            let error = SpecError::at(SpecCode::UnknownTask, path, format!("task \"{task}\" does not exist"));
            let error = error.hint("name tasks of this job, several of them as a list: [a, b]");
            self.faults.push(error.nearest(task, self.numbers.keys().copied()));
        }
        found
    }
}

/// The first setting of a task that does not suit its group.
fn setting_fault(spec: &JobSpec, written: &TaskFile, task: &TaskSpec) -> Option<SpecError> {
    let common = spec.common(task);
    let role = common.group?;
    let outside = "take the task out of the group";
    let (field, why, hint) = if common.gang.as_ref().is_some_and(|gang| gang.min != gang.max) {
        ("elastic", "a group has a fixed size", "set `workers` instead")
    } else if written.search.is_some() {
        ("search", "all indices of a group start at once", "use an `array`, or one job for each trial")
    } else if written.has_table() {
        ("array.from", "the size of a group is fixed at the submission", "write a range or a matrix")
    } else if task.max_running().is_some() {
        ("array.max_running", "all indices of a group start at once", "remove the limit")
    } else if common.reuse.is_cached {
        ("cache", "the other tasks need it to run", "set cache: false for this task")
    } else if common.deploy.is_some() {
        ("service", "a service outlives its job", "remove `service`: the other tasks get its address anyway")
    } else if common.deadline.is_some() {
        (
            "deadline",
            "it cannot change its workers without the other tasks",
            "set `spot` or `timeout` instead",
        )
    } else if common.runs_after_cancel {
        ("after_cancel", "a group is cancelled as a whole", outside)
    } else if common.spares() > 0 && !role.is_replaced {
        ("spares", "it restarts with all other tasks", "add the task to `replace`, or remove `spares`")
    } else if task.is_only_a_gate() {
        ("approve", "it has no `run`", "take the task out of the group, and add it to `needs` of one in it")
    } else if spec.is_batch() && !spec.is_heterogeneous() {
        ("slurm", "a batch job runs alone", outside)
    } else {
        return None;
    };
    let name = &task.name;
    let group = &spec.groups[role.number as usize].name;
    let message = format!("task \"{name}\" of the group \"{group}\" cannot have `{field}`: {why}");
    Some(SpecError::at(SpecCode::InvalidValue, format!("tasks.{name}.{field}"), message).hint(hint))
}

/// The groups with too many ranks. Parameters can change their number.
pub(crate) fn size_faults(spec: &JobSpec) -> impl Iterator<Item = SpecError> {
    spec.groups.iter().filter_map(move |group| {
        let count = Some(spec.peer_count(group)).filter(|count| *count > PEERS_MAX)?;
        let name = &group.name;
        let message =
            format!("the indices of the group \"{name}\" have {count} ranks; the maximum is {PEERS_MAX}");
        let error = SpecError::at(SpecCode::TooLarge, format!("groups.{name}"), message);
        Some(error.hint("use fewer indices or `workers`, each with more resources"))
    })
}

/// A group starts and ends as one task would, so the graph with one node for each group must have no cycle.
fn cycle_fault(spec: &JobSpec) -> Option<SpecError> {
    let node = |no: TaskNo| spec.group_of(no).map_or(no, |group| group.tasks[0]).0;
    let name = |no: TaskNo| &spec.tasks[no.0 as usize].name;
    let mut needs = vec![Vec::new(); spec.tasks.len()];
    let mut origins = BTreeMap::new();
    for (no, task) in (0..).map(TaskNo).zip(&spec.tasks) {
        for need in &task.needs {
            needs[node(no) as usize].push(node(need.task));
            origins.insert([node(no), node(need.task)], [no, need.task]);
        }
    }
    let cycle = graph::cycle(&needs)?;
    let mut links: Vec<[TaskNo; 2]> = cycle.windows(2).map(|pair| origins[&[pair[0], pair[1]]]).collect();
    let first = links.iter().position(|[no, _]| spec.group_of(*no).is_some())?;
    links.rotate_left(first);
    let mut groups = links.iter().filter_map(|[no, _]| spec.group_of(*no)).map(|group| &group.name);
    let group = groups.next()?;
    let what = match groups.next() {
        Some(other) => format!("the groups \"{group}\" and \"{other}\" wait for each other"),
        None => format!("the group \"{group}\" waits for itself"),
    };
    let text = |[no, needed]: &[TaskNo; 2]| {
        let reads = spec.tasks[no.0 as usize].inputs().iter().any(|input| input.task == *needed);
        format!("{} {} {}", name(*no), if reads { "has an input from" } else { "needs" }, name(*needed))
    };
    let mut texts: Vec<String> = links.iter().take(LINKS_SHOWN).map(text).collect();
    texts.extend((links.len() > LINKS_SHOWN).then(|| "…".to_owned()));
    let path = format!("tasks.{}", name(links[0][0]));
    let error = SpecError::at(SpecCode::Cycle, path, format!("{what}: {}", texts.join(", ")));
    Some(
        error.hint(
            "the tasks of a group start together; remove the dependency, or take a task out of the group",
        ),
    )
}

pub(crate) fn warnings(spec: &JobSpec) -> Vec<SpecWarning> {
    let task = |no: &TaskNo| &spec.tasks[no.0 as usize];
    let mut found = Vec::new();
    for group in &spec.groups {
        for no in &group.tasks {
            let name = &task(no).name;
            if let Some(last) = group.ends_with.filter(|last| last != no && !task(no).outputs().is_empty()) {
                let last = &task(&last).name;
                let message = format!(
                    "they are only stored if {name} exits before {last}; otherwise `ends_with` stops it, and it \
                     counts as skipped; let {last} write them"
                );
                found.push(SpecWarning { field: format!("tasks.{name}.outputs"), message });
            }
        }
    }
    found.truncate(limits::ERRORS);
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Checked, Format, load, with_params};
    use muster_model::stored::constraints::WORKER_0_4;

    const BOTH: &str = "g: {tasks: [a, b]}";

    /// A job with these groups, and these fields of the task `b`.
    fn job(groups: &str, fields: &str) -> Result<(JobFile, Checked), SpecErrors> {
        let text = format!(
            "params: {{n: [1]}}\ngroups: {{{groups}}}\ntasks:\n  a: {{run: x, outputs: {{o: {{path: o}}}}}}\n  \
             b: {{run: x $MUSTER_PORT_A $MUSTER_HOSTS_B, {fields}}}\n  c-d: {{run: x, needs: [a]}}\n  c_d: {{run: x}}"
        );
        load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str])
    }

    #[test]
    fn group_gives_roles_needs_new_workers_and_warns() {
        let (_, Checked { spec, warnings }) =
            job("g: {tasks: [b, a], ends_with: b, replace: b}", "").unwrap();
        assert!(spec.is_sound());
        let commons = [0, 1, 2].map(|no| spec.common(&spec.tasks[no]));
        assert_eq!(commons.map(|it| it.group.map(|role| role.is_replaced)), [Some(false), Some(true), None]);
        assert_eq!(
            commons.map(|it| it.constraints.iter().any(|text| text == WORKER_0_4)),
            [true, true, false]
        );
        let is_named = warnings.iter().any(|it| it.message.contains("only stored if a exits before b"));
        assert!(is_named, "{warnings:?}");
    }

    #[test]
    fn group_that_cannot_run_is_refused() {
        for (groups, fields, expected) in [
            ("g: {tasks: []}", "", "has no tasks"),
            ("g: {tasks: [a, e]}", "", "\"e\" does not exist"),
            ("g: {tasks: [a, a]}", "", "listed twice"),
            ("g: {tasks: a, ends_with: b}", "", "\"b\" is not in the group"),
            ("g: {tasks: a, replace: b}", "", "\"b\" is not in the group"),
            ("g: {tasks: a}, h: {tasks: a}", "", "in the groups \"g\" and \"h\""),
            ("g: {tasks: [c-d, c_d]}", "", "share MUSTER_HOSTS_C_D"),
            (BOTH, "needs: [a]", "waits for itself: b needs a"),
            (BOTH, "inputs: {i: a.o}", "waits for itself: b has an input from a"),
            (BOTH, "needs: [c-d]", "waits for itself: b needs c-d, c-d needs a"),
            ("g: {tasks: [a, b]}, h: {tasks: [c-d]}", "needs: [c-d]", "wait for each other"),
            (BOTH, "array: 1-2048, workers: 2", "4097 ranks"),
            (BOTH, "elastic: {min: 1, max: 2}", "cannot have `elastic`"),
            (BOTH, "array: 0-3%2", "cannot have `array.max_running`"),
            (BOTH, "cache: true", "cannot have `cache`"),
            (BOTH, "after_cancel: true", "cannot have `after_cancel`"),
            (BOTH, "workers: 2, spares: 1", "cannot have `spares`"),
        ] {
            let text = job(groups, fields).unwrap_err().to_string();
            assert!(text.contains(expected) && text.contains("hint:"), "{groups} {fields}: {text}");
        }
    }

    #[test]
    fn group_stays_within_its_limit_in_a_rerun() {
        let spec = job(BOTH, "workers: 2048, array: {matrix: {n: '{{ params.n }}'}}").unwrap().1.spec;
        assert_eq!(with_params(&spec, &["n=[1,2]".to_owned()]).unwrap_err().first().code, SpecCode::TooLarge);
    }
}
