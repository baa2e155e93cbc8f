//! Checks and resolves the fields `service` and `deploy`.

use super::faults::Faults;
use super::service_file::{AuthFile, CanaryFile, DeployFile, ServiceFile, StrategyFile};
use super::timeout::TimeoutFile;
use crate::error::{SpecCode, SpecError};
use crate::file::{DefaultsFile, JobFile, TaskFile};
use muster_expr::calendar::Calendar;
use muster_expr::stop_if;
use muster_expr::template::Renderer;
use muster_model::artifacts::artifact_name::check_collection;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::jobs::warning::SpecWarning;
use muster_model::services::replica_stop::DRAIN_DEFAULT_MS;
use muster_model::services::service::{
    Canary, Capture, GATEWAY_PORTS, HealthCheck, Listening, MIN_REQUESTS, Protocol, REPLICAS_MAX,
    RolloutPlan, Scaling, ScheduledMinimum, ServiceSpec, Strategy, Traffic,
};
use muster_model::services::service_rows::Deploy;
use muster_model::values::duration::Millis;
use muster_model::values::name::NAME_MAX;
use std::collections::BTreeMap;

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const DAY: u64 = 1_440 * MINUTE;
/// Maximum number of `hosts`, and of entries in `scale.schedule`.
const LIST_MAX: usize = 16;
/// Maximum number of `paths`. A gateway compares each request with them.
const PATHS_MAX: usize = 64;
/// Maximum length of `health.path` and of each of `paths`, in bytes.
const PATH_MAX: usize = 1_024;

/// Warns of ports that a gateway with default settings does not open.
pub(crate) fn warnings(file: &JobFile) -> Vec<SpecWarning> {
    let (low, high) = GATEWAY_PORTS.into_inner();
    let found = file.tasks.0.iter().filter_map(|(name, task)| {
        let port = task.service.as_ref()?.gateway_port.filter(|port| !(low..=high).contains(port))?;
        let message = format!(
            "a gateway opens port {port} only if its setting `service_ports` allows it; the default is {low}-{high}"
        );
        Some(SpecWarning { field: format!("tasks.{name}.service.gateway_port"), message })
    });
    found.take(muster_model::jobs::limits::ERRORS).collect()
}

/// Adds errors in the fields of one task.
struct Check<'a>(&'a mut Faults);

impl Check<'_> {
    fn wrong(&mut self, field: &str, message: impl Into<String>, hint: &str) {
        self.0.push_with(SpecCode::InvalidValue, field, message.into(), hint);
    }

    /// A number, which must be from `low` to `high`.
    fn number(&mut self, field: &str, value: u32, low: u32, high: u32) -> u32 {
        if !(low..=high).contains(&value) {
            let name = field.rsplit('.').next().unwrap_or(field);
            self.wrong(
                field,
                format!("`{name}` is {value}"),
                &format!("write a number from {low} to {high}"),
            );
        }
        value
    }

    /// A time in ms, which must be from `low` to 7 days.
    fn time(&mut self, field: &str, value: Option<Millis>, default: u64, low: u64) -> u64 {
        if let Some(value) = value.filter(|value| !(low..=7 * DAY).contains(&value.get())) {
            let name = field.rsplit('.').next().unwrap_or(field);
            self.wrong(
                field,
                format!("`{name}` is {value}"),
                &format!("write a time from {} to 7d", Millis(low)),
            );
        }
        value.map_or(default, Millis::get)
    }

    /// Refuses the fields of a task that a service cannot have.
    fn task(&mut self, task: &TaskFile) {
        let has_timeout = task.timeout.is_some_and(|timeout| timeout != TimeoutFile::Forever);
        for (is_set, field, hint) in [
            (task.array.is_some(), "array", "write service: {replicas: 4}"),
            (!task.outputs.is_empty(), "outputs", "remove it: a replica does not end, so it stores nothing"),
            (task.cache == Some(true), "cache", "remove it: each deployment makes a new revision"),
            (task.retry.is_some(), "retry", "remove it: a replica that fails is always replaced"),
            (has_timeout, "timeout", "`service.timeout` limits a request, `deploy.deadline` the rollout"),
            (task.deadline.is_some(), "deadline", "`deploy.deadline` limits the rollout"),
            (task.total_timeout.is_some(), "total_timeout", "remove it: a replica does not end"),
            (task.stall.is_some(), "stall", "`service.health` finds a replica that hangs"),
            (task.expected.is_some(), "expected", "remove it: a replica does not end"),
            (task.elastic.is_some(), "elastic", "write `workers`, and service: {replicas: {min: 1, max: 8}}"),
        ] {
            if is_set {
                self.wrong(field, format!("a task with `service` cannot have `{field}`"), hint);
            }
        }
        if task.run.is_none() && task.approve.is_some() {
            self.wrong("service", "a task with `service` needs `run`", "add the command of the server");
        }
    }

    fn listening(&mut self, file: &ServiceFile) -> Listening {
        let (protocol, health) = (file.protocol.unwrap_or_default(), file.health.clone().unwrap_or_default());
        if file.port == Some(0) {
            self.wrong("service.port", "`port` is 0", "remove it, and listen on $MUSTER_PORT");
        }
        if let Some(path) = &health.path {
            let field = "service.health.path";
            if protocol == Protocol::Tcp {
                self.wrong(
                    field,
                    "a TCP service has no paths",
                    "remove it: the port must accept connections",
                );
            } else if path.len() > PATH_MAX || !path.bytes().all(|byte| byte.is_ascii_graphic()) {
                let hint = format!("write up to {PATH_MAX} ASCII characters without blanks, as in /health");
                self.wrong(field, "invalid path of the health check", &hint);
            } else if protocol == Protocol::Http && !path.starts_with('/') {
                self.wrong(field, format!("{path:?} does not begin with /"), "write a path, as in /health");
            }
        }
        let health = HealthCheck {
            every_ms: self.time("service.health.every", health.every, 2 * SECOND, 50),
            start_ms: self.time("service.health.start", health.start, 10 * MINUTE, SECOND),
            timeout_ms: self.time("service.health.timeout", health.timeout, 5 * SECOND, 10),
            failures: self.number("service.health.failures", health.failures.unwrap_or(3), 1, 1_000),
            path: health.path,
        };
        let drain_ms = self.time("service.drain", file.drain, DRAIN_DEFAULT_MS, 0);
        Listening { port: file.port, protocol, health, drain_ms, is_closed: false }
    }

    fn scaling(&mut self, file: &ServiceFile, has_gpus: bool) -> Scaling {
        let (range, scale) =
            (file.replicas.clone().unwrap_or_default().0, file.scale.clone().unwrap_or_default());
        let min = range.min.unwrap_or(1);
        let max = self.number("service.replicas", range.max.unwrap_or(min.max(1)), 1, REPLICAS_MAX);
        if min > max && max > 0 {
            let message = format!("`min` is {min}, which is above `max` ({max})");
            self.wrong("service.replicas", message, "write replicas: {min: 1, max: 8}");
        }
        if let Some(aim) = scale.in_flight.filter(|aim| !(0.01..=1e6).contains(aim)) {
            let hint = "write a number from 0.01 to 1000000";
            self.wrong("service.scale.in_flight", format!("`in_flight` is {aim}"), hint);
        }
        if scale.gpu.is_some() && !has_gpus {
            let hint = "add resources: {gpus: 1}, or scale by `in_flight`";
            self.wrong("service.scale.gpu", "the task has no GPUs whose use could be measured", hint);
        }
        let entries = scale.schedule.unwrap_or_default();
        if entries.len() > LIST_MAX {
            let message = format!("the schedule has {} entries; the maximum is {LIST_MAX}", entries.len());
            self.wrong("service.scale.schedule", message, "combine days and hours in one cron expression");
        }
        let mut schedule = Vec::new();
        for (at, entry) in entries.into_iter().take(LIST_MAX).enumerate() {
            let field = format!("service.scale.schedule[{at}]");
            let timezone = entry.timezone.unwrap_or_else(|| "UTC".to_owned());
            if let Err(fault) = Calendar::new(&entry.cron, &timezone) {
                self.wrong(&field, fault.to_string(), &fault.hint().unwrap_or_default());
            }
            let for_ms = self.time(&format!("{field}.for"), Some(entry.length), 0, SECOND);
            if entry.min > max {
                let message = format!("`min` is {}, which is above `replicas.max` ({max})", entry.min);
                self.wrong(&format!("{field}.min"), message, "raise `replicas.max`");
            }
            schedule.push(ScheduledMinimum { cron: entry.cron, timezone, for_ms, min: entry.min });
        }
        let has_rule = scale.queue_time.is_some() || scale.gpu.is_some() || !schedule.is_empty();
        let in_flight = scale.in_flight.or((!has_rule && min < max).then_some(4.0));
        Scaling {
            min,
            max,
            in_flight_milli: in_flight.map(|aim| (aim * 1e3).round() as u64),
            queue_time_ms: scale
                .queue_time
                .map(|time| self.time("service.scale.queue_time", Some(time), 0, 1)),
            gpu_percent: scale.gpu.map(|aim| self.number("service.scale.gpu", aim, 1, 100)),
            schedule,
            down_after_ms: self.time("service.scale.down_after", scale.down_after, 5 * MINUTE, 0),
        }
    }

    fn traffic(&mut self, file: &ServiceFile, listening: &Listening) -> Traffic {
        let mut hosts: Vec<String> =
            file.hosts.iter().flat_map(|hosts| &hosts.0).map(|host| host.to_ascii_lowercase()).collect();
        hosts.sort();
        hosts.dedup();
        if hosts.len() > LIST_MAX {
            let message = format!("the service has {} hosts; the maximum is {LIST_MAX}", hosts.len());
            self.wrong("service.hosts", message, "remove some");
        }
        if let Some(host) = hosts.iter().find(|host| host.len() > 253 || !host.split('.').all(is_label)) {
            let message = format!("invalid host {:?}", host.chars().take(80).collect::<String>());
            self.wrong(
                "service.hosts",
                message,
                "write a name without scheme and port, as in api.example.com",
            );
        }
        if file.gateway_port == Some(0) {
            self.wrong("service.gateway_port", "`gateway_port` is 0", "write a number from 9000 to 9999");
        }
        if file.max_body.is_some_and(|size| size.0 == 0) {
            self.wrong("service.max_body", "`max_body` is 0", "write a size, as in 100MiB");
        }
        let needs_key = file.auth != Some(AuthFile::None);
        if listening.protocol == Protocol::Tcp {
            if file.gateway_port.is_none() {
                let message = "a TCP service needs a port of its own on the gateways";
                self.wrong("service.protocol", message, "add gateway_port: 9000");
            }
            if needs_key {
                let hint = "write `auth: none` if every client of a gateway may connect, or if the server checks \
                            its clients itself";
                self.wrong("service.auth", "a TCP service cannot check keys, so it needs `auth: none`", hint);
            }
            for (is_set, field) in [
                (!hosts.is_empty(), "hosts"),
                (file.paths.is_some(), "paths"),
                (file.preflight.is_some(), "preflight"),
                (file.capture.is_some(), "capture"),
                (file.stalled().is_some(), "health.stalled"),
            ] {
                if is_set {
                    let message = format!("a TCP service cannot have `{field}`");
                    self.wrong(
                        &format!("service.{field}"),
                        message,
                        "remove it: gateways do not read its bytes",
                    );
                }
            }
        }
        Traffic {
            timeout_ms: self.time("service.timeout", file.timeout, 5 * MINUTE, 10),
            hold_ms: self.time("service.hold", file.hold, listening.health.start_ms, 0),
            concurrency: file.concurrency.unwrap_or(0),
            idempotent: file.idempotent.unwrap_or(false),
            body_bytes_max: file.max_body.map_or(100 << 20, |size| size.0),
            needs_key,
            hosts,
            gateway_port: file.gateway_port,
        }
    }

    fn paths(&mut self, file: &ServiceFile) -> Vec<String> {
        let Some(paths) = &file.paths else { return Vec::new() };
        if !(1..=PATHS_MAX).contains(&paths.0.len()) {
            let message = format!("the service has {} paths; allowed are 1 to {PATHS_MAX}", paths.0.len());
            self.wrong("service.paths", message, "write paths: [/predict, /v1/*]");
        }
        if let Some(path) = paths.0.iter().find(|path| !is_path_pattern(path)) {
            let hint = "write a whole path without a query, as in /predict, or a prefix, as in /v1/*";
            self.wrong("service.paths", format!("invalid path \"{path:.80}\""), hint);
        }
        paths.0.clone()
    }

    fn capture(&mut self, file: &ServiceFile) -> Option<Capture> {
        let file = file.capture.as_ref()?;
        let share = file.share.unwrap_or(0.05);
        if !(1e-6..=1.0).contains(&share) {
            let hint = "write a number from 0.000001 to 1, as in 0.05 for 5 %";
            self.wrong("service.capture.share", format!("`share` is {share}"), hint);
        }
        if let Err(fault) = check_collection(&file.publish) {
            let hint = "write a name without alias or template, as in traffic/digits";
            self.wrong("service.capture.publish", fault.to_string(), hint);
        }
        Some(Capture {
            per_million: (share * 1e6).round() as u32,
            collection: file.publish.clone(),
            every_ms: self.time("service.capture.every", file.every, 60 * MINUTE, SECOND),
        })
    }

    fn rollout(&mut self, file: &DeployFile, listening: &Listening) -> RolloutPlan {
        let surge = self.number("deploy.surge", file.surge.unwrap_or(1), 0, REPLICAS_MAX);
        let unavailable = self.number("deploy.unavailable", file.unavailable.unwrap_or(0), 0, REPLICAS_MAX);
        let is_blue_green = file.strategy == Some(StrategyFile::BlueGreen);
        if is_blue_green && (file.surge.is_some() || file.unavailable.is_some()) {
            let message = "`blue_green` starts all new replicas at once";
            self.wrong(
                "deploy.strategy",
                message,
                "remove `surge` and `unavailable`, or write strategy: rolling",
            );
        } else if surge == 0 && unavailable == 0 {
            let message = "`surge` and `unavailable` are both 0, so no replica could be replaced";
            self.wrong("deploy.surge", message, "set one of them to 1");
        }
        if file.shadow.is_some() && file.canary.is_some() {
            self.wrong("deploy.shadow", "`shadow` and `canary` cannot be combined", "keep one of them");
        } else if file.shadow.is_some() && listening.protocol == Protocol::Tcp {
            self.wrong("deploy.shadow", "the connections of a TCP service cannot be copied", "use `canary`");
        }
        let canary = file.canary.as_ref().or(file.shadow.as_ref());
        let of_canary = canary.and_then(|canary| canary.stop_if.clone());
        if of_canary.is_some() && file.stop_if.is_some() {
            self.wrong(
                "deploy.stop_if",
                "`deploy` has `stop_if` twice",
                "keep one, and join the rules with ||",
            );
        }
        self.stop_if("deploy", file.stop_if.as_deref());
        RolloutPlan {
            stop_if: of_canary.or_else(|| file.stop_if.clone()),
            settle_ms: self.time("deploy.settle", file.settle, 3 * SECOND, 0),
            watch_ms: self.time("deploy.watch", file.watch, 0, 0),
            answer_figures: file.answer_figures(),
            canary: canary.map(|canary| self.canary(canary, file.canary.is_none())),
            strategy: if is_blue_green {
                Strategy::BlueGreen
            } else {
                Strategy::Rolling { surge, unavailable }
            },
            deadline_ms: self.time(
                "deploy.deadline",
                file.deadline,
                listening.health.start_ms + 10 * MINUTE,
                SECOND,
            ),
        }
    }

    fn stop_if(&mut self, table: &str, text: Option<&str>) {
        if let Some(Err(message)) = text.map(stop_if::check) {
            let hint = "expressions are CEL, as in \"error_rate > 0.01 || p95 > 1.2 * baseline.p95\"";
            self.0.push_with(SpecCode::InvalidExpression, &format!("{table}.stop_if"), message, hint);
        }
    }

    fn canary(&mut self, file: &CanaryFile, is_shadow: bool) -> Canary {
        let (field, weight) = if is_shadow { ("deploy.shadow", 100) } else { ("deploy.canary", 10) };
        self.stop_if(field, file.stop_if.as_deref());
        Canary {
            weight: self.number(&format!("{field}.weight"), file.weight.unwrap_or(weight), 1, 100),
            for_ms: self.time(&format!("{field}.for"), file.length, 15 * MINUTE, SECOND),
            min_requests: file.min_requests.map_or(MIN_REQUESTS, u64::from),
            is_shadow,
        }
    }
}

fn is_path_pattern(text: &str) -> bool {
    let fixed = text.strip_suffix("/*").unwrap_or(text);
    text.starts_with('/')
        && text.len() <= PATH_MAX
        && !fixed.contains("/..")
        && fixed.bytes().all(|byte| byte.is_ascii_graphic() && !b"*?#\\{}".contains(&byte))
}

/// Whether the text can be a part of a host name.
fn is_label(text: &str) -> bool {
    (1..=NAME_MAX).contains(&text.len())
        && !text.starts_with('-')
        && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

/// The defaults of a job without those that make no sense for a service.
pub(crate) fn defaults(all: &DefaultsFile) -> DefaultsFile {
    DefaultsFile { retry: None, timeout: None, stall: None, total_timeout: None, cache: None, ..all.clone() }
}

/// Adds the variables for the service to `env`. It gets its name in [`set_names`].
pub(crate) fn resolve(task: &TaskFile, has_gpus: bool, faults: &mut Faults) -> Option<Deploy> {
    let mut check = Check(faults);
    let Some(file) = task.service.as_deref() else {
        if task.deploy.is_some() {
            check.wrong("deploy", "the task has `deploy`, but no `service`", "add service: {replicas: 1}");
        }
        return None;
    };
    check.task(task);
    let listening = check.listening(file);
    let service = ServiceSpec {
        name: String::new(),
        scaling: check.scaling(file, has_gpus),
        traffic: check.traffic(file, &listening),
        paths: check.paths(file),
        capture: check.capture(file),
        stalled_ms: check.time("service.health.stalled", file.stalled(), 0, SECOND),
        preflight: file.preflight.unwrap_or(false),
        has_stated_drain: file.drain.map(Millis::get) == Some(DRAIN_DEFAULT_MS),
        is_stated_open: file.auth == Some(AuthFile::None),
        rollout: check.rollout(&task.deploy.as_deref().cloned().unwrap_or_default(), &listening),
        listening,
    };
    Some(Deploy { service, written_name: file.name.clone().unwrap_or_else(|| "{{ job.name }}".to_owned()) })
}

/// Checks what depends on the whole job, and names its services.
///
/// # Errors
/// The first invalid field.
pub(crate) fn complete(file: &JobFile, spec: &mut JobSpec) -> Result<(), Box<SpecError>> {
    if !spec.deploys() {
        return Ok(());
    }
    if file.slurm.is_some() {
        let error = SpecError::at(SpecCode::InvalidValue, "slurm", "a batch job cannot deploy a service");
        return Err(error.hint("remove `slurm`").into());
    }
    for task in spec.tasks.iter().filter(|task| spec.common(task).deploy.is_some()) {
        let Some(input) =
            task.inputs().iter().find(|it| !it.is_best && spec.tasks[it.task.0 as usize].array().is_some())
        else {
            continue;
        };
        let field = format!("tasks.{}.inputs.{}", task.name, input.name);
        let error =
            SpecError::at(SpecCode::InvalidValue, field, "a service cannot read the outputs of an array");
        return Err(error.hint("add a task that reads them and writes one output").into());
    }
    if !file.version.rules().services_are_closed() {
        for deploy in spec.commons.iter_mut().filter_map(|common| common.deploy.as_deref_mut()) {
            deploy.service.is_stated_open = false;
        }
    }
    spec.passes_priority = file.priority.is_some();
    set_names(spec)
}

/// Renders the names of the services with the parameters of the job.
///
/// # Errors
/// The first invalid name.
pub(crate) fn set_names(spec: &mut JobSpec) -> Result<(), Box<SpecError>> {
    let (renderer, mut named) = (Renderer::new(), BTreeMap::new());
    for task in &spec.tasks {
        let Some(Deploy { written_name: written, .. }) = spec.common(task).deploy.as_deref() else {
            continue;
        };
        let fault = |message: String| {
            let error =
                SpecError::at(SpecCode::InvalidName, format!("tasks.{}.service.name", task.name), message);
            Box::new(
                error.hint(format!("use 1 to {NAME_MAX} characters from a-z, 0-9 and -, as in name: digits")),
            )
        };
        if written.contains("job.id") {
            return Err(fault("\"job.id\" is not known yet when a service gets its name".to_owned()));
        }
        let name =
            renderer.at_submission(spec, task, 0, written).map_err(|error| fault(error.to_string()))?;
        if !is_label(&name) {
            return Err(fault(format!(
                "invalid service name {:?}",
                name.chars().take(80).collect::<String>()
            )));
        }
        named.insert(task.common as usize, name);
    }
    for (common, name) in named {
        spec.commons[common].deploy.iter_mut().for_each(|deploy| deploy.service.name.clone_from(&name));
    }
    Ok(())
}
