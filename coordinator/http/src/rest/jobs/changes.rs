//! `/v1/jobs/cancel`, `hold`, `release` and `rerun`: changes of several jobs, tasks or indices.

use crate::rest::doc::Doc;
use crate::rest::extract::{Json, Mutation};
use crate::rest::openapi::Api;
use crate::rest::problem::Problem;
use axum::extract::{DefaultBodyLimit, State};
use axum::routing::post;
use muster_api::change::Wanted;
use muster_api::service::{Change, Service, Verb};
use muster_api::views::JobFilter;
use muster_calls::operation::Operation;
use muster_documents::StateCriterion;
use muster_job_file::null_is_absent;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::borrow::Cow;
use std::fmt;

/// Size limit of the body in bytes, enough for 200,000 IDs.
const BODY_BYTES_MAX: usize = 8 << 20;

/// The ID of a job, a task or an index. That of a job may be a number, as in responses.
#[derive(Debug)]
struct TargetId(String);

impl<'de> Deserialize<'de> for TargetId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct V;
        impl Visitor<'_> for V {
            type Value = TargetId;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("the ID of a job, a task or an index, such as 42 or \"42.train\"")
            }
            fn visit_u64<E: Error>(self, id: u64) -> Result<TargetId, E> {
                Ok(TargetId(id.to_string()))
            }
            /// Programs with tables, such as pandas, write 42 as 42.0.
            fn visit_f64<E: Error>(self, id: f64) -> Result<TargetId, E> {
                let text = id.to_string();
                let is_whole = text.bytes().all(|digit| digit.is_ascii_digit());
                if is_whole { Ok(TargetId(text)) } else { Err(E::invalid_type(Unexpected::Float(id), &self)) }
            }
            fn visit_str<E: Error>(self, id: &str) -> Result<TargetId, E> {
                Ok(TargetId(id.to_owned()))
            }
        }
        deserializer.deserialize_any(V)
    }
}

impl JsonSchema for TargetId {
    fn schema_name() -> Cow<'static, str> {
        "TargetId".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": ["integer", "string"] })
    }
}

/// Which jobs, tasks or indices to change: either `ids`, or all jobs that match every given property.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Targets")]
struct TargetsDoc {
    /// IDs of jobs, tasks or indices, such as `42`, `"42.train"` or `"42.train[7]"`.
    #[schemars(length(min = 1, max = 200_000))]
    ids: Option<Vec<TargetId>>,
    /// Jobs in one of these states. `running` includes `waiting`.
    #[serde(default, deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<Vec<StateCriterion>>")]
    state: Vec<StateCriterion>,
    /// Jobs of this queue.
    #[schemars(length(min = 1))]
    queue: Option<String>,
    /// Jobs of this user.
    #[schemars(length(min = 1))]
    user: Option<String>,
    /// Jobs with all of these labels, each as `key=value`.
    #[serde(default, deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<Vec<String>>")]
    label: Vec<String>,
    /// Jobs with this name.
    #[schemars(length(min = 1))]
    name: Option<String>,
    /// All jobs. Required if there is no other property.
    #[serde(default, deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<bool>")]
    all: bool,
    /// For a rerun: read the inputs of the submission, although their names have newer versions.
    #[serde(default, deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<bool>")]
    old_inputs: bool,
    /// For a cancel: give up the last saves and the results that are not stored yet.
    #[serde(default, deserialize_with = "null_is_absent")]
    #[schemars(with = "Option<bool>")]
    discard_results: bool,
}

impl TargetsDoc {
    fn wanted(self) -> Result<Wanted, Problem> {
        let Self { ids, state, queue, user, label, name, all, old_inputs: _, discard_results: _ } = self;
        // A script whose variable is not set must not change the jobs of everyone.
        // A label without a value would select all values.
        if let Some(key) = label.iter().find(|label| !label.contains('=')) {
            return Err(Problem::bad_request(format!("label {key:?} has no value")).hint(format!(
                "write \"{key}=VALUE\"; for all values, get the IDs with `GET /v1/jobs?label={key}`"
            )));
        }
        for (property, value) in [("queue", &queue), ("user", &user), ("name", &name)] {
            if value.as_ref().is_some_and(String::is_empty) {
                return Err(Problem::bad_request(format!("`{property}` is empty"))
                    .hint(format!("write a value, or leave out `{property}`")));
            }
        }
        let has_text = queue.is_some() || user.is_some() || name.is_some();
        let selects = all || has_text || !state.is_empty() || !label.is_empty();
        match (ids.filter(|ids| selects || !ids.is_empty()), selects) {
            (Some(ids), false) => Ok(Wanted::Targets(ids.into_iter().map(|id| id.0).collect())),
            (Some(_), true) => Err(Problem::bad_request("the body has `ids` and properties of jobs")
                .hint("use either `ids` or properties")),
            (None, false) => Err(Problem::bad_request("the body selects no job")
                .hint("write {\"ids\": [\"42\"]}, {\"queue\": \"research\"} or {\"all\": true}")),
            (None, true) => Ok(Wanted::Selection(JobFilter {
                states: state,
                queue: queue.unwrap_or_default(),
                user: user.unwrap_or_default(),
                labels: label,
                name: name.unwrap_or_default(),
                ..JobFilter::default()
            })),
        }
    }
}

/// The result of a change of several jobs, tasks or indices.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Changes")]
struct ChangesDoc {
    /// One result for each target.
    results: Vec<ChangeDoc>,
}

/// The result for one target.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Change")]
struct ChangeDoc {
    /// ID of the job, task or index.
    id: String,
    /// Number of changed task indices.
    changed: u64,
    /// Stable code of the error if the target was not changed, for example `WRONG_STATE` for a job that
    /// has already ended.
    code: Option<String>,
    /// Why the target was not changed.
    detail: Option<String>,
    /// With the code `WRONG_STATE`: the state that does not allow the change.
    state: Option<String>,
}

pub(crate) fn routes(api: Api) -> Api {
    let calls = [
        (Verb::Cancel, "/v1/jobs/cancel", "cancelJobs", "Cancel several jobs, tasks or indices."),
        (Verb::Hold, "/v1/jobs/hold", "holdJobs", "Hold several jobs, tasks or indices."),
        (Verb::Release, "/v1/jobs/release", "releaseJobs", "Release several jobs, tasks or indices."),
        (Verb::Rerun, "/v1/jobs/rerun", "rerunJobs", "Rerun the failed and cancelled tasks of several jobs."),
    ];
    calls.into_iter().fold(api, |api, (verb, path, id, about)| {
        let operation = Operation::new("jobs", id, about)
            .mutation()
            .body::<TargetsDoc>()
            .answers::<ChangesDoc>("A result for each job, task or index. Errors do not stop the others.");
        let handler = move |State(service): State<Service>, call: Mutation, Json(body): Json<TargetsDoc>| {
            change(service, verb, call, body)
        };
        let route = post(handler).layer(DefaultBodyLimit::max(BODY_BYTES_MAX));
        api.private("post", path, route, &operation)
    })
}

async fn change(
    service: Service,
    verb: Verb,
    Mutation(call): Mutation,
    body: TargetsDoc,
) -> Result<Doc<ChangesDoc>, Problem> {
    let change = Change { verb, old_inputs: body.old_inputs, discard_results: body.discard_results };
    let outcomes = service.change(change, &call, body.wanted()?).await?;
    let results = outcomes.into_iter().map(|outcome| match outcome.indices {
        Ok(changed) => ChangeDoc { id: outcome.target, changed, code: None, detail: None, state: None },
        Err(error) => ChangeDoc {
            id: outcome.target,
            changed: 0,
            code: Some(error.code().to_owned()),
            detail: Some(error.to_string()),
            state: error.state().map(str::to_owned),
        },
    });
    Ok(Doc(ChangesDoc { results: results.collect() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_property_never_selects_the_jobs_of_others() {
        let is_accepted =
            |body: &str| serde_json::from_str::<TargetsDoc>(body).expect("a body").wanted().is_ok();
        for body in [
            r#"{"state": ["held"], "name": ""}"#,
            r#"{"all": true, "user": ""}"#,
            r#"{"ids": [], "state": ["running"]}"#,
            r#"{"ids": [1], "all": true}"#,
            r#"{"ids": []}"#,
            r#"{"label": ["team"]}"#,
            "{}",
        ] {
            assert!(!is_accepted(body), "{body}");
        }
        for body in [
            r#"{"ids": [1, "2.a"]}"#,
            r#"{"user": "ann"}"#,
            r#"{"label": ["team=a"]}"#,
            r#"{"ids": null, "all": true}"#,
        ] {
            assert!(is_accepted(body), "{body}");
        }
    }

    #[test]
    fn change_of_jobs_needs_either_ids_or_properties() {
        let wanted = |json: &str| serde_json::from_str::<TargetsDoc>(json).expect("a body").wanted();
        let ids = r#"{"ids": [30, "43.train", 44.0]}"#;
        assert!(matches!(wanted(ids), Ok(Wanted::Targets(ids)) if ids == ["30", "43.train", "44"]));
        assert!(serde_json::from_str::<TargetsDoc>(r#"{"ids": [44.5]}"#).is_err());
        assert!(matches!(wanted(r#"{"all": true}"#), Ok(Wanted::Selection(_))));
        assert!(matches!(wanted(r#"{"state": ["held"]}"#), Ok(Wanted::Selection(_))));
        let unset = r#"{"ids": ["1"], "state": null, "label": null, "queue": null, "all": null}"#;
        assert!(matches!(wanted(unset), Ok(Wanted::Targets(_))));
        for bad in ["{}", r#"{"queue": ""}"#, r#"{"ids": ["1"], "all": true}"#] {
            assert_eq!(wanted(bad).expect_err(bad).doc().status, 400);
        }
    }
}
