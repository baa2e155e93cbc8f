//! Run events of OpenLineage 2-0-2, and the section `[lineage]` of a member.

use muster_drivers::notify::url_refusal;
use muster_model::automation::notify::Receiver;
use muster_model::automation::open_lineage::{Dataset, LineageEvent, LineageRun, LineageSinks};
use muster_model::jobs::job::TaskOutcome;
use muster_model::values::rfc3339::rfc3339;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::path::PathBuf;

/// A name in the form of a URL. Consumers recognise the events of all releases by its beginning.
const PRODUCER: &str = concat!("https://github.com/muster-cluster/muster/tree/v", env!("CARGO_PKG_VERSION"));
const RUN_EVENT: &str = "https://openlineage.io/spec/2-0-2/OpenLineage.json#/$defs/RunEvent";
/// The schema of Muster's own facets, which only promises the fields of every facet.
const RUN_FACET: &str = "https://openlineage.io/spec/2-0-2/OpenLineage.json#/$defs/RunFacet";
/// The path that is added to a URL without one.
const ENDPOINT: &str = "/api/v1/lineage";

/// Where OpenLineage events are sent. Each leader uses its own settings, so use the same ones for all members.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LineageConfig {
    pub url: Option<String>,
    pub api_key_file: Option<PathBuf>,
    /// The leader appends one line for each event.
    pub file: Option<PathBuf>,
    /// Default: `muster://` and the ID of the cluster.
    pub namespace: Option<String>,
}

impl LineageConfig {
    /// All invalid settings.
    #[must_use]
    pub fn faults(&self) -> Vec<String> {
        let bad = |url: &String| Receiver::Webhook(url.clone()).fault().or_else(|| url_refusal(url, true));
        let mut faults: Vec<String> =
            self.url.iter().filter_map(bad).map(|why| format!("lineage.url: {why}")).collect();
        if self.url.is_none() && self.api_key_file.is_some() {
            faults.push("lineage.api_key_file needs lineage.url".to_owned());
        }
        faults
    }

    pub(super) fn sinks(&self) -> LineageSinks {
        LineageSinks { http: self.url.is_some(), file: self.file.is_some() }
    }

    /// The URL for events.
    pub(super) fn endpoint(&self) -> Option<String> {
        let url = self.url.as_deref()?.trim_end_matches('/');
        let has_path = url.split_once("://").is_some_and(|(_, rest)| rest.contains('/'));
        Some(if has_path { url.to_owned() } else { format!("{url}{ENDPOINT}") })
    }
}

/// Adds the fields of every facet.
fn with_schema(schema: &str, mut fields: Value) -> Value {
    fields["_producer"] = PRODUCER.into();
    fields["_schemaURL"] = schema.into();
    fields
}

/// A facet of the standard.
fn facet(version: &str, name: &str, fields: Value) -> Value {
    with_schema(&format!("https://openlineage.io/spec/facets/{version}/{name}.json#/$defs/{name}"), fields)
}

/// The facets that are present.
fn facets<const N: usize>(all: [(&str, Option<Value>); N]) -> Map<String, Value> {
    all.into_iter().filter_map(|(name, facet)| Some((name.to_owned(), facet?))).collect()
}

/// A UUID of version 7: the start of the run, then a hash of its number.
fn run_id(cluster: &str, run: &LineageRun) -> String {
    let hash = blake3::hash(format!("{cluster}/{}", run.number).as_bytes()).to_hex();
    let time = format!("{:012x}", run.began.0 & 0xffff_ffff_ffff);
    format!("{}-{}-7{}-8{}-{}", &time[..8], &time[8..], &hash[..3], &hash[3..6], &hash[6..18])
}

fn dataset(namespace: &str, one: &Dataset, is_output: bool) -> Value {
    let fields: Vec<Value> = one
        .columns
        .iter()
        .map(|(name, kind)| {
            kind.as_ref()
                .map_or_else(|| json!({ "name": name }), |kind| json!({ "name": name, "type": kind }))
        })
        .collect();
    let version =
        |version: &String| facet("1-0-1", "DatasetVersionDatasetFacet", json!({ "datasetVersion": version }));
    let all = facets([
        ("version", one.version.as_ref().map(version)),
        (
            "schema",
            (!fields.is_empty()).then(|| facet("1-2-0", "SchemaDatasetFacet", json!({ "fields": fields }))),
        ),
    ]);
    let mut json =
        json!({ "namespace": one.bucket.as_deref().unwrap_or(namespace), "name": one.name, "facets": all });
    if let Some(bytes) = one.bytes.filter(|_| is_output) {
        let statistics = facet("1-0-2", "OutputStatisticsOutputDatasetFacet", json!({ "size": bytes }));
        json["outputFacets"] = json!({ "outputStatistics": statistics });
    }
    json
}

fn run_facets(cluster: &str, namespace: &str, event: &LineageEvent) -> Map<String, Value> {
    let (run, task) = (&event.run, event.task.as_ref());
    let parent = task.map(|task| {
        let mut parent = json!({
            "run": { "runId": run_id(cluster, &task.parent) },
            "job": { "namespace": namespace, "name": event.name },
        });
        parent["root"] = parent.clone();
        facet("1-2-0", "ParentRunFacet", parent)
    });
    let jobs = |names: &[String]| -> Vec<Value> {
        let job = |name: &String| json!({ "job": { "namespace": namespace, "name": format!("{}.{name}", event.name) } });
        names.iter().map(job).collect()
    };
    let dependencies = task.map(|task| {
        let (upstream, downstream) = (jobs(&task.upstream), jobs(&task.downstream));
        let fields =
            json!({ "upstream": upstream, "downstream": downstream, "trigger_rule": task.rule.name() });
        facet("1-0-1", "JobDependenciesRunFacet", fields)
    });
    let tag = |key: &str, value: &str, source: &str| json!({ "key": key, "value": value, "source": source });
    let own =
        [("job_id", event.job.to_string()), ("queue", event.queue.clone()), ("user", event.user.clone())];
    let own = own.iter().map(|(key, value)| tag(key, value, "MUSTER"));
    let tags: Vec<Value> =
        own.chain(event.labels.iter().map(|(key, value)| tag(key, value, "USER"))).collect();
    let params: Vec<Value> =
        event.params.iter().map(|(key, value)| json!({ "key": key, "value": value })).collect();
    let nominal = |time: &String| facet("1-0-1", "NominalTimeRunFacet", json!({ "nominalStartTime": time }));
    let error = |text: &String| {
        facet("1-0-1", "ErrorMessageRunFacet", json!({ "message": text, "programmingLanguage": "unknown" }))
    };
    let mut attempts = json!({ "attempts": run.attempts, "interruptions": run.interruptions });
    if let Some(task) = task {
        attempts["reused"] = task.reused.into();
    }
    let gpus = json!({ "gpuSeconds": run.gpu_time as f64 / 1e6 });
    facets([
        ("parent", parent),
        ("jobDependencies", dependencies),
        ("nominalTime", event.nominal.as_ref().map(nominal)),
        ("tags", Some(facet("1-0-0", "TagsRunFacet", json!({ "tags": tags })))),
        (
            "executionParameters",
            (!params.is_empty())
                .then(|| facet("1-0-0", "ExecutionParametersRunFacet", json!({ "parameters": params }))),
        ),
        ("errorMessage", event.error.as_ref().map(error)),
        ("muster_attempts", event.end.map(|_| with_schema(RUN_FACET, attempts))),
        ("muster_gpuUsage", event.end.map(|_| with_schema(RUN_FACET, gpus))),
        (
            "muster_cost",
            event.micro_usd.map(|cost| with_schema(RUN_FACET, json!({ "usd": cost as f64 / 1e6 }))),
        ),
    ])
}

/// The event as JSON on one line. It is the same for each try and on each member.
pub(super) fn run_event(config: &LineageConfig, cluster: &str, event: &LineageEvent) -> String {
    let base = config.namespace.clone().unwrap_or_else(|| format!("muster://{cluster}"));
    let (namespace, task) = (format!("{base}/{}", event.namespace), event.task.as_ref());
    let kind = match event.end {
        None => "START",
        Some(TaskOutcome::Succeeded) => "COMPLETE",
        Some(TaskOutcome::Failed) => "FAIL",
        Some(TaskOutcome::Cancelled | TaskOutcome::Skipped) => "ABORT",
    };
    let job_type = if task.is_some() { "TASK" } else { "DAG" };
    let job_type = json!({ "processingType": "BATCH", "integration": "MUSTER", "jobType": job_type });
    let code = event.workdir.map(|id| {
        let fields = json!({ "type": "muster", "url": format!("muster://{cluster}/workdirs/{id}"), "version": id.to_string() });
        facet("1-1-0", "SourceCodeLocationJobFacet", fields)
    });
    let of_job = facets([
        ("jobType", Some(facet("2-0-4", "JobTypeJobFacet", job_type))),
        ("sourceCodeLocation", code),
    ]);
    let name = task.map_or_else(|| event.name.clone(), |task| format!("{}.{}", event.name, task.name));
    let inputs: Vec<Value> =
        task.iter().flat_map(|task| &task.inputs).map(|one| dataset(&namespace, one, false)).collect();
    let outputs: Vec<Value> =
        task.iter().flat_map(|task| &task.outputs).map(|one| dataset(&namespace, one, true)).collect();
    let json = json!({
        "eventType": kind,
        "eventTime": rfc3339(event.at.0),
        "producer": PRODUCER,
        "schemaURL": RUN_EVENT,
        "run": { "runId": run_id(cluster, &event.run), "facets": run_facets(cluster, &namespace, event) },
        "job": { "namespace": namespace, "name": name, "facets": of_job },
        "inputs": inputs,
        "outputs": outputs,
    });
    json.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lineage_url_without_a_path_gets_that_of_the_standard() {
        let endpoint =
            |url: &str| LineageConfig { url: Some(url.to_owned()), ..LineageConfig::default() }.endpoint();
        assert_eq!(
            endpoint("http://m.example:5000/").as_deref(),
            Some("http://m.example:5000/api/v1/lineage")
        );
        assert_eq!(endpoint("https://m.example/events").as_deref(), Some("https://m.example/events"));
    }
}
