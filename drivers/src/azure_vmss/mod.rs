//! Azure: a virtual machine scale set with orchestration mode Uniform, through the REST API of
//! Azure Resource Manager.
//!
//! The scale set never selects an instance to delete. Its capacity is only raised, on the condition
//! that its ETag has not changed. Instances are deleted by instance ID, which lowers the capacity.
//! The driver identifies an instance by its `vmId`, because a scale set may reuse the instance ID
//! and name (`SET_3`) of a deleted one.
//!
//! Azure answers long operations with 202 and completes them later. The next description shows the
//! result.
//!
//! Out of scope: scale sets with mode Flexible, whose instances are separate resources (rejected
//! with a message); termination notifications, which the worker receives as scheduled events;
//! workload identity of Kubernetes.

mod credentials;
mod wire;

use crate::group::NAMED_MAX;
use crate::http::{Answer, BATCH_MAX, Call, Cloud, PAGES_MAX, Words, address, tame};
use crate::{Driver, DriverError, Group};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use reqwest::{Method, Url};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use wire::{Machine, Page, ScaleSet, View};

const ENDPOINT: &str = "https://management.azure.com";
/// Version of the compute API. Since 2024-03-01, scale sets have ETags.
const API_VERSION: &str = "2024-07-01";
/// After this time without a listing, a machine may have booted and joined unseen, for example
/// under another leader.
const LISTING_GAP: Duration = Duration::from_secs(100);
/// Part of Azure's message if an instance ID does not exist or is being deleted.
const NOT_ACTIVE: &str = "not an active Virtual Machine Scale Set VM instanceId";

/// `driver = { kind = "azure-vmss", … }`.
///
/// The worker's label `instance_id` must be the `vmId` of its machine, not the instance ID of the
/// scale set: `curl -H Metadata:true
/// 'http://169.254.169.254/metadata/instance/compute/vmId?api-version=2021-02-01&format=text'`.
///
/// The coordinator uses the service principal in `AZURE_TENANT_ID`, `AZURE_CLIENT_ID` and
/// `AZURE_CLIENT_SECRET` if these are set, otherwise the managed identity of its machine. The
/// identity must be able to read and write scale sets and their instances (role `Virtual Machine
/// Contributor` on the scale set).
///
/// A scale set of spot instances should have the eviction policy Delete. With Deallocate, an
/// evicted instance keeps its place in the capacity and does not return. Overprovisioning should be
/// off.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AzureVmssConfig {
    /// ID of the subscription.
    pub subscription: String,
    pub resource_group: String,
    /// Name of the scale set.
    pub group: String,
    /// Endpoint of Azure Resource Manager. Default: `https://management.azure.com`. Tokens are
    /// requested for this endpoint, so government clouds need this setting and
    /// `AZURE_AUTHORITY_HOST`.
    #[serde(default)]
    pub endpoint: String,
    /// Endpoint for tokens. Default: the instance metadata service, or Entra for a service
    /// principal.
    #[serde(default)]
    pub token_endpoint: String,
    /// Client ID of a user-assigned identity. Default: the system-assigned identity.
    #[serde(default)]
    pub client_id: String,
}

impl AzureVmssConfig {
    /// Identifies the scale set, in lower case, because names in Azure are not case-sensitive.
    pub(crate) fn group_key(&self) -> String {
        format!("azure-vmss {}/{}/{}", self.subscription, self.resource_group, self.group)
            .to_ascii_lowercase()
    }
}

/// One scale set.
#[derive(Debug)]
pub struct AzureVmss {
    name: String,
    url: Url,
    cloud: Cloud,
    /// Instance IDs by the IDs of the instances, as last listed. With them one instance can be read
    /// without the others, because Azure limits the number of calls.
    listed: Mutex<BTreeMap<String, String>>,
    /// IDs of the listed instances that may have run.
    ran: Mutex<BTreeSet<String>>,
    /// The time of the last listing.
    listed_at: Mutex<Option<Instant>>,
}

impl AzureVmss {
    /// Creates the driver without a network call. `variable` reads an environment variable.
    ///
    /// # Errors
    /// An endpoint is not a valid URL, or a service principal is incomplete.
    pub fn open(
        config: &AzureVmssConfig,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, DriverError> {
        let name = config.group_key();
        let path = [
            "subscriptions",
            &config.subscription,
            "resourceGroups",
            &config.resource_group,
            "providers",
            "Microsoft.Compute",
            "virtualMachineScaleSets",
            &config.group,
        ];
        let url = address(&name, &config.endpoint, ENDPOINT, &path)?;
        let audience = address(&name, &config.endpoint, ENDPOINT, &[])?;
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        let audience = audience.as_str().trim_end_matches('/');
        let source =
            credentials::source(&name, &config.client_id, &config.token_endpoint, audience, &variable)?;
        let cloud = Cloud::new(&name, source)?;
        Ok(Self {
            name,
            url,
            cloud,
            listed: Mutex::default(),
            ran: Mutex::default(),
            listed_at: Mutex::default(),
        })
    }

    /// Fetches the scale set.
    async fn set(&self, what: &str) -> Result<ScaleSet, DriverError> {
        let set: ScaleSet =
            self.ask(what, Method::GET, self.path(what, &[])?, None, None).await?.read(what)?;
        if set.is_flexible() {
            let reason =
                "the scale set has orchestration mode Flexible; this driver supports only Uniform".to_owned();
            return Err(DriverError::Refused { what: what.to_owned(), reason });
        }
        Ok(set)
    }

    async fn machines(&self, what: &str) -> Result<Vec<Machine>, DriverError> {
        let garbled = |reason: String| DriverError::Garbled { what: what.to_owned(), reason };
        let mut url = self.path(what, &["virtualMachines"])?;
        url.query_pairs_mut().append_pair("$expand", "instanceView");
        let mut machines = Vec::new();
        for _ in 0..PAGES_MAX {
            let page: Page = self.ask(what, Method::GET, url, None, None).await?.read(what)?;
            machines.extend(page.value);
            let Some(next) = page.next_link.filter(|next| !next.is_empty()) else {
                let ids = machines.iter().map(|machine| (machine.id(), machine.instance_id.clone()));
                *self.listed.lock() = ids.collect();
                self.remember_runs(&mut machines);
                return Ok(machines);
            };
            url = Url::parse(&next).map_err(|error| garbled(format!("nextLink: {error}")))?;
            // The request contains the token, so it must not go to another server.
            if url.origin() != self.url.origin() {
                return Err(garbled("nextLink points to another server".to_owned()));
            }
        }
        Err(garbled(format!("a listing of more than {PAGES_MAX} pages")))
    }

    /// Adds what earlier listings have shown to `machines`, and keeps it for the next one.
    fn remember_runs(&self, machines: &mut [Machine]) {
        let mut ran = self.ran.lock();
        let previous = self.listed_at.lock().replace(Instant::now());
        let has_gap = previous.is_none_or(|at| at.elapsed() > LISTING_GAP);
        for machine in &mut *machines {
            // A failed restart looks like a failed creation.
            machine.ran_before = ran.contains(&machine.id()) || (has_gap && !machine.is_new());
        }
        *ran = machines.iter().filter(|machine| machine.has_run()).map(Machine::id).collect();
    }

    /// The instance with this ID. `None` if it does not exist.
    async fn machine(&self, what: &str, id: &str) -> Result<Option<Machine>, DriverError> {
        let instance_id = self.listed.lock().get(&id.to_ascii_lowercase()).cloned();
        let machine = match instance_id {
            None => self.machines(what).await?.into_iter().find(|machine| machine.is(id)),
            Some(instance_id) => {
                let url = self.path(what, &["virtualMachines", &instance_id])?;
                match self.ask(what, Method::GET, url, None, None).await {
                    Ok(answer) => Some(answer.read(what)?),
                    Err(DriverError::NoGroup { .. }) => None,
                    Err(error) => return Err(error),
                }
            }
        };
        // The scale set may have given the instance ID to another instance.
        Ok(machine.filter(|machine| machine.is(id)))
    }

    /// Why the last change of the scale set failed.
    async fn failure(&self, what: &str) -> String {
        let view = async {
            let url = self.path(what, &["instanceView"])?;
            self.ask(what, Method::GET, url, None, None).await?.read::<View>(what)
        };
        let reason = view.await.ok().and_then(|view| view.failure());
        reason.unwrap_or_else(|| "the last change of the scale set failed".to_owned())
    }

    /// Deletes `machines`, which lowers the capacity. Instances that are already gone are skipped.
    async fn end(&self, what: &str, machines: &[&Machine]) -> Result<(), DriverError> {
        for batch in machines.chunks(BATCH_MAX) {
            match self.end_batch(what, batch).await {
                // Azure names only the first missing instance and deletes none, so retry them one
                // by one.
                Err(Ending::NotActive) if batch.len() > 1 => {
                    for machine in batch {
                        self.end_batch(what, std::slice::from_ref(machine)).await.or_else(Ending::gone)?;
                    }
                }
                done => done.or_else(Ending::gone)?,
            }
        }
        Ok(())
    }

    async fn end_batch(&self, what: &str, machines: &[&Machine]) -> Result<(), Ending> {
        let ids: Vec<&str> = machines.iter().map(|machine| machine.instance_id.as_str()).collect();
        // Other calls of this API treat an empty list as all instances.
        if ids.is_empty() || ids.iter().any(|id| id.is_empty() || *id == "*") {
            let reason = "a machine without an instance id".to_owned();
            return Err(Ending::Other(DriverError::Garbled { what: what.to_owned(), reason }));
        }
        let url = self.path(what, &["delete"]).map_err(Ending::Other)?;
        let body = json!({ "instanceIds": ids });
        let call = Call { what, method: Method::POST, url, if_match: None, body: Some(body) };
        let (answer, words) = self.cloud.ask(&call).await.map_err(Ending::Other)?;
        let text = answer.error()["message"].as_str().unwrap_or_default().to_owned();
        if answer.status == 400 && text.contains(NOT_ACTIVE) {
            return Err(Ending::NotActive);
        }
        succeeded(what, &answer, &words).map_err(Ending::Other)
    }

    async fn ask(
        &self,
        what: &str,
        method: Method,
        url: Url,
        if_match: Option<&str>,
        body: Option<Value>,
    ) -> Result<Answer, DriverError> {
        let (answer, words) = self.cloud.ask(&Call { what, method, url, if_match, body }).await?;
        succeeded(what, &answer, &words).map(|()| answer)
    }

    fn path(&self, what: &str, segments: &[&str]) -> Result<Url, DriverError> {
        let mut url = address(what, self.url.as_str(), ENDPOINT, segments)?;
        url.query_pairs_mut().append_pair("api-version", API_VERSION);
        Ok(url)
    }

    fn what(&self, doing: &str) -> String {
        format!("{doing} of {}", self.name)
    }
}

/// Why instances were not deleted.
enum Ending {
    NotActive,
    Other(DriverError),
}

impl Ending {
    /// An instance that is already gone is no error.
    fn gone(self) -> Result<(), DriverError> {
        match self {
            Self::NotActive => Ok(()),
            Self::Other(error) => Err(error),
        }
    }
}

fn succeeded(what: &str, answer: &Answer, words: &Words) -> Result<(), DriverError> {
    if answer.is_success() {
        return Ok(());
    }
    let error = answer.error();
    let text = |key: &str| error[key].as_str().unwrap_or_default().to_owned();
    let reason = words.of(&format!("{} {}", text("code"), text("message")));
    Err(answer.refusal(what, &reason))
}

impl Driver for AzureVmss {
    fn kind(&self) -> &'static str {
        "azure-vmss"
    }

    fn describe(&self) -> BoxFuture<'_, Result<Option<Group>, DriverError>> {
        Box::pin(async {
            let what = self.what("description");
            let set = self.set(&what).await?;
            let machines = self.machines(&what).await?;
            let mut refused = machines.iter().find_map(Machine::refusal);
            let there = machines.iter().filter(|machine| !machine.is_leaving()).count();
            if refused.is_none() && set.has_failed() && there < set.sku.capacity as usize {
                refused = Some(self.failure(&what).await);
            }
            let mut warnings = set.warnings();
            warnings.extend(machines.iter().filter_map(Machine::warning).take(NAMED_MAX));
            let halted = machines.iter().filter(|machine| machine.phase().is_halted());
            Ok(Some(Group {
                desired: set.sku.capacity,
                max: set.max(),
                instances: machines.iter().map(Machine::to_instance).collect(),
                refused: refused.map(|reason| tame(&reason, &[])),
                warnings,
                names: halted.map(|machine| (machine.id(), tame(machine.name(), &[]))).collect(),
                ..Group::default()
            }))
        })
    }

    fn set_desired(&self, desired: u32, _generation: u64) -> BoxFuture<'_, Result<(), DriverError>> {
        Box::pin(async move {
            let what = self.what("change of capacity");
            let set = self.set(&what).await?;
            let capacity = set.sku.capacity;
            if desired == capacity {
                return Ok(());
            }
            if desired > capacity {
                let mut sku = json!({ "capacity": desired });
                for (key, value) in [("name", set.sku.name), ("tier", set.sku.tier)] {
                    if let Some(value) = value {
                        sku[key] = Value::String(value);
                    }
                }
                let (url, body) = (self.path(&what, &[])?, json!({ "sku": sku }));
                // The ETag ensures that a late call of an older leader never lowers a newer
                // capacity.
                return self.ask(&what, Method::PATCH, url, set.etag.as_deref(), Some(body)).await.map(drop);
            }
            let fewer = (capacity - desired) as usize;
            let machines = self.machines(&what).await?;
            let mut idle: Vec<&Machine> = machines.iter().filter(|machine| machine.has_never_run()).collect();
            if idle.len() < fewer {
                let reason = format!(
                    "the capacity would shrink from {capacity} by {fewer}, but only {} machines are still \
                     starting: running machines are terminated one by one, by ID",
                    idle.len()
                );
                return Err(DriverError::Refused { what, reason });
            }
            // A fixed order, so that a repeated call selects the same instances. Those that could
            // not be created come first.
            idle.sort_by_key(|machine| (machine.refusal().is_none(), machine.id()));
            idle.truncate(fewer);
            self.end(&what, &idle).await
        })
    }

    fn terminate<'a>(
        &'a self,
        instance: &'a str,
        _generation: u64,
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        Box::pin(async move {
            let what = self.what(&format!("end of machine {instance}"));
            match self.machine(&what, instance).await? {
                Some(machine) if !machine.is_leaving() => self.end(&what, &[&machine]).await,
                _ => Ok(()),
            }
        })
    }

    fn protects(&self) -> bool {
        true
    }

    fn protect<'a>(&'a self, instances: &'a [String], on: bool) -> BoxFuture<'a, Result<(), DriverError>> {
        Box::pin(async move {
            let what = self.what("protection of machines");
            let machines = self.machines(&what).await?;
            let named = |machine: &&Machine| instances.iter().any(|instance| machine.is(instance));
            let others = machines.iter().filter(named);
            for machine in others.filter(|machine| machine.is_protected() != on && !machine.is_leaving()) {
                let url = self.path(&what, &["virtualMachines", &machine.instance_id])?;
                let body = json!({ "properties": { "protectionPolicy": { "protectFromScaleIn": on } } });
                match self.ask(&what, Method::PUT, url, None, Some(body)).await {
                    // The instance disappeared after the listing.
                    Err(DriverError::NoGroup { .. }) | Ok(_) => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        })
    }
}
