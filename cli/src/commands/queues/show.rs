//! `muster queue show NAME`: the settings of a queue and what it uses.

use muster_client::Client;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::OutputArgs;
use muster_client::output::plural::plural;
use muster_client::output::table::Table;
use muster_documents::{QueueDoc, QueueLimitDoc, QueuesDoc};
use muster_model::queues::queue::DEPTH_MAX;
use muster_model::values::duration::Millis;
use muster_model::values::size::Size;
use muster_proto::api::ListRequest;
use std::collections::BTreeMap;
use std::fmt::Write;

/// Settings that a queue does not get from the queue above it.
const NOT_INHERITED: [&str; 1] = ["user_jobs"];
/// Settings that combine with those above, so the text has the result from the member instead.
const COMBINED: [&str; 5] = ["time", "max_time", "max_grace", "require", "require_message"];

/// Shows one queue: its share of the cluster, its quotas and its other settings.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster queue show research")]
pub struct Args {
    /// Name of the queue.
    #[arg(value_name = "QUEUE")]
    queue: String,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The queue does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        let (_, all) =
            client.document::<QueuesDoc>(async |api| api.list_queues(ListRequest {}).await).await?;
        let Some(queue) = all.queues.iter().find(|queue| queue.name == self.queue) else {
            let message = format!("no queue {:?}", self.queue);
            return Err(Failure::new("QUEUE_NOT_FOUND", message).hint("`muster queue list` lists the queues"));
        };
        self.output.show(&serde_json::to_string(queue).unwrap_or_default(), || text(queue, &all))?;
        Ok(DONE)
    }
}

/// An amount of a resource, as users write it.
pub(crate) fn amount(limit: &QueueLimitDoc, amount: f64) -> String {
    if limit.resource == "memory" { Size(amount as u64).to_string() } else { amount.to_string() }
}

/// The settings that the queue lacks, from the nearest queue above it or from those of all queues.
fn inherited<'a>(queue: &QueueDoc, all: &'a QueuesDoc) -> BTreeMap<&'a String, &'a String> {
    let parent = |of: &QueueDoc| all.queues.iter().find(|other| other.name == of.parent);
    let above = std::iter::successors(parent(queue), |of| parent(of)).take(DEPTH_MAX);
    let passed =
        above.flat_map(|of| &of.settings).filter(|(name, _)| !NOT_INHERITED.contains(&name.as_str()));
    let mut found = BTreeMap::new();
    for (name, value) in passed.chain(&all.defaults).filter(|(name, _)| !queue.settings.contains_key(*name)) {
        found.entry(name).or_insert(value);
    }
    found
}

fn text(queue: &QueueDoc, all: &QueuesDoc) -> String {
    let mut out = format!("queue {}, weight {}", queue.name, queue.weight.max(1));
    if !queue.parent.is_empty() {
        let _ = write!(out, ", below {}", queue.parent);
    }
    let _ = writeln!(out, ", namespace {}", queue.namespace);
    let _ = writeln!(
        out,
        "uses {:.1} % of the cluster, recently {:.1} % on average",
        queue.share * 100.0,
        queue.past_share * 100.0
    );
    let _ = writeln!(
        out,
        "{}, {} running",
        plural(queue.jobs, "unfinished job"),
        plural(queue.tasks.live(), "task")
    );
    if !queue.limits.is_empty() {
        let mut table = Table::new(&["RESOURCE", ">USED", ">QUOTA", ">MAX", ">LENDS", ">EACH USER"]);
        for limit in &queue.limits {
            let given =
                |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| amount(limit, value));
            table.row([
                limit.resource.clone(),
                amount(limit, limit.in_use),
                amount(limit, limit.quota),
                given(limit.max),
                given(limit.lend),
                given(limit.user_max),
            ]);
        }
        let _ = write!(out, "\n{}", table.render());
    }
    let settings = queue.settings.iter().chain(inherited(queue, all));
    let settings = settings.filter(|(name, _)| !COMBINED.contains(&name.as_str()));
    let mut settings: Vec<String> =
        settings.map(|(name, value)| format!("{}: {value}\n", name.replace('_', " "))).collect();
    settings.extend(queue.time_ms.map(|ms| format!("time: {}\n", Millis(ms))));
    settings.extend(queue.max_time_ms.map(|ms| format!("max time: {}\n", Millis(ms))));
    settings.extend(queue.max_grace_ms.map(|ms| format!("max grace: {}\n", Millis(ms))));
    for rule in &queue.rules {
        settings.push(format!("require: {}\n", rule.expression));
        settings.extend(rule.message.as_ref().map(|text| format!("require message: {text}\n")));
    }
    if !settings.is_empty() {
        let _ = write!(out, "\n{}", settings.concat());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_text_shows_the_settings_of_the_nearest_queue_above() {
        let queue = |name: &str, parent: &str, settings: &[(&str, &str)]| QueueDoc {
            name: name.into(),
            parent: parent.into(),
            settings: settings.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect(),
            ..QueueDoc::default()
        };
        let queues = vec![
            queue("team", "lab", &[("lease", "1m")]),
            queue("lab", "top", &[("lease", "2m"), ("min_run", "5m"), ("user_jobs", "3")]),
            queue("top", "", &[("min_run", "1h"), ("preemption", "off")]),
        ];
        let all = QueuesDoc { queues, defaults: [("preemption".to_owned(), "on".to_owned())].into() };
        let text = text(&all.queues[0], &all);
        assert!(text.ends_with("\n\nlease: 1m\nmin run: 5m\npreemption: off\n"), "{text}");
    }

    #[test]
    fn queue_text_shows_use_quotas_and_settings() {
        let limit = QueueLimitDoc {
            resource: "gpus".into(),
            in_use: 3.0,
            quota: 8.0,
            max: Some(12.0),
            ..QueueLimitDoc::default()
        };
        let queue = QueueDoc {
            name: "lab".into(),
            namespace: "default".into(),
            weight: 2,
            share: 0.25,
            limits: vec![limit],
            settings: [("min_run".to_owned(), "1m".to_owned())].into(),
            ..QueueDoc::default()
        };
        let defaults = [("preemption".to_owned(), "on".to_owned())].into();
        let all = QueuesDoc { defaults, ..QueuesDoc::default() };
        let text = text(&queue, &all);
        let expected =
            ["queue lab, weight 2, namespace default", "uses 25.0 % of the cluster", "min run: 1m"];
        for line in expected.into_iter().chain(["preemption: on", "gpus"]) {
            assert!(text.contains(line), "{line} is missing in {text}");
        }
    }
}
