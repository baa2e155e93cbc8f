//! Selects devices of a worker that are connected as `link:` requires.

use muster_model::workers::resources::GpuLink;
use muster_model::workers::worker::{Device, LinkClass};

/// Maximum number of steps in the search for fully connected devices. A machine has at most 16
/// devices, which are usually all connected, so that the first attempt succeeds. The limit is for a
/// worker that reports inconsistent links.
const STEPS_MAX: usize = 20_000;

/// `count` of the `free` device numbers that are connected as requested, in ascending order. `None`
/// if there are none.
pub(crate) fn linked(link: GpuLink, devices: &[Device], free: &[u16], count: usize) -> Option<Vec<u16>> {
    if free.len() < count {
        return None;
    }
    match link {
        _ if count <= 1 => Some(free[..count].to_vec()),
        // A request without `link:` also gets the best connected devices, because that has no
        // disadvantage.
        GpuLink::Any => {
            let has_links = devices.iter().any(|device| !device.links.is_empty());
            let near = || linked(GpuLink::Nvlink, devices, free, count);
            let near = has_links.then(near).flatten().or_else(|| same_numa(devices, free, count));
            Some(near.unwrap_or_else(|| free[..count].to_vec()))
        }
        GpuLink::SameNuma => same_numa(devices, free, count),
        GpuLink::Nvlink => {
            let mut steps = STEPS_MAX;
            joined(devices, &mut Vec::new(), free, count, &mut steps)
        }
    }
}

/// Devices on one NUMA node: the fullest node with enough devices, so that other nodes keep more
/// free ones.
fn same_numa(devices: &[Device], free: &[u16], count: usize) -> Option<Vec<u16>> {
    let node = |number: u16| devices.get(usize::from(number)).and_then(|d| d.numa);
    let mut nodes: Vec<u16> = free.iter().filter_map(|n| node(*n)).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let on = |wanted: u16| free.iter().copied().filter(move |n| node(*n) == Some(wanted));
    let best = nodes.into_iter().filter(|n| on(*n).count() >= count).min_by_key(|n| (on(*n).count(), *n))?;
    Some(on(best).take(count).collect())
}

/// Devices that all have an `NVLink` to each other.
fn joined(
    devices: &[Device],
    chosen: &mut Vec<u16>,
    candidates: &[u16],
    count: usize,
    steps: &mut usize,
) -> Option<Vec<u16>> {
    if chosen.len() == count {
        return Some(chosen.clone());
    }
    for (i, candidate) in candidates.iter().enumerate() {
        if candidates.len() - i < count - chosen.len() || *steps == 0 {
            return None;
        }
        *steps -= 1;
        let peers: Vec<u16> =
            candidates[i + 1..].iter().copied().filter(|n| is_joined(devices, *candidate, *n)).collect();
        chosen.push(*candidate);
        if let Some(found) = joined(devices, chosen, &peers, count, steps) {
            return Some(found);
        }
        chosen.pop();
    }
    None
}

fn is_joined(devices: &[Device], a: u16, b: u16) -> bool {
    let has = |from: u16, to: u16| {
        devices
            .get(usize::from(from))
            .is_some_and(|d| d.links.iter().any(|l| l.peer == to && l.class == LinkClass::Nvlink))
    };
    has(a, b) || has(b, a)
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::workers::worker::Link;

    /// Devices with four on each NUMA node, and NVLinks between these pairs.
    fn machine(count: u16, pairs: &[(u16, u16)]) -> Vec<Device> {
        let device = |n: u16| Device {
            numa: Some(n / 4),
            links: pairs
                .iter()
                .filter(|(a, _)| *a == n)
                .map(|(_, b)| Link { peer: *b, class: LinkClass::Nvlink, lanes: 4 })
                .collect(),
            ..Device::default()
        };
        (0..count).map(device).collect()
    }

    #[test]
    fn link_requirement_selects_connected_devices() {
        let pairs = [(0, 1), (2, 3), (3, 4), (2, 4), (5, 6)];
        let eight = machine(8, &pairs);
        let all: Vec<u16> = (0..8).collect();
        for (link, free, count, picked) in [
            (GpuLink::Any, &all[..], 5, Some(vec![0, 1, 2, 3, 4])),
            (GpuLink::SameNuma, &all[1..], 3, Some(vec![1, 2, 3])),
            (GpuLink::SameNuma, &all[1..], 4, Some(vec![4, 5, 6, 7])),
            (GpuLink::SameNuma, &all, 5, None),
            (GpuLink::Nvlink, &all, 2, Some(vec![0, 1])),
            (GpuLink::Nvlink, &all, 3, Some(vec![2, 3, 4])),
            (GpuLink::Nvlink, &all, 4, None),
            (GpuLink::Nvlink, &all[7..], 1, Some(vec![7])),
        ] {
            assert_eq!(linked(link, &eight, free, count), picked, "{link:?} {count} of {free:?}");
        }
    }
}
