//! `azure-vmss` against an emulator that follows the documentation of Azure Resource Manager.

use crate::faults::{self, fault, pass};
use muster_cloud_groups::azure::{self, Azure, Machine, ScaleSet};
use muster_cloud_groups::serve_json::{Call, Kind, Reply, Server};
use muster_drivers::{AzureVmss, AzureVmssConfig, Driver, DriverConfig, DriverError, Group, Instance, Phase};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

struct Rig {
    server: Server<Azure>,
    driver: Arc<AzureVmss>,
}

impl Rig {
    /// A scale set with `size` running instances.
    async fn new(size: usize) -> Self {
        let server = Server::start(|url| Azure::new(url, "s-1", "Research", "gpu", size)).await.unwrap();
        let driver = Arc::new(AzureVmss::open(&config(&server), &|_| None).unwrap());
        Self { server, driver }
    }

    fn set<T>(&self, look: impl FnOnce(&mut ScaleSet) -> T) -> T {
        self.server.with(|azure| look(&mut azure.set))
    }

    fn id(&self, at: usize) -> String {
        self.set(|set| set.machines[at].vm_id.clone())
    }

    /// Calls since the last time that change something.
    fn changes(&self) -> Vec<Call> {
        let mut calls = self.server.take_calls();
        calls.retain(|call| call.method != "GET");
        calls
    }

    /// IDs of the instances that are being deleted.
    fn ending(&self) -> BTreeSet<String> {
        let leaving = |machine: &&Machine| machine.provisioning == "Deleting";
        self.set(|set| set.machines.iter().filter(leaving).map(|machine| machine.vm_id.clone()).collect())
    }
}

fn config(server: &Server<Azure>) -> AzureVmssConfig {
    AzureVmssConfig {
        subscription: "s-1".into(),
        resource_group: "research".into(),
        group: "gpu".into(),
        endpoint: server.url(),
        token_endpoint: format!("{}/metadata/identity/oauth2/token", server.url()),
        client_id: String::new(),
    }
}

#[tokio::test]
async fn scale_set_is_described_page_by_page() {
    let rig = Rig::new(3).await;
    rig.set(|set| {
        set.page = 2;
        set.machines[0].protected = true;
        set.machines[1].power = Some("deallocated".into());
    });
    rig.driver.set_desired(5, 1).await.unwrap();

    let group = rig.driver.describe().await.unwrap().unwrap();

    let image = Some("microsoft-dsvm:ubuntu-hpc:2204:22.04.2024102301".to_owned());
    let instance = |at, phase, protected| Instance { id: rig.id(at), phase, protected, image: image.clone() };
    let instances = vec![
        instance(0, Phase::InService, true),
        instance(1, Phase::Stopped, false),
        instance(2, Phase::InService, false),
        instance(3, Phase::Booting, false),
        instance(4, Phase::Booting, false),
    ];
    let names = group.names.clone();
    assert!(names.len() == 1 && names.contains_key(&rig.id(1)), "{names:?}");
    assert_eq!(group, Group { desired: 5, max: 100, instances, names, ..Group::default() });
    let pages = rig.server.calls().into_iter().filter(|call| call.verb() == "virtualMachines").count();
    assert_eq!(pages, 3);
}

#[tokio::test]
async fn scale_set_listing_never_leads_to_another_server() {
    let rig = Rig::new(3).await;
    let other = Server::start(|url| Azure::new(url, "s-1", "research", "gpu", 0)).await.unwrap();
    rig.set(|set| {
        set.page = 2;
        set.next_link = Some(format!("{}/next", other.url()));
    });
    let error = rig.driver.describe().await.unwrap_err();
    assert!(matches!(error, DriverError::Garbled { .. }), "{error}");
    assert_eq!(other.arrivals(), 0);
}

#[tokio::test]
async fn scale_set_listing_without_end_is_an_error() {
    let rig = Rig::new(3).await;
    let path =
        "/subscriptions/s-1/resourceGroups/research/providers/Microsoft.Compute/virtualMachineScaleSets/gpu";
    let first = format!("{}{path}/virtualMachines?api-version=2024-07-01", rig.server.url());
    rig.set(|set| {
        set.page = 2;
        set.next_link = Some(first);
    });
    let error = rig.driver.describe().await.unwrap_err();
    assert!(matches!(error, DriverError::Garbled { .. }), "{error}");
}

#[tokio::test]
async fn larger_scale_set_capacity_is_requested_once() {
    let rig = Rig::new(2).await;
    rig.driver.set_desired(5, 7).await.unwrap();
    let changes = rig.changes();
    let body = json!({ "sku": { "name": "Standard_ND96isr_H100_v5", "tier": "Standard", "capacity": 5 } });
    assert_eq!((changes.len(), changes[0].method.as_str(), &changes[0].body), (1, "PATCH", &body));

    rig.driver.set_desired(5, 7).await.unwrap();
    rig.driver.set_desired(5, 8).await.unwrap();

    assert_eq!(rig.changes(), []);
    assert_eq!(rig.set(|set| (set.capacity, set.machines.len())), (5, 5));
}

#[tokio::test]
async fn scale_set_capacity_raised_by_another_client_is_kept() {
    let rig = Rig::new(2).await;
    rig.driver.describe().await.unwrap();
    // The answer to the first request is late, so another client can change the capacity before the
    // driver does.
    fault(&rig.server, "virtualMachineScaleSets", Kind::Late(Duration::from_secs(5)));
    let calls = rig.server.arrivals();
    let ours = tokio::spawn({
        let driver = rig.driver.clone();
        async move { driver.set_desired(4, 1).await }
    });
    rig.server.arrived(calls + 1).await;
    rig.set(|set| set.resize(8));
    pass(Duration::from_secs(6)).await;

    let error = ours.await.unwrap().unwrap_err();

    assert!(matches!(error, DriverError::Refused { .. }), "{error}");
    assert_eq!(rig.set(|set| (set.capacity, set.chosen.len())), (8, 0));
}

#[tokio::test]
async fn scale_set_capacity_above_the_maximum_is_rejected() {
    let rig = Rig::new(2).await;
    let error = rig.driver.set_desired(101, 1).await.unwrap_err();
    assert!(matches!(&error, DriverError::Refused { reason, .. } if reason.contains("OperationNotAllowed")));
    assert_eq!(rig.set(|set| set.capacity), 2);
}

#[tokio::test]
async fn smaller_scale_set_loses_only_instances_that_never_ran() {
    let rig = Rig::new(2).await;
    rig.driver.describe().await.unwrap();
    rig.driver.set_desired(6, 1).await.unwrap();
    rig.set(|set| {
        set.machines[2].power = Some("running".into());
        set.machines[4].provisioning = "Failed".into();
    });
    rig.changes();

    rig.driver.set_desired(3, 2).await.unwrap();

    assert_eq!(rig.ending(), BTreeSet::from([rig.id(3), rig.id(4), rig.id(5)]));
    let changes = rig.changes();
    assert_eq!((changes.len(), changes[0].verb()), (1, "delete"));
    assert_eq!(changes[0].body, json!({ "instanceIds": ["4", "3", "5"] }), "the failed one first");
    assert_eq!(rig.set(|set| (set.capacity, set.chosen.len())), (3, 0));
}

#[tokio::test]
async fn failed_scale_set_instance_that_has_run_is_never_deleted_by_resize() {
    // A new leader has not seen it run, and it may have no protection.
    for was_seen in [true, false] {
        let rig = Rig::new(1).await;
        if was_seen {
            rig.driver.describe().await.unwrap();
        }
        rig.set(|set| {
            set.machines[0].provisioning = "Failed".into();
            set.machines[0].power = None;
        });

        let group = rig.driver.describe().await.unwrap().unwrap();

        assert_eq!(group.instances[0].phase, Phase::Suspended);
        assert!(matches!(rig.driver.set_desired(0, 1).await, Err(DriverError::Refused { .. })));
        assert_eq!(rig.ending(), BTreeSet::new());
    }
}

#[tokio::test]
async fn running_scale_set_instance_is_never_deleted_by_resize() {
    let rig = Rig::new(3).await;
    rig.driver.set_desired(4, 1).await.unwrap();
    rig.changes();

    let error = rig.driver.set_desired(2, 2).await.unwrap_err();

    assert!(matches!(error, DriverError::Refused { .. }), "{error}");
    assert_eq!((rig.changes(), rig.ending()), (vec![], BTreeSet::new()), "not even the one that may go");
}

#[tokio::test]
async fn scale_set_instance_is_deleted_by_id_and_only_once() {
    let rig = Rig::new(3).await;
    let id = rig.id(1);

    rig.driver.terminate(&id.to_ascii_uppercase(), 4).await.unwrap();

    assert_eq!(rig.ending(), BTreeSet::from([id.clone()]));
    let changes = rig.changes();
    assert_eq!((changes.len(), &changes[0].body), (1, &json!({ "instanceIds": ["1"] })));
    rig.driver.terminate(&id, 4).await.unwrap();
    rig.set(ScaleSet::settle);
    rig.driver.terminate(&id, 5).await.unwrap();
    assert_eq!(rig.changes(), []);
    assert_eq!(rig.set(|set| (set.capacity, set.machines.len(), set.chosen.len())), (2, 2, 0));
}

#[tokio::test]
async fn scale_set_instance_with_a_reused_id_is_kept() {
    let rig = Rig::new(2).await;
    let old = rig.id(0);
    rig.driver.terminate(&old, 1).await.unwrap();
    rig.set(ScaleSet::settle);
    rig.driver.set_desired(2, 2).await.unwrap();
    rig.set(ScaleSet::settle);
    assert!(
        rig.set(|set| set.machines.iter().any(|machine| machine.instance_id == "0" && machine.vm_id != old))
    );

    rig.driver.terminate(&old, 1).await.unwrap();

    assert_eq!(rig.ending(), BTreeSet::new());
}

#[tokio::test]
async fn known_scale_set_instance_is_deleted_without_a_listing() {
    let rig = Rig::new(3).await;
    rig.driver.describe().await.unwrap();
    let _ = rig.server.take_calls();
    for at in [0, 2] {
        rig.driver.terminate(&rig.id(at), 1).await.unwrap();
    }
    let verbs: Vec<String> = rig.server.take_calls().iter().map(|call| call.verb().to_owned()).collect();
    assert_eq!(verbs, ["0", "delete", "2", "delete"]);
    assert_eq!(rig.ending(), BTreeSet::from([rig.id(0), rig.id(2)]));
}

#[tokio::test]
async fn missing_azure_capacity_is_reported_with_its_reason() {
    for hides_failed in [false, true] {
        let rig = Rig::new(1).await;
        rig.driver.describe().await.unwrap();
        rig.set(|set| {
            set.allocation_error = Some(("AllocationFailed".into(), "no capacity in this region".into()));
            set.hides_failed = hides_failed;
        });
        rig.driver.set_desired(3, 1).await.unwrap();
        rig.set(ScaleSet::settle);
        let group = rig.driver.describe().await.unwrap().unwrap();
        assert_eq!(group.refused.as_deref(), Some("AllocationFailed no capacity in this region"));
        let refused = group.instances.iter().filter(|instance| instance.phase == Phase::Refused).count();
        assert_eq!((group.desired, refused), (3, if hides_failed { 0 } else { 2 }));
    }
}

#[tokio::test]
async fn scale_set_settings_that_delete_machines_are_warned_of() {
    let rig = Rig::new(1).await;
    let warnings = async || rig.driver.describe().await.unwrap().unwrap().warnings;
    assert_eq!(warnings().await, [""; 0]);
    rig.set(|set| (set.overprovision, set.eviction) = (true, "Deallocate"));
    let warnings = warnings().await;
    assert!(
        warnings[0].contains("overprovisioning") && warnings[1].contains("eviction policy"),
        "{warnings:?}"
    );
}

#[tokio::test]
async fn vanished_scale_set_instances_are_skipped() {
    let rig = Rig::new(0).await;
    rig.driver.set_desired(2, 1).await.unwrap();
    let gone = azure::error(
        400,
        "InvalidParameter",
        "The provided instanceId 0 is not an active Virtual Machine Scale Set VM instanceId.",
    );
    // The call for both instances fails, then the one for the first. The second instance exists.
    for _ in 0..2 {
        fault(&rig.server, "/delete", Kind::Answer(gone.clone()));
    }
    rig.driver.set_desired(0, 2).await.unwrap();
    let ids: Vec<_> = rig
        .changes()
        .iter()
        .filter(|call| call.verb() == "delete")
        .map(|call| call.body["instanceIds"].clone())
        .collect();
    assert_eq!(ids, [json!(["0", "1"]), json!(["0"]), json!(["1"])]);
    assert_eq!(rig.ending().len(), 1);
}

#[tokio::test]
async fn scale_set_protection_is_changed_only_where_needed() {
    let rig = Rig::new(3).await;
    rig.set(|set| set.machines[1].protected = true);
    let named = [rig.id(0), rig.id(1), "gone".to_owned()];

    rig.driver.protect(&named, true).await.unwrap();
    rig.driver.protect(&named, true).await.unwrap();

    let changes = rig.changes();
    assert_eq!((changes.len(), changes[0].method.as_str(), changes[0].verb()), (1, "PUT", "0"));
    let protected =
        || rig.set(|set| set.machines.iter().map(|machine| machine.protected).collect::<Vec<_>>());
    assert_eq!(protected(), [true, true, false]);
    rig.driver.protect(&named, false).await.unwrap();
    assert_eq!(protected(), [false, false, false]);
}

#[tokio::test]
async fn flexible_scale_set_is_rejected_by_name() {
    let rig = Rig::new(1).await;
    rig.set(|set| set.mode = "Flexible".into());
    let error = rig.driver.describe().await.unwrap_err();
    assert!(matches!(&error, DriverError::Refused { reason, .. } if reason.contains("Flexible")), "{error}");
    assert!(rig.driver.set_desired(2, 1).await.is_err());
    assert_eq!(rig.changes(), []);
}

#[tokio::test]
async fn scale_set_with_another_change_in_progress_is_rejected() {
    let rig = Rig::new(1).await;
    rig.set(|set| set.busy = true);
    assert!(matches!(rig.driver.set_desired(2, 1).await, Err(DriverError::Refused { .. })));
}

#[tokio::test]
async fn azure_faults_map_to_driver_errors() {
    let rig = Rig::new(1).await;
    faults::are_told_apart(&rig.server, rig.driver.clone(), "/virtualMachineScaleSets/").await;
}

#[tokio::test]
async fn azure_permission_error_hides_the_token() {
    let rig = Rig::new(1).await;
    rig.server.with(|azure| azure.tokens.forbidden = true);
    let error = rig.driver.describe().await.unwrap_err();
    faults::shows_no_secret(rig.driver.as_ref(), &error);
}

#[tokio::test]
async fn azure_token_is_renewed_before_expiry_and_after_revocation() {
    let rig = Rig::new(1).await;
    let given = || rig.server.with(|azure| azure.tokens.given);
    rig.driver.describe().await.unwrap();
    rig.driver.describe().await.unwrap();
    assert_eq!(given(), 1);
    pass(Duration::from_secs(3599 - 30)).await;
    rig.driver.describe().await.unwrap();
    assert_eq!(given(), 2);
    rig.server.with(|azure| azure.tokens.revoke());
    rig.driver.describe().await.unwrap();
    assert_eq!(given(), 3);
}

#[tokio::test]
async fn azure_client_id_selects_one_of_several_identities() {
    let rig = Rig::new(1).await;
    rig.server.with(|azure| azure.tokens.client_id = Some("id-7".into()));
    assert!(matches!(rig.driver.describe().await, Err(DriverError::Denied { .. })));
    let config = AzureVmssConfig { client_id: "id-7".into(), ..config(&rig.server) };
    AzureVmss::open(&config, &|_| None).unwrap().describe().await.unwrap();
    // The metadata service is being updated.
    let driver = AzureVmss::open(&config, &|_| None).unwrap();
    fault(&rig.server, "/metadata/", Kind::Answer(Reply::new(410, "")));
    assert!(matches!(driver.describe().await, Err(DriverError::Unavailable { .. })));
}

#[tokio::test]
async fn azure_service_principal_is_read_from_the_environment() {
    let rig = Rig::new(1).await;
    let principal = ("t-1".to_owned(), "c-1".to_owned(), "se/cret+secret=&".to_owned());
    rig.server.with(|azure| azure.tokens.principal = Some(principal));
    let config = AzureVmssConfig { token_endpoint: String::new(), ..config(&rig.server) };
    let authority = rig.server.url();
    let open = |secret: &str, tenant: &str| {
        let variable = |name: &str| match name {
            "AZURE_TENANT_ID" => Some(tenant.to_owned()),
            "AZURE_CLIENT_ID" => Some("c-1".to_owned()),
            "AZURE_CLIENT_SECRET" => Some(secret.to_owned()),
            "AZURE_AUTHORITY_HOST" => Some(authority.clone()),
            _ => None,
        };
        AzureVmss::open(&config, &variable)
    };
    open("se/cret+secret=&", "t-1").unwrap().describe().await.unwrap();
    let driver = open("another secret", "t-1").unwrap();
    let error = driver.describe().await.unwrap_err();
    assert!(error.to_string().contains("AADSTS7000215"), "{error}");
    let DriverError::Denied { reason, .. } = &error else { panic!("{error}") };
    assert!(reason.contains("(hidden)") && !reason.contains("another secret"), "{reason}");
    assert!(!format!("{driver:?}").contains("another secret"));
    assert!(matches!(open("another secret", ""), Err(DriverError::Denied { .. })));
}

#[test]
fn azure_config_accepts_known_fields_only() {
    let text = json!({ "kind": "azure-vmss", "subscription": "S", "resource_group": "R", "group": "G" });
    let config: DriverConfig = serde_json::from_value(text).unwrap();
    assert_eq!(config.group_key().as_deref(), Some("azure-vmss s/r/g"));
    let unknown =
        json!({ "kind": "azure-vmss", "subscription": "S", "resource_group": "R", "group": "G", "x": 1 });
    serde_json::from_value::<DriverConfig>(unknown).unwrap_err();
}
