//! The networks between GPUs, as workers measure them: ports for RDMA, and the `NVLink` fabric.
//! Out of scope: reading and judging a port (`ports` in `devices`).

use super::worker::WorkerSpec;
use muster_format::Stored;
use std::collections::BTreeMap;

/// The label that is equal on workers whose GPUs reach each other through `NVLink`.
pub const CLIQUE_LABEL: &str = "nvlink_clique";
/// The label of a worker with fewer good ports than `devices.min_ports`, with that number.
pub const UNMET_PORTS_LABEL: &str = "min_ports_unmet";
/// The label with the ports that have failed while the worker ran, separated by commas.
pub const FAILED_PORT_LABEL: &str = "port_failed";

/// A port of a network card for RDMA.
#[derive(Debug, Clone, PartialEq, Eq, Default, Stored)]
pub struct PortSample {
    /// Card and number, as NCCL writes them: `mlx5_4:1`.
    pub name: String,
    /// `InfiniBand` or `Ethernet`.
    pub link_layer: Option<String>,
    /// The kernel's state in lower case, or `missing`.
    pub state: Option<String>,
    /// Only of an active port.
    pub rate_mbps: Option<u64>,
    /// The card's error counters.
    pub errors: BTreeMap<String, u64>,
    /// Files without a usable value.
    pub unread: Vec<String>,
    /// It is active at its full rate, and does not flap.
    pub is_good: bool,
    /// Continues the sentence `port NAME`.
    pub warning: Option<String>,
    /// It is not good, but was since the worker started. A port that is late after a boot has not failed.
    pub has_failed: bool,
    /// The value of `devices.gang_ports` that has chosen it. Empty without that setting.
    pub named_by: String,
}

impl PortSample {
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.state.as_deref() == Some("active")
    }
}

/// The good ports that count for `devices.min_ports`.
#[must_use]
pub fn gang_ports(ports: &[PortSample]) -> usize {
    for_gangs(ports).filter(|port| port.is_good).count()
}

/// Beside `InfiniBand`, Ethernet serves other uses, unless the operator has named it.
pub fn for_gangs(ports: &[PortSample]) -> impl Iterator<Item = &PortSample> {
    let is_infiniband = |port: &PortSample| port.link_layer.as_deref() == Some("InfiniBand");
    let has_infiniband = ports.iter().any(is_infiniband);
    ports.iter().filter(move |port| !port.named_by.is_empty() || is_infiniband(port) == has_infiniband)
}

/// `400 Gb/s`.
#[must_use]
pub fn rate_text(mbps: u64) -> String {
    format!("{} Gb/s", mbps as f64 / 1_000.0)
}

/// The part of a GPU in a fabric of `NVLink` switches.
#[derive(Debug, Clone, PartialEq, Eq, Default, Stored)]
pub struct Fabric {
    /// Why CUDA cannot use the GPU.
    pub unready: Option<String>,
    /// `CLUSTER_UUID.CLIQUE_ID`. `None` if the fabric ends at the machine.
    pub clique: Option<String>,
    /// What the driver reports about a fabric that still works.
    pub flaws: Vec<String>,
}

impl WorkerSpec {
    /// Whether its network is good enough for gangs.
    #[must_use]
    pub fn takes_gangs(&self) -> bool {
        !self.labels.contains_key(UNMET_PORTS_LABEL)
    }
}
