//! `tasks.NAME.metrics` and `inputs.NAME.metrics` in conditions and templates: which ones a text names, their
//! values, and why one has none. A value that is not finite is left out, so no comparison is silently false.

use crate::written_values::{rewritten, tokens};
use minijinja::value::{Serde, Value};
use muster_model::artifacts::late::{Known, LastMetrics, UNUSABLE};
use serde_json::{Map, Value as Json, json};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of parts of a name such as `eval.loss` that become tables.
const DEPTH_MAX: usize = 8;

/// A use of metrics, or of an input.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Named {
    pub is_input: bool,
    /// The task or the input. `None` if the expression computes it.
    pub of: Option<String>,
    /// The parts after that, which should begin with `metrics`.
    pub rest: Vec<String>,
}

impl Named {
    fn metric(&self) -> Option<String> {
        (self.rest.len() > 1).then(|| self.rest[1..].join("."))
    }

    fn why_unusable(&self, known: &Known) -> Option<String> {
        let (of, name) = (self.of.as_ref()?, self.metric()?);
        let (kind, all) = if self.is_input { ("input", &known.inputs) } else { ("task", &known.tasks) };
        let why = all.get(of)?.as_ref()?.get(&name)?.strip_prefix(UNUSABLE)?;
        Some(format!("the metric {name:?} of {kind} {of} cannot be used: {why}"))
    }

    fn why_missing(&self, known: &Known) -> Option<String> {
        let (of, name) = (self.of.as_ref()?, self.metric()?);
        let (kind, all, absent) = if self.is_input {
            ("input", &known.inputs, "is absent")
        } else {
            ("task", &known.tasks, "has not succeeded")
        };
        let Some(metrics) = all.get(of)? else {
            return Some(format!("{kind} {of} {absent}, so it has no metric {name:?}"));
        };
        let others: Vec<&String> = metrics.keys().take(10).collect();
        match metrics.get(&name) {
            Some(value) if finite(value).is_some() => None,
            Some(_) => Some(format!("the metric {name:?} of {kind} {of} is NaN or infinite")),
            None if others.is_empty() => {
                Some(format!("{kind} {of} has no metric {name:?}, and no other from $MUSTER_METRICS_FILE"))
            }
            None => Some(format!("{kind} {of} has no metric {name:?}; it has {others:?}")),
        }
    }
}

/// What an expression of either language names.
#[must_use]
pub fn in_expression(text: &str) -> BTreeSet<Named> {
    let mut found = BTreeSet::new();
    if !text.contains("metrics") && !text.contains("inputs") {
        return found;
    }
    let text = text.replace('`', "'");
    let mut words = tokens(&text).unwrap_or_default();
    words.retain(|word| !word.trim().is_empty());
    let has_metrics = words.windows(2).any(|pair| matches!(pair, ["]", "."])) && words.contains(&"metrics");
    for (at, root) in words.iter().enumerate() {
        if !matches!(*root, "tasks" | "inputs") || words[..at].last() == Some(&".") {
            continue;
        }
        let (mut parts, mut after) = (Vec::new(), &words[at + 1..]);
        loop {
            let (part, next) = match after {
                [".", _, "(", ..] => break,
                [".", part, next @ ..] => (part, next),
                ["[", part, "]", next @ ..] if part.starts_with(['"', '\'']) => (part, next),
                _ => break,
            };
            parts.push(part.trim_matches(['"', '\'']).to_owned());
            after = next;
        }
        let (is_input, mut parts) = (*root == "inputs", parts.into_iter());
        let (of, rest): (_, Vec<String>) = (parts.next(), parts.collect());
        if is_input || rest.first().map_or(of.is_none() && has_metrics, |field| field == "metrics") {
            found.insert(Named { is_input, of, rest });
        }
    }
    found
}

/// What the expressions of a template name.
#[must_use]
pub fn in_template(text: &str) -> BTreeSet<Named> {
    let found = RefCell::new(BTreeSet::new());
    if text.contains("metrics") {
        rewritten(text, |expression| {
            found.borrow_mut().extend(in_expression(expression));
            None
        });
    }
    found.into_inner()
}

/// The value 1 for all of these, for a trial at the submission.
#[must_use]
pub fn assumed(named: &BTreeSet<Named>) -> Known {
    let mut known = Known::default();
    for one in named {
        let Some(of) = one.of.clone() else { continue };
        let all = if one.is_input { &mut known.inputs } else { &mut known.tasks };
        let metrics = all.entry(of).or_default().get_or_insert_with(LastMetrics::new);
        metrics.extend(one.metric().map(|name| (name, "1".to_owned())));
    }
    known
}

/// Why some of these have no value. `None` if all have one.
pub(crate) fn why_missing(named: &BTreeSet<Named>, known: &Known) -> Option<String> {
    named.iter().filter_map(|one| one.why_missing(known)).take(3).reduce(|all, next| format!("{all}; {next}"))
}

/// Why one of these is stale or ambiguous. Such a metric is not absent, so `has()` must not decide either.
pub(crate) fn why_unusable(named: &BTreeSet<Named>, known: &Known) -> Option<String> {
    named.iter().find_map(|one| one.why_unusable(known))
}

pub(crate) fn finite(text: &str) -> Option<Json> {
    serde_json::Number::from_f64(text.parse().ok()?).map(Json::Number)
}

/// The table `metrics`. It has `eval.loss` under that name, and as `loss` in a table `eval`.
pub(crate) fn table(metrics: Option<&LastMetrics>, number: fn(&str) -> Option<Json>) -> Json {
    fn insert(table: &mut Map<String, Json>, name: &str, value: &Json, depth: usize) {
        table.insert(name.to_owned(), value.clone());
        if let Some((first, rest)) = name.split_once('.').filter(|_| depth < DEPTH_MAX)
            && let Json::Object(inner) = table.entry(first).or_insert_with(|| json!({}))
        {
            insert(inner, rest, value, depth + 1);
        }
    }
    let mut all = Map::new();
    for (name, text) in metrics.into_iter().flatten() {
        if let Some(value) = number(text) {
            insert(&mut all, name, &value, 1);
        }
    }
    Json::Object(all)
}

/// `inputs` of a condition. An absent input has no metrics, so that `has(inputs.a.metrics.b)` is false. It
/// is left out if the condition asks for the input itself, as in `has(inputs.a)`.
pub(crate) fn inputs_of(condition: &str, known: &Known) -> Json {
    let named = in_expression(condition);
    let is_tested = |name: &String| {
        named.iter().any(|it| it.is_input && it.rest.is_empty() && it.of.as_ref().is_none_or(|of| of == name))
    };
    let inputs = known.inputs.iter().filter(|(name, metrics)| metrics.is_some() || !is_tested(name));
    let inputs = inputs.map(|(name, it)| (name.clone(), json!({"metrics": table(it.as_ref(), finite)})));
    Json::Object(inputs.collect())
}

/// The names of a template with `tasks` and `inputs`. A whole number is inserted without `.0`.
pub(crate) fn added_to(context: &Value, known: &Known) -> Value {
    fn number(text: &str) -> Option<Json> {
        text.parse::<i64>().ok().map(Json::from).or_else(|| finite(text))
    }
    let keys = context.try_iter().into_iter().flatten();
    let mut names: BTreeMap<String, Value> =
        keys.filter_map(|key| Some((key.as_str()?.to_owned(), context.get_item(&key).ok()?))).collect();
    for (root, all) in [("tasks", &known.tasks), ("inputs", &known.inputs)] {
        let all = all.iter().map(|(name, it)| (name.clone(), json!({"metrics": table(it.as_ref(), number)})));
        names.insert(root.to_owned(), Value::from(Serde(Json::Object(all.collect()))));
    }
    names.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::expr::Expressions;
    use muster_model::jobs::when_facts::{TaskFacts, WhenFacts};

    #[test]
    fn metrics_decide_conditions_and_missing_ones_are_errors() {
        let values = [("f1", "0.95"), ("eval.rows", "100"), ("loss", "NaN"), ("old", "unknown: line 2")];
        let metrics: LastMetrics = values.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let known =
            Known { tasks: [("a".into(), Some(metrics))].into(), inputs: [("old".into(), None)].into() };
        let facts = WhenFacts { tasks: [("a".into(), TaskFacts::default())].into(), ..WhenFacts::default() };
        let decide = |text| Expressions::new().when_with(text, &facts, &known).map_err(|it| it.to_string());
        for text in [
            "tasks.a.metrics.f1 > 0.9",
            "(1 - tasks.a.metrics.f1) * 100 < 6 && tasks.a.metrics.f1 - 1 / 2 < 0.5 && 1 / 2 == 0",
            "2 * (has(tasks.a.metrics.f1) ? tasks.a.metrics.f1 : 0) + tasks.a.total > 1",
            "tasks.a.metrics.eval.rows == 100 && tasks['a'].metrics['eval.rows'] > 99",
            "!has(inputs.old) || inputs.old.metrics.f1 < 0.5",
            "!has(inputs.old.metrics.f1) && !has(tasks.a.metrics.loss)",
        ] {
            assert_eq!(decide(text), Ok(true), "{text}");
        }
        for (text, why) in [
            ("tasks.a.metrics.loss < 1.0", "\"loss\" of task a is NaN"),
            ("!has(tasks.a.metrics.old)", "cannot be used: line 2"),
            ("tasks.a.metrics.f2 > 0.9", "task a has no metric \"f2\""),
            ("tasks.a.metrics['val/f1'] * 100 > 90", "'NAME' in"),
            ("inputs.old.metrics.f1 > 0.9", "input old is absent"),
        ] {
            assert!(decide(text).is_err_and(|error| error.contains(why)), "{:?}", decide(text));
        }
        assert!(in_template("cat tasks.a.metrics {{ 'inputs.a.metrics' ~ params.inputs }}").is_empty());
    }
}
