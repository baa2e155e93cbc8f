//! `muster artifact show NAME`: an artifact and what made it.

use clap::builder::NonEmptyStringValueParser;
use muster_client::failure::Done;
use muster_client::global::Global;
use muster_client::output::plural::plural;
use muster_client::output::visible::visible;
use muster_client::output::{OutputArgs, time};
use muster_client::view;
use muster_documents::{ArtifactDoc, CollectionDoc};
use muster_model::values::duration::Millis;
use muster_proto::api::ArtifactRequest;

/// Shows an artifact with the job, attempt, inputs, code and parameters that made it.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster artifact show models/digits@prod")]
pub struct Args {
    /// An output, as in 42.train.model, or a version, as in models/digits@prod.
    #[arg(value_name = "NAME")]
    name: String,
    /// Namespace of the collection [default: your only one, else `default`].
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The artifact does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let name = super::numbered(global, &self.name).await?;
        let request = ArtifactRequest { name, namespace: self.namespace };
        view::print(global, self.output, async |api| api.artifacts.show(request.clone()).await, text).await
    }
}

fn text(doc: &ArtifactDoc) -> String {
    let mut lines = vec![("artifact", doc.id.clone()), ("namespace", doc.namespace.clone())];
    lines.extend(doc.incomplete.as_ref().map(|lacks| ("state", format!("incomplete: it lacks {lacks}"))));
    if doc.rejected {
        lines.push(("state", "rejected: its attempt did not succeed; kept for inspection".to_owned()));
    }
    lines.push(("aliases", doc.aliases.join(", ")));
    lines.extend([("size", time::size(doc.size)), ("hash", doc.hash.clone())]);
    lines.extend([("created", doc.created.clone().unwrap_or_default()), ("user", doc.user.clone())]);
    if let Some(origin) = &doc.origin {
        let index = origin.index.map_or_else(String::new, |index| format!("[{index}]"));
        let (job, task, output, name) = (origin.job, &origin.task, &origin.output, &origin.job_name);
        lines.push(("made by", format!("{job}.{task}{index} of job {name}, output {output}")));
        let attempt =
            origin.attempt.zip(origin.token).map(|(number, token)| format!("{number}, token {token}"));
        lines.push(("attempt", attempt.unwrap_or_else(|| "none: an earlier result was reused".to_owned())));
        lines.push(("code", origin.code.clone()));
        lines.extend(origin.params.iter().map(|(name, value)| ("parameter", format!("{name} = {value}"))));
        lines.extend(origin.inputs.iter().map(|input| ("input", format!("{} = {}", input.name, input.id))));
    }
    lines.extend(doc.metrics.iter().flatten().map(|(name, value)| ("metric", format!("{name} = {value}"))));
    lines.extend(doc.totals.as_ref().map(|totals| ("collection", collection(totals))));
    let filled = lines.iter().filter(|(_, value)| !value.is_empty());
    filled.map(|(name, value)| format!("{name:<11} {}\n", visible(value))).collect::<Vec<_>>().concat()
}

fn collection(totals: &CollectionDoc) -> String {
    let limits = [
        totals.keep_versions.map(|most| plural(most, "version")),
        totals.keep_size.map(time::size_cell),
        totals.keep_seconds.map(|seconds| Millis(seconds.saturating_mul(1_000)).to_string()),
    ];
    let limits: Vec<String> = limits.into_iter().flatten().collect();
    let limits = if limits.is_empty() { "all".to_owned() } else { limits.join(", ") };
    format!("{}, {}; keeps {limits}", plural(totals.versions, "version"), time::size(totals.size))
}
