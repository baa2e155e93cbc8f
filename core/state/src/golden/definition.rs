//! Golden samples of job definitions.

use muster_golden::every_variant;
use muster_model::artifacts::blob::BlobId;
use muster_model::automation::definition::{
    Automation, BackfillDate, CatchUp, Definition, DefinitionChange, DefinitionFault, DefinitionId,
    DefinitionKey, DefinitionRow, DefinitionVersion, Firing, FiringState, FiringStep, Overlap, Owner, Reason,
    Reprocess, Schedule, Trigger,
};
use muster_model::command::{Command, Request};
use muster_model::ids::JobId;
use muster_model::time::Wall;

fn text(text: &str) -> String {
    text.to_owned()
}

pub fn id() -> DefinitionId {
    DefinitionId { namespace: text("vision"), name: text("nightly") }
}

fn owner() -> Owner {
    Owner {
        user: text("ada"),
        account: text("admin"),
        has_role_of_login: true,
        token: Some(text("t1")),
        is_contributor: false,
    }
}

fn automation() -> Automation {
    let schedule = Schedule {
        cron: text("0 3 * * *"),
        timezone: text("Europe/Madrid"),
        overlap: Overlap::Queue,
        catch_up: CatchUp::None,
        backfill: text("2026-01-01/"),
    };
    let job = Trigger::Job { name: text("ingest"), succeeded: Some(false), is_stored: false, user: None };
    let triggers = vec![Trigger::Artifact(text("raw")), job, Trigger::Webhook(text("hook"))];
    Automation {
        schedule: Some(schedule),
        triggers,
        publishes: vec![text("model")],
        reads_previous: true,
        checkpoints: Vec::new(),
    }
}

pub fn head() -> DefinitionRow {
    DefinitionRow::Head(Definition {
        version: 2_601,
        owner: owner(),
        automation: automation(),
        paused: true,
        cursor: Wall(2_602),
        last_firing: 2_603,
        backfill: Some((owner(), 2_604)),
        is_held: false,
        leap: None,
        refused: 0,
        skipped: 0,
        unannounced: Vec::new(),
    })
}

pub fn commands() -> Vec<Command> {
    let request = Request { id: text("r1"), user: text("ada") };
    let hook = FiringStep::Hook { namespace: text("vision"), name: text("hook"), call: text("msg_1") };
    vec![
        Command::ChangeDefinition { request, id: id(), change: Box::new(DefinitionChange::Pause) },
        Command::Fire(Box::new(hook)),
    ]
}

fn rows() -> Vec<(String, DefinitionRow)> {
    let (file, workdir) = (text("{}"), Some(BlobId([7; 32])));
    let version = DefinitionVersion { file, workdir, user: text("ada"), created: Wall(2_605), commit: None };
    let inherited = Some((text("2026-01-02T00:00:00Z"), text("2026-01-01T00:00:00Z")));
    let firing =
        Firing { event: text("7"), inherited, depth: 3, ..Firing::pending(Reason::Job, Wall(2_606)) };
    every_variant([head(), DefinitionRow::Version(version), DefinitionRow::Firing(firing)])
}

fn changes() -> Vec<(String, DefinitionChange)> {
    let day = Some((text("1970-01-01"), Wall(2_600), Wall(2_699)));
    let (times, workdir) = (vec![BackfillDate { time: Wall(2_607), day }], Some(BlobId([8; 32])));
    let (automation, backfill) = (automation(), times.clone());
    every_variant([
        DefinitionChange::Put {
            file: text("{}"),
            workdir,
            owner: owner(),
            automation,
            backfill,
            commit: None,
        },
        DefinitionChange::Delete,
        DefinitionChange::Pause,
        DefinitionChange::Resume,
        DefinitionChange::Backfill {
            times,
            reprocess: Reprocess::Failed,
            max_running: 2_608,
            owner: owner(),
        },
        DefinitionChange::CancelBackfill,
    ])
}

fn steps() -> Vec<(String, FiringStep)> {
    let (missed, times, spec) = (Some((Wall(2_610), Wall(2_611))), vec![Wall(2_612)], vec![1, 2]);
    every_variant([
        FiringStep::Due { id: id(), version: 4, after: Wall(2_609), missed, times },
        FiringStep::Submit { id: id(), number: 2_613, user: text("ada"), spec, forecast_micro_usd: Some(5) },
        FiringStep::Refuse { id: id(), number: 2_614, reason: text("no secret") },
        FiringStep::Hook { namespace: text("vision"), name: text("hook"), call: text("msg_1") },
        FiringStep::Announce { id: id(), queue: text("night"), subscriptions: Vec::new() },
        FiringStep::Rewind { id: id(), now: Wall(2_619) },
    ])
}

fn states() -> Vec<(String, FiringState)> {
    every_variant([
        FiringState::Pending,
        FiringState::Running(JobId(2_615)),
        FiringState::Succeeded(JobId(2_616)),
        FiringState::Failed(JobId(2_617)),
        FiringState::Cancelled(JobId(2_618)),
        FiringState::Skipped(text("paused")),
        FiringState::Refused(text("no secret")),
    ])
}

#[test]
fn definition_encoding_is_stable() {
    let mut golden = super::open("definition");
    let commit = muster_model::artifacts::shipped_code::GitCommit::new(&"a1".repeat(20), true);
    let put = DefinitionChange::Put {
        file: text("{}"),
        workdir: None,
        owner: owner(),
        automation: automation(),
        backfill: Vec::new(),
        commit: commit.clone().map(Box::new),
    };
    golden.value("put_with_commit", &put);
    let version = DefinitionVersion {
        file: text("{}"),
        workdir: None,
        user: text("ada"),
        created: Wall(2_605),
        commit,
    };
    golden.value("version_with_commit", &version);
    let keys = [DefinitionKey::Head(id()), DefinitionKey::Version(id(), 3), DefinitionKey::Firing(id(), 4)];
    golden.variants("key", &every_variant(keys));
    golden.variants("row", &rows());
    golden.variants("change", &changes());
    golden.variants("step", &steps());
    golden.variants("state", &states());
    let all =
        [Reason::Manual, Reason::Schedule, Reason::Backfill, Reason::Artifact, Reason::Job, Reason::Webhook];
    golden.variants("reason", &every_variant(all));
    let all = [Overlap::Skip, Overlap::Queue, Overlap::Allow, Overlap::Replace];
    golden.variants("overlap", &every_variant(all));
    let all = [CatchUp::Last, CatchUp::All, CatchUp::None];
    golden.variants("catch_up", &every_variant(all));
    let all = [Reprocess::None, Reprocess::Failed, Reprocess::All];
    golden.variants("reprocess", &every_variant(all));
    let all =
        [DefinitionFault::Unknown(text("a")), DefinitionFault::invalid("b", "c"), DefinitionFault::Stale];
    golden.variants("fault", &every_variant(all));
    golden.finish();
}
