//! `muster service rollout` and `muster service rollback`.

use super::change::Common;
use super::{Named, warn};
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::status::StatusLine;
use muster_client::output::visible::visible;
use muster_client::services::stuck::{Waits, get};
use muster_client::{Client, output};
use muster_documents::services::service::{
    ServiceChangedDoc, ServiceDetailsDoc, ServiceDoc, ServiceRevisionDoc,
};
use std::time::{Duration, Instant};

/// Time between two looks at a rollout.
const LOOK: Duration = Duration::from_millis(300);

/// Starts a rollout to a kept revision, ends a canary early, or waits for the current rollout.
///
/// Without `--revision`, a rollout that is under way continues. A new revision comes from a job file.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster service rollout digits --wait\n  muster service rollout digits --promote\n  muster service rollout digits --revision 4"
)]
pub(super) struct RollOut {
    #[command(flatten)]
    named: Named,
    /// The revision [default: the newest one, unless it was rolled back].
    #[arg(long, value_name = "N")]
    revision: Option<u32>,
    /// End the canary of the current rollout as passed.
    #[arg(long, conflicts_with = "revision")]
    promote: bool,
    /// Wait until the rollout ends. The exit code is 1 if it is rolled back.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    common: Common,
}

impl RollOut {
    pub(super) async fn run(self, global: &Global) -> Done {
        let request = self.common.request(&self.named, self.revision, String::new());
        let mut client = Client::new(global)?;
        if self.revision.is_none() && !self.promote {
            // Scripts wait with this command. However late it comes, it must not undo a rollback.
            let ServiceDetailsDoc { service, revisions, .. } = get(&mut client, self.named.fields()).await?.1;
            if service.rollout.is_some() {
                let json = serde_json::to_string(&ServiceChangedDoc { service, changed: false });
                return conclude(&mut client, self.common.answer(&json.unwrap_or_default())?, self.wait)
                    .await;
            }
            if let Some(newest) = revisions.first().filter(|newest| newest.verdict == "rolled_back") {
                let (name, number) = (&service.name, newest.revision);
                let hint = format!("`muster service rollout {name} --revision {number}` deploys it again");
                return Err(rolled_back(name, number, &revisions).hint(hint));
            }
        }
        let answer = client.change(async |api| {
            if self.promote {
                api.services.promote(request.clone()).await
            } else {
                api.services.roll_out(request.clone()).await
            }
        });
        let changed = self.common.answer(&answer.await?.json)?;
        conclude(&mut client, changed, self.wait).await
    }
}

/// Ends the current rollout. Without one, returns to the revision that was stable before.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster service rollback digits --reason 'wrong labels'\n  muster service rollback digits --to 2 --wait"
)]
pub(super) struct RollBack {
    #[command(flatten)]
    named: Named,
    /// The revision to return to.
    #[arg(long, value_name = "N")]
    to: Option<u32>,
    /// Why, for `muster service show`.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Wait until the earlier revision gets all requests.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    common: Common,
}

impl RollBack {
    pub(super) async fn run(self, global: &Global) -> Done {
        let request = self.common.request(&self.named, self.to, self.reason.unwrap_or_default());
        let mut client = Client::new(global)?;
        let answer = client.change(async |api| api.services.roll_back(request.clone()).await).await?;
        conclude(&mut client, self.common.answer(&answer.json)?, self.wait).await
    }
}

fn tell(doc: &ServiceDoc) {
    output::talk(&format!("{}: {}", doc.name, visible(&doc.summary)));
}

/// Tells the state after a change, and waits for the end of its rollout if that is wanted.
async fn conclude(client: &mut Client, changed: ServiceChangedDoc, waits: bool) -> Done {
    let doc = changed.service;
    tell(&doc);
    warn(&doc);
    let mut causes = Waits::after(&doc);
    let Some(rollout) = doc.rollout.filter(|_| waits) else { return Ok(DONE) };
    let line = StatusLine;
    let details = loop {
        let details = get(client, (doc.name.clone(), doc.namespace.clone())).await?.1;
        if details.service.rollout.as_ref().is_none_or(|now| now.number != rollout.number) {
            break details;
        }
        if let Some(cause) = causes.news(&details, Instant::now()) {
            output::talk(&visible(&cause));
        }
        line.show(&visible(&details.service.summary));
        tokio::time::sleep(LOOK).await;
    };
    drop(line);
    if details.service.revision == Some(rollout.to) {
        tell(&details.service);
        if let Some(evidence) = details.service.evidence() {
            output::talk(&evidence);
        }
        return Ok(DONE);
    }
    let hint = format!("`muster service show {}` has the details", doc.name);
    Err(rolled_back(&doc.name, rollout.to, &details.revisions).hint(hint))
}

fn rolled_back(name: &str, number: u32, revisions: &[ServiceRevisionDoc]) -> Failure {
    let revision = revisions.iter().find(|it| it.revision == number);
    let reason = revision.and_then(|it| it.reason.as_deref()).unwrap_or("its rollout was ended");
    Failure::new("ROLLED_BACK", format!("revision {number} of {name} was rolled back: {}", visible(reason)))
}
