//! The fields `checkpoint.done` and `checkpoint.resume`, with which a job file describes how its program saves
//! and resumes. Out of scope: which files match, and when the command runs.

use crate::checks::command;
use crate::checks::shell_use::has_variable;
use crate::error::{SpecCode, SpecError};
use crate::fields::checkpoint_dir::without_templates;
use crate::fields::faults::Faults;
use crate::fields::policy::CheckpointFile;
use crate::file::{JobFile, TaskFile};
use crate::value::RunFile;
use muster_model::jobs::job_spec::{JobSpec, Run, TaskSpec};

/// The field of the command, below its task.
pub(crate) const RESUME: &str = "checkpoint.resume";
/// Maximum size of the command. A start order has it in addition to `run`, which can have 4 MiB.
const COMMAND_BYTES_MAX: usize = 64 << 10;
/// `PATH_MAX` of Linux.
const PATTERN_BYTES_MAX: usize = 4_096;
pub(super) const PATTERN_HINT: &str = "name the file that the program writes last in each save, relative to \
                                       `dir` or to $MUSTER_CHECKPOINT_DIR, as in \"step-*/DONE\"";

impl TaskFile {
    /// The commands of the task, with the names of their fields.
    pub(crate) fn commands(&self) -> impl Iterator<Item = (&'static str, &RunFile)> {
        let run = self.run.iter().map(|run| ("run", run));
        run.chain(self.resume().map(|resume| (RESUME, resume)))
    }

    fn resume(&self) -> Option<&RunFile> {
        self.checkpoint.as_deref()?.resume.as_ref()
    }
}

/// The commands of a resolved task, with the names of their fields.
pub(super) fn commands_of<'a>(
    spec: &'a JobSpec,
    task: &'a TaskSpec,
) -> impl Iterator<Item = (&'static str, &'a Run)> {
    let resume = spec.common(task).resume_command();
    std::iter::once(("run", &task.run)).chain(resume.map(|resume| (RESUME, resume)))
}

/// The pattern of `done` without `.` and repeated slashes. `None` if there is none, or it is invalid.
pub(crate) fn done(file: &CheckpointFile, faults: &mut Faults) -> Option<Box<str>> {
    let written = file.done.as_deref()?;
    if file.dir.is_none() && file.watch.is_none() {
        let hint = "add `dir` with the folder in which the program saves, as in `dir: out`";
        faults.push_with(
            SpecCode::InvalidValue,
            "checkpoint.done",
            "`done` needs `dir` or `watch`".into(),
            hint,
        );
        return None;
    }
    if let Some(why) = pattern_fault(written) {
        let shown: String = written.chars().take(200).collect();
        faults.push_with(SpecCode::InvalidValue, "checkpoint.done", format!("{shown:?} {why}"), PATTERN_HINT);
        return None;
    }
    if written.contains("{{") {
        // A template may have slashes of its own.
        return Some(written.trim_start_matches("./").into());
    }
    let names: Vec<&str> = written.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
    Some(names.join("/").into())
}

/// Why a text is no pattern for files below a folder. `None` if it is one.
fn pattern_fault(written: &str) -> Option<String> {
    if written.len() > PATTERN_BYTES_MAX {
        return Some(format!("has {} bytes; the maximum is {PATTERN_BYTES_MAX}", written.len()));
    }
    if written.contains(char::is_control) {
        return Some("has a control character".to_owned());
    }
    let pattern = without_templates(written);
    let why = if pattern.starts_with('/') {
        "is an absolute path"
    } else if pattern.starts_with("~/") || has_variable(&pattern) {
        "has a variable, which is not replaced here"
    } else if pattern.split('/').any(|name| name == "..") {
        "leads out of the folder of the saves"
    } else if matches!(pattern.rsplit('/').next(), Some("" | ".")) {
        "does not name a file"
    } else {
        let error = globset::Glob::new(&pattern).err()?;
        return Some(format!("is an invalid pattern: {}", error.kind()));
    };
    Some(why.to_owned())
}

/// The command of `resume`. Adds its errors to `faults`.
pub(crate) fn command(written: &RunFile, file: &CheckpointFile, faults: &mut Faults) -> Run {
    let bytes: usize = written.texts().iter().map(String::len).sum();
    if bytes > COMMAND_BYTES_MAX {
        let message = format!("the command has {bytes} bytes; the maximum is {COMMAND_BYTES_MAX} (64 KiB)");
        faults.push_with(SpecCode::TooLarge, RESUME, message, "put it into a file in `workdir`");
    }
    if is_switch(written) {
        let hint = "remove it if `run` finds its last save by itself, or write the command that does, as in \
                    `resume: python train.py --resume`";
        faults.push_with(SpecCode::InvalidValue, RESUME, "`resume` is a command, not a switch".into(), hint);
    }
    if file.done.is_none() && written.texts().iter().any(|text| text.contains("MUSTER_RESUME_SAVE")) {
        let message = "$MUSTER_RESUME_SAVE is always empty without `done`";
        faults.push_with(
            SpecCode::InvalidValue,
            RESUME,
            message.into(),
            &format!("in `done`, {PATTERN_HINT}"),
        );
    }
    command::resolve(written, || format!("{}.{RESUME}", faults.path), &mut faults.list)
}

/// Whether the user has taken the field for a switch. The program `true` would let an interrupted task succeed.
fn is_switch(written: &RunFile) -> bool {
    matches!(written, RunFile::Shell(text) if is_switch_word(text))
}

pub(super) fn is_switch_word(text: &str) -> bool {
    const WORDS: [&str; 7] = ["true", "false", "yes", "no", "on", "off", "auto"];
    WORDS.iter().any(|word| text.trim().eq_ignore_ascii_case(word))
}

/// The errors for a `resume` in a place where it cannot run.
pub(crate) fn misplaced(file: &JobFile) -> Vec<SpecError> {
    let usual = file.defaults.as_ref().and_then(|defaults| defaults.checkpoint.as_ref()?.resume.as_ref());
    let of_defaults = usual.map(|_| {
        let message = "`defaults` cannot have a command, because it would replace that of each task";
        SpecError::at(SpecCode::InvalidValue, format!("defaults.{RESUME}"), message)
            .hint("move `resume` to the `checkpoint` of its task")
    });
    let of_tasks =
        file.tasks.iter().filter(|(_, task)| task.resume().is_some()).filter_map(|(name, task)| {
            let (message, hint) = if task.service.is_some() {
                ("a task with `service` cannot have `resume`", "remove it: each replica starts with `run`")
            } else if task.run.is_none() && task.approve.is_some() {
                ("`resume` needs `run`", "add the command of the first start")
            } else {
                return None;
            };
            Some(SpecError::at(SpecCode::InvalidValue, format!("tasks.{name}.{RESUME}"), message).hint(hint))
        });
    of_defaults.into_iter().chain(of_tasks).collect()
}

#[cfg(test)]
mod tests {
    use crate::{Checked, Format, JobFile, load};
    use muster_expr::template::Renderer;
    use muster_model::ids::{JobId, TaskNo};
    use muster_model::jobs::job_spec::Run;
    use muster_model::stored::constraints::WORKER_0_5;

    fn job(text: &str) -> Result<(JobFile, Checked), String> {
        load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).map_err(|errors| errors.to_string())
    }

    fn task(checkpoint: &str) -> Result<(JobFile, Checked), String> {
        job(&format!("tasks: {{a: {{run: x, array: 3-4, checkpoint: {{{checkpoint}}}}}}}"))
    }

    #[test]
    fn done_and_resume_keep_their_constraint_for_stored_hashes() {
        for (fields, expected) in [("dir: out", false), ("watch: 's-*', done: D", true), ("resume: y", true)]
        {
            let (_, checked) = task(fields).unwrap();
            let has_it = checked.spec.commons[0].constraints.iter().any(|it| it == WORKER_0_5);
            assert_eq!(has_it, expected, "{fields}");
        }
    }

    #[test]
    fn done_and_resume_are_rendered_for_each_index() {
        let (_, checked) =
            task("dir: out, done: './{{ index }}/*/DONE', resume: [y, '{{ index }}']").unwrap();
        let rendered = Renderer::new().render(&checked.spec, JobId(1), TaskNo(0), 1).unwrap();
        assert_eq!(rendered.checkpoint_done.as_deref(), Some("4/*/DONE"));
        assert_eq!(rendered.resume, Some(Run::Exec(["y", "4"].into_iter().collect())));
    }

    #[test]
    fn done_is_refused_unless_it_is_a_pattern_below_the_saves() {
        let long = format!("dir: out, done: {}", "d".repeat(5_000));
        for (fields, why) in [
            (long.as_str(), "has 5000 bytes; the maximum is 4096"),
            ("done: DONE", "needs `dir` or `watch`"),
            ("dir: out, done: /out/DONE", "absolute path"),
            ("dir: out, done: a/../../DONE", "leads out"),
            ("dir: out, done: 'step-[/DONE'", "invalid pattern"),
            ("dir: out, done: 'step-*/'", "does not name a file"),
            ("dir: out, done: ''", "does not name a file"),
            ("watch: '*', done: $MUSTER_CHECKPOINT_DIR/DONE", "variable"),
            ("dir: out, done: '{{ nothing }}'", "does not exist"),
        ] {
            let error = task(fields).unwrap_err();
            assert!(error.contains("checkpoint.done") && error.contains(why), "{fields}: {error}");
        }
    }

    #[test]
    fn resume_is_refused_where_it_cannot_run() {
        let long = format!("tasks: {{a: {{run: x, checkpoint: {{resume: {}}}}}}}", "y".repeat(70_000));
        for (text, why) in [
            ("tasks: {a: {run: x, checkpoint: {resume: ' '}}}", "the command is empty"),
            ("tasks: {a: {run: x, checkpoint: {resume: []}}}", "does not name a program"),
            ("tasks: {a: {run: x, checkpoint: {resume: 'y {{ nothing }}'}}}", "does not exist"),
            ("tasks: {a: {run: x, checkpoint: {resume: true}}}", "not a switch"),
            ("tasks: {a: {run: x, checkpoint: {dir: o, resume: y $MUSTER_RESUME_SAVE}}}", "without `done`"),
            ("tasks: {a: {run: x, service: {}, checkpoint: {resume: y}}}", "`service`"),
            ("tasks: {a: {approve: {}, checkpoint: {resume: y}}}", "needs `run`"),
            ("defaults: {checkpoint: {resume: y}}\ntasks: {a: {run: x}}", "`defaults` cannot have a command"),
            (&long, "64 KiB"),
        ] {
            let error = job(text).unwrap_err();
            assert!(error.contains("checkpoint.resume") && error.contains(why), "{why}: {error}");
        }
    }

    #[test]
    fn resume_gets_the_checks_of_a_command() {
        let error = task("resume: 'y ${{ index }}'").unwrap_err();
        assert!(error.contains("checkpoint.resume: the `$`"), "{error}");
    }

    #[test]
    fn resume_waits_for_the_metrics_that_it_names() {
        let text = "tasks:\n  a: {run: x}\n  \
                    b: {run: x, needs: a, checkpoint: {resume: 'y {{ tasks.a.metrics.loss }}'}}";
        let spec = job(text).unwrap().1.spec;
        assert!(spec.common(&spec.tasks[1]).late.as_ref().is_some_and(|late| late.is_in_command));
    }
}
