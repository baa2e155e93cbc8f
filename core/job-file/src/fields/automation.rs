//! `schedule` and `on` of a job file, and the check of a file that is stored as a definition.

use super::param_file::ParamFile;
use crate::error::{SpecCode, SpecError};
use crate::file::JobFile;
use crate::value::WhenEnd;
use muster_expr::calendar::{Calendar, parse_cron, parse_zone};
use muster_model::artifacts::artifact_name::publication;
use muster_model::automation::definition::{
    Automation, CatchUp, DefinitionFault, Overlap, Schedule, Trigger,
};
use muster_model::automation::run_facts::uses_date;
use muster_model::jobs::limits::JOB_NAME;
use muster_model::values::plain_text::is_template;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum number of triggers of a job.
const TRIGGERS_MAX: usize = 32;
/// Maximum length of the name of a webhook. The name of its secret is longer.
const WEBHOOK_NAME: usize = 48;

/// When a job is submitted again automatically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleFile {
    /// Cron expression with five fields, Sunday = 0.
    pub cron: String,
    /// IANA time zone. Default: UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timezone: Option<String>,
    /// Action when the previous run has not ended. Default: `queue` if the job uses `run.date` or has
    /// `catch_up: all`, else `skip`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Overlap>,
    /// Which of the dates run that passed while the cluster had no leader. Default: `all` if the job uses
    /// `run.date` and `overlap` drops no run, else `last`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<CatchUp>,
    /// Past runs to submit as well.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backfill: Option<BackfillFile>,
}

/// Past runs of a schedule to submit as well.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackfillFile {
    /// First day, such as `2026-01-01`.
    pub from: String,
    /// Last day. Default: up to now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// An event that submits a job. Exactly one of `artifact`, `job` and `webhook`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TriggerFile {
    /// A new version in this collection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact: Option<String>,
    /// The end of the stored job with this name, or of such a job of this job's owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The result that the job must have. Default: `succeeded`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when: Option<WhenEnd>,
    /// Only runs of the stored job with that name, and no other job of the owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<bool>,
    /// The jobs of this user instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// A signed call of `POST /v1/hooks/NAME`. The key is the secret `WEBHOOK_NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
}

impl ScheduleFile {
    /// `is_dated`: the job uses its logical date.
    fn resolve(&self, is_dated: bool) -> Schedule {
        let range = |range: &BackfillFile| format!("{}/{}", range.from, range.to.as_deref().unwrap_or(""));
        let mut schedule = Schedule {
            cron: self.cron.trim().to_owned(),
            timezone: self.timezone.clone().unwrap_or_else(|| "UTC".to_owned()),
            overlap: Overlap::Skip,
            catch_up: CatchUp::Last,
            backfill: self.backfill.as_ref().map(range).unwrap_or_default(),
        };
        schedule.set_policies(self.overlap, self.catch_up, is_dated);
        schedule
    }

    fn faults(&self) -> Vec<SpecError> {
        let schedule = self.resolve(false);
        let mut found = vec![("cron", parse_cron(&schedule.cron).err())];
        found.push(("timezone", parse_zone(&schedule.timezone).err()));
        if let (Some(range), Ok(calendar)) = (&self.backfill, Calendar::of(Some(&schedule))) {
            let mut ends = [&range.from].into_iter().chain(&range.to);
            found.push(("backfill", ends.find_map(|end| calendar.span(end).err())));
        }
        if schedule.catch_up == CatchUp::All && matches!(schedule.overlap, Overlap::Skip | Overlap::Replace) {
            let message = "`catch_up: all` runs each date, but this `overlap` would drop or cancel runs";
            found.push(("overlap", Some(DefinitionFault::invalid(message, "write overlap: queue or allow"))));
        }
        found
            .into_iter()
            .filter_map(|(field, fault)| Some(at(format!("schedule.{field}"), &fault?)))
            .collect()
    }
}

impl TriggerFile {
    fn resolve(&self) -> Result<Trigger, DefinitionFault> {
        let named = |what: &str, name: &str, most: usize| {
            let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
            if (1..=most).contains(&name.len()) && name.chars().all(is_allowed) {
                return Ok(name.to_owned());
            }
            let hint = format!("use 1 to {most} characters from a-z, 0-9 and -");
            Err(DefinitionFault::invalid(format!("invalid name of a {what}: {name:?}"), hint))
        };
        if self.job.is_none() && (self.stored.is_some() || self.user.is_some()) {
            let hint = "to limit who publishes, run `muster owner set collection:NAME --protect`";
            return Err(DefinitionFault::invalid(
                "`stored` and `user` only apply to a trigger with `job`",
                hint,
            ));
        }
        match (&self.artifact, &self.job, &self.webhook, self.when) {
            (None, Some(_), None, Some(WhenEnd::Skipped)) => {
                Err(DefinitionFault::invalid("a job is never skipped", "write succeeded, failed or finished"))
            }
            (None, Some(name), None, when) => {
                let succeeded = (when != Some(WhenEnd::Finished)).then_some(when != Some(WhenEnd::Failed));
                let (is_stored, user) = (self.stored == Some(true), self.user.clone());
                Ok(Trigger::Job { name: named("job", name, JOB_NAME)?, succeeded, is_stored, user })
            }
            (Some(name), None, None, None) => match publication(name) {
                Err(fault) => Err(DefinitionFault::invalid(fault.message, fault.hint)),
                Ok(_) if name.contains('@') => {
                    let message = format!("{name:?} has an alias, but a trigger fires for each new version");
                    Err(DefinitionFault::invalid(message, "write the name of the collection alone"))
                }
                Ok(_) => Ok(Trigger::Artifact(name.clone())),
            },
            (None, None, Some(name), None) => Ok(Trigger::Webhook(named("webhook", name, WEBHOOK_NAME)?)),
            _ => Err(DefinitionFault::invalid(
                "a trigger has one of `artifact`, `job` and `webhook`, and `when` only with `job`",
                "write one item for each event: on: [{artifact: raw}, {job: ingest, when: failed}]",
            )),
        }
    }
}

fn at(field: String, fault: &DefinitionFault) -> SpecError {
    SpecError { hint: fault.hint(), ..SpecError::at(SpecCode::InvalidValue, field, fault.to_string()) }
}

/// Errors in `schedule` and `on`.
pub(crate) fn faults(job: &JobFile) -> Vec<SpecError> {
    let mut found = job.schedule.as_ref().map_or_else(Vec::new, ScheduleFile::faults);
    if job.on.len() > TRIGGERS_MAX {
        let message = format!("the job has {} triggers; a job has at most {TRIGGERS_MAX}", job.on.len());
        found.push(SpecError::at(SpecCode::TooLarge, "on", message));
    }
    let triggers = job.on.iter().take(TRIGGERS_MAX).enumerate();
    found.extend(triggers.filter_map(|(i, trigger)| Some(at(format!("on[{i}]"), &trigger.resolve().err()?))));
    found
}

impl JobFile {
    /// Whether the cluster submits the job by itself, so that the file has to be stored as a definition.
    #[must_use]
    pub fn is_automatic(&self) -> bool {
        self.schedule.is_some() || !self.on.is_empty()
    }

    /// Whether parameters have no value, and users will set them when they submit the definition.
    #[must_use]
    pub fn waits_for_params(&self) -> bool {
        !self.is_automatic() && self.params.values().any(ParamFile::is_null)
    }

    /// The schedule and the triggers of a checked file.
    #[must_use]
    pub fn automation(&self) -> Automation {
        let outputs = self.tasks.0.iter().flat_map(|(_, task)| task.outputs.values());
        let collections = outputs.filter_map(|output| output.publish.as_deref()?.split('@').next());
        let mut publishes: Vec<String> =
            collections.filter(|it| !is_template(it)).map(str::to_owned).collect();
        publishes.sort_unstable();
        publishes.dedup();
        Automation {
            schedule: self.schedule.as_ref().map(|schedule| schedule.resolve(uses_date(&self.to_json()))),
            triggers: self.on.iter().filter_map(|trigger| trigger.resolve().ok()).collect(),
            publishes,
            reads_previous: self.reads_previous(),
            checkpoints: Vec::new(),
        }
    }

    /// Whether an input has `run.previous` and a collection to which the job publishes. Names with templates
    /// are compared as they are written.
    fn reads_previous(&self) -> bool {
        let tasks = || self.tasks.0.iter().map(|(_, task)| task);
        let compact = |text: &str| text.split_whitespace().collect::<String>();
        let inputs = tasks().flat_map(|task| task.inputs.values());
        let inputs: Vec<String> =
            inputs.filter(|it| it.contains("run.previous")).map(|it| compact(it)).collect();
        let read: BTreeSet<&str> = inputs.iter().flat_map(|it| collections_in(it)).collect();
        let published = tasks().flat_map(|task| task.outputs.values()).filter_map(|it| it.publish.as_deref());
        published.map(compact).any(|it| collections_in(&it).iter().any(|name| read.contains(name)))
    }
}

/// What stands before each `@` of a name or a template, back to the last quote.
fn collections_in(text: &str) -> Vec<&str> {
    text.split(['\'', '"']).filter_map(|part| Some(part.split_once('@')?.0)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Format;
    use crate::definition::{check_definition, check_without_event};
    use crate::parse;

    fn checked(fields: &str) -> Result<Automation, String> {
        let text = format!(
            "{fields}\ntasks: {{a: {{run: x, outputs: {{o: {{path: o, publish: 'm@{{{{ run.date }}}}'}}}}}}}}"
        );
        let file = parse(text.as_bytes(), Format::Yaml, "x.yaml").expect("a job file");
        check_definition(&file).map(|_| file.automation()).map_err(|errors| errors.first().to_string())
    }

    #[test]
    fn input_from_the_event_needs_a_version_for_other_runs() {
        let check = |source: &str| {
            let text =
                format!("on: [{{artifact: raw}}]\ntasks: {{a: {{run: x, inputs: {{d: \"{source}\"}}}}}}");
            check_without_event(&parse(text.as_bytes(), Format::Yaml, "x.yaml").expect("a file").to_json())
        };
        let hint = check("{{ run.event }}").expect_err("no version").hint().expect("a hint");
        assert!(hint.contains("as in \"{{ run.event or 'raw@' ~ run.date }}"), "{hint}");
        assert_eq!(check("{{ run.event or 'raw@latest' }}"), Ok(()));
        let hint = check("{{ run.event }}.fit.m").expect_err("no job").hint().expect("a hint");
        assert!(hint.contains("{{ run.event ~ '.fit.m' if run.event else 'raw@' ~ run.date }}"), "{hint}");
    }

    #[test]
    fn job_that_reads_its_own_previous_result_is_recognized() {
        for (input, publish, expected) in [
            ("sum@{{ run.previous }}", "sum@{{ run.date }}", true),
            ("{{ 'seed@1' if params.new else 'sum@' ~ run.previous }}", "sum@{{ run.date }}", true),
            ("sum-{{params.n}}@{{ run.previous_time }}", "sum-{{ params.n }}@{{ run.time }}", true),
            ("checksum@{{ run.previous }}", "sum@{{ run.date }}", false),
            ("sum@prod", "sum@{{ run.date }}", false),
        ] {
            let outputs = format!("{{o: {{path: o, publish: {publish:?}}}}}");
            let text = format!("tasks: {{a: {{run: x, inputs: {{i: {input:?}}}, outputs: {outputs}}}}}");
            let file = parse(text.as_bytes(), Format::Yaml, "x.yaml").expect("a job file");
            assert_eq!(file.automation().reads_previous, expected, "{input}");
        }
    }

    #[test]
    fn schedule_and_triggers_have_defaults() {
        let found =
            checked("schedule: {cron: '0 3 * * *', catch_up: all}\non: [{job: a}, {job: b, when: finished}]");
        let Automation { schedule, triggers, publishes, .. } = found.expect("valid");
        assert_eq!(schedule.map(|it| (it.timezone, it.overlap)), Some(("UTC".to_owned(), Overlap::Queue)));
        let job = |name: &str, succeeded| Trigger::Job {
            name: name.to_owned(),
            succeeded,
            is_stored: false,
            user: None,
        };
        assert_eq!((triggers, publishes), (vec![job("a", Some(true)), job("b", None)], vec!["m".to_owned()]));
        assert!(checked("params: {n: null}").is_ok());
    }

    #[test]
    fn schedule_keeps_all_dates_of_a_job_that_uses_them() {
        for (stated, run, expected) in [
            ("", "x {{ run.date }}", (Overlap::Queue, CatchUp::All)),
            ("", "x {{ 'a' ~ run.previous_time[:13] }}", (Overlap::Queue, CatchUp::All)),
            ("", "x run.date {{ run.trigger }}", (Overlap::Skip, CatchUp::Last)),
            ("overlap: allow", "x {{run.time}}", (Overlap::Allow, CatchUp::All)),
            ("overlap: skip", "x {{ run.date }}", (Overlap::Skip, CatchUp::Last)),
            ("catch_up: none", "x {{ run.date }}", (Overlap::Queue, CatchUp::None)),
        ] {
            let text = format!("schedule: {{cron: '@daily', {stated}}}\ntasks: {{a: {{run: {run:?}}}}}");
            let file = parse(text.as_bytes(), Format::Yaml, "x.yaml").expect("a job file");
            assert_eq!(
                file.automation().schedule.map(|it| (it.overlap, it.catch_up)),
                Some(expected),
                "{text}"
            );
        }
    }

    #[test]
    fn schedule_and_triggers_are_refused_with_the_cause() {
        for (fields, cause) in [
            ("schedule: {cron: '0 0 31 4 *'}", "never fires"),
            ("schedule: {cron: '0 0 * * *', timezone: Europe/Madird}", "no time zone"),
            ("schedule: {cron: '0 0 * * *', backfill: {from: yesterday}}", "invalid date"),
            ("schedule: {cron: '0 0 * * *', catch_up: all, overlap: skip}", "would drop"),
            ("schedule: {cron: '0 0 * * *'}\nparams: {n: null}", "has no value"),
            ("on: [{job: a, webhook: b}]", "a trigger has one of"),
            ("on: [{job: a, when: skipped}]", "never skipped"),
            ("on: [{artifact: raw@prod}]", "has an alias"),
            ("on: [{webhook: A_b}]", "invalid name of a webhook"),
            ("date: 2026-01-01", "its own date"),
        ] {
            let error = checked(fields).expect_err(fields);
            assert!(error.contains(cause), "{fields}: {error}");
        }
    }
}
