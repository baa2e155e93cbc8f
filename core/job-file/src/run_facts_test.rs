//! The date and the event of a run, in the templates of its job file.

use crate::Format;
use muster_expr::template::Renderer;
use muster_model::automation::run_facts::RunFacts;
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::job_spec::JobSpec;

fn spec(text: &str) -> Result<JobSpec, String> {
    let loaded = crate::load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]);
    loaded.map(|(_, checked)| checked.spec).map_err(|errors| format!("{errors:?}"))
}

#[test]
fn run_date_reaches_tasks_only_through_templates() {
    let text = "date: 2026-03-01\ntasks: {a: {run: 'x {{ run.date }} {{ run.previous }} {{ run.trigger }}'}}";
    let rendered = Renderer::new().render(&spec(text).unwrap(), JobId(1), TaskNo(0), 0).unwrap();
    assert_eq!(rendered.run.typed(), "x 2026-03-01 2026-02-28 manual");
    assert!(rendered.env.is_empty());
}

#[test]
fn run_facts_are_absent_from_a_job_that_uses_none() {
    assert!(spec("tasks: {a: {run: 'torchrun {{ job.name }}'}}").unwrap().env.is_empty());
}

#[test]
fn run_text_names_definition_date_and_event() {
    let mut facts = RunFacts::parse("2026-12-10").unwrap();
    assert_eq!(facts.text(), " for 2026-12-10");
    (facts.definition, facts.trigger, facts.event) = ("fit@2".into(), "artifact".into(), "raw@7".into());
    assert_eq!(facts.text(), " as fit@2 for 2026-12-10 after artifact raw@7");
}

#[test]
fn run_date_is_checked() {
    assert!(spec("tasks: {a: {run: 'x {{ run.dates }}'}}").unwrap_err().contains("run.date"));
    assert!(spec("date: 2026-02-30\ntasks: {a: {run: x}}").unwrap_err().contains("invalid date"));
    for bad in ["", "20260301", "2026-03-01T03:00", "2026-03-01T03:00:00Z[UTC]", "today"] {
        assert_eq!(RunFacts::parse(bad), None, "{bad}");
    }
    let facts = RunFacts::parse("2026-01-01T00:30:00+01:00").unwrap();
    assert_eq!((facts.date(), &*facts.previous_time), ("2026-01-01", "2025-12-31T00:30:00+01:00"));
    assert_eq!(RunFacts::at(86_400_999).time, "1970-01-02T00:00:00Z");
}
