//! The documents of definitions and their runs.

use super::refused::Refusal;
use super::{Named, owner_fault};
use crate::jobs::enter::may_enter_runs_of;
use crate::service::Service;
use muster_documents::{
    DefinitionDetailsDoc, DefinitionDoc, DefinitionRunDoc, DefinitionScheduleDoc, DefinitionVersionDoc,
    DefinitionsDoc,
};
use muster_expr::calendar::Calendar;
use muster_job_file::without_urls;
use muster_job_file::without_variables;
use muster_model::access::secret::SecretId;
use muster_model::automation::definition::{
    Definition, DefinitionId, Firing, FiringState, Trigger, webhook_secret,
};
use muster_model::time::Wall;
use muster_model::values::rfc3339::rfc3339;
use muster_node::error::ApiError;
use muster_security::access::call;
use muster_state::State;
use muster_storage::util::clock::wall_ms;

/// Number of upcoming dates in the details.
const UPCOMING: usize = 5;
/// Maximum number of waiting runs in the details.
const WAITING_MAX: usize = 100;

impl Service {
    /// `muster job list`. `namespace` is empty for all that the caller sees.
    ///
    /// # Errors
    /// There is no leader.
    pub async fn list_definitions(&self, namespace: &str) -> Result<DefinitionsDoc, ApiError> {
        self.forward.catch_up().await?;
        let is_asked = |id: &&DefinitionId| namespace.is_empty() || id.namespace == namespace;
        let ids: Vec<DefinitionId> =
            self.forward.read(|state| state.definitions().heads().keys().filter(is_asked).cloned().collect());
        let refused = self.refused_definitions(|id| is_asked(&id)).await?;
        // Each has a read of its own, because next dates take a moment and the log waits meanwhile.
        let doc = |id: &DefinitionId| {
            let mut doc = self
                .forward
                .read(|state| Some(definition_doc(self, state, id, state.definitions().heads().get(id)?)))?;
            doc.warnings.extend(refused.get(id).map(Refusal::warning));
            Some(doc)
        };
        let visible = ids.iter().filter(|id| call::sees(&id.namespace));
        Ok(DefinitionsDoc { definitions: visible.filter_map(doc).collect() })
    }

    /// `muster job show` and `muster schedule show`.
    ///
    /// # Errors
    /// The definition or the version does not exist, or there is no leader.
    pub async fn get_definition(&self, named: &Named) -> Result<DefinitionDetailsDoc, ApiError> {
        self.forward.catch_up().await?;
        let refused = self.refused_definitions(|id| id.name == named.parts().0).await?;
        self.forward.read(|state| {
            let (found, all) = (named.version(state)?, state.definitions());
            let calendar = Calendar::of(found.head.automation.schedule.as_ref())?;
            let mut definition = definition_doc(self, state, found.id, found.head);
            definition.warnings.extend(refused.get(found.id).map(Refusal::warning));
            let upcoming = calendar.dates_after(found.head.cursor).map(|date| calendar.text(date));
            let versions = all.versions(found.id).rev().map(|(version, stored)| DefinitionVersionDoc {
                version,
                user: stored.user.clone(),
                created: rfc3339(stored.created.0),
                workdir: stored.workdir.map(|id| id.to_string()),
            });
            let runs = all.firings(found.id).rev().filter(|(_, run)| run.state != FiringState::Pending);
            let waiting = all.firings(found.id).filter(|(_, run)| run.state == FiringState::Pending);
            let is_open = may_enter_runs_of(state, found.id, found.version);
            Ok(DefinitionDetailsDoc {
                upcoming: upcoming.take(if definition.next.is_some() { UPCOMING } else { 0 }).collect(),
                definition,
                version: found.number,
                file: if is_open { without_urls } else { without_variables }(&found.version.file),
                versions: versions.collect(),
                runs: runs.map(|(_, run)| run_doc(&calendar, run)).collect(),
                waiting_runs: waiting.take(WAITING_MAX).map(|(_, run)| run_doc(&calendar, run)).collect(),
            })
        })
    }
}

pub(super) fn definition_doc(
    service: &Service,
    state: &State,
    id: &DefinitionId,
    head: &Definition,
) -> DefinitionDoc {
    let (all, schedule) = (state.definitions(), head.automation.schedule.as_ref());
    let mut warnings: Vec<String> = Vec::new();
    if schedule.is_some() || !head.automation.triggers.is_empty() {
        warnings.extend(owner_fault(state, &head.owner, &id.namespace));
    }
    let calendar = Calendar::of(schedule).inspect_err(|fault| warnings.push(fault.to_string())).ok();
    for trigger in &head.automation.triggers {
        let Trigger::Webhook(hook) = trigger else { continue };
        let secret = SecretId { namespace: id.namespace.clone(), name: webhook_secret(hook) };
        if !service.secrets.may_have(state, &secret) {
            let SecretId { namespace, name } = secret;
            warnings.push(format!(
                "webhook {hook} refuses all calls until it has a key: muster secret set {name} --namespace {namespace}"
            ));
        }
    }
    if head.is_ahead(Wall(wall_ms())) {
        warnings.push(format!(
            "no date runs before {}, which the leader's clock has shown before; correct the clock, or delete the \
             job and store it again",
            rfc3339(head.cursor.0)
        ));
    }
    let dates = calendar.as_ref().filter(|_| schedule.is_some() && !head.paused);
    let last = all.firings(id).rev().find(|(_, run)| run.state != FiringState::Pending);
    let running = all.open(id).filter(|(.., runs)| *runs).count();
    DefinitionDoc {
        name: id.name.clone(),
        namespace: id.namespace.clone(),
        version: head.version,
        owner: head.owner.user.clone(),
        schedule: schedule.map(|it| {
            DefinitionScheduleDoc::new(it.cron.clone(), it.timezone.clone(), it.overlap, it.catch_up)
        }),
        triggers: head.automation.triggers.iter().map(trigger_text).collect(),
        paused: head.paused,
        next: dates.and_then(|calendar| Some(calendar.text(calendar.after(head.cursor)?))),
        waiting: (all.open_counts(id).0 - running) as u64,
        running: running as u64,
        last: calendar.as_ref().zip(last).map(|(calendar, (_, run))| run_doc(calendar, run)),
        warnings,
    }
}

fn trigger_text(trigger: &Trigger) -> String {
    match trigger {
        Trigger::Artifact(collection) => format!("artifact {collection}"),
        Trigger::Job { name, succeeded, is_stored, user } => {
            let end =
                succeeded.map_or("finished", |succeeded| if succeeded { "succeeded" } else { "failed" });
            let of = user.as_ref().map(|user| format!(" of {user}")).unwrap_or_default();
            format!("{}job {name}{of} {end}", if *is_stored { "stored " } else { "" })
        }
        Trigger::Webhook(name) => format!("webhook {name}"),
    }
}

pub(super) fn run_doc(calendar: &Calendar, run: &Firing) -> DefinitionRunDoc {
    let (state, reason) = match &run.state {
        FiringState::Pending => ("waiting", None),
        FiringState::Running(_) => ("submitted", None),
        FiringState::Succeeded(_) => ("succeeded", None),
        FiringState::Failed(_) => ("failed", None),
        FiringState::Cancelled(_) => ("cancelled", None),
        FiringState::Skipped(reason) => ("skipped", Some(reason.clone())),
        FiringState::Refused(reason) => ("refused", Some(reason.clone())),
    };
    DefinitionRunDoc {
        time: if run.inherited.is_some() { calendar.facts_of(run).time } else { calendar.text(run.time) },
        trigger: run.reason.as_str().to_owned(),
        event: Some(run.event.clone()).filter(|event| !event.is_empty()),
        state: state.to_owned(),
        job: run.state.job().map(|job| job.0),
        reason,
    }
}
