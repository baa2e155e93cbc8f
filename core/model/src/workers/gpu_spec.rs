//! GPU specifications in text form, `8xH100-80GB` or `4xA100-40GB,2xL4-24GB`, for simulated devices
//! and for the templates of pools. `7xH100/1g.10gb-10GB` are MIG instances of that profile. Common
//! models have a default memory, as in `8xH100` and `8xNVIDIA H100 PCIe`.

use super::gpu_model::{model_matches, names_cpu_memory};
use super::worker::{Device, Link, LinkClass};

/// Maximum number of devices of a worker.
pub const DEVICES_MAX: usize = 1024;
/// Devices per NUMA node: a board of eight has two nodes.
const BOARD_HALF: usize = 4;

/// Why a GPU specification is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GpuSpecError {
    /// Not of the form `8xH100-80GB`.
    #[error("invalid GPU specification `{0}`: expected COUNTxMODEL-MEMORY, such as `8xH100-80GB`")]
    Form(String),
    /// The memory is not a size.
    #[error("invalid GPU memory `{0}`: expected a number and GB or GiB, such as `80GB`")]
    Memory(String),
    /// More than [`DEVICES_MAX`].
    #[error("{0} GPUs; a worker has at most {DEVICES_MAX}")]
    TooMany(usize),
}

/// The devices of a specification, without UUIDs, linked as on the boards of their models. An empty
/// specification has no devices.
///
/// # Errors
/// The specification is invalid, or has more than [`DEVICES_MAX`] devices.
pub fn parse(spec: &str) -> Result<Vec<Device>, GpuSpecError> {
    let mut devices: Vec<Device> = Vec::new();
    for part in spec.split(',').map(str::trim).filter(|p| !p.is_empty()) {
        let form = || GpuSpecError::Form(part.to_owned());
        let (count, rest) = part.split_once(['x', 'X']).ok_or_else(form)?;
        let count: usize = count.trim().parse().map_err(|_| form())?;
        let family = family_of_full_name(rest);
        let (model, memory) = match default_memory(rest).or_else(|| memory_of_full_name(rest, family?)) {
            Some(memory) => (rest, Ok(memory)),
            None => {
                let (model, memory) = rest.rsplit_once('-').ok_or_else(form)?;
                (model, size(memory).ok_or_else(|| GpuSpecError::Memory(memory.to_owned())))
            }
        };
        if count == 0 || model.is_empty() {
            return Err(form());
        }
        let memory = memory?;
        let (model, mig) = model.split_once('/').map_or((model, None), |(m, p)| (m, Some(p.to_owned())));
        let is_card = family.is_some() && ["PCIe", "NVL"].iter().any(|form| model_matches(form, model));
        let is_linked = mig.is_none() && !is_card;
        let family = family.unwrap_or(model);
        let first = devices.len();
        if first.saturating_add(count) > DEVICES_MAX {
            return Err(GpuSpecError::TooMany(first.saturating_add(count)));
        }
        for number in first..first + count {
            devices.push(Device {
                model: model.to_owned(),
                memory,
                compute_capability: capability(family).map_or(0, |(major, minor)| major * 10 + minor),
                numa: u16::try_from(number / BOARD_HALF).ok(),
                links: if is_linked { links(number, first..first + count, family) } else { Vec::new() },
                mig: mig.clone(),
                ..Device::default()
            });
        }
    }
    Ok(devices)
}

/// `H100` for `NVIDIA H100 PCIe`. `None` if the text is no name of the driver.
fn family_of_full_name(text: &str) -> Option<&str> {
    text.strip_prefix("NVIDIA ").or_else(|| text.strip_prefix("Tesla "))?.split([' ', '-']).next()
}

/// The memory of the board with this name of the driver. `None` if the name ends with `-MEMORY`, as any
/// model can.
fn memory_of_full_name(name: &str, family: &str) -> Option<u64> {
    if name.rsplit_once('-').is_some_and(|(_, memory)| size(memory).is_some()) {
        return None;
    }
    Some(GpuName::parse(name).memory).filter(|memory| *memory > 0).or_else(|| default_memory(family))
}

/// Links of a device as on the boards of these models: an `NVLink` to each other device of its part
/// of the specification.
fn links(number: usize, board: std::ops::Range<usize>, model: &str) -> Vec<Link> {
    let class = match capability(model) {
        Some((9.., _) | (8 | 7, 0)) => LinkClass::Nvlink,
        _ => return Vec::new(),
    };
    let others = board.filter(|n| *n != number).filter_map(|n| u16::try_from(n).ok());
    others.map(|peer| Link { peer, class, lanes: 1 }).collect()
}

fn size(text: &str) -> Option<u64> {
    let units = [
        ("GiB", 1u64 << 30),
        ("MiB", 1 << 20),
        ("TiB", 1 << 40),
        ("GB", 1_000_000_000),
        ("MB", 1_000_000),
        ("TB", 1_000_000_000_000),
    ];
    let (number, unit) = units.iter().find_map(|(name, bytes)| {
        let (number, unit) = text.split_at_checked(text.len().checked_sub(name.len())?)?;
        unit.eq_ignore_ascii_case(name).then_some((number, *bytes))
    })?;
    let number: u64 = number.trim().parse().ok()?;
    number.checked_mul(unit).filter(|bytes| *bytes > 0)
}

/// The name of a GPU, split into its model and the memory with which it is sold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GpuName {
    /// For example `H100` or `A100-SXM4`.
    pub model: String,
    /// Bytes. 0 if the name does not have the memory of the GPU.
    pub memory: u64,
}

impl GpuName {
    /// Splits `H100-80GB`, `NVIDIA H100 80GB HBM3` or `H100`. The vendor and the type of the memory are
    /// left out, because simulated GPUs do not have them, and so is the mark `(simulated)` that lists
    /// add. Other words belong to the model, as in `A100 80GB PCIe`.
    #[must_use]
    pub fn parse(name: &str) -> Self {
        let name = name.trim();
        let name = name.strip_suffix("(simulated)").unwrap_or(name).trim_end();
        let vendor = "nvidia ";
        let has_vendor = name.get(..vendor.len()).is_some_and(|start| start.eq_ignore_ascii_case(vendor));
        let name = if has_vendor { name[vendor.len()..].trim_start() } else { name };
        // The first word is the model, even if it looks like a size.
        let separators = name.match_indices([' ', '-', '_']).map(|(at, _)| at);
        for at in separators {
            let word = name[at + 1..].split([' ', '-', '_']).next().unwrap_or_default();
            if let Some(memory) = size(word) {
                let is_memory = |word: &&str| {
                    let word = word.to_ascii_lowercase();
                    word.is_empty() || word.starts_with("hbm") || word.starts_with("gddr")
                };
                let after = name[at + 1 + word.len()..].split([' ', '-', '_']);
                let mut model = name[..at].trim_end_matches([' ', '-', '_']).to_owned();
                for word in after.filter(|word| !is_memory(word)) {
                    model = format!("{model}-{word}");
                }
                return Self { model, memory: if names_cpu_memory(name) { 0 } else { memory } };
            }
        }
        Self { model: name.to_owned(), memory: 0 }
    }
}

/// Compute capability of common models. `None` for other models.
#[must_use]
pub fn capability(model: &str) -> Option<(u32, u32)> {
    Some(match model.to_ascii_uppercase().as_str() {
        "B200" | "GB200" => (10, 0),
        "H100" | "H200" | "GH200" => (9, 0),
        "L4" | "L40" | "L40S" => (8, 9),
        "A10" | "A10G" | "A40" | "A6000" => (8, 6),
        "A100" | "A30" => (8, 0),
        "T4" => (7, 5),
        "V100" => (7, 0),
        _ => return None,
    })
}

/// Memory in bytes with which a common model is sold, the largest if there are several. `None` for other
/// models.
fn default_memory(model: &str) -> Option<u64> {
    let gigabytes = match model.to_ascii_uppercase().as_str() {
        "GB200" => 186,
        "B200" => 180,
        "H200" => 141,
        "GH200" => 96,
        "H100" | "A100" => 80,
        "L40" | "L40S" | "A40" | "A6000" => 48,
        "V100" => 32,
        "L4" | "A10" | "A10G" | "A30" => 24,
        "T4" => 16,
        _ => return None,
    };
    Some(gigabytes * 1_000_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gpu_spec_parses_devices_and_links() {
        let gpus = parse("2xH100-80GB, 1xA100-SXM4-40GiB").expect("sound");
        let shown: Vec<_> = gpus.iter().map(|d| (d.model.as_str(), d.memory, d.compute_capability)).collect();
        assert_eq!(
            shown,
            [("H100", 80_000_000_000, 90), ("H100", 80_000_000_000, 90), ("A100-SXM4", 40 << 30, 0)]
        );
        assert_eq!(gpus[1].links, [Link { peer: 0, class: LinkClass::Nvlink, lanes: 1 }]);
        assert_eq!(parse("8xH100"), parse("8xH100-80GB"));
        assert_eq!(parse("2xl4,1xT4"), parse("2xl4-24GB,1xT4-16GB"));
        assert_eq!(parse(""), Ok(Vec::new()));
    }

    #[test]
    fn gpu_spec_takes_the_names_of_the_driver() {
        for (name, gb, is_linked) in [
            ("NVIDIA H100 80GB HBM3", 80, true),
            ("NVIDIA H100 PCIe", 80, false),
            ("NVIDIA GH200 480GB", 96, true),
        ] {
            let gpu = parse(&format!("2x{name}")).expect(name).remove(0);
            assert_eq!(
                (gpu.model.as_str(), gpu.memory, gpu.compute_capability),
                (name, gb * 1_000_000_000, 90)
            );
            assert_eq!(!gpu.links.is_empty(), is_linked, "{name}");
        }
    }

    #[test]
    fn gpu_name_is_split_into_model_and_memory() {
        for (name, model, gb) in [
            ("H100", "H100", 0),
            ("H100-80GB", "H100", 80),
            ("h100-80gb", "h100", 80),
            ("NVIDIA H100 80GB HBM3", "H100", 80),
            ("NVIDIA A100-SXM4-40GB", "A100-SXM4", 40),
            ("H100-80GB-SXM", "H100-SXM", 80),
            ("NVIDIA A100 80GB PCIe", "A100-PCIe", 80),
            ("NVIDIA GeForce RTX 4090", "GeForce RTX 4090", 0),
            ("L4", "L4", 0),
            ("NVIDIA GH200 480GB", "GH200", 0),
            ("H100 (simulated)", "H100", 0),
            ("H100-80GB (simulated)", "H100", 80),
        ] {
            let expected = GpuName { model: model.to_owned(), memory: gb * 1_000_000_000 };
            assert_eq!(GpuName::parse(name), expected, "{name}");
        }
    }

    #[test]
    fn gpu_spec_errors_name_the_expected_form() {
        for spec in ["8", "xH100-80GB", "0xH100-80GB", "0xH100", "8xRTX", "8x-80GB"] {
            assert_eq!(parse(spec), Err(GpuSpecError::Form(spec.to_owned())), "{spec}");
        }
        assert_eq!(parse("8xH100-80"), Err(GpuSpecError::Memory("80".to_owned())));
        assert_eq!(parse("9999xH100-80GB"), Err(GpuSpecError::TooMany(9999)));
    }
}
