//! Which GPUs the model in a request selects. `H100` is a family, and selects all of its boards. A name as
//! the driver prints it selects one board, and is stored with the vendor in front.
//!
//! Simulated GPUs and templates of pools have only a short name. So a full name is
//! compared for contradictions, and not for equality.

use super::gpu_spec::GpuName;

const VENDOR: &str = "NVIDIA ";
/// Words that make another board of a name, as in `H200 NVL` and `RTX 4070 Ti`.
const VARIANTS: [&str; 6] = ["nvl", "pcie", "ti", "super", "d", "3e"];
/// No board has just one of these names, so with the vendor they are still families.
const FAMILIES: [&str; 6] = ["h100", "h800", "a100", "a800", "v100", "p100"];
/// The SXM board, whose name does not say so.
const H100_SXM: [&str; 3] = ["h100", "80gb", "hbm3"];
/// In the name of a GH200, these sizes are the memory of the CPU.
const GRACE_SIZES: [&str; 3] = ["120gb", "240gb", "480gb"];

/// The model that is stored for a name that a user has written.
#[must_use]
pub fn requested(written: &str) -> String {
    let written = written.trim();
    let written = written.strip_suffix("(simulated)").unwrap_or(written).trim_end();
    let all = words(written);
    let is_form = |word: &String| ["sxm", "pcie", "nvl", "hbm"].iter().any(|form| word.starts_with(form));
    let is_board =
        (all.iter().any(|word| is_size(word)) && all.iter().any(is_form)) || names_cpu_memory(written);
    match all.as_slice() {
        [first, _, ..] if first == "nvidia" => {
            let rest = written.trim_start_matches(is_separator).trim_start_matches(|c| !is_separator(c));
            format!("{VENDOR}{}", rest.trim_start_matches(is_separator))
        }
        [first, _, ..] if first == "tesla" || is_board => format!("{VENDOR}{written}"),
        _ => GpuName::parse(written).model,
    }
}

/// Whether a stored model is the name of a board.
#[must_use]
pub fn is_full_name(model: &str) -> bool {
    model.starts_with(VENDOR)
}

/// A stored model without its vendor and memory.
#[must_use]
pub fn shortened(model: &str) -> String {
    if is_full_name(model) { GpuName::parse(model).model } else { model.to_owned() }
}

/// Whether the size in this name is not the memory of the GPU.
#[must_use]
pub fn names_cpu_memory(name: &str) -> bool {
    let all = words(name);
    all.iter().any(|word| word == "gh200") && all.iter().any(|word| GRACE_SIZES.contains(&word.as_str()))
}

/// Whether the device name `device` matches the model `wanted`. Case is ignored, and `wanted` must
/// be a sequence of whole words of the name, apart from its memory: `H100` matches `H100-80GB`, and
/// `A100-PCIe` matches `NVIDIA A100 80GB PCIe`, but `A10` does not match `A100-40GB`. Words can be joined:
/// `RTX3090` is an `RTX 3090`. A full name matches no other board.
#[must_use]
pub fn model_matches(wanted: &str, device: &str) -> bool {
    if !is_full_name(wanted) {
        return has_words(&words(wanted), &words(device));
    }
    let name = without_vendor(wanted);
    let own = without_vendor(device);
    let is_memory = |word: &String| is_size(word) || word.starts_with("hbm") || word.starts_with("gddr");
    let model: Vec<String> = name.iter().filter(|word| !is_memory(word)).cloned().collect();
    name == own || (has_words(&model, &own) && !is_other_board(&name, &own))
}

/// Whether a device of the right family is not the board with this name.
fn is_other_board(name: &[String], device: &[String]) -> bool {
    let is_variant = |word: &String| VARIANTS.contains(&word.as_str());
    let size = |words: &[String]| words.iter().find(|word| is_size(word)).cloned();
    let rest = |words: &[String]| words.iter().filter(|word| !is_size(word)).cloned().collect::<Vec<_>>();
    let has_other_size = size(name).zip(size(device)).is_some_and(|(wanted, own)| wanted != own);
    match name {
        _ if name == H100_SXM => has_other_size || device.iter().any(is_variant),
        [family, size, ..] if family == "gh200" => {
            GRACE_SIZES.contains(&size.as_str()) && device.len() > 1 && !device.contains(size)
        }
        [family] if FAMILIES.contains(&family.as_str()) => false,
        _ if has_other_size => rest(name) == rest(device),
        _ => device.strip_prefix(name).and_then(<[String]>::first).is_some_and(is_variant),
    }
}

/// Whether `wanted` is a sequence of the words of a device.
fn has_words(wanted: &[String], device: &[String]) -> bool {
    let device: Vec<&String> = device.iter().filter(|word| !is_size(word) || wanted.contains(word)).collect();
    let name = wanted.concat();
    let begins_with_name = |words: &[&String]| {
        let mut rest = name.as_str();
        for word in words {
            match rest.strip_prefix(word.as_str()) {
                Some("") => return true,
                Some(after) => rest = after,
                None => return false,
            }
        }
        false
    };
    !name.is_empty() && (0..device.len()).any(|at| begins_with_name(&device[at..]))
}

fn is_separator(c: char) -> bool {
    !c.is_ascii_alphanumeric()
}

fn words(name: &str) -> Vec<String> {
    name.split(is_separator).filter(|word| !word.is_empty()).map(str::to_ascii_lowercase).collect()
}

fn without_vendor(name: &str) -> Vec<String> {
    words(name).into_iter().skip_while(|word| word == "nvidia" || word == "tesla").collect()
}

fn is_size(word: &str) -> bool {
    word.strip_suffix("gb").is_some_and(|number| number.chars().all(|c| c.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gpu_name_of_the_driver_selects_only_its_board() {
        let names = [
            "NVIDIA A100-SXM4-40GB",
            "NVIDIA A100-SXM4-80GB",
            "NVIDIA A100-PCIE-40GB",
            "NVIDIA A100 80GB PCIe",
            "NVIDIA H100 80GB HBM3",
            "NVIDIA H100 PCIe",
            "NVIDIA H100 NVL",
            "NVIDIA H200",
            "NVIDIA H200 NVL",
            "NVIDIA GH200 120GB",
            "NVIDIA GH200 480GB",
            "NVIDIA GH200 144G HBM3e",
            "NVIDIA L40",
            "NVIDIA L40S",
            "NVIDIA GeForce RTX 4070",
            "NVIDIA GeForce RTX 4070 Ti",
            "NVIDIA GeForce RTX 4070 Ti SUPER",
            "Tesla V100-SXM2-16GB",
            "Tesla V100-SXM2-32GB",
            "Tesla T4",
        ];
        for name in names {
            for written in [name.to_owned(), name.to_lowercase().replace(' ', "_")] {
                let selected: Vec<_> =
                    names.into_iter().filter(|device| model_matches(&requested(&written), device)).collect();
                assert_eq!(selected, [name], "{written}");
            }
        }
    }

    #[test]
    fn gpu_family_selects_all_boards_and_short_names() {
        for (written, device, yes) in [
            ("H100", "NVIDIA H100 NVL", true),
            ("H100-80GB", "NVIDIA H100 PCIe", true),
            ("NVIDIA H100", "NVIDIA H100 PCIe", true),
            ("NVIDIA A100 40GB", "NVIDIA A100-SXM4-80GB", true),
            ("NVIDIA H200 141GB HBM3e", "NVIDIA H200", true),
            ("NVIDIA GH200 96GB", "NVIDIA GH200 480GB", true),
            ("NVIDIA RTX 6000", "NVIDIA RTX 6000 Ada Generation", true),
            ("H200", "NVIDIA H200 NVL", true),
            ("H100 PCIe", "NVIDIA H100 NVL", false),
            ("A100-SXM4-40GB", "NVIDIA A100-SXM4-80GB", false),
            ("NVIDIA H100 80GB HBM3", "H100", true),
            ("NVIDIA GH200 480GB", "GH200", true),
            ("Tesla T4", "T4", true),
            ("A100-SXM4-80GB", "A100-SXM4", true),
            ("NVIDIA H100 PCIe", "H100", false),
        ] {
            assert_eq!(model_matches(&requested(written), device), yes, "{written} on {device}");
            assert_eq!(shortened(&requested(written)), GpuName::parse(written).model, "{written}");
        }
    }
}
