//! Collects the result of a task from the runs between the marks of `tools.sh`. Out of scope: what a run
//! means (`runs`).

use super::diagnosis::{self, Mark};
use super::runs::{Finding, Run};
use muster_model::sort::Order;
use muster_model::values::name::is_name;
use muster_model::workers::burn_in::Readings;
use muster_model::workers::network::{PortSample, for_gangs};
use std::collections::BTreeSet;

/// The part of a test that looks at the ports.
pub(super) const PORTS: &str = "active ports";
/// The beginning of the reading that counts them. The operator's choice of ports follows, so that a count
/// is compared only with those of the same ports. Passes up to 0.3.0 counted other ports, as [`PORTS`].
pub(super) const PORT_COUNT: &str = "gang ports";
/// The part for a diagnosis that has skipped nothing. Each of its tests is a part too, as `dcgmi pcie`.
pub(super) const DCGM: &str = "dcgmi";
pub(super) const NCCL: &str = "all_reduce_perf";
/// The port of a machine without cards in sysfs, which `ib_write_bw` chooses.
const DEFAULT_PORT: &str = "default";
/// Maximum number of ports and of runs of one rank.
const RUNS_MAX: usize = 64;
/// Maximum number of characters of a tool's message. The longest refusals of DCGM have about 300.
const MESSAGE_MAX: usize = 400;

/// The result of one task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    pub readings: Readings,
    /// The ports for `ib_write_bw`.
    pub ports: Vec<String>,
    /// What was tested: the names of tools, and the ports.
    pub parts: BTreeSet<String>,
    /// The number of GPUs under test.
    pub gpus: usize,
    /// Whether a test with load has passed on all of them.
    pub has_tested_gpus: bool,
    /// The tests that `dcgmi diag` has skipped on a GPU.
    pub skipped: Vec<String>,
    /// Whether the worker has `ib_write_bw`.
    pub has_link_tool: bool,
    pub failure: Option<String>,
    /// Why a tool could not test.
    pub refusal: Option<String>,
    /// Why the task has no result. That is no fault of the hardware, and voids the result of a partner.
    pub gap: Option<String>,
}

impl Outcome {
    /// Adds the output of a rank. `task` is its ID for users.
    pub fn read(&mut self, output: &str, task: &str) {
        if !output.lines().any(|line| line == "## done") {
            self.gap = Some(format!("its task did not finish; see `muster show {task}`"));
            return;
        }
        let marked = |mark: &str| output.lines().find_map(|line| line.strip_prefix(mark)).map(str::trim);
        self.gpus = marked("## gpus").and_then(|count| count.parse().ok()).unwrap_or(0);
        self.has_link_tool = marked("## ports").is_some();
        self.ports.extend(marked("## ports").filter(|it| *it == DEFAULT_PORT).map(str::to_owned));
        for run in output.split("## run ").skip(1).take(RUNS_MAX) {
            if let Some((name, rest)) = run.split_once('\n')
                && let Some((output, end)) = rest.rsplit_once("## exit ")
            {
                self.add_run(
                    &plain(name),
                    Run { output, code: end.lines().next().unwrap_or_default() },
                    task,
                );
            }
        }
    }

    /// Adds the ports of the worker. A task knows neither which ones serve gangs, nor which the machine had.
    pub fn add_ports(&mut self, known: &[PortSample]) {
        for port in known {
            self.parts.insert(PORTS.to_owned());
            let is_missed =
                port.has_failed || port.state.is_none() || (!port.named_by.is_empty() && !port.is_active());
            if let Some(warning) = port.warning.as_ref().filter(|_| is_missed) {
                let text = plain(&format!("port {} {warning}", port.name));
                // A port that was never seen active may be a mistake in the setting.
                let said = if port.has_failed { &mut self.failure } else { &mut self.refusal };
                said.get_or_insert(text);
            }
        }
        if !self.has_link_tool {
            return;
        }
        let active = for_gangs(known).filter(|it| it.is_active() && it.name.split(':').all(is_name));
        let mut names: Vec<String> = active.take(RUNS_MAX).map(|it| it.name.clone()).collect();
        // Partners pair their ports by position. Equal servers number their cards differently, but in the
        // same order, in which `mlx5_4` precedes `mlx5_10`.
        names.order_by_key(String::len);
        let choice = known.first().map_or("", |port| port.named_by.as_str());
        if known.iter().all(|port| port.state.is_some()) {
            self.readings.insert(plain(&format!("{PORT_COUNT} {choice}")), 1_000 * names.len() as u64);
        }
        self.parts.insert(PORTS.to_owned());
        // The EFA of AWS has no link layer. It lacks the reliable connections that `ib_write_bw` opens.
        let is_efa = |port: &&PortSample| port.link_layer.as_deref() == Some("Unknown");
        names.retain(|name| known.iter().filter(is_efa).all(|port| port.name != *name));
        if !known.is_empty() {
            self.ports = names;
        }
    }

    fn add_run(&mut self, name: &str, run: Run<'_>, task: &str) {
        let (tool, argument) = name.split_once(' ').unwrap_or((name, ""));
        let finding = match tool {
            DCGM => run.of_dcgm(),
            NCCL => run.of_nccl(self.gpus == 1),
            // The machine has no network for RDMA.
            _ if argument.is_empty() && run.says(&["no ib devices found", "did not detect devices"]) => {
                return;
            }
            _ => run.of_perftest(),
        };
        let about = |what: &str| format!("{name}: {} (`muster logs {task}`)", plain(what));
        match &finding {
            Finding::Refusal(why) => {
                self.refusal.get_or_insert_with(|| about(why));
                return;
            }
            Finding::Defect(why) => {
                self.failure.get_or_insert_with(|| about(why));
            }
            Finding::Bandwidth(unit, value) => {
                let known = self.readings.entry(format!("{name} {unit}")).or_insert(*value);
                *known = (*value).min(*known);
            }
            Finding::Clean => {}
        }
        if tool == DCGM {
            self.add_diagnosis(run.output);
        } else {
            self.has_tested_gpus |= tool == NCCL;
            self.parts.insert(tool.to_owned());
        }
    }

    fn add_diagnosis(&mut self, output: &str) {
        for test in diagnosis::tests(output).into_iter().take(RUNS_MAX) {
            if test.mark == Mark::Skip {
                self.skipped.push(plain(test.name));
            } else {
                self.has_tested_gpus |= test.has_load();
                self.parts.insert(plain(&format!("{DCGM} {}", test.name)));
            }
        }
        if self.skipped.is_empty() {
            self.parts.insert(DCGM.to_owned());
        }
    }
}

fn plain(text: &str) -> String {
    text.trim().chars().take(MESSAGE_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}
