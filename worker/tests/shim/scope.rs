//! The systemd scope of a shim, with a private bus and a fake systemd.

use std::sync::{Arc, Mutex};

use crate::bus::Bus;
use crate::support::{Shims, launch};
use muster_isolation::cgroup::Kind;
use muster_worker::shim::client::scope::Manager;
use muster_worker::shim::client::{ExitStatus, ShimConfig};
use zbus::{Connection, OwnedObjectPath, OwnedVariant};

const PATH: &str = "/org/freedesktop/systemd1";
const JOB: &str = "/org/freedesktop/systemd1/job/7";

type Properties = Vec<(String, OwnedVariant)>;
/// The name and the processes of a scope.
type Scope = (String, Vec<u32>);

/// The part of systemd that a worker uses.
struct Systemd {
    scopes: Arc<Mutex<Vec<Scope>>>,
}

#[zbus::interface(name = "org.freedesktop.systemd1.Manager")]
impl Systemd {
    async fn start_transient_unit(
        &self,
        #[zbus(connection)] connection: &Connection,
        name: String,
        mode: String,
        properties: Properties,
        others: Vec<(String, Properties)>,
    ) -> OwnedObjectPath {
        assert_eq!((mode.as_str(), others.len()), ("fail", 0));
        let property = |name: &str| properties.iter().find(|(known, _)| known == name).unwrap().1.clone();
        assert!(bool::try_from(property("Delegate")).unwrap());
        let pids = Vec::<u32>::try_from(property("PIDs")).unwrap();
        let job = OwnedObjectPath::try_from(JOB).unwrap();
        let ended = (7_u32, job.clone(), name.clone(), "done".to_owned());
        self.scopes.lock().unwrap().push((name, pids));
        let interface = "org.freedesktop.systemd1.Manager";
        connection.emit_signal(None::<&str>, PATH, interface, "JobRemoved", &ended).await.unwrap();
        job
    }
}

async fn exits_with_zero(mut shims: Shims) -> Shims {
    let one = launch(shims.dir.path(), 1, &["/bin/true"]);
    assert_eq!(shims.run(one).await.status, ExitStatus::Code(0));
    shims
}

pub async fn a_shim_gets_a_systemd_scope_of_its_own(kind: Kind) {
    let Some(bus) = Bus::start() else { return };
    let scopes = Arc::new(Mutex::new(Vec::new()));
    let _systemd = zbus::connection::Builder::address(bus.address.as_str())
        .serve_at(PATH, Systemd { scopes: scopes.clone() })
        .name("org.freedesktop.systemd1")
        .build()
        .await
        .unwrap();
    let dir = tempfile::tempdir().unwrap();
    let manager = Some(Manager::At(bus.address.clone()));
    let config = ShimConfig { scopes: manager, ..Shims::config(dir.path(), kind) };
    let shims = exits_with_zero(Shims::with(dir, kind, config).await).await;
    let (name, pids) = scopes.lock().unwrap().pop().unwrap();
    assert_eq!(name, format!("muster-tasks-{}.scope", pids[0]));
    // Without cgroups, each attempt has a shim in a directory of its own.
    if kind != Kind::None {
        assert_eq!(pids, [u32::try_from(shims.shim_pid()).unwrap()]);
    }
    assert!(scopes.lock().unwrap().is_empty(), "one scope for one shim");
}

pub async fn a_shim_without_a_systemd_scope_runs_tasks(kind: Kind) {
    let dir = tempfile::tempdir().unwrap();
    let manager = Some(Manager::At(format!("unix:path={}", dir.path().join("no-bus").display())));
    let config = ShimConfig { scopes: manager, ..Shims::config(dir.path(), kind) };
    exits_with_zero(Shims::with(dir, kind, config).await).await;
}
