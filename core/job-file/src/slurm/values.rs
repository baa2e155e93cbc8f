//! Notations of values in `#SBATCH` lines: times, sizes, numbers of nodes, GPUs, lists of hosts and signals.

use std::collections::BTreeMap;

use crate::error::{SpecCode, SpecError};
use crate::fields::array;
use crate::fields::array_file::ArrayFile;
use crate::fields::policy::signal_number;
use muster_model::jobs::gang::RANKS_MAX;
use muster_model::values::duration::Millis;
use muster_model::values::name::{NAME_MAX, is_name};

/// Maximum number of hosts in a list.
const HOSTS_MAX: usize = 100;
/// Maximum length of the text around a range, which is copied for each of its numbers.
const AROUND_RANGE_MAX: usize = 1_024;

/// An error in a `#SBATCH` line.
pub(crate) fn fault(message: impl Into<String>) -> SpecError {
    SpecError::new(SpecCode::InvalidDirective, message)
}

/// A whole number from 1.
pub(crate) fn count(text: &str) -> Result<u32, SpecError> {
    let count = text.parse::<u32>().ok().filter(|count| *count > 0);
    count.ok_or_else(|| {
        fault(format!("invalid number \"{text}\"")).hint("write a whole number from 1, as in 4")
    })
}

/// A time limit: `minutes`, `minutes:seconds`, `hours:minutes:seconds` or `days-hours[:minutes[:seconds]]`.
/// `None` for 0 and for `UNLIMITED`, which mean no limit.
pub(crate) fn time(text: &str) -> Result<Option<Millis>, SpecError> {
    let refused = || {
        let error = fault(format!("invalid Slurm time \"{text}\""));
        error.hint("write minutes, hours:minutes:seconds or days-hours, as in 90, 1:30:00 or 2-12")
    };
    if ["UNLIMITED", "INFINITE", "-1"].iter().any(|none| none.eq_ignore_ascii_case(text)) {
        return Ok(None);
    }
    let (days, rest) = text.split_once('-').map_or((None, text), |(days, rest)| (Some(days), rest));
    let number = |text: &str| text.parse::<u64>().ok().filter(|n| *n < 10_000_000).ok_or_else(refused);
    let parts: Vec<u64> = rest.split(':').map(number).collect::<Result<_, _>>()?;
    let (hours, minutes, seconds) = match (days.is_some(), parts.as_slice()) {
        (false, [m]) => (0, *m, 0),
        (false, [m, s]) => (0, *m, *s),
        (true, [h]) => (*h, 0, 0),
        (true, [h, m]) => (*h, *m, 0),
        (_, [h, m, s]) => (*h, *m, *s),
        _ => return Err(refused()),
    };
    let days = days.map_or(Ok(0), number)?;
    let seconds = ((days * 24 + hours) * 60 + minutes) * 60 + seconds;
    let time = Millis::parse(&format!("{seconds}s")).map_err(|error| fault(error.to_string()))?;
    Ok(Some(time).filter(|time| time.get() > 0))
}

/// A size in bytes: a number of MiB, or with K, M, G or T (powers of 1024).
pub(crate) fn size(text: &str) -> Result<u64, SpecError> {
    let refused = || {
        let error = fault(format!("invalid Slurm size \"{text}\""));
        error.hint("write a whole number of MiB, or one with K, M, G or T, as in 8G")
    };
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let scale = match unit.to_ascii_uppercase().as_str() {
        "K" | "KB" | "KIB" => 1 << 10,
        "" | "M" | "MB" | "MIB" => 1 << 20,
        "G" | "GB" | "GIB" => 1 << 30,
        "T" | "TB" | "TIB" => 1 << 40,
        _ => return Err(refused()),
    };
    number.parse::<u64>().ok().and_then(|number| number.checked_mul(scale)).ok_or_else(refused)
}

/// Minimum and maximum number of nodes: `4`, `2-4`, or a list such as `1,4,8` or `1-15:4`, of which the
/// smallest number is used. `k` and `m` multiply by 1024 and 1024².
pub(crate) fn nodes(text: &str) -> Result<(u32, u32), SpecError> {
    let refused = || {
        let error = fault(format!("invalid number of nodes \"{text}\""));
        error.hint("write a number or a range, as in 2 or 2-4")
    };
    let number = |text: &str| {
        let (number, scale) = match text.strip_suffix(['k', 'K']) {
            Some(number) => (number, 1 << 10),
            None => text.strip_suffix(['m', 'M']).map_or((text, 1), |number| (number, 1 << 20)),
        };
        let number = number.parse::<u32>().ok().and_then(|number| number.checked_mul(scale));
        number.filter(|number| *number > 0).ok_or_else(refused)
    };
    let part = |part: &str| {
        let (range, step) = part.split_once(':').map_or((part, None), |(range, step)| (range, Some(step)));
        step.map_or(Ok(1), number)?;
        let (min, max) = range.split_once('-').unwrap_or((range, range));
        let (min, max) = (number(min)?, number(max)?);
        if min > max {
            return Err(refused());
        }
        Ok((min, if step.is_some() { min } else { max }))
    };
    let parts: Vec<(u32, u32)> = text.split(',').map(part).collect::<Result<_, _>>()?;
    let (min, max) = match parts.as_slice() {
        [one] => *one,
        several => several.iter().map(|(min, _)| (*min, *min)).min().ok_or_else(refused)?,
    };
    if max > RANKS_MAX {
        return Err(fault(format!("{max} nodes: a task has at most {RANKS_MAX} workers")));
    }
    Ok((min, max))
}

/// A number of GPUs, and their model if it is requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Gpus {
    pub model: Option<String>,
    pub count: u32,
}

impl Gpus {
    /// The same GPUs in another number.
    pub fn times(&self, count: u32) -> Self {
        Self { model: self.model.clone(), count }
    }
}

/// GPUs: `2`, `a100:2`, `a100`, or an empty text for one.
pub(crate) fn gpus(text: &str) -> Result<Gpus, SpecError> {
    if text.contains(',') {
        let error = fault(format!("\"{text}\" requests several models of GPUs"));
        return Err(error.hint("request one model, as in a100:2, or a number without a model"));
    }
    let (model, count) = match text.rsplit_once(':') {
        Some((model, count)) => (Some(model), count),
        None if text.is_empty() => (None, "1"),
        None if text.chars().all(|c| c.is_ascii_digit()) => (None, text),
        None => (Some(text), "1"),
    };
    let count = count.parse().ok().filter(|_| model.is_none_or(|model| !model.is_empty()));
    let count =
        count.ok_or_else(|| fault(format!("invalid GPU request \"{text}\"")).hint("write 2 or a100:2"))?;
    Ok(Gpus { model: model.map(own_name), count })
}

/// The name of a model in Muster. Slurm's `a100_3g.20gb` is a MIG instance.
fn own_name(model: &str) -> String {
    let is_profile = |name: &str| {
        let memory = name.strip_suffix("gb").and_then(|name| name.split_once("g."));
        memory.is_some_and(|(slices, size)| slices.parse::<u8>().is_ok() && size.parse::<u16>().is_ok())
    };
    match model.rsplit_once('_') {
        Some((model, profile)) if is_profile(profile) => format!("{model}/{profile}"),
        _ => model.to_owned(),
    }
}

/// The GPUs in a list of generic resources, such as `gpu:a100:2,lscratch:100`, and the other resources.
pub(crate) fn gres(text: &str) -> Result<(Option<Gpus>, Vec<String>), SpecError> {
    let (mut found, mut others) = (Vec::new(), Vec::new());
    for part in text.split(',').filter(|part| !part.is_empty() && !part.eq_ignore_ascii_case("none")) {
        match part.split_once(':').unwrap_or((part, "")) {
            ("gpu", gpus) => found.push(gpus),
            ("shard" | "mps", _) => {
                let error = fault(format!("Muster does not know the parts of GPUs in \"{part}\""));
                return Err(
                    error.hint("write gpu:1 for a whole GPU, or use a job file with `gpus: {fraction: 0.5}`")
                );
            }
            _ => others.push(part.to_owned()),
        }
    }
    let found = if found.is_empty() { None } else { Some(gpus(&found.join(","))?) };
    Ok((found, others))
}

/// The names in a list such as `node[01-03,7],gpu-1`.
pub(crate) fn hosts(text: &str) -> Result<Vec<String>, SpecError> {
    hosts_up_to(text, HOSTS_MAX)
}

/// The same for a list of at most `max` names.
pub(crate) fn hosts_up_to(text: &str, max: usize) -> Result<Vec<String>, SpecError> {
    let refused = || {
        let error = fault(format!("invalid list of hosts \"{text}\""));
        error.hint("write names with commas or ranges, as in node[01-04],gpu-1")
    };
    let names = expanded(text, max).ok_or_else(refused)?;
    // The names become text in an expression.
    if names.is_empty() || !names.iter().all(|name| is_name(name)) {
        return Err(refused());
    }
    if names.len() > max {
        let error = fault(format!("the list has more than {max} hosts"));
        return Err(error.hint("write `#MUSTER --constraint` with a label that these workers have"));
    }
    Ok(names)
}

/// The unchecked names of a list, but at most `max` + 1. `None` if a range is invalid.
pub(crate) fn expanded(text: &str, max: usize) -> Option<Vec<String>> {
    let mut depth = 0_u32;
    let parts = text.split(|c: char| {
        match c {
            '[' => depth += 1,
            ']' => depth = depth.saturating_sub(1),
            _ => {}
        }
        c == ',' && depth == 0
    });
    let mut names = Vec::new();
    // A name with several pairs of brackets comes back for each of them.
    let mut parts: Vec<String> = parts.map(str::to_owned).collect();
    parts.reverse();
    while let Some(part) = parts.pop().filter(|_| names.len() <= max) {
        let Some((before, rest)) = part.split_once('[') else {
            names.push(part);
            continue;
        };
        let (ranges, after) = rest.split_once(']')?;
        if after.matches('[').count() > 4 || before.len() + after.len() > AROUND_RANGE_MAX {
            return None;
        }
        let mut found = Vec::new();
        for range in ranges.split(',') {
            if found.len() > max {
                break;
            }
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let number = |text: &str| text.parse::<u32>().ok();
            let (from, to) = (number(first)?, number(last)?);
            if from > to || first.len() > NAME_MAX {
                return None;
            }
            // The first number has the zeros of all.
            let width = first.len();
            for number in (from..=to).take(max + 1) {
                found.push(format!("{before}{number:0width$}{after}"));
            }
        }
        parts.extend(found.into_iter().rev());
    }
    Some(names)
}

/// The indices of an array, also in brackets, as in `[0-18]%5`.
pub(crate) fn indices(text: &str) -> Result<String, SpecError> {
    let plain = match text.strip_prefix('[') {
        Some(rest) => rest.replacen(']', "", 1),
        None => text.to_owned(),
    };
    let checked = |text: String| match array::resolve(&ArrayFile::Range(text.clone()), &BTreeMap::new(), "") {
        Ok(_) => Ok(text),
        Err(error) => Err(SpecError { field: None, ..error }),
    };
    checked(plain.clone()).or_else(|error| merged(&plain).and_then(|text| checked(text).ok()).ok_or(error))
}

/// Ranges without steps that may overlap, as in `1-3,2`, with each index once.
fn merged(text: &str) -> Option<String> {
    let (list, limit) = text.split_at(text.find('%').unwrap_or(text.len()));
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some((first.parse::<u32>().ok()?, last.parse::<u32>().ok()?)).filter(|(first, last)| first <= last)
    };
    let mut ranges: Vec<(u32, u32)> = list.split(',').map(range).collect::<Option<_>>()?;
    ranges.sort_unstable();
    ranges.dedup_by(|next, kept| {
        let overlaps = next.0 <= kept.1;
        if overlaps {
            kept.1 = kept.1.max(next.1);
        }
        overlaps
    });
    let ranges: Vec<String> = ranges.iter().map(|(first, last)| format!("{first}-{last}")).collect();
    Some(ranges.join(",") + limit)
}

/// A signal, how many seconds before the end it is sent, and whether the script gets it: `[B:]USR1[@90]`.
pub(crate) fn signal(text: &str) -> Result<(i32, u32, bool), SpecError> {
    let refused =
        || fault(format!("invalid signal \"{text}\"")).hint("write a signal and seconds, as in USR1@90");
    let (flags, plain) = text.rsplit_once(':').unwrap_or(("", text));
    let (name, seconds) = plain.split_once('@').unwrap_or((plain, "60"));
    let seconds = seconds.parse::<u16>().map_err(|_| refused())?;
    let number = signal_number(name).ok_or_else(refused)?;
    Ok((number, seconds.into(), flags.contains(['B', 'b'])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sbatch_times_are_read() {
        for (text, seconds) in [
            ("30", Some(1_800)),
            ("30:10", Some(1_810)),
            ("1:30:00", Some(5_400)),
            ("2-12", Some(216_000)),
            ("1-0:30", Some(88_200)),
            ("1-1:1:1", Some(90_061)),
            ("0", None),
            ("0:00", None),
            ("UNLIMITED", None),
            ("infinite", None),
            ("-1", None),
        ] {
            assert_eq!(time(text), Ok(seconds.map(|seconds| Millis(seconds * 1_000))), "{text}");
        }
        for text in ["soon", "", "1:2:3:4", "1-", "1-2:3:4:5", "-5", "9999999-0", "1.5"] {
            assert!(time(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sbatch_sizes_are_read() {
        for (text, bytes) in [
            ("4000", 4_000 << 20),
            ("512k", 512 << 10),
            ("8G", 8 << 30),
            ("8GB", 8 << 30),
            ("16GiB", 16 << 30),
            ("1T", 1 << 40),
            ("0", 0),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for text in ["", "G", "1.5G", "8X", "-1", "99999999999T"] {
            assert!(size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sbatch_numbers_of_nodes_are_read() {
        for (text, range) in [
            ("1", (1, 1)),
            ("1-1", (1, 1)),
            ("2-4", (2, 4)),
            ("1k", (1_024, 1_024)),
            ("4,2,8", (2, 2)),
            ("3-15:4", (3, 3)),
        ] {
            assert_eq!(nodes(text), Ok(range), "{text}");
        }
        for text in ["", "0", "4-2", "2-", "two", "5k", "1m", "9999999m", "1-15:0"] {
            assert!(nodes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sbatch_gpus_are_read() {
        let of = |model: Option<&str>, count| Gpus { model: model.map(str::to_owned), count };
        for (text, expected) in [
            ("2", of(None, 2)),
            ("a100:2", of(Some("a100"), 2)),
            ("h100", of(Some("h100"), 1)),
            ("a100_3g.20gb:2", of(Some("a100/3g.20gb"), 2)),
            ("rtx_3090:1", of(Some("rtx_3090"), 1)),
            ("", of(None, 1)),
        ] {
            assert_eq!(gpus(text), Ok(expected), "{text}");
        }
        for (text, gpus, others) in [
            ("gpu", Some(of(None, 1)), ""),
            ("gpu:1,lscratch:100", Some(of(None, 1)), "lscratch:100"),
            ("nvme:1,gpu:a100:4", Some(of(Some("a100"), 4)), "nvme:1"),
            ("gpu:0", Some(of(None, 0)), ""),
            ("NONE", None, ""),
        ] {
            let others: Vec<String> = others.split_terminator(',').map(str::to_owned).collect();
            assert_eq!(gres(text), Ok((gpus, others)), "{text}");
        }
        for text in ["gpu:two:x", "gpu::2", "gpu:a100:1,gpu:v100:1", "shard:2"] {
            assert!(gres(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sbatch_hosts_are_read() {
        for (text, names) in [
            ("gpu-1", vec!["gpu-1"]),
            ("a,b", vec!["a", "b"]),
            ("a[1-2]-b[1-2],c", vec!["a1-b1", "a1-b2", "a2-b1", "a2-b2", "c"]),
            ("node[08-10,2].hpc,x", vec!["node08.hpc", "node09.hpc", "node10.hpc", "node2.hpc", "x"]),
        ] {
            assert_eq!(hosts(text), Ok(names.into_iter().map(str::to_owned).collect()), "{text}");
        }
        for text in [
            "",
            "a,",
            "n[1-",
            "n[a]",
            "n[2-1]",
            "./hosts",
            "a'b",
            "n[1-20][1-20]",
            "n[0-100]",
            "n[0-4000000000]",
        ] {
            assert!(hosts(text).is_err(), "{text}");
        }
        // A number with more digits than a format can have.
        assert!(hosts(&format!("n[{}]", "0".repeat(70_000))).is_err());
    }

    #[test]
    fn sbatch_indices_and_signals_are_read() {
        for (text, plain) in
            [("0-15:4", "0-15:4"), ("[0-18]%5", "0-18%5"), ("[1,3-4%2]", "1,3-4%2"), ("7", "7")]
        {
            assert_eq!(indices(text).as_deref(), Ok(plain), "{text}");
        }
        assert_eq!(indices("1-3,2,3-5%2").as_deref(), Ok("1-5%2"));
        assert!(indices("[5-1]").is_err() && indices("x").is_err());
        for (text, expected) in [
            ("USR1", (10, 60, false)),
            ("B:USR1@90", (10, 90, true)),
            ("R:10@0", (10, 0, false)),
            ("SIGTERM@5", (15, 5, false)),
        ] {
            assert_eq!(signal(text), Ok(expected), "{text}");
        }
        assert!(signal("USR1@soon").is_err() && signal("").is_err());
    }
}
