//! What the measurements of a worker say about its GPUs, and the tools of a burn-in do not notice.

use muster_model::workers::device_event::Condition;
use muster_model::workers::telemetry::DeviceSample;
use muster_model::workers::worker::Worker;

/// Why a worker cannot pass, whatever the tools say.
#[must_use]
pub fn doubt(worker: &Worker, samples: &[DeviceSample]) -> Option<String> {
    let name = &worker.spec.name;
    let missing = worker.gpu_tallies.iter().filter_map(|tally| tally.warning());
    let mut all: Vec<String> = missing
        .map(|it| format!("{it}; run `muster doctor` there, or `muster worker accept {name}`"))
        .collect();
    for (number, device) in worker.spec.devices.iter().enumerate() {
        let found = samples.iter().filter(|it| it.uuid == device.uuid).flat_map(DeviceSample::conditions);
        let lasting = found.filter(|(condition, _)| *condition == Condition::RemappingFailed);
        all.extend(lasting.map(|(_, text)| format!("GPU {number}: {text}")));
    }
    (!all.is_empty()).then(|| all.join("; "))
}

/// The warning for a GPU that has had fewer links since its start than those of its model in the machine.
#[must_use]
pub fn lacking_links(sample: &DeviceSample, alike: &[&DeviceSample]) -> Option<String> {
    let links = || alike.iter().filter_map(|it| it.nvlinks);
    let most = sample.most_nvlinks;
    // The usual case, which must be quick: each list of workers asks for all GPUs of the cluster.
    if links().all(|links| links <= most) {
        return None;
    }
    let is_board = alike.iter().any(|it| it.has_board_links || it.fabric.is_some());
    // A board gives each GPU the same number, even if most have lost some. A card may have no bridge.
    let usual = if is_board { links().max()? } else { median(links()) };
    // The driver may refuse all questions about the links of a GPU that has none. MIG instances have none.
    let is_known = sample.nvlinks.is_some() || (sample.utilization_permille.is_some() && most == 0);
    (is_known && sample.unhealthy.is_none() && most < usual && (most > 0 || is_board))
        .then(|| format!("it has {most} active NVLinks, and the other GPUs have {usual}"))
}

/// The higher one if there are two.
pub fn median<T: Ord + Copy + Default>(values: impl Iterator<Item = T>) -> T {
    let mut values: Vec<T> = values.collect();
    values.sort_unstable();
    values.get(values.len() / 2).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nvlinks_are_missed_on_a_board_but_a_bridge_is_optional() {
        let warned = |links: &[u32], is_board: bool| -> Vec<usize> {
            let sample = |count: &u32| DeviceSample {
                nvlinks: Some(*count),
                most_nvlinks: *count,
                has_board_links: is_board && *count > 0,
                ..DeviceSample::default()
            };
            let samples: Vec<DeviceSample> = links.iter().map(sample).collect();
            let alike: Vec<&DeviceSample> = samples.iter().collect();
            (0..links.len()).filter(|at| lacking_links(alike[*at], &alike).is_some()).collect()
        };
        assert_eq!(warned(&[12, 12, 0, 12], true), [2]);
        assert_eq!(warned(&[0, 0, 10, 12], true), [0, 1, 2]);
        assert_eq!(warned(&[12, 12, 0, 8], false), [3]);
        assert!(warned(&[0, 0], true).is_empty());
    }
}
