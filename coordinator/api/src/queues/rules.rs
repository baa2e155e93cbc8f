//! Evaluates the rules of queues, outside the lock of the state. A rule that fails refuses the job. Out of
//! scope: the calls that have to ask (`admission`).

use muster_expr::expr::ExprError;
use muster_expr::rule::JobRule;
use muster_expr::rule_facts::JobFacts;
use muster_model::jobs::job_spec::JobSpec;
use muster_model::queues::Specs;
use muster_model::queues::queue::QueueFault;
use muster_model::queues::site_limits::{QueueRule, Requirement};
use muster_model::reply::Rejection;
use muster_node::error::ApiError;
use muster_node::limits::on_thread;
use muster_state::State;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Compiled rules by their text.
pub(super) type RuleCache = BTreeMap<String, Result<JobRule, ExprError>>;

/// Reads the value of `--require`.
pub(super) fn requirement(text: &str) -> Result<Requirement, ApiError> {
    let invalid = |error: ExprError| {
        ApiError::BadRequest(match &error {
            ExprError::Unknown { hint, .. } => format!("--require: {error}; {hint}"),
            _ => format!("--require: {error}"),
        })
    };
    let rule = JobRule::compile(text).map_err(invalid)?;
    rule.try_out().map_err(invalid)?;
    Ok(Requirement { expression: text.trim().to_owned(), reads_images: rule.reads("image") })
}

/// A job with the rules that it has to satisfy.
pub(crate) struct RuleCheck {
    rules: Vec<QueueRule>,
    spec: Arc<JobSpec>,
    user: String,
    namespace: String,
    /// As in `the job` or `job 42`.
    subject: String,
    /// Set for an update: only the rules that read one of these fields count.
    changed: Option<Vec<&'static str>>,
}

impl RuleCheck {
    /// `None` if the queue of the job has no rule in `specs`.
    pub(super) fn new(
        state: &State,
        specs: &Specs,
        spec: Arc<JobSpec>,
        user: &str,
        subject: String,
    ) -> Option<Self> {
        let rules = specs.job_rules(&spec.queue);
        let namespace = state.access().namespace_of(&spec.queue).to_owned();
        (!rules.is_empty()).then(|| Self {
            rules,
            spec,
            user: user.to_owned(),
            namespace,
            subject,
            changed: None,
        })
    }

    pub(super) fn only_for(self, changed: Vec<&'static str>) -> Self {
        Self { changed: Some(changed), ..self }
    }

    /// The refusal by the first rule that does not hold. It takes as long as the job is large.
    pub(super) fn fault(&self, cache: &mut RuleCache) -> Option<QueueFault> {
        let job = JobFacts { spec: &self.spec, user: &self.user, namespace: &self.namespace };
        let counts =
            |rule: &JobRule| self.changed.as_ref().is_none_or(|all| all.iter().any(|it| rule.reads(it)));
        self.rules.iter().find_map(|QueueRule { requirement, message }| {
            let text = &requirement.expression;
            let result = match &*cache.entry(text.clone()).or_insert_with(|| JobRule::compile(text)) {
                Ok(rule) if counts(rule) => rule.allows(&job),
                Ok(_) => Ok(true),
                Err(error) => Err(error.clone()),
            };
            let message = message.clone().unwrap_or_else(|| format!("it requires `{text}`"));
            let why = match result {
                Ok(true) => return None,
                Ok(false) => message,
                Err(error) => format!("{message} ({error})"),
            };
            Some(QueueFault::Rule { queue: self.spec.queue.clone(), subject: self.subject.clone(), why })
        })
    }
}

/// Runs the check, if there is one.
pub(crate) async fn enforce(check: Option<RuleCheck>) -> Result<(), ApiError> {
    let Some(check) = check else { return Ok(()) };
    let fault = on_thread(move || check.fault(&mut RuleCache::new())).await?;
    fault.map_or(Ok(()), |fault| Err(Rejection::Queue(fault).into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::{Format, load};
    use muster_model::jobs::batch::Batch;
    use muster_model::queues::queue::QueueSpec;

    const REGISTRY: &str = "tasks.all(t, t.image.startsWith('site/'))";

    fn job(file: &str) -> JobSpec {
        load(file.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).expect(file).1.spec
    }

    fn check(rule: &str, job: JobSpec) -> RuleCheck {
        let queue = QueueSpec { require: Some(requirement(rule).expect(rule)), ..QueueSpec::default() };
        let mut specs = Specs::default();
        specs.put("default".to_owned(), Some(Arc::new(queue)));
        RuleCheck::new(&State::new(), &specs, Arc::new(job), "ann", "the job".to_owned()).expect("a rule")
    }

    #[track_caller]
    fn assert_verdict(check: &RuleCheck, expected: &str) {
        let verdict =
            check.fault(&mut RuleCache::new()).map_or_else(|| "passes".to_owned(), |it| it.to_string());
        assert!(verdict.contains(expected), "{verdict} for {:?}", check.spec);
    }

    #[test]
    fn queue_rule_sees_the_job_and_its_tasks() {
        let file = "labels: {team: a}\ntasks: {t: {run: x, timeout: 2h, \
                    resources: {gpus: {fraction: 0.5}, memory: 2GiB}}}";
        for (rule, expected) in [
            ("has(job.labels.team) && job.user == 'ann' && job.namespace == 'default'", "passes"),
            ("tasks.all(t, t.gpus < 1 && t.cpus == 1 && t.workers == 1 && !t.service)", "passes"),
            ("tasks.all(t, t.memory == '2GiB' && t.timeout == '2h' && t.image == '')", "passes"),
            ("tasks.all(t, t.checkpoint)", "it requires `tasks.all(t, t.checkpoint)`"),
            ("job.labels.project != 'x'", "the expression failed"),
        ] {
            assert_verdict(&check(rule, job(file)), expected);
        }
    }

    #[test]
    fn queue_rule_sees_indices_groups_and_sums() {
        let file = "groups: {g: {tasks: [head, rest]}}\ntasks:\n  \
                    head: {run: x, workers: 2, resources: {gpus: 2, memory: 1GiB}}\n  \
                    rest: {run: x, array: 0-7, resources: {gpus: 1}}\n  \
                    part: {run: x, array: 0-2, resources: {gpus: {fraction: 0.5}}}";
        for (rule, expected) in [
            ("job.indices == 12 && job.gpus == 13.5 && job.cpus == 13 && job.memory == '2GiB'", "passes"),
            ("size(groups) == 1 && groups.all(g, g.name == 'g' && g.gpus == 12 && g.indices == 9)", "passes"),
            ("groups.all(g, g.gpus <= 2)", "refuses"),
            ("tasks.all(t, t.gpus * t.workers * t.indices <= 8)", "passes"),
            ("tasks.filter(t, t.group == '').map(t, t.name) == ['part']", "passes"),
        ] {
            assert_verdict(&check(rule, job(file)), expected);
        }
    }

    #[test]
    fn queue_rule_counts_an_array_from_data_with_its_largest_length() {
        let file =
            "tasks:\n  up: {run: x, outputs: {list: {path: l.json}}}\n  t: {run: x, array: {from: up.list}}";
        assert_verdict(&check("job.indices == 10001", job(file)), "passes");
    }

    #[test]
    fn queue_rule_computes_with_fractions_and_keeps_integers() {
        for (gpus, rule, expected) in [
            ("{fraction: 0.5}", "t.gpus * t.workers == 0.5 && 1 + t.gpus == 1.5 && t.gpus - 1 < 0", "passes"),
            ("{fraction: 0.5}", "t.gpus / 2 == 0.25 && t.gpus % 1 != 0", "passes"),
            ("{fraction: 0.07}", "t.gpus * 100 <= 7", "passes"),
            ("{fraction: 0.5}", "t.gpus / 0 > 1", "the expression failed"),
            ("3", "t.gpus * 0.5 == 1.5", "passes"),
            (
                "3",
                "t.gpus / 2 == 1 && t.gpus % 2 == 1 && t.gpus in [1, 3] && [1, 2, 3, 4][t.gpus] == 4",
                "passes",
            ),
            ("3", "string(t.gpus * 2) + 'x' == '6x' && type(t.gpus + 1) == type(1)", "passes"),
            ("3", "size(job) == 5 && size(t) == 9 && [t].exists_one(groups, groups.gpus == 3)", "passes"),
        ] {
            let file = format!("tasks: {{t: {{run: x, resources: {{gpus: {gpus}}}}}}}");
            assert_verdict(&check(&format!("tasks.all(t, {rule})"), job(&file)), expected);
        }
    }

    #[test]
    fn queue_rule_sees_each_image_that_will_run() {
        for (image, more, expected) in [
            ("{{ params.good }}", "", "passes"),
            ("{{ params.bad }}", "", "refuses"),
            ("{{ matrix.from }}/a", ", array: {matrix: {from: [site]}}", "passes"),
            ("{{ matrix.from }}/a", ", array: {matrix: {from: [site, other]}}", "refuses"),
            ("site/a:{{ job.id }}", "", "`job.id` has no value"),
            ("site/a:{{ tasks.up.metrics.v }}", ", needs: [up]", "has no value"),
            ("{{ item }}", ", array: {from: up.list}", "`item` has no value"),
            ("site/{{ params.up }}/a.sif", "", "direct path"),
            ("site/a.sif", "", "relative"),
        ] {
            let file = format!(
                "params: {{good: site/a, bad: other/a, up: '..'}}\ntasks:\n  \
                 up: {{run: x, container: {{image: site/a}}, outputs: {{list: {{path: l.json}}}}}}\n  \
                 t: {{run: x, container: {{image: '{image}'}}{more}}}"
            );
            assert_verdict(&check(REGISTRY, job(&file)), expected);
        }
    }

    #[test]
    fn queue_rule_sees_the_image_of_a_script() {
        for (image, expected) in
            [("/site/a.sqsh", "passes"), ("/a.sqsh", "refuses"), ("./site/a.sqsh", "relative")]
        {
            let batch = Batch { container: vec![format!("container-image={image}")], ..Batch::default() };
            let script = JobSpec { batch: Some(Box::new(batch)), ..job("tasks: {t: {run: x}}") };
            assert_verdict(&check("tasks.all(t, t.image.startsWith('/site/'))", script), expected);
        }
    }

    #[test]
    fn queue_rule_ignores_an_update_that_it_does_not_read() {
        for (field, expected) in [("timeout", "passes"), ("gpus", "refuses")] {
            let older = check("tasks.all(t, t.gpus > 0)", job("tasks: {t: {run: x}}"));
            assert_verdict(&older.only_for(vec![field]), expected);
        }
    }
}
