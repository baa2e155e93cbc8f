//! Shared code of the verbs that change jobs, tasks or indices: cancel, hold, release, rerun.

use super::job_name::resolve_for_change;
use super::outcome::{Outcome, report};
use crate::failure::{Done, Failure, REFUSED, UNREACHABLE};
use crate::global::Global;
use crate::output::{self, OutputArgs};
use crate::{Api, Client, context, request_id, user};
use clap::builder::PossibleValuesParser;
use muster_documents::ShownJobState;
use muster_proto::api::{ChangeRequest, Mutation, MutationReply, Selection};
use muster_proto::convert::{BadTarget, TargetName};
use std::io::IsTerminal;
use tonic::{Response, Status};

/// The four verbs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    Cancel,
    Hold,
    Release,
    Rerun,
}

impl Verb {
    /// The name on the command line and in requests.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Cancel => "cancel",
            Self::Hold => "hold",
            Self::Release => "release",
            Self::Rerun => "rerun",
        }
    }

    /// Sends the call for a single target.
    async fn ask(self, api: &mut Api, request: Mutation) -> Result<Response<MutationReply>, Status> {
        match self {
            Self::Cancel => api.cancel(request).await,
            Self::Hold => api.hold(request).await,
            Self::Release => api.release(request).await,
            Self::Rerun => api.rerun(request).await,
        }
    }
}

/// Arguments of these four verbs.
#[derive(Debug, clap::Args)]
pub struct MutateArgs {
    #[allow(rustdoc::broken_intra_doc_links)] // the comment is the text of `--help`
    /// Jobs (42), tasks (42.train) or indices (42.train[7]). A job can also be named; `last` is
    /// your newest job.
    #[arg(
        value_name = "ID",
        required_unless_present_any = ["all", "mine", "user", "state", "queue", "label", "name"]
    )]
    pub ids: Vec<String>,
    #[command(flatten)]
    pub select: SelectArgs,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    pub request_id: Option<String>,
    #[command(flatten)]
    pub output: OutputArgs,
    /// `rerun --old-inputs`.
    #[arg(skip)]
    pub old_inputs: bool,
    /// `cancel --discard-results`.
    #[arg(skip)]
    pub discard_results: bool,
}

/// The parser of `--state` for all verbs that select jobs.
#[must_use]
pub fn state_parser() -> PossibleValuesParser {
    PossibleValuesParser::new(ShownJobState::WORDS.iter().copied())
}

/// Options that select jobs by their properties instead of their IDs.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Selection")]
pub struct SelectArgs {
    /// All jobs of all users. Asks for a confirmation on a terminal.
    #[arg(long, conflicts_with = "ids")]
    all: bool,
    /// Jobs of the current user.
    #[arg(long, conflicts_with_all = ["ids", "user"])]
    mine: bool,
    /// Jobs of this user.
    #[arg(long, conflicts_with = "ids")]
    user: Option<String>,
    /// Jobs in these states, separated by commas. `running` includes `waiting`.
    #[arg(long, conflicts_with = "ids", value_delimiter = ',', value_parser = state_parser())]
    state: Vec<String>,
    /// Jobs in this queue.
    #[arg(long, conflicts_with = "ids")]
    queue: Option<String>,
    /// Jobs with this label; if repeated, jobs with all of the labels.
    #[arg(long, conflicts_with = "ids", value_name = "K=V")]
    label: Vec<String>,
    /// Jobs with this name.
    #[arg(long, conflicts_with = "ids")]
    name: Option<String>,
    /// Do not ask for a confirmation.
    #[arg(long, short)]
    yes: bool,
}

impl SelectArgs {
    /// The selection. An empty value of an option would match every job, and is rejected.
    fn selection(&self) -> Result<Selection, Failure> {
        let texts = [("user", &self.user), ("queue", &self.queue), ("name", &self.name)];
        if let Some((option, _)) = texts.into_iter().find(|(_, text)| text.as_deref() == Some("")) {
            return Err(Failure::usage(format!("--{option} has an empty value"))
                .hint("use --all to select the jobs of all users"));
        }
        if let Some(bad) = self.label.iter().find(|label| label.split('=').next().is_none_or(str::is_empty)) {
            return Err(Failure::usage(format!("invalid label `{bad}`")).hint("write --label team=vision"));
        }
        let own = self.mine.then(user);
        Ok(Selection {
            states: self.state.clone(),
            queue: self.queue.clone().unwrap_or_default(),
            user: own.or_else(|| self.user.clone()).unwrap_or_default(),
            labels: self.label.clone(),
            name: self.name.clone().unwrap_or_default(),
            all: self.all,
        })
    }

    /// Asks before a selection changes the jobs of all users. Scripts are not asked.
    fn confirm(&self, verb: Verb, global: &Global) -> Result<(), Failure> {
        let is_narrow = self.mine || self.user.is_some();
        if self.yes || is_narrow || !std::io::stdin().is_terminal() {
            return Ok(());
        }
        let cluster = context::name(global).map_or_else(String::new, |name| format!(" in context `{name}`"));
        output::talk(&format!("{} the selected jobs of all users{cluster}? [y/N]", verb.name()));
        let mut answer = String::new();
        let read = std::io::stdin().read_line(&mut answer);
        if read.is_ok() && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
            return Ok(());
        }
        Err(Failure::new("NOT_CONFIRMED", "nothing was changed")
            .hint("--yes skips the question")
            .exit(REFUSED))
    }
}

/// Changes all targets that can be changed, with one call to the server, and prints the results.
///
/// # Errors
/// An ID is invalid, the only target cannot be changed, or no coordinator is reachable.
pub async fn mutate(args: MutateArgs, global: &Global, verb: Verb) -> Done {
    mutate_and_list(args, global, verb, &mut Vec::new()).await
}

/// As [`mutate`], and adds the IDs that the arguments have meant to `targets`.
///
/// # Errors
/// Those of [`mutate`].
pub async fn mutate_and_list(
    mut args: MutateArgs,
    global: &Global,
    verb: Verb,
    targets: &mut Vec<String>,
) -> Done {
    resolve_for_change(global, &mut args.ids, verb).await?;
    let request = request_id(args.request_id.as_deref());
    let outcomes = if let [id] = args.ids.as_slice()
        && !args.old_inputs
        && !args.discard_results
    {
        vec![one(&mut Client::new(global)?, verb, id, request).await?]
    } else {
        let selection = if args.ids.is_empty() { Some(args.select.selection()?) } else { None };
        if selection.is_some() {
            args.select.confirm(verb, global)?;
        }
        let mut client = Client::new(global)?;
        many(&mut client, verb, &args, selection.as_ref(), &request).await?
    };
    targets.extend(outcomes.iter().map(|outcome| outcome.target.clone()));
    report(verb, outcomes, args.output.is_json())
}

async fn many(
    client: &mut Client,
    verb: Verb,
    args: &MutateArgs,
    selection: Option<&Selection>,
    request_id: &str,
) -> Result<Vec<Outcome>, Failure> {
    let request = ChangeRequest {
        request_id: request_id.to_owned(),
        user: user(),
        verb: verb.name().to_owned(),
        targets: args.ids.clone(),
        old_inputs: args.old_inputs,
        discard_results: args.discard_results,
        selection: selection.cloned(),
    };
    let reply = client.change(async |api| api.change(request.clone()).await).await?;
    if args.discard_results && !reply.has_discarded {
        let message = "the coordinator has made a plain cancel, because it is too old to discard results";
        return Err(Failure::new("CLUSTER_TOO_OLD", message)
            .hint("upgrade the running members and workers first, then try again"));
    }
    let outcome = |result: muster_proto::api::ChangeResult| {
        let failure = (!result.code.is_empty()).then(|| {
            let failure = Failure::new(result.code, result.message);
            if result.hint.is_empty() { failure } else { failure.hint(result.hint) }
        });
        Outcome { target: result.target, indices: failure.map_or(Ok(result.indices), Err) }
    };
    Ok(reply.results.into_iter().map(outcome).collect())
}

/// Changes one target.
///
/// # Errors
/// The failure does not concern this target alone, such as an unreachable cluster.
async fn one(client: &mut Client, verb: Verb, id: &str, request_id: String) -> Result<Outcome, Failure> {
    let request = Mutation { request_id, target: id.to_owned(), user: user() };
    let indices = match client.change(async |api| verb.ask(api, request.clone()).await).await {
        Ok(reply) => Ok(reply.indices),
        Err(failure) if failure.exit != UNREACHABLE && concerns_target(&failure.code) => Err(failure),
        Err(failure) => return Err(failure),
    };
    Ok(Outcome { target: id.to_owned(), indices })
}

fn concerns_target(code: &str) -> bool {
    code == "WRONG_STATE" || code.ends_with("NOT_FOUND")
}

/// Parses the name of a job, task or index.
///
/// # Errors
/// The text is not such a name, or is that of an attempt.
pub fn target(text: &str) -> Result<TargetName, Failure> {
    text.parse::<TargetName>().map_err(bad_id)
}

/// Parses the name of a job, task, index or attempt.
///
/// # Errors
/// The text is not such a name.
pub fn target_or_attempt(text: &str) -> Result<TargetName, Failure> {
    TargetName::with_attempt(text).map_err(bad_id)
}

fn bad_id(error: BadTarget) -> Failure {
    let failure = Failure::new("BAD_ID", error.to_string());
    // The message about an attempt already contains the name to use.
    if matches!(error, BadTarget::Attempt { .. }) { failure } else { failure.hint("`muster ps` lists jobs") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        mutate: MutateArgs,
    }

    fn selection(line: &str) -> Result<Selection, Failure> {
        Line::try_parse_from(line.split(' ')).expect(line).mutate.select.selection()
    }

    #[test]
    fn selection_of_jobs_replaces_their_ids() {
        for bad in ["cancel", "cancel 1 --all", "cancel 1 --queue a", "cancel --mine --user ann"] {
            assert!(Line::try_parse_from(bad.split(' ')).is_err(), "{bad}");
        }
        let chosen = selection("cancel --state running,held --queue a --user ann --label k=v --name b");
        let expected = Selection {
            states: vec!["running".into(), "held".into()],
            queue: "a".into(),
            user: "ann".into(),
            labels: vec!["k=v".into()],
            name: "b".into(),
            all: false,
        };
        assert_eq!(chosen, Ok(expected));
        assert_eq!(selection("cancel --all"), Ok(Selection { all: true, ..Selection::default() }));
    }

    #[test]
    fn selection_rejects_empty_values() {
        for line in ["cancel --queue=", "cancel --user=", "cancel --label=", "cancel --label==v"] {
            assert!(selection(line).is_err(), "{line}");
        }
    }
}
