//! Converts the settings of tasks to `TaskCommon`, without duplicates: 100,000 tasks without own
//! settings share one.

use super::policy::{self, BackoffFile, CheckpointFile, LogActionFile, RetryFile, SpotFile};
use super::resources::resources;
use super::timeout::TimeoutFile;
use super::{cache, container, contract, deadline, gang, lease, request, secrets, service, speeds};
use crate::checks::resume;
use crate::error::{SpecCode, SpecError};
use crate::fields::faults::Faults;
use crate::file::{DefaultsFile, TaskFile};
use muster_expr::expr::{self, Scope};
use muster_model::jobs::container::Container;
use muster_model::jobs::job_spec::{CheckpointSpec, StopSpec, TaskCommon};
use muster_model::jobs::limits;
use muster_model::jobs::process::EXIT_ZERO_VARIABLE;
use muster_model::jobs::process::ExitZero;
use muster_model::jobs::process::ProcessSpec;
use muster_model::jobs::retry::{Backoff, LogAction, LogRule, RetryOn, RetryPolicy};
use muster_model::stored::constraints::{GIVES_SECRETS, WORKER_0_4, WORKER_0_6};
use muster_model::values::duration::Millis;
use muster_model::workers::resources::Resources;
use std::collections::BTreeMap;

/// Maximum number of attempts of an index.
const ATTEMPTS: u32 = 1_000;

/// The distinct settings of a job's tasks.
pub(crate) struct Commons<'a> {
    defaults: DefaultsFile,
    job_env: &'a BTreeMap<String, String>,
    known: BTreeMap<TaskCommon, u32>,
    plain: Option<u32>,
    checked: BTreeMap<String, Option<expr::ExprError>>,
}

impl<'a> Commons<'a> {
    /// For a job with these defaults and this environment.
    pub fn new(defaults: Option<&DefaultsFile>, job_env: &'a BTreeMap<String, String>) -> Self {
        Self {
            defaults: defaults.cloned().unwrap_or_default(),
            job_env,
            known: BTreeMap::new(),
            plain: None,
            checked: BTreeMap::new(),
        }
    }

    /// Position of the settings of `task`. Adds errors in them, relative to `path`, to `faults`.
    pub fn of(&mut self, task: &TaskFile, path: impl Fn() -> String, faults: &mut Vec<SpecError>) -> u32 {
        let has_contract = task.outputs.values().any(|output| output.contract().is_some());
        let is_uncached = self.defaults.cache == Some(true) && cache::is_handler(task, &self.defaults);
        let is_plain = has_default_settings(task) && !has_contract && !is_uncached;
        if is_plain && let Some(plain) = self.plain {
            return plain;
        }
        let mut found = Faults { path: path(), list: Vec::new() };
        let common = self.resolve(task, &mut found);
        faults.extend(found.list);
        let next = u32::try_from(self.known.len()).unwrap_or(u32::MAX);
        let number = *self.known.entry(common).or_insert(next);
        if is_plain {
            self.plain = Some(number);
        }
        number
    }

    /// All settings by position.
    pub fn into_vec(self) -> Vec<TaskCommon> {
        let mut list: Vec<(u32, TaskCommon)> =
            self.known.into_iter().map(|(common, number)| (number, common)).collect();
        list.sort_by_key(|(number, _)| *number);
        list.into_iter().map(|(_, common)| common).collect()
    }

    fn resolve(&mut self, task: &TaskFile, faults: &mut Faults) -> TaskCommon {
        let of_service = task.service.is_some().then(|| service::defaults(&self.defaults));
        let defaults = of_service.as_ref().unwrap_or(&self.defaults);
        let mut env = defaults.env.clone();
        env.extend(task.env.iter().map(|(k, v)| (k.clone(), v.clone())));
        env_faults(&env, self.job_env, faults);
        let mut constraints: Vec<String> =
            defaults.constraints.iter().chain(&task.constraints).flat_map(|t| t.0.iter().cloned()).collect();
        let spot = task.spot.or(defaults.spot).unwrap_or_default();
        match spot {
            SpotFile::Allow => {}
            SpotFile::Require => constraints.push("worker.spot".to_owned()),
            SpotFile::Avoid => constraints.push("!worker.spot".to_owned()),
        }
        let timeout = task.timeout.or(defaults.timeout);
        let total_timeout_ms = task.total_timeout.or(defaults.total_timeout).map(Millis::get);
        if total_timeout_ms == Some(0) {
            let message = "total_timeout is 0, so the task would be stopped immediately";
            faults.push(SpecCode::InvalidValue, "total_timeout", message.into());
        }
        if timeout.is_some_and(|t| t.ms() == Some(0)) {
            faults.push(
                SpecCode::InvalidValue,
                "timeout",
                "timeout is 0, so the task would be stopped immediately".into(),
            );
        }
        let start_timeout_ms = task.start_timeout.or(defaults.start_timeout).map(Millis::get);
        if start_timeout_ms == Some(0) {
            let message = "start_timeout is 0, so the task could never start";
            faults.push(SpecCode::InvalidValue, "start_timeout", message.into());
        }
        let secrets::TaskSecrets { uses: mut secrets, sources } =
            secrets::resolve(task, defaults, &env, faults);
        let container = container::resolve(task, defaults, &mut secrets, faults);
        let needed = container.as_ref().map(Container::constraint);
        constraints.extend(needed.or((!secrets.is_empty()).then_some(GIVES_SECRETS)).map(str::to_owned));
        let reuse = cache::resolve(task, defaults, container.as_ref(), faults);
        let approval = super::notify::approval(task, faults).map(Box::new);
        let lease_ms = lease::resolve(task, defaults, faults);
        let checkpoint_file =
            policy::merge_checkpoint(task.checkpoint.as_deref(), defaults.checkpoint.as_ref());
        // The task's own variable comes before the default of the field.
        let is_own = task.checkpoint.as_deref().is_some_and(|own| own.exit_zero.is_some());
        let field =
            checkpoint_file.exit_zero.filter(|_| is_own || !task.env.contains_key(EXIT_ZERO_VARIABLE));
        let variable =
            env.remove(EXIT_ZERO_VARIABLE).or_else(|| self.job_env.get(EXIT_ZERO_VARIABLE).cloned());
        let request = request::merge(task.resources.as_deref(), defaults.resources.as_ref());
        let resources = resources(&request, faults);
        let packages = task.packages.as_deref().or(defaults.packages.as_deref());
        let process = ProcessSpec {
            container: container.map(Box::new),
            secrets,
            secret_sources: sources,
            start_timeout_ms,
            exit_zero: field.map(ExitZero::from).or_else(|| ExitZero::parse(&variable?)),
            has_stated_cpus: request.cpus.is_some() && resources.cpu_milli == Resources::default().cpu_milli,
            has_no_end: timeout == Some(TimeoutFile::Forever) && total_timeout_ms.is_none(),
            gpu_speeds: speeds::resolve(task, faults).unwrap_or_default(),
            expected_ms: task.expected.filter(|_| task.deadline.is_none()).map(Millis::get),
            contracts: contract::resolve(task, faults),
            packages: packages.map(|it| it.file.as_str().into()),
            selection: packages.and_then(super::packages::PackagesFile::selection).map(Box::new),
            guard: super::guard::resolve(task, faults),
            tensorboard: super::metrics::resolve(task, faults),
            pattern: super::metrics::pattern(task, faults),
            stall: super::stall::resolve(task, defaults, faults).map(Box::new),
            ..ProcessSpec::default()
        };
        let deploy = service::resolve(task, resources.gpus.is_some(), faults).map(Box::new);
        let gang = gang::resolve(task, defaults, faults).map(Box::new);
        let runs_after_cancel = task.after_cancel == Some(true);
        let usual_rule = if runs_after_cancel { Some(policy::RuleFile::AllDone) } else { defaults.rule };
        let common = TaskCommon {
            runs_after_cancel,
            rule: task.rule.or(usual_rule).map(Into::into).unwrap_or_default(),
            resources,
            env,
            retry: retry(&policy::merge_retry(task.retry.as_deref(), defaults.retry.as_ref()), faults),
            timeout_ms: timeout.and_then(TimeoutFile::ms).into_iter().chain(total_timeout_ms).min(),
            total_timeout_ms,
            stop: stop(&checkpoint_file, faults),
            checkpoint: checkpoint(&checkpoint_file, faults),
            deadline: deadline::resolve(task, spot, gang.as_deref(), faults),
            gang,
            constraints,
            process,
            reuse,
            lease_ms,
            approval,
            artifacts: None,
            late: None,
            group: None,
            has_default_time: false,
            uncut_grace_ms: None,
            allows_divergence: task.guard.as_deref() == Some(&super::guard::GuardChoice::None),
            mlflow: task.mlflow.and_then(policy::MlflowFile::mode),
            deploy,
        };
        for (i, text) in common.constraints.iter().enumerate() {
            // `--keep` and `srun A : B` add these, which are no expressions.
            if text == WORKER_0_4 || text == WORKER_0_6 {
                continue;
            }
            let result =
                self.checked.entry(text.clone()).or_insert_with(|| expr::check(text, &Scope::Worker).err());
            if let Some(error) = result {
                faults.list.push(expression_fault(format!("{}.constraints[{i}]", faults.path), error));
            }
        }
        common
    }
}

/// The error for an invalid expression at `path`.
pub(crate) fn expression_fault(path: String, error: &expr::ExprError) -> SpecError {
    let hint = match error {
        expr::ExprError::Unknown { hint, .. } => Some(hint.clone()),
        expr::ExprError::Syntax(_) => {
            let is_when = path.ends_with(".when");
            let example =
                if is_when { "tasks.train.state == 'succeeded'" } else { "worker.labels.zone == 'eu1'" };
            Some(format!("expressions are CEL, as in \"{example}\""))
        }
        _ => None,
    };
    SpecError { hint, ..SpecError::at(SpecCode::InvalidExpression, path, error.to_string()) }
}

/// Whether the task shares the settings of all tasks that set none. Only the fields that each task
/// has for itself are listed, so a new field counts as a setting and cannot be forgotten here.
fn has_default_settings(task: &TaskFile) -> bool {
    *task
        == TaskFile {
            run: task.run.clone(),
            needs: task.needs.clone(),
            when: task.when.clone(),
            inputs: task.inputs.clone(),
            outputs: task.outputs.clone(),
            array: task.array.clone(),
            ..TaskFile::default()
        }
}

/// Checks an environment: the names, the length of each string, and the total length including the
/// job's environment.
fn env_faults(env: &BTreeMap<String, String>, job: &BTreeMap<String, String>, faults: &mut Faults) {
    let own = env.iter().map(|(name, value)| {
        if let Some(message) = env_fault(name, value) {
            faults.push(SpecCode::InvalidValue, "env", message);
        }
        name.len() + value.len() + 2
    });
    let own: usize = own.sum();
    let inherited: usize = job
        .iter()
        .filter(|(name, _)| !env.contains_key(*name))
        .map(|(name, value)| name.len() + value.len() + 2)
        .sum();
    if own + inherited > limits::ENV_BYTES {
        let message = format!(
            "the environment has {} bytes; all strings together have at most {} (256 KiB)",
            own + inherited,
            limits::ENV_BYTES
        );
        faults.push(SpecCode::TooLarge, "env", message);
    }
}

/// Why an environment string is invalid. `None` if it is valid.
pub(crate) fn env_fault(name: &str, value: &str) -> Option<String> {
    let length = name.len() + 1 + value.len();
    if name.is_empty() || name.contains(['=', '\0']) {
        Some(format!("{name:?} is not a valid name for an environment variable"))
    } else if name == EXIT_ZERO_VARIABLE {
        ExitZero::parse(value)
            .is_none()
            .then(|| format!("\"{name}\" is \"{value}\"; allowed are done and evicted"))
    } else if name.starts_with("MUSTER_") {
        Some(format!("\"{name}\" cannot be set: names that begin with MUSTER_ are reserved"))
    } else if value.contains('\0') {
        Some(format!("\"{name}\" has a value with a NUL byte"))
    } else if length > limits::ENV_STRING_BYTES {
        Some(format!(
            "\"{name}\" has {length} bytes; one environment string has at most {} (128 KiB)",
            limits::ENV_STRING_BYTES
        ))
    } else {
        None
    }
}

fn retry(file: &RetryFile, faults: &mut Faults) -> RetryPolicy {
    let resets_on_progress = file.reset_on_progress == Some(true);
    let attempts = file.attempts.unwrap_or(if resets_on_progress { 3 } else { 1 });
    if !(1..=ATTEMPTS).contains(&attempts) {
        let message = format!("attempts is {attempts}; allowed are 1 (no retry) to {ATTEMPTS}");
        faults.push(SpecCode::InvalidValue, "retry.attempts", message);
    }
    let is_only = file.only.is_some();
    if is_only && file.on.is_some() {
        faults.push(SpecCode::InvalidValue, "retry.only", "`on` and `only` exclude each other".into());
    }
    let on = file.only.as_ref().or(file.on.as_ref()).cloned().unwrap_or_default();
    if let Some(bad) = on.exit_codes.iter().flatten().find(|c| !(1..=255).contains(*c)) {
        faults.push(
            SpecCode::InvalidValue,
            if is_only { "retry.only.exit_codes" } else { "retry.on.exit_codes" },
            format!("{bad} is not an exit code of a failure: use 1 to 255"),
        );
    }
    let mut log_rules = Vec::new();
    for rule in file.log_rules.iter().flatten() {
        if rule.matches.is_empty() {
            faults.push(
                SpecCode::InvalidValue,
                "retry.log_rules",
                "a rule with an empty `match` matches every line".into(),
            );
        }
        let action = match rule.action {
            LogActionFile::Fail => LogAction::Fail,
            LogActionFile::Retry => LogAction::Retry,
            LogActionFile::ExcludeWorker => LogAction::ExcludeWorker,
        };
        log_rules.push(LogRule { matches: rule.matches.clone(), action });
    }
    let on = RetryOn {
        exit_codes: on.exit_codes.or_else(|| is_only.then(Vec::new)),
        oom: on.oom.unwrap_or(!is_only),
        timeout: on.timeout.unwrap_or(!is_only),
        is_only,
    };
    RetryPolicy {
        attempts,
        backoff: file.backoff.map_or_else(Backoff::default, |b| backoff(b, faults)),
        on,
        log_rules,
        resets_on_progress,
    }
}

fn backoff(file: BackoffFile, faults: &mut Faults) -> Backoff {
    let default = Backoff::default();
    let initial_ms = file.initial.map_or(default.initial_ms, |d| d.get());
    let max_ms = file.max.map_or(default.max_ms.max(initial_ms), |d| d.get());
    if initial_ms > max_ms {
        faults.push(SpecCode::InvalidValue, "retry.backoff", "`initial` is longer than `max`".into());
    }
    let mut milli = |value: Option<f64>, default: u32, range: std::ops::RangeInclusive<f64>, field: &str| {
        let Some(value) = value else { return default };
        if !range.contains(&value) {
            let message = format!("{value} is out of range: {} to {}", range.start(), range.end());
            faults.push(SpecCode::InvalidValue, &format!("retry.backoff.{field}"), message);
            return default;
        }
        (value * 1_000.0).round() as u32
    };
    let factor_milli = milli(file.factor, default.factor_milli, 1.0..=100.0, "factor");
    let jitter_permille = milli(file.jitter, default.jitter_permille, 0.0..=1.0, "jitter");
    Backoff { initial_ms, factor_milli, max_ms, jitter_permille }
}

/// Maximum number of checkpoints that are kept for an index, because the log lists all of them.
const KEEP: u32 = 100;

/// Checkpoint settings. `None` if the task specifies none.
fn checkpoint(file: &CheckpointFile, faults: &mut Faults) -> Option<Box<CheckpointSpec>> {
    let (is_single, is_unmerged) = (file.single == Some(true), file.resume_all == Some(false));
    if !is_single
        && !is_unmerged
        && file.local != Some(true)
        && file.every.is_none()
        && file.watch.is_none()
        && file.dir.is_none()
        && file.done.is_none()
        && file.resume.is_none()
        && file.settle.is_none()
        && file.keep.is_none()
    {
        return None;
    }
    let default = CheckpointSpec::default();
    let settle = file.settle.unwrap_or(Millis(default.settle_ms));
    let mut fault = |field: &str, message: String| faults.push(SpecCode::InvalidValue, field, message);
    if file.keep.is_some_and(|keep| !(1..=KEEP).contains(&keep)) {
        fault(
            "checkpoint.keep",
            format!("keep is {}; allowed are 1 to {KEEP} checkpoints", file.keep.unwrap_or(0)),
        );
    }
    if file.every.is_some_and(|every| every.get() < 1_000) {
        fault("checkpoint.every", "the checkpoint interval is at least 1s".into());
    }
    if let Some(watch) = file.watch.as_deref()
        && (watch.is_empty() || watch.starts_with('/') || watch.split('/').any(|part| part == ".."))
    {
        fault(
            "checkpoint.watch",
            format!(
                "invalid pattern {watch:?}: write a glob relative to the checkpoint directory, such as \
                 \"checkpoint-*\""
            ),
        );
    }
    Some(Box::new(CheckpointSpec {
        every_ms: file.every.map(|every| every.get()),
        watch: file.watch.as_deref().map(Into::into),
        settle_ms: settle.get(),
        keep: file.keep.unwrap_or(default.keep),
        has_stated_keep: file.keep == Some(default.keep),
        is_single,
        is_unmerged,
        is_local: file.local == Some(true),
        dir: file.dir.as_deref().and_then(|dir| super::checkpoint_dir::resolve(dir, faults)),
        done: resume::done(file, faults),
        resume: file.resume.as_ref().map(|written| Box::new(resume::command(written, file, faults))),
    }))
}

fn stop(file: &CheckpointFile, faults: &mut Faults) -> StopSpec {
    let default = StopSpec::default();
    let signal = file.signal.as_deref().map_or(Some(default.signal), policy::signal_number);
    match signal {
        None => {
            let name = file.signal.as_deref().unwrap_or_default();
            faults.push(
                SpecCode::InvalidValue,
                "checkpoint.signal",
                format!("unknown signal \"{name}\": write a name such as SIGUSR1"),
            );
        }
        Some(9 | 19) => {
            faults.push(
                SpecCode::InvalidValue,
                "checkpoint.signal",
                "programs cannot handle SIGKILL or SIGSTOP: write SIGUSR1 or SIGTERM".into(),
            );
        }
        Some(_) => {}
    }
    StopSpec {
        signal: signal.unwrap_or(default.signal),
        has_stated_sigterm: file.signal.is_some() && signal == Some(default.signal),
        has_stated_grace: file.grace.is_some_and(|grace| grace.get() == default.grace_ms),
        grace_ms: file.grace.map_or(default.grace_ms, |g| g.get()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The fields that `TaskCommon` does not contain.
    const OWN: [&str; 6] = ["run", "needs", "when", "inputs", "outputs", "array"];

    /// A task that sets only `field`, to the first value that the field takes and that is not its
    /// default.
    fn task_with(field: &str) -> TaskFile {
        let values = [
            json!("1h"),
            json!("always"),
            json!("avoid"),
            json!("attempt"),
            json!(2),
            json!(true),
            json!({}),
            json!({"x": "y"}),
            json!({"x": {"path": "y"}}),
            json!({"min": 1, "max": 2}),
            json!({"image": "x"}),
            json!({"tensorboard": "x"}),
            json!({"metric": "x"}),
            json!({"metric": "x", "goal": "min", "params": {}}),
        ];
        let read = |value| serde_json::from_value::<TaskFile>(json!({ field: value })).ok();
        let mut set = values.iter().filter_map(read).filter(|task| *task != TaskFile::default());
        set.next().unwrap_or_else(|| panic!("no value above fits the field `{field}`: add one"))
    }

    #[test]
    fn job_field_alone_is_a_setting_of_its_task() {
        assert!(has_default_settings(&TaskFile::default()));
        let schema = crate::job_schema();
        let fields = schema["$defs"]["TaskFile"]["properties"].as_object().expect("the fields of a task");
        assert!(OWN.iter().all(|own| fields.contains_key(*own)));
        for field in fields.keys() {
            let is_own = OWN.contains(&field.as_str());
            assert_eq!(has_default_settings(&task_with(field)), is_own, "{field}");
        }
    }
}
