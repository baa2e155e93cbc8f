//! Stores what an attempt has written besides the declared outputs of a success: the files that no output declares,
//! and the results of a last failure. Neither changes how the attempt ends, so what cannot be stored stays on the
//! worker. Out of scope: which attempts follow, which the state decides.

use super::places::Places;
use super::remarks::Remarks;
use super::{Collected, Destination, plain};
use crate::shim::client::AttemptDirs;
use muster_checkpoints::Saver;
use muster_model::artifacts::artifact::Artifact;
use muster_model::artifacts::shipped_code::CHANGED_FILES;
use muster_model::artifacts::undeclared::free_name;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::flaw::KeptFiles;
use muster_model::jobs::retry::{ChargedEnd, RetryPolicy};
use std::sync::Arc;
use std::time::Duration;

/// Marks an attempt that the leader stops for good. A restarted agent finds the end of its program before it hears
/// from the leader.
pub(crate) const LAST_STOP: &str = "last-stop";
/// The other ranks are stopped only after the report of a failure, so its results wait no longer for a store that
/// is away.
const PEERS_PATIENCE: Duration = Duration::from_secs(30);
/// Maximum length of the reason for kept files, in characters.
const REASON_CHARS: usize = 400;

/// How an attempt keeps its results. A cluster with the rules of the last release has none.
pub(crate) struct Keeping {
    pub retries_left: Box<RetryPolicy>,
    /// The attempt has failed, and no other one follows.
    pub is_last_failure: bool,
    /// Other ranks run on until this one has reported its end.
    pub has_running_peers: bool,
    /// The name of the output with the undeclared files.
    pub name: String,
    pub saver: Arc<Saver>,
}

impl Keeping {
    /// The name for the undeclared files of a task with these outputs (name, path).
    pub fn name_beside<'a>(outputs: impl Iterator<Item = &'a (String, String)>) -> String {
        free_name(&outputs.map(|(name, _)| name.as_str()).collect::<Vec<_>>())
    }

    /// Adds why no checkpoint has the saves of an attempt that has not succeeded.
    pub fn explained(&self, kept: KeptFiles) -> KeptFiles {
        let reason = self.saver.commit_failure();
        let plain = |text: String| text.chars().filter(|c| !c.is_control()).take(REASON_CHARS).collect();
        KeptFiles { reason: reason.map(plain), ..kept }
    }
}

/// Whether this is a failure that the policy does not try again.
pub(crate) fn is_final(retries_left: &RetryPolicy, outcome: &Outcome) -> bool {
    let end = match outcome {
        Outcome::Exit(0) => return false,
        Outcome::Exit(code) => ChargedEnd::Exit(*code),
        Outcome::Signal(signal) => ChargedEnd::Signal(*signal),
        Outcome::Oom => ChargedEnd::Oom,
        Outcome::ContractOutput(_) => ChargedEnd::Contract,
        _ => return false,
    };
    !retries_left.tries_again(end, 1)
}

/// An attempt whose last checkpoint is committed.
pub(crate) struct Remainder<'a> {
    pub to: Destination<'a>,
    pub keeping: Option<&'a Keeping>,
    pub dirs: &'a AttemptDirs,
    pub places: &'a Places,
    /// The outputs (name, path) of which this rank stores its files.
    pub declared: &'a [(String, String)],
}

impl Remainder<'_> {
    /// Adds the undeclared files to the outputs of a success.
    pub async fn add_undeclared(&self, all: &mut Collected) {
        self.undeclared(&self.to, true, all).await;
    }

    /// The results of a failure, if no other attempt follows or if they violate a contract.
    pub async fn rejected(&self, outcome: &Outcome, is_violation: bool) -> Collected {
        let mut all = Collected::default();
        // The failure of an output can be newer than the exit of the program.
        let has_finished = matches!(outcome, Outcome::ContractOutput(_));
        let is_last = |keeping: &Keeping| {
            keeping.is_last_failure || (has_finished && is_final(&keeping.retries_left, outcome))
        };
        if !is_violation && !self.keeping.is_some_and(is_last) {
            return all;
        }
        let has_peers = self.keeping.is_some_and(|keeping| keeping.has_running_peers);
        let patience = has_peers.then_some(PEERS_PATIENCE);
        let to = Destination { patience, skips_empty: !is_violation, ..self.to };
        let mut remarks = Remarks::new(to.stderr);
        for output in self.declared {
            // The cause of the attempt stays, also if an output is missing or too large.
            let stored = async {
                if self.places.changed_files(&output.1).is_none() {
                    super::check(&output.0, self.places, &output.1).await?;
                }
                to.store(self.places, output, &mut remarks, &mut all).await
            };
            if let Err(error) = stored.await {
                tracing::info!(attempt = to.attempt, output = output.0, ?error, "no rejected output");
            }
        }
        // The saves of a program that has failed may be torn, and have their doubtful checkpoint.
        self.undeclared(&to, has_finished, &mut all).await;
        let artifacts = all.artifacts.into_iter().map(Artifact::rejected).collect();
        Collected { artifacts, whole: all.whole, ..Collected::default() }
    }

    /// Stores the rest of the output directory, and `with_saves` what the last checkpoint lacks of its folder.
    async fn undeclared(&self, to: &Destination<'_>, with_saves: bool, all: &mut Collected) {
        let Some(keeping) = self.keeping else { return };
        let places = self.places.clone();
        let dirs = self.dirs.clone();
        let paths: Vec<String> = self.declared.iter().map(|(_, path)| plain(path).to_owned()).collect();
        let find = move || places.of_undeclared(&dirs, &paths, with_saves);
        let places = match muster_proto::tasks::blocking(find).await {
            Ok(Some(places)) => places,
            Ok(None) => return,
            Err(error) => {
                return tracing::warn!(attempt = to.attempt, %error, "cannot find undeclared results");
            }
        };
        let output = (keeping.name.clone(), CHANGED_FILES.to_owned());
        let to = Destination { skips_empty: true, ..*to };
        let mut own = Collected::default();
        if let Err(error) = to.store(&places, &output, &mut Remarks::new(to.stderr), &mut own).await {
            tracing::warn!(attempt = to.attempt, ?error, "cannot store undeclared results");
        }
        // Each rank has its own, so their contents are not compared.
        all.artifacts.append(&mut own.artifacts);
        all.whole.append(&mut own.whole);
        all.flaws.append(&mut own.flaws);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::jobs::retry::RetryOn;

    #[test]
    fn rejected_results_are_those_of_a_failure_without_a_retry() {
        let on = RetryOn { exit_codes: Some(vec![3]), ..RetryOn::default() };
        for (attempts, outcome, expected) in [
            (1, Outcome::Exit(3), true),
            (2, Outcome::Exit(3), false),
            (2, Outcome::Exit(4), true),
            (2, Outcome::Oom, false),
            (1, Outcome::Exit(0), false),
            (1, Outcome::Evicted, false),
            (1, Outcome::Fenced, false),
        ] {
            let left = RetryPolicy { attempts, on: on.clone(), ..RetryPolicy::default() };
            assert_eq!(is_final(&left, &outcome), expected, "{attempts} {outcome:?}");
        }
    }
}
