//! The JSON of scale sets and their instances in Azure Resource Manager, and its conversion.
//! Source: "Virtual Machine Scale Sets" and "Virtual Machine Scale Set VMs", Azure compute REST
//! API, and "States and billing status of Azure Virtual Machines".

use crate::group::unknown_state;
use crate::{Instance, Phase};
use serde::Deserialize;
use serde_json::Value;

/// Maximum number of instances in a scale set. With a single placement group, as scale sets with
/// the fast network have, it is 100.
const MACHINES_MAX: u32 = 1000;
const PLACEMENT_GROUP_MAX: u32 = 100;
const OVERPROVISIONS: &str = "Azure creates more machines than ordered and deletes some of them, even if their \
                              workers have joined; switch overprovisioning off";
const DEALLOCATES: &str = "evicted machines stay in the scale set and count for the pool's `max`; set the \
                           eviction policy to Delete";
/// Start of the status code of a failure, such as `ProvisioningState/failed/AllocationFailed`.
const FAILED: &str = "ProvisioningState/failed";

#[derive(Debug, Deserialize)]
pub(super) struct ScaleSet {
    pub sku: Sku,
    /// Changes with every modification and serves as the condition of the next one. `None` from an
    /// old server.
    pub etag: Option<String>,
    #[serde(default)]
    properties: SetProperties,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SetProperties {
    orchestration_mode: Option<String>,
    single_placement_group: Option<bool>,
    /// Result of the last change.
    #[serde(default)]
    provisioning_state: String,
    #[serde(default)]
    overprovision: bool,
    #[serde(default)]
    virtual_machine_profile: Profile,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Profile {
    eviction_policy: Option<String>,
}

/// Sent back unchanged except for the capacity, because an update must include name and tier.
#[derive(Debug, Deserialize)]
pub(super) struct Sku {
    pub capacity: u32,
    pub name: Option<String>,
    pub tier: Option<String>,
}

impl ScaleSet {
    pub fn is_flexible(&self) -> bool {
        self.properties
            .orchestration_mode
            .as_deref()
            .is_some_and(|mode| mode.eq_ignore_ascii_case("flexible"))
    }

    pub fn max(&self) -> u32 {
        if self.properties.single_placement_group == Some(true) { PLACEMENT_GROUP_MAX } else { MACHINES_MAX }
    }

    /// Whether the last change failed.
    pub fn has_failed(&self) -> bool {
        self.properties.provisioning_state.eq_ignore_ascii_case("failed")
    }

    /// Settings with which Azure disturbs the pool. Automatic zone balance is none of them, because
    /// it respects the protection of machines with a worker.
    pub fn warnings(&self) -> Vec<String> {
        let eviction = self.properties.virtual_machine_profile.eviction_policy.as_deref();
        let keeps = eviction.is_some_and(|policy| policy.eq_ignore_ascii_case("deallocate"));
        let all = [(self.properties.overprovision, OVERPROVISIONS), (keeps, DEALLOCATES)];
        all.into_iter().filter(|(applies, _)| *applies).map(|(_, warning)| warning.to_owned()).collect()
    }
}

/// One page of instances.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Page {
    pub value: Vec<Machine>,
    pub next_link: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Machine {
    /// A small number. The scale set may reuse it after this instance is gone.
    pub instance_id: String,
    name: Option<String>,
    #[serde(default)]
    properties: Properties,
    /// An earlier listing has shown that it has run, or its past is unknown.
    #[serde(skip)]
    pub ran_before: bool,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Properties {
    vm_id: Option<String>,
    #[serde(default)]
    provisioning_state: String,
    instance_view: Option<View>,
    protection_policy: Option<Protection>,
    storage_profile: Option<Storage>,
}

/// Instance view of a scale set or of one of its instances.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct View {
    #[serde(default)]
    statuses: Vec<Status>,
}

impl View {
    /// Why the last change failed: code and message.
    pub fn failure(&self) -> Option<String> {
        let failed = self.statuses.iter().find(|status| status.code.starts_with(FAILED))?;
        let code = failed.code[FAILED.len()..].trim_start_matches('/');
        let message = failed.message.as_deref().unwrap_or_default();
        Some(format!("{code} {message}").trim().to_owned()).filter(|reason| !reason.is_empty())
    }
}

#[derive(Debug, Clone, Deserialize)]
struct Status {
    #[serde(default)]
    code: String,
    message: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Protection {
    #[serde(default)]
    protect_from_scale_in: bool,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Storage {
    #[serde(default)]
    image_reference: Value,
}

impl Machine {
    /// The `vmId` from the instance's metadata. Unlike the name and the instance ID, it is never
    /// reused.
    pub fn id(&self) -> String {
        let id = self.properties.vm_id.as_deref().filter(|id| !id.is_empty());
        id.map_or_else(|| self.name.clone().unwrap_or_default(), str::to_ascii_lowercase)
    }

    /// Compares without regard to case, because some tools print these IDs in capitals.
    pub fn is(&self, instance: &str) -> bool {
        self.id().eq_ignore_ascii_case(instance)
    }

    pub fn is_protected(&self) -> bool {
        self.properties.protection_policy.as_ref().is_some_and(|policy| policy.protect_from_scale_in)
    }

    fn is_provisioning(&self, state: &str) -> bool {
        self.properties.provisioning_state.eq_ignore_ascii_case(state)
    }

    pub fn is_leaving(&self) -> bool {
        self.is_provisioning("deleting")
    }

    /// Power state, such as `running` or `deallocated`. `None` if the instance was never started,
    /// or if the state is unknown.
    fn power(&self) -> Option<&str> {
        let statuses = self.properties.instance_view.as_ref().map_or(&[][..], |view| &view.statuses);
        statuses.iter().find_map(|status| status.code.strip_prefix("PowerState/"))
    }

    /// Whether the instance may have run. `Failed` is the result of any last operation, and
    /// the power state can be missing, so these do not tell. Instances with a worker get protection,
    /// which a new leader sees, too.
    pub fn has_run(&self) -> bool {
        self.ran_before
            || self.is_protected()
            || self.is_provisioning("succeeded")
            || self.power() == Some("running")
    }

    pub fn is_new(&self) -> bool {
        self.is_provisioning("creating") && !self.has_run()
    }

    /// Whether the instance is being created, or its creation failed, and it does not run. It has
    /// no worker.
    pub fn has_never_run(&self) -> bool {
        (self.is_new() && self.phase() == Phase::Booting) || self.refusal().is_some()
    }

    /// Why Azure could not create the instance. `None` if it did, or still tries.
    pub fn refusal(&self) -> Option<String> {
        if !self.is_provisioning("failed") || self.power().is_some() || self.has_run() {
            return None;
        }
        let reason = self.properties.instance_view.as_ref().and_then(View::failure);
        Some(reason.unwrap_or_else(|| "the provisioning failed".to_owned()))
    }

    pub fn phase(&self) -> Phase {
        if self.is_leaving() {
            return Phase::Going;
        }
        if self.refusal().is_some() {
            return Phase::Refused;
        }
        let known = ["creating", "updating", "migrating", "succeeded", "failed", "canceled"];
        if !known.iter().any(|state| self.is_provisioning(state)) {
            return Phase::Unknown;
        }
        match self.power() {
            // The instance runs, even while extensions are being installed and the state is
            // `creating`.
            Some("running") => Phase::InService,
            None | Some("stopped" | "unknown") if self.is_new() => Phase::Booting,
            None | Some("starting" | "unknown") if self.is_provisioning("failed") => Phase::Suspended,
            Some("stopping" | "deallocating") => Phase::Suspended,
            Some("deallocated") if self.is_hibernated() => Phase::Suspended,
            Some("stopped" | "deallocated") => Phase::Stopped,
            Some("creating" | "starting") => Phase::Booting,
            // Azure sometimes omits the power state. A stopped machine must not seem to run then.
            Some(_) | None => Phase::Unknown,
        }
    }

    fn is_hibernated(&self) -> bool {
        let mut statuses = self.properties.instance_view.iter().flat_map(|view| &view.statuses);
        statuses.any(|status| status.code.eq_ignore_ascii_case("HibernationState/Hibernated"))
    }

    /// Names the machine if its state is unknown.
    pub fn warning(&self) -> Option<String> {
        (self.phase() == Phase::Unknown).then(|| {
            let power = self.power().unwrap_or("no power state");
            let state = format!("{}, {power}", self.properties.provisioning_state);
            unknown_state(&format!("{} ({})", self.id(), self.name()), &state)
        })
    }

    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(&self.instance_id)
    }

    pub fn to_instance(&self) -> Instance {
        Instance { id: self.id(), phase: self.phase(), protected: self.is_protected(), image: self.image() }
    }

    /// ID of the image, or publisher, offer, SKU and version.
    fn image(&self) -> Option<String> {
        let image = &self.properties.storage_profile.as_ref()?.image_reference;
        if let Some(id) = image["id"].as_str() {
            return Some(id.to_owned());
        }
        let version = image["exactVersion"].as_str().or_else(|| image["version"].as_str())?;
        let part = |key: &str| image[key].as_str().unwrap_or_default();
        Some([part("publisher"), part("offer"), part("sku"), version].join(":"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn machine(state: &str, power: Option<&str>) -> Machine {
        let statuses = power.map(
            |power| json!([{ "code": "ProvisioningState/x" }, { "code": format!("PowerState/{power}") }]),
        );
        let view = statuses.map(|statuses| json!({ "statuses": statuses }));
        let properties = json!({ "vmId": "AB-1", "provisioningState": state, "instanceView": view });
        serde_json::from_value(json!({ "instanceId": "3", "name": "gpu_3", "properties": properties }))
            .unwrap()
    }

    #[test]
    fn azure_states_map_to_phases() {
        let table = [
            ("Succeeded", Some("running"), Phase::InService, false),
            ("Updating", Some("running"), Phase::InService, false),
            ("Creating", Some("running"), Phase::InService, false),
            ("Succeeded", None, Phase::Unknown, false),
            ("Creating", None, Phase::Booting, true),
            ("Creating", Some("starting"), Phase::Booting, true),
            ("Succeeded", Some("starting"), Phase::Booting, false),
            ("Failed", None, Phase::Refused, true),
            ("Failed", Some("starting"), Phase::Suspended, false),
            ("Failed", Some("running"), Phase::InService, false),
            ("Updating", None, Phase::Unknown, false),
            ("Creating", Some("creating"), Phase::Booting, true),
            ("Creating", Some("stopped"), Phase::Booting, true),
            ("Migrating", Some("running"), Phase::InService, false),
            ("Canceled", Some("running"), Phase::InService, false),
            ("Updating", Some("stopping"), Phase::Suspended, false),
            ("Updating", Some("deallocating"), Phase::Suspended, false),
            ("Succeeded", Some("stopped"), Phase::Stopped, false),
            ("Succeeded", Some("deallocated"), Phase::Stopped, false),
            ("Failed", Some("deallocated"), Phase::Stopped, false),
            ("Failed", Some("unknown"), Phase::Suspended, false),
            ("Succeeded", Some("unknown"), Phase::Unknown, false),
            ("Succeeded", Some("new"), Phase::Unknown, false),
            ("New", Some("stopped"), Phase::Unknown, false),
            ("Deleting", Some("running"), Phase::Going, false),
            ("Deleting", None, Phase::Going, false),
        ];
        for (state, power, phase, never) in table {
            let machine = machine(state, power);
            assert_eq!((machine.phase(), machine.has_never_run()), (phase, never), "{state} {power:?}");
            assert_eq!(machine.warning().is_some_and(|text| text.contains("gpu_3")), phase == Phase::Unknown);
        }
    }

    #[test]
    fn azure_hibernated_machine_is_suspended() {
        let mut machine = machine("Succeeded", Some("deallocated"));
        let status = Status { code: "HibernationState/Hibernated".to_owned(), message: None };
        machine.properties.instance_view.as_mut().unwrap().statuses.push(status);
        assert_eq!(machine.phase(), Phase::Suspended);
    }

    #[test]
    fn azure_refusal_has_the_code_and_message_of_the_instance_view() {
        let machine = |statuses: Value| -> Machine {
            let view = json!({ "statuses": statuses });
            let properties = json!({ "provisioningState": "Failed", "instanceView": view });
            serde_json::from_value(json!({ "instanceId": "3", "properties": properties })).unwrap()
        };
        let failed = json!({ "code": "ProvisioningState/failed/AllocationFailed", "message": "no capacity" });
        let reason = |statuses| machine(statuses).refusal();
        assert_eq!(reason(json!([failed])).as_deref(), Some("AllocationFailed no capacity"));
        assert_eq!(
            reason(json!([{ "code": "ProvisioningState/failed" }])).as_deref(),
            Some("the provisioning failed")
        );
        assert_eq!(reason(json!([failed, { "code": "PowerState/running" }])), None);
    }

    #[test]
    fn azure_instance_is_identified_by_its_vm_id() {
        let machine = machine("Succeeded", None);
        assert_eq!(machine.id(), "ab-1");
        assert!(machine.is("AB-1") && !machine.is("3") && !machine.is("gpu_3"));
    }

    #[test]
    fn azure_image_is_an_id_or_a_version() {
        let image = |image: Value| {
            let mut machine = machine("Succeeded", None);
            machine.properties.storage_profile = Some(Storage { image_reference: image });
            machine.image()
        };
        assert_eq!(image(json!({ "id": "/images/7" })).as_deref(), Some("/images/7"));
        let gallery =
            json!({ "publisher": "p", "offer": "o", "sku": "s", "version": "latest", "exactVersion": "1.2" });
        assert_eq!(image(gallery).as_deref(), Some("p:o:s:1.2"));
        assert_eq!(image(Value::Null), None);
    }
}
