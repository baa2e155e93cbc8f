//! Removes what identifies a machine or its users: UUIDs, serial numbers, GUIDs, and the names of hosts, users
//! and programs.

use super::CARDS;
use super::file::{Answer, Entry, MachineFile, PROCESS_LISTS};
use serde_json::Value;
use std::collections::BTreeMap;

/// The only part of a card's product data that is kept. The rest has its serial number.
const SWITCH_MANAGER: &str = "SMDL=SW_MNG";
/// udev can name a card after its GUID or MAC address, as in `ibx525400c0fe123455`.
const MAC_DIGITS: usize = 12;
/// Above the largest process ID of Linux, so that no process of a replay exists on the machine that runs it.
const PID_BASE: u64 = 5_000_000;
/// The directories with an entry for each process.
const PROCESS_DIRS: [&str; 2] = ["proc/", "sys/class/kfd/kfd/proc/"];

/// The part of a file's text that may be published.
pub fn public_part(path: &str, text: &str) -> String {
    let lines = |words: &[&str]| -> String {
        text.split_inclusive('\n').filter(|line| words.iter().any(|word| line.contains(word))).collect()
    };
    match path.rsplit('/').next().unwrap_or_default() {
        "vpd" if text.contains(SWITCH_MANAGER) => SWITCH_MANAGER.to_owned(),
        "vpd" => String::new(),
        "comm" if text.trim_end() == crate::mps::SERVER => text.to_owned(),
        "comm" => "program\n".to_owned(),
        "information" => lines(&["Model:", "Bus Location:", "Device Minor:", "GPU Excluded:"]),
        "devices" => lines(&[" nvidia", " kfd", " drm"]),
        "meminfo" => lines(&["MemTotal:"]),
        // Both can name the user and the host of their build.
        "osrelease" if text.contains("WSL2") => format!("{}-microsoft-standard-WSL2\n", version(text)),
        "version" | "osrelease" => format!("{}\n", version(text)),
        _ => text.to_owned(),
    }
}

/// The first number with a dot in a text, such as `570.86.15`. Empty if there is none.
pub fn version(text: &str) -> &str {
    let numbers = text.split(|c: char| !c.is_ascii_digit() && c != '.');
    numbers.map(|number| number.trim_matches('.')).find(|number| number.contains('.')).unwrap_or_default()
}

/// Numbers identifiers in the order of their appearance, so that a pseudonym says nothing about its original.
#[derive(Default)]
struct Pseudonyms(BTreeMap<String, usize>);

impl Pseudonyms {
    fn number(&mut self, original: &str) -> usize {
        let next = self.0.len() + 1;
        *self.0.entry(original.to_owned()).or_insert(next)
    }
}

/// Replaces all identifiers. Equal ones stay equal, and zeros stay zeros. Those of GPUs depend on `salt`, and
/// nothing depends on the originals, so a second run with the same salt changes nothing.
pub fn rename(file: &mut MachineFile, salt: &str) {
    let hash = blake3::hash(salt.as_bytes()).to_hex();
    rename_in_answers(&mut file.nvml, &hash[..8]);
    rename_amd_gpus(&mut file.files, u64::from_str_radix(&hash[..8], 16).unwrap_or(0) << 32);
    rename_cards(&mut file.files);
    rename_processes(file);
}

fn rename_processes(file: &mut MachineFile) {
    let place = |path: &str| {
        PROCESS_DIRS.into_iter().find_map(|dir| {
            let (pid, below) = path.strip_prefix(dir)?.split_once('/')?;
            Some((dir, pid.parse::<u64>().ok()?, below.to_owned()))
        })
    };
    let mut pids = file.pids();
    pids.extend(file.files.keys().filter_map(|path| Some(place(path)?.1)));
    let new: BTreeMap<u64, u64> = pids.into_iter().zip(PID_BASE..).collect();
    for (_, answer) in file.nvml.iter_mut().filter(|(question, _)| question.contains(PROCESS_LISTS)) {
        let Answer::Values(rows) = answer else { continue };
        for pid in rows.iter_mut().filter_map(|row| row.get_mut(0)) {
            *pid = Value::from(pid.as_u64().and_then(|old| new.get(&old)).copied().unwrap_or(PID_BASE));
        }
    }
    rename_files(&mut file.files, |path| {
        place(path).map(|(dir, pid, below)| format!("{dir}{}/{below}", new[&pid]))
    });
}

/// Moves each file for which `renamed` returns a path.
fn rename_files(files: &mut BTreeMap<String, Entry>, mut renamed: impl FnMut(&str) -> Option<String>) {
    let all = std::mem::take(files).into_iter();
    *files = all.map(|(path, entry)| (renamed(&path).unwrap_or(path), entry)).collect();
}

fn rename_in_answers(answers: &mut BTreeMap<String, Answer>, salt: &str) {
    let mut gpus = Pseudonyms::default();
    let mut clusters = Pseudonyms::default();
    for (question, answer) in answers {
        let Answer::Values(values) = answer else { continue };
        let Some(Value::String(text)) = values.first_mut() else { continue };
        if question.starts_with("nvmlDeviceGetUUID(") {
            let kind = if text.starts_with("MIG-") { "MIG" } else { "GPU" };
            // Views that shorten a UUID show its start.
            let number = gpus.number(text);
            *text = format!("{kind}-{}{number:04x}-{}-4000-8000-{number:012x}", &salt[..4], &salt[4..]);
        } else if question.starts_with("nvmlDeviceGetGpuFabricInfo") && text.contains(|c: char| c != '0') {
            *text = format!("{:032x}", clusters.number(text));
        }
    }
}

/// The serial number of an AMD GPU is its `unique_id`, and the ID of an XGMI group is derived from one.
fn rename_amd_gpus(files: &mut BTreeMap<String, Entry>, salt: u64) {
    let mut gpus = Pseudonyms::default();
    let mut hives = Pseudonyms::default();
    for (_, entry) in files.iter_mut().filter(|(path, _)| path.ends_with("/properties")) {
        let Entry::Text(text) = entry else { continue };
        let line = |line: &str| match line.trim_end().split_once(' ') {
            Some(("unique_id", id)) if id != "0" => format!("unique_id {}\n", salt + gpus.number(id) as u64),
            Some(("hive_id", id)) if id != "0" => format!("hive_id {}\n", hives.number(id)),
            _ => line.to_owned(),
        };
        *text = text.split_inclusive('\n').map(line).collect();
    }
}

fn rename_cards(files: &mut BTreeMap<String, Entry>) {
    let mut cards = Pseudonyms::default();
    rename_files(files, |path| {
        let rest = path.strip_prefix(CARDS)?.strip_prefix('/')?;
        let (card, below) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let id = card.split(|c: char| !c.is_ascii_hexdigit()).find(|digits| digits.len() >= MAC_DIGITS)?;
        Some(format!("{CARDS}/{}{below}", card.replace(id, &format!("{:016x}", cards.number(card)))))
    });
}
