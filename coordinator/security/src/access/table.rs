//! The table of all calls. A test compares it with the descriptors of gRPC and the OpenAPI document.

use super::rule::{Effect, Needs, Rule};
use muster_model::access::grants::Role;

const VIEW: Needs = Needs::InNamespace(&[Role::Viewer]);
const SUBMIT: Needs = Needs::InNamespace(&[Role::Submitter]);
/// Workers, GPUs and members belong to no namespace, but each user may see them.
const SEE_MACHINES: Needs = Needs::InNamespace(&[Role::Viewer, Role::Autoscaler]);
const SCALE: Needs = Needs::InCluster(&[Role::Autoscaler, Role::Viewer]);
const OPERATE: Needs = Needs::InCluster(&[Role::Operator]);
const GOVERN: Needs = Needs::InNamespace(&[Role::Admin]);
const ADMINISTER: Needs = Needs::InCluster(&[Role::Admin]);

const fn read(verbs: &'static [&'static str], needs: Needs, calls: &'static [&'static str]) -> Rule {
    Rule { verbs, needs, effect: Effect::Read, calls }
}

const fn change(verbs: &'static [&'static str], needs: Needs, calls: &'static [&'static str]) -> Rule {
    Rule { verbs, needs, effect: Effect::Change, calls }
}

pub static RULES: &[Rule] = &[
    // Jobs.
    change(&["submit", "run", "score"], SUBMIT, &["Api/Submit", "POST /v1/jobs"]),
    Rule {
        verbs: &[],
        needs: SUBMIT,
        effect: Effect::Upload,
        calls: &["Api/MissingBlobs", "Api/PutBlobs", "PUT /v1/workdirs"],
    },
    change(&["cancel"], SUBMIT, &["Api/Cancel", "POST /v1/jobs/{id}/cancel", "POST /v1/jobs/cancel"]),
    change(&["hold"], SUBMIT, &["Api/Hold", "POST /v1/jobs/{id}/hold", "POST /v1/jobs/hold"]),
    change(&["release"], SUBMIT, &["Api/Release", "POST /v1/jobs/{id}/release", "POST /v1/jobs/release"]),
    change(&["rerun"], SUBMIT, &["Api/Rerun", "POST /v1/jobs/{id}/rerun", "POST /v1/jobs/rerun"]),
    change(&[], SUBMIT, &["Reruns/RerunFrom", "POST /v1/jobs/{id}/rerun-from"]),
    change(&["update"], SUBMIT, &["Api/Update", "POST /v1/jobs/{id}/update"]),
    change(&["requeue"], SUBMIT, &["Api/Requeue", "POST /v1/jobs/{id}/requeue"]),
    change(&["signal"], SUBMIT, &["Api/Signal", "POST /v1/jobs/{id}/signal"]),
    change(&[], SUBMIT, &["Api/Change"]),
    // Only for the owner of the job and for admins, which the use case checks.
    change(&["exec", "attach", "forward", "cp"], SUBMIT, &["Tasks/Enter"]),
    read(&["plan"], SUBMIT, &["Api/Plan", "POST /v1/plan"]),
    read(&["ps", "top"], VIEW, &["Api/ListJobs", "GET /v1/jobs"]),
    read(
        &["show", "graph"],
        VIEW,
        &[
            "Api/GetJob",
            "Api/GetJobPage",
            "GET /v1/jobs/{id}",
            "GET /v1/jobs/{id}/tasks",
            "GET /v1/jobs/{id}/tasks/{task}/indices",
        ],
    ),
    read(&["explain"], VIEW, &["Api/Explain", "Api/ExplainAt", "GET /v1/jobs/{id}/explain"]),
    read(&["logs"], VIEW, &["Api/Logs", "GET /v1/jobs/{id}/logs"]),
    read(&["wait"], VIEW, &["Api/Watch"]),
    read(&["checkpoint list"], VIEW, &["Api/ListCheckpoints", "GET /v1/checkpoints"]),
    read(&[], VIEW, &["GET /v1/jobs/{id}/outputs", "GET /v1/jobs/{id}/outputs/{task}/{name}"]),
    // A copy replaces an earlier one with its name.
    change(&[], SUBMIT, &["POST /v1/jobs/{id}/outputs/{task}/{name}/publish"]),
    // Routes, and keys of the clients of gateways.
    read(&["route list"], VIEW, &["Routing/ListRoutes", "GET /v1/routes"]),
    read(&["route show"], VIEW, &["Routing/GetRoute", "GET /v1/routes/{name}"]),
    read(&["route usage"], VIEW, &["Routing/GetRouteUsage", "GET /v1/route-usage"]),
    change(&["route put"], SUBMIT, &["Routing/PutRoute", "POST /v1/routes"]),
    change(&["route delete"], SUBMIT, &["Routing/DeleteRoute", "DELETE /v1/routes/{name}"]),
    read(&["key list"], VIEW, &["Routing/ListKeys", "GET /v1/keys"]),
    change(&["key create"], SUBMIT, &["Routing/CreateKey", "POST /v1/keys/{name}"]),
    change(&["key update"], SUBMIT, &["Routing/UpdateKey", "POST /v1/keys/{name}/update"]),
    change(&["key revoke"], SUBMIT, &["Routing/RevokeKey", "DELETE /v1/keys/{name}"]),
    // Definitions, schedules and triggers.
    read(&["job list", "schedule list"], VIEW, &["Definitions/List", "GET /v1/definitions"]),
    read(&["job show", "schedule show"], VIEW, &["Definitions/Get", "GET /v1/definitions/{name}"]),
    change(&["job put"], SUBMIT, &["Definitions/Put", "POST /v1/definitions"]),
    change(&["job delete"], SUBMIT, &["Definitions/Delete", "DELETE /v1/definitions/{name}"]),
    change(&["schedule pause"], SUBMIT, &["Definitions/Pause", "POST /v1/definitions/{name}/pause"]),
    change(&["schedule resume"], SUBMIT, &["Definitions/Resume", "POST /v1/definitions/{name}/resume"]),
    change(&["schedule run"], SUBMIT, &["Definitions/Submit", "POST /v1/definitions/{name}/submit"]),
    change(&["backfill"], SUBMIT, &["Definitions/Backfill", "POST /v1/definitions/{name}/backfill"]),
    change(&[], Needs::Signature, &["POST /v1/hooks/{name}"]),
    // Services.
    read(&["service list"], VIEW, &["Services/List", "GET /v1/services"]),
    read(&["service show", "service logs"], VIEW, &["Services/Get", "GET /v1/services/{name}"]),
    change(&["service scale"], SUBMIT, &["Services/Scale", "POST /v1/services/{name}/scale"]),
    change(
        &["service rollout"],
        SUBMIT,
        &[
            "Services/RollOut",
            "Services/Promote",
            "POST /v1/services/{name}/rollout",
            "POST /v1/services/{name}/promote",
        ],
    ),
    change(&["service rollback"], SUBMIT, &["Services/RollBack", "POST /v1/services/{name}/rollback"]),
    change(&["service delete"], SUBMIT, &["Services/Delete", "DELETE /v1/services/{name}"]),
    read(
        &["service endpoints"],
        Needs::InNamespace(&[Role::Viewer, Role::Metrics, Role::Gateway]),
        &[
            "Services/Endpoints",
            "GET /v1/endpoints/prometheus",
            "GET /v1/endpoints/traefik",
            "GET /v1/endpoints/envoy",
        ],
    ),
    // A gateway reports every second, so its calls are not in the audit log.
    read(&["gateway"], Needs::InCluster(&[Role::Gateway]), &["Gateways/Table", "Gateways/Report"]),
    // Artifacts.
    read(&["artifact list"], VIEW, &["Artifacts/List", "GET /v1/artifacts"]),
    read(&["artifact show"], VIEW, &["Artifacts/Show", "GET /v1/artifacts/info"]),
    read(&["artifact get"], VIEW, &["Artifacts/Download", "GET /v1/artifacts/content"]),
    read(&["lineage"], VIEW, &["Artifacts/Lineage", "GET /v1/lineage"]),
    change(&["artifact put"], SUBMIT, &["Artifacts/Put", "PUT /v1/artifacts/content"]),
    change(
        &["artifact alias"],
        SUBMIT,
        &["Artifacts/Alias", "POST /v1/artifacts/alias", "POST /v1/artifacts/unalias"],
    ),
    change(&["artifact delete"], SUBMIT, &["Artifacts/Delete", "POST /v1/artifacts/delete"]),
    change(&["artifact keep"], SUBMIT, &["Artifacts/Keep", "POST /v1/artifacts/keep"]),
    // Secrets. The jobs of a submitter can read all those of the namespace anyway.
    read(&["secret list"], SUBMIT, &["Secrets/List"]),
    change(&["secret set", "secret delete"], SUBMIT, &["Secrets/Set", "Secrets/Delete"]),
    change(&["secret rotate-key"], ADMINISTER, &["Secrets/RotateKey"]),
    // Notifications and approvals. The use cases ask for further roles.
    read(
        &["notify list", "notify deliveries"],
        VIEW,
        &[
            "Notifications/ListSubscriptions",
            "Notifications/ListDeliveries",
            "Notifications/ListApprovals",
            "GET /v1/subscriptions",
            "GET /v1/deliveries",
            "GET /v1/approvals",
        ],
    ),
    read(&["notify secret"], SUBMIT, &["Notifications/GetWebhookSecret", "GET /v1/webhook-secret"]),
    change(
        &["notify set", "notify delete", "notify retry"],
        SUBMIT,
        &[
            "Notifications/Subscribe",
            "Notifications/RetryDeliveries",
            "POST /v1/subscriptions/{name}",
            "POST /v1/subscriptions/{name}/delete",
            "POST /v1/deliveries/retry",
        ],
    ),
    change(
        &["approve", "reject"],
        SUBMIT,
        &["Notifications/Answer", "POST /v1/jobs/{id}/approve", "POST /v1/jobs/{id}/reject"],
    ),
    read(&["slo list"], VIEW, &["Notifications/ListSlos", "GET /v1/slos"]),
    change(
        &["slo set"],
        Needs::InNamespace(&[Role::Operator]),
        &["POST /v1/slos/queues/{name}", "POST /v1/slos/queues/{name}/delete"],
    ),
    // For a queue, the use case requires an operator.
    change(&["slo delete"], SUBMIT, &["Notifications/SetSlo", "POST /v1/slos/jobs/{name}/delete"]),
    // The signature of a link is its credential.
    read(&[], Needs::Nothing, &["GET /v1/approvals/{link}"]),
    change(&[], Needs::Nothing, &["POST /v1/approvals/{link}"]),
    // Queues, costs and budgets.
    read(&["queue list", "queue show", "quota list"], VIEW, &["Api/ListQueues", "GET /v1/queues"]),
    read(&["cost report"], VIEW, &["Api/GetCost", "GET /v1/cost"]),
    read(&["budget show"], VIEW, &["Api/ListBudgets", "GET /v1/budgets"]),
    change(&["budget set"], Needs::InNamespace(&[Role::Operator]), &["Api/SetBudget"]),
    // The look-alikes of Slurm's programs.
    read(&[], VIEW, &["SlurmJobs/List"]),
    // Measurements over time.
    read(&[], VIEW, &["Usage/OfAttempts", "GET /v1/jobs/{id}/usage", "Usage/Unused", "GET /v1/cost/unused"]),
    read(&[], SEE_MACHINES, &["Usage/OfWorker", "GET /v1/workers/{id}/samples"]),
    // Reservations.
    read(
        &["reservation list", "reservation show"],
        SEE_MACHINES,
        &["Reservations/List", "GET /v1/reservations"],
    ),
    change(
        &["reservation create", "reservation delete"],
        OPERATE,
        &["Reservations/Create", "Reservations/Delete"],
    ),
    // Workers, GPUs and pools.
    read(
        &["workers", "worker show"],
        SEE_MACHINES,
        &[
            "Api/ListWorkers",
            "Api/ListWorkersPage",
            "Api/GetWorker",
            "GET /v1/workers",
            "GET /v1/workers/{id}",
        ],
    ),
    read(
        &["gpus", "gpus show"],
        SEE_MACHINES,
        &[
            "Api/ListDevices",
            "Api/ListDevicesPage",
            "Api/GetDevice",
            "GET /v1/devices",
            "GET /v1/devices/{uuid}",
        ],
    ),
    read(
        &["pool list", "pool show"],
        SEE_MACHINES,
        &["Api/ListPools", "Api/GetPool", "GET /v1/pools", "GET /v1/pools/{name}"],
    ),
    read(
        &["autoscale signals"],
        SCALE,
        &[
            "Api/GetSignals",
            "GET /v1/autoscale",
            "externalscaler.ExternalScaler/IsActive",
            "externalscaler.ExternalScaler/StreamIsActive",
            "externalscaler.ExternalScaler/GetMetricSpec",
            "externalscaler.ExternalScaler/GetMetrics",
            "externalscaler.ExternalScaler/StreamMetricSpec",
        ],
    ),
    change(
        &["worker drain", "worker undrain", "worker notice"],
        Needs::InCluster(&[Role::Operator, Role::Autoscaler]),
        &[
            "Api/Drain",
            "Api/Undrain",
            "Api/Notice",
            "POST /v1/workers/{id}/drain",
            "POST /v1/workers/{id}/undrain",
            "POST /v1/workers/{id}/notice",
        ],
    ),
    change(&["worker remove"], OPERATE, &["Api/RemoveWorker"]),
    change(&["gpus quarantine", "gpus return"], OPERATE, &["Api/QuarantineDevice", "Api/ReturnDevice"]),
    // The cluster.
    read(
        &["cluster status", "cluster check", "cluster wait", "cluster restart-order"],
        SEE_MACHINES,
        &["Api/ClusterStatus", "GET /v1/cluster"],
    ),
    read(&["events"], Needs::InCluster(&[Role::Viewer]), &["Api/ListEvents"]),
    // Only its stream is for users of a namespace.
    read(&[], VIEW, &["GET /v1/events"]),
    read(&[], Needs::InCluster(&[Role::Metrics, Role::Viewer]), &["GET /metrics"]),
    read(&["store usage"], OPERATE, &["Api/StoreUsage"]),
    change(&["store prune"], OPERATE, &["Api/PruneStore"]),
    change(
        &["cluster restart", "cluster transfer-leader"],
        OPERATE,
        &["Api/RestartMember", "Api/TransferLeader"],
    ),
    // A member has the secret of the cluster, and a backup has its whole state.
    change(&["cluster add", "worker token"], ADMINISTER, &["Api/PrepareMember"]),
    change(&["cluster remove"], ADMINISTER, &["Api/RemoveMember"]),
    change(&["cluster backup"], ADMINISTER, &["Api/Backup", "Api/ConfirmBackup"]),
    change(
        &["drill spot", "drill kill-leader", "drill lose-worker", "drill cut", "drill xid"],
        ADMINISTER,
        &["Api/Drill"],
    ),
    change(&[], ADMINISTER, &["Api/CreateToken"]),
    // The identities of machines.
    change(&[], ADMINISTER, &["Api/CreateJoinToken", "Api/RevokeJoinToken"]),
    change(&["worker revoke"], ADMINISTER, &["Api/RevokeWorker"]),
    read(&[], ADMINISTER, &["Api/GetSecurity"]),
    change(&["cluster secure"], ADMINISTER, &["Api/Secure"]),
    // Logins with an identity provider, and browser sessions. Without a provider in the configuration, its
    // calls reject everything.
    read(&[], Needs::Provider, &["Access/BeginLogin", "GET /v1/login", "GET /v1/login/callback"]),
    change(&[], Needs::Provider, &["Access/FinishLogin"]),
    read(&[], Needs::Login, &["GET /v1/session"]),
    // A link changes nothing. Its use is in the audit log, as `POST /v1/session`.
    read(&["dashboard"], Needs::Login, &["Access/DashboardLink"]),
    change(&[], Needs::Login, &["POST /v1/session", "DELETE /v1/session"]),
    // Users, roles and tokens. An admin of a namespace manages those of that namespace, and each user the
    // own tokens.
    read(&["auth can-i"], Needs::Login, &["Access/CanI"]),
    read(&["token list"], Needs::Login, &["Access/ListTokens"]),
    change(&["token revoke"], Needs::Login, &["Access/RevokeToken"]),
    change(&["token create"], GOVERN, &["Access/CreateToken"]),
    read(&["user list"], GOVERN, &["Access/ListUsers"]),
    change(&["role grant", "role revoke"], GOVERN, &["Access/GrantRole", "Access/RevokeRole"]),
    change(&["user remove"], ADMINISTER, &["Access/RemoveUser"]),
    change(&["queue set", "quota set", "quota delete"], ADMINISTER, &["Access/SetNamespace", "Queues/Set"]),
    change(&["queue delete"], ADMINISTER, &["Queues/Delete"]),
    read(
        &["audit list", "audit export", "audit verify"],
        ADMINISTER,
        &["Access/ListAudit", "Access/VerifyAudit", "GET /v1/audit"],
    ),
    // Descriptions of the API, and probes.
    read(&[], Needs::Login, &["GET /openapi.json"]),
    read(&[], Needs::Nothing, &["GET /healthz", "GET /readyz"]),
    // Calls of daemons. Their services verify the credentials.
    change(
        &[],
        Needs::JoinToken,
        &["muster.member.v1.MemberApi/JoinMember", "muster.worker.v1.WorkerApi/Join"],
    ),
    change(
        &[],
        Needs::Worker,
        &[
            "muster.worker.v1.WorkerApi/Session",
            "muster.worker.v1.WorkerApi/Renew",
            "muster.worker.v1.WorkerApi/Secrets",
            "muster.worker.v1.OwnJob/Ask",
            "muster.worker.v1.Tunnels/Answer",
            "muster.worker.v1.Tunnels/Open",
        ],
    ),
    change(
        &[],
        Needs::Member,
        &[
            "muster.member.v1.MemberApi/Propose",
            "muster.member.v1.MemberApi/Report",
            "muster.member.v1.MemberApi/ReadIndex",
            "muster.member.v1.MemberApi/Relay",
            "muster.member.v1.MemberApi/WorkerLog",
            "muster.member.v1.MemberApi/Standing",
            "muster.member.v1.MemberApi/Removed",
            "muster.member.v1.MemberApi/Telemetry",
            "muster.member.v1.MemberApi/Heartbeats",
            "muster.member.v1.MemberApi/TaskReservations",
            "muster.member.v1.MemberApi/Signals",
            "muster.member.v1.MemberApi/Gateways",
            "muster.member.v1.MemberApi/Drill",
            "muster.member.v1.MemberApi/Restart",
            "muster.member.v1.MemberApi/ChangeMembers",
            "muster.member.v1.MemberApi/TokenUses",
            "muster.member.v1.MemberApi/PrepareSecret",
            "muster.member.v1.MemberApi/AuditReads",
            "muster.member.v1.MemberApi/RestoreAdmin",
            "muster.worker.v1.Tunnels/Relay",
            "muster.raft.v1.Raft/Append",
            "muster.raft.v1.Raft/Vote",
            "muster.raft.v1.Raft/PreVote",
            "muster.raft.v1.Raft/TransferLeader",
            "muster.raft.v1.Raft/Snapshot",
            "muster.raft.v1.Raft/ReadIndex",
            "muster.raft.v1.Raft/Confirm",
        ],
    ),
];
