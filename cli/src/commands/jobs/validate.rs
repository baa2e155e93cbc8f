//! `muster validate FILE`: the checks of `submit`, without a submission. Prints what was read.

use muster_client::failure::{DONE, Done};
use muster_client::job_input::{self, InputArgs, Loaded};
use muster_client::output::plural::plural;
use muster_client::output::table::Table;
use muster_client::output::{self, OutputArgs};
use muster_documents::BatchDoc;
use muster_model::jobs::job_spec::{JobSpec, TaskCommon, TaskSpec};
use muster_model::jobs::pyxis::{BASE, Pyxis};
use muster_model::jobs::warning::SpecWarning;
use muster_model::stored::constraints::always_holds;
use muster_model::values::duration::Millis;
use muster_model::values::size::Size;
use muster_model::workers::resources::{GpuAmount, GpuRequest};
use serde_json::{Value, json};

/// Maximum number of tasks in the table.
const ROWS_MAX: usize = 100;

/// Checks a job file without submitting it.
///
/// Prints the queue, and the resources, time limit and indices of each task. The coordinator uses
/// the same checks for submissions.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster validate job.yaml --param epochs=3")]
pub struct Args {
    /// Job file or script; `-` reads stdin.
    #[arg(value_name = "FILE")]
    file: String,
    #[command(flatten)]
    input: InputArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The file has errors. All are reported, with line and field.
    pub fn run(self) -> Done {
        let mut job = job_input::load(&self.file, &self.input)?;
        job.compare_with_here()?;
        job.warnings.extend(unchecked_features(&job.spec));
        job.warn_of_unchecked_segment();
        if self.output.is_json() {
            output::data(&serde_json::to_string_pretty(&document(&job)).unwrap_or_default())?;
        } else {
            job.print_warnings();
            output::data(&summary(&job))?;
        }
        Ok(DONE)
    }
}

/// The features of a Slurm cluster exist here only if workers were given them as labels, and this command asks no
/// cluster.
fn unchecked_features(spec: &JobSpec) -> Option<SpecWarning> {
    let features = spec.batch.clone()?.constraint?;
    let message = format!(
        "#SBATCH --constraint={features} is not checked here: the job needs workers that have these features as \
         labels or as their GPU model"
    );
    Some(SpecWarning { field: "slurm.constraint".to_owned(), message })
}

fn document(job: &Loaded) -> Value {
    let spec = &job.spec;
    let warnings = job.warnings.iter().map(|w| json!({"field": w.field, "message": w.message}));
    let ignored = job.ignored.iter().map(|line| json!({"field": "ignored", "message": line}));
    let warnings: Vec<_> = warnings.chain(ignored).collect();
    let requests: Vec<_> = spec.tasks.iter().map(|task| request(task, spec.common(task))).collect();
    json!({
        "valid": true,
        "job": resolved(spec),
        "name": spec.name,
        "queue": spec.queue,
        "priority": spec.priority,
        "tasks": spec.tasks.len(),
        "indices": spec.index_total(),
        "requests": requests,
        "warnings": warnings,
        "ignored": job.ignored,
        "hold": job.hold,
    })
}

/// The job as it was read. Sizes are in bytes, and resources are those of one worker.
fn resolved(spec: &JobSpec) -> Value {
    let batch = spec.batch.clone().unwrap_or_default();
    let task = |task: &TaskSpec| {
        let (common, asked) = (spec.common(task), request(task, spec.common(task)));
        let whole = |number: &Value| {
            number.as_f64().filter(|n| n.fract() == 0.0).map_or_else(|| number.clone(), |n| json!(n as u64))
        };
        let array =
            task.array().map(|array| json!({"count": array.count, "max_running": task.max_running()}));
        json!({
            "name": &*task.name,
            "workers": asked["workers"],
            "resources": {
                "cpus": whole(&asked["cpus"]),
                "memory": asked["memory"],
                "disk": asked["disk"],
                "gpus": if asked["gpus"].is_null() { json!(0) } else { whole(&asked["gpus"]["count"]) },
                "gpu_model": asked["gpus"]["model"],
                "all_cpus": batch.exclusive,
                "all_memory": batch.all_memory,
            },
            "timeout": whole(&asked["timeout_seconds"]),
            "directory": spec.directory.clone(),
            "array": array,
            "constraints": common.constraints.iter().filter(|text| !always_holds(text)).collect::<Vec<_>>(),
        })
    };
    let tasks: Vec<Value> = spec.tasks.iter().map(task).collect();
    json!({"name": spec.name, "queue": spec.queue, "after": spec.after.clone(), "slurm": BatchDoc::of(spec), "tasks": tasks})
}

/// What one index of a task gets: sizes in bytes, times in seconds, `null` without a limit.
fn request(task: &TaskSpec, common: &TaskCommon) -> Value {
    let resources = &common.resources;
    let size = |bytes: u64| (bytes > 0).then_some(bytes);
    let gpus = resources.gpus.as_ref().map(|gpus| {
        let mut doc = json!({
            "count": f64::from(gpus.amount.devices()) * f64::from(gpus.amount.milli()) / 1_000.0,
            "model": muster_model::stored::gpus::lower_request(gpus).model,
            "memory": size(gpus.memory),
            "mig": gpus.amount.profile(),
        });
        if gpus.part_bytes > 0 {
            // Its share depends on the GPU that it gets.
            doc["count"] = Value::Null;
            doc["fraction_bytes"] = gpus.part_bytes.into();
        }
        doc
    });
    json!({
        "task": &*task.name,
        "indices": task.count(),
        "workers": common.gang.as_ref().map_or(1, |gang| gang.max),
        "cpus": resources.cpu_milli as f64 / 1_000.0,
        "memory": size(resources.memory),
        "disk": size(resources.disk),
        "gpus": gpus,
        "timeout_seconds": common.timeout_ms.map(|ms| ms as f64 / 1_000.0),
    })
}

/// The result in one line, then a table of the tasks.
fn summary(job: &Loaded) -> String {
    let spec = &job.spec;
    let mut table =
        Table::new(&["TASK", ">CPUS", ">MEMORY", "GPUS", ">TIME LIMIT", ">INDICES", ">WORKERS", "QUEUE"]);
    let batch = spec.batch.clone().unwrap_or_default();
    for task in spec.tasks.iter().take(ROWS_MAX) {
        let common = spec.common(task);
        let memory = common.resources.memory;
        table.row([
            task.name.to_string(),
            if batch.exclusive {
                "all".to_owned()
            } else {
                (common.resources.cpu_milli as f64 / 1_000.0).to_string()
            },
            if batch.all_memory {
                "all".to_owned()
            } else if memory == 0 {
                "no limit".to_owned()
            } else {
                Size(memory).to_string()
            },
            common.resources.gpus.as_ref().map(gpus).unwrap_or_default(),
            match common.timeout_ms {
                Some(ms) => Millis(ms).to_string(),
                None if common.process.has_no_end => "forever".to_owned(),
                None => "none".to_owned(),
            },
            task.count().to_string(),
            match common.gang.as_deref() {
                Some(gang) if gang.min < gang.max => format!("{}-{}", gang.min, gang.max),
                gang => gang.map_or(1, |gang| gang.max).to_string(),
            },
            spec.queue.clone(),
        ]);
    }
    let (tasks, indices) = (spec.tasks.len() as u64, spec.index_total());
    let counts = format!("{}, {}", plural(tasks, "task"), plural(indices, "index"));
    let more = match spec.tasks.len().saturating_sub(ROWS_MAX) {
        0 => String::new(),
        more => format!("\n… and {more} more tasks"),
    };
    let hold = if job.hold { ", to be submitted on hold" } else { "" };
    let directory = spec.directory.clone().map_or_else(String::new, |path| format!("\ndirectory: {path}"));
    let output = BatchDoc::of(spec)
        .and_then(|batch| batch.output)
        .map_or_else(String::new, |path| format!("\noutput: {path}"));
    let base = [format!("{BASE}={}", spec.directory.as_deref().unwrap_or("WORKDIR"))];
    let pyxis = spec.batch.as_ref().and_then(|it| Pyxis::read(&[&base[..], &it.container[..]].concat()).ok());
    let image = pyxis.and_then(|it| it.image).map_or_else(String::new, |name| format!("\nimage: {name}"));
    let services: String =
        spec.tasks.iter().filter_map(|task| service_line(spec, task)).take(ROWS_MAX).collect();
    let table = table.render();
    format!(
        "{}: valid ({counts}){hold}\n{}{more}{directory}{output}{image}{services}",
        job.source,
        table.trim_end()
    )
}

/// The service that a task deploys, after a line break.
fn service_line(spec: &JobSpec, task: &TaskSpec) -> Option<String> {
    let service = spec.common(task).service()?;
    let (min, max) = (service.scaling.min, service.scaling.max);
    let from = if min < max { format!("{min} to ") } else { String::new() };
    let canary = service.rollout.canary.as_ref().map_or_else(String::new, |canary| {
        let kind = if canary.is_shadow { "shadow" } else { "canary" };
        format!(", {kind} with {} % for {}", canary.weight, Millis(canary.for_ms))
    });
    Some(format!(
        "\n{} deploys service {}: {from}{}{canary}",
        task.name,
        service.name,
        plural(u64::from(max), "replica")
    ))
}

/// GPUs as in `--gpus`, for example `2xH100`.
fn gpus(request: &GpuRequest) -> String {
    let amount = match &request.amount {
        GpuAmount::Whole(count) | GpuAmount::Mig(_, count) => count.to_string(),
        GpuAmount::Fraction(_) if request.part_bytes > 0 => format!("{} of 1", Size(request.part_bytes)),
        GpuAmount::Fraction(milli) => (f64::from(*milli) / 1_000.0).to_string(),
    };
    let names = [request.model.join("|"), request.amount.profile().unwrap_or_default().to_owned()];
    let names: Vec<String> = names.into_iter().filter(|name| !name.is_empty()).collect();
    let model = if names.is_empty() { String::new() } else { format!("x{}", names.join("/")) };
    let memory = if request.memory == 0 { String::new() } else { format!(" from {}", Size(request.memory)) };
    format!("{amount}{model}{memory}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gpu_request_is_shown_as_in_the_option() {
        let shown = |amount, model: &[&str], memory| {
            let model = model.iter().map(|m| (*m).to_owned()).collect();
            gpus(&GpuRequest { amount, model, memory, ..GpuRequest::default() })
        };
        assert_eq!(shown(GpuAmount::Whole(2), &[], 0), "2");
        assert_eq!(shown(GpuAmount::Whole(8), &["H100"], 80_000_000_000), "8xH100 from 80GB");
        assert_eq!(shown(GpuAmount::Fraction(500), &["H100", "A100"], 0), "0.5xH100|A100");
        assert_eq!(shown(GpuAmount::Mig("1g.10gb".into(), 1), &["H100"], 0), "1xH100/1g.10gb");
    }
}
