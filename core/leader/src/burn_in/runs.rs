//! What one run of a tool says about the hardware. Only a known sign is a defect: a tool also ends with an
//! error if it is too old, lacks a right or dislikes a setting, and a replacement of the machine would too.

use super::diagnosis::{self, Mark};

/// The exit code after the time limit.
const TIMED_OUT: &str = "124";
/// The mark of `tools.sh` between a run of NCCL that hung, and its repetition.
const WITHOUT_P2P: &str = "## again without P2P";
/// Exit codes of `dcgmi`: the GPU must be drained, needs a reset, or is lost.
const DCGM_DEFECTS: [&str; 3] = ["205", "237", "238"];
/// Errors of CUDA that are defects, even before the first collective.
const CUDA_DEFECTS: [&str; 4] = ["uncorrectable", "gpu is lost", "requires reset", "hardware stack error"];
/// Errors of CUDA and NCCL that are none, even during a collective.
const CUDA_SETUP: [&str; 7] = [
    "out of memory",
    "no kernel image",
    "named symbol not found",
    "invalid device function",
    "unsupported toolchain",
    "unhandled system error",
    "invalid usage",
];
/// What perftest prints if a port is down, or packets do not arrive.
const LINK_DEFECTS: [&str; 3] = ["completion with error", "failed to complete run_iter", " state is "];

/// One run of a tool.
#[derive(Debug, Clone, Copy)]
pub(super) struct Run<'a> {
    pub output: &'a str,
    pub code: &'a str,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Finding {
    /// The unit and the thousandths of the average bandwidth.
    Bandwidth(&'static str, u64),
    /// No error, and no value to compare.
    Clean,
    Defect(String),
    /// The tool could not test, with its message.
    Refusal(String),
}

impl Run<'_> {
    pub fn of_dcgm(self) -> Finding {
        let tests = diagnosis::tests(self.output);
        if let Some(test) = tests.iter().find(|test| test.shows_defect()) {
            Finding::Defect(test.text())
        } else if self.code == TIMED_OUT {
            Finding::Defect("timed out".to_owned())
        } else if let Some(test) = tests.iter().find(|test| test.mark >= Mark::Warn) {
            Finding::Refusal(test.text())
        } else if DCGM_DEFECTS.contains(&self.code) {
            Finding::Defect(self.message())
        } else if self.code != "0" || tests.is_empty() {
            Finding::Refusal(self.message())
        } else {
            Finding::Clean
        }
    }

    /// `is_single`: it ran on one GPU.
    pub fn of_nccl(self, is_single: bool) -> Finding {
        let Some((hung, again)) = self.output.split_once(WITHOUT_P2P) else {
            return self.of_collective(is_single);
        };
        // The hang alone proves nothing, but what the tool has printed before it still counts.
        let before = Run { output: hung, code: TIMED_OUT };
        if before.says(&CUDA_DEFECTS) {
            return Finding::Defect(before.message());
        }
        if let Some(wrong) = before.wrong_values() {
            return wrong;
        }
        let repetition = Run { output: again, code: self.code };
        match repetition.of_collective(is_single) {
            Finding::Bandwidth(..) | Finding::Clean => Finding::Refusal(
                "it hangs, but passes with NCCL_P2P_DISABLE=1; hint: turn off PCIe ACS and the IOMMU, which \
                 can block transfers between GPUs"
                    .to_owned(),
            ),
            Finding::Refusal(why) => {
                Finding::Refusal(format!("it hangs, and cannot test with NCCL_P2P_DISABLE=1: {why}"))
            }
            defect @ Finding::Defect(_) => defect,
        }
    }

    fn wrong_values(self) -> Option<Finding> {
        let is_wrong = |line: &&str| line.starts_with("# Out of bounds values") && line.contains("FAILED");
        self.output.lines().find(is_wrong).map(|line| Finding::Defect(line[2..].to_owned()))
    }

    fn of_collective(self, is_single: bool) -> Finding {
        // The head of the table follows the setup of all ranks.
        let has_begun = self.says(&["out-of-place"]);
        let has_broken = has_begun && self.says(&["test cuda failure", "test nccl failure"]);
        let average = self
            .output
            .rsplit_once("# Avg bus bandwidth")
            .and_then(|(_, rest)| thousandths(rest.split_once(':')?.1.split_whitespace().next()?));
        if let Some(wrong) = self.wrong_values() {
            return wrong;
        }
        match (self.code, average) {
            (TIMED_OUT, _) => Finding::Defect("timed out".to_owned()),
            ("0", Some(0)) if self.says(&["reducing maxbytes"]) => {
                Finding::Refusal("a GPU has too little memory for the test".to_owned())
            }
            // The bus bandwidth has the factor 2 (n - 1) / n. The run has still checked its results.
            ("0", Some(_)) if is_single => Finding::Clean,
            ("0", Some(value)) => bandwidth("GB/s", value),
            _ if self.says(&CUDA_DEFECTS) || (has_broken && !self.says(&CUDA_SETUP)) => {
                Finding::Defect(self.message())
            }
            _ => Finding::Refusal(self.message()),
        }
    }

    pub fn of_perftest(self) -> Finding {
        // Warnings about the frequency of the CPU can precede the row.
        let row = |line: &str| {
            line.split_whitespace().map(thousandths).collect::<Option<Vec<_>>>()?.get(3).copied()
        };
        let average = self.output.split_once("BW average").and_then(|(_, it)| it.lines().rev().find_map(row));
        // Its default unit is MiB/s, which older versions call MB/sec.
        let bits: u64 = if self.says(&["average[m"]) { 8 << 20 } else { 1_000_000_000 };
        match (self.code, average) {
            ("0", Some(value)) => bandwidth("Gb/s", value.saturating_mul(bits) / 1_000_000_000),
            // Only the client has to print the result.
            ("0", None) if self.says(&["waiting for client"]) => Finding::Clean,
            _ if self.says(&LINK_DEFECTS) => Finding::Defect(self.message()),
            (TIMED_OUT, _) if self.says(&["remote address"]) => Finding::Defect("timed out".to_owned()),
            (TIMED_OUT, _) => Finding::Refusal("it got no TCP connection to its partner".to_owned()),
            _ => Finding::Refusal(self.message()),
        }
    }

    /// Whether the output has one of these parts, which are in lower case.
    pub fn says(self, parts: &[&str]) -> bool {
        let lower = self.output.to_lowercase();
        parts.iter().any(|part| lower.contains(part))
    }

    /// The exit code, and the lines that explain it.
    fn message(self) -> String {
        let is_text = |line: &&str| line.contains(char::is_alphabetic) && !line.starts_with(['#', '|', '*']);
        let lines: Vec<&str> = self.output.lines().map(str::trim).filter(is_text).collect();
        // nccl-tests prints the callers after the error.
        let error = lines.iter().find(|it| it.contains("CUDA failure") || it.contains("NCCL failure"));
        let last = || lines[lines.len().saturating_sub(3)..].join("; ");
        match self.code {
            "0" => "the output has no result".to_owned(),
            code => format!("exit code {code}: {}", error.map_or_else(last, |line| (*line).to_owned())),
        }
    }
}

fn bandwidth(unit: &'static str, value: u64) -> Finding {
    if value == 0 {
        Finding::Defect("the bandwidth is 0".to_owned())
    } else {
        Finding::Bandwidth(unit, value)
    }
}

fn thousandths(word: &str) -> Option<u64> {
    let value = word.parse::<f64>().ok().filter(|it| (0.0..1e9).contains(it))?;
    Some((value * 1_000.0).round() as u64)
}
