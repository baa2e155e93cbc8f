//! The ports for InfiniBand and RoCE. A machine without any has no finding.

use super::finding::Finding;
use muster_devices::ports::{KNOWN, Ports};
use muster_documents::NetworkPortDoc;
use muster_model::workers::network::{PortSample, gang_ports};
use muster_worker::config::DevicesConfig;
use std::path::Path;

const CHECK: &str = "network";

/// `worker`: its settings and its data directory.
pub fn check(worker: Option<(&DevicesConfig, &Path)>) -> Vec<Finding> {
    let (config, dir) = worker.unzip();
    let choice = config.map(|it| it.gang_ports.clone()).unwrap_or_default();
    let ports = Ports::new(config.and_then(|it| it.infiniband_path.as_deref()), dir).only(choice);
    let Some(ports) = ports.once() else {
        return vec![Finding::warning(CHECK, "a network card does not answer", "look for it in `dmesg`")];
    };
    let mut findings: Vec<Finding> = ports.iter().map(of_port).collect();
    let (good, least) = (gang_ports(&ports), config.map_or(0, |it| usize::from(it.min_ports)));
    if good < least {
        let result = format!("{good} of {least} ports are good, so the worker gets no gangs");
        findings.push(Finding::warning(CHECK, result, "repair the others, or lower `devices.min_ports`"));
    }
    findings
}

fn of_port(port: &PortSample) -> Finding {
    let [name, layer, state, rate, _] = NetworkPortDoc::of(port).cells();
    if let Some(warning) = &port.warning {
        let hint = format!(
            "check its cable and switch; after an intended change, delete {KNOWN} in the data directory and \
             restart the worker"
        );
        Finding::warning(CHECK, format!("port {name} {warning}"), hint)
    } else if port.is_good {
        let unread = if port.unread.is_empty() { "" } else { "; cannot read " };
        Finding::ok(CHECK, format!("port {name} is active: {layer} {rate}{unread}{}", port.unread.join(", ")))
    } else {
        Finding::skipped(
            CHECK,
            format!("port {name} is {state}; it was never seen active, and may be unused"),
        )
    }
}
