//! What needs attention now, from the documents of members, workers, pools and budgets.

use super::gpu_state::GpuState;
use crate::parts::{attempt_link, job_link, time, worker_link};
use crate::words::{count, usd};
use maud::{Markup, html};
use muster_documents::{ApprovalDoc, BudgetDoc, ClusterDoc, PoolDoc, SloDoc, WorkerDoc, WorkerStateWord};
use std::collections::BTreeMap;

/// The findings: faults, and things that can become one.
#[derive(Default)]
pub struct Findings {
    pub faults: Vec<Markup>,
    pub warnings: Vec<Markup>,
    /// The number of idle GPUs by holder, until all workers are known.
    idle: BTreeMap<String, u64>,
}

impl Findings {
    pub fn of_members(&mut self, cluster: &ClusterDoc) {
        if let Some(missing) = cluster.no_majority() {
            self.faults.push(html! { "The cluster has " (missing.to_string()) "." });
        }
        for member in &cluster.members {
            let faults = [
                (member.role == "unreachable").then_some("it does not answer"),
                member.disk_full.then_some("its disk is full, so it accepts no new jobs"),
                member.store_fault.as_deref(),
                member.fault.as_deref(),
            ];
            let named = |text: &str| html! { "Member " (member.id) " (" (member.address) "): " (text) "." };
            self.faults.extend(faults.into_iter().flatten().map(named));
            self.warnings.extend(member.certificate_ends_soon.then(|| named("its certificate ends soon")));
        }
    }

    pub fn of_workers(&mut self, workers: &[WorkerDoc]) {
        let mut own = Self::default();
        own.of_some_workers(workers);
        self.append(own);
    }

    /// As [`Self::of_workers`], for a part of the workers. [`Self::append`] completes the findings.
    pub fn of_some_workers(&mut self, workers: &[WorkerDoc]) {
        for worker in workers {
            self.of_worker(worker);
            let unused = worker.gpus.iter().filter(|gpu| GpuState::of(worker, gpu) == GpuState::Idle);
            for holder in unused.filter_map(|gpu| gpu.held_by.as_deref()) {
                *self.idle.entry(holder.to_owned()).or_default() += 1;
            }
        }
    }

    /// Adds other findings, with a warning for each holder of their idle GPUs.
    pub fn append(&mut self, other: Self) {
        self.faults.extend(other.faults);
        self.warnings.extend(other.warnings);
        for (holder, gpus) in other.idle {
            self.warnings.push(
                html! { (attempt_link(&holder)) " holds " a href="gpus" { (count(gpus, "idle GPU")) } "." },
            );
        }
    }

    fn of_worker(&mut self, worker: &WorkerDoc) {
        let named = |text: Markup| html! { "Worker " (worker_link(&worker.name)) " " (text) "." };
        if let Some(repair) = &worker.repair {
            let list = if repair.needs_operator() { &mut self.faults } else { &mut self.warnings };
            list.push(named(html! { (repair.text()) }));
        }
        if worker.state == WorkerStateWord::Lost {
            self.faults.push(named(
                html! { "is lost" @if let Some(since) = &worker.lost_since { " since " (time(since)) } },
            ));
            return;
        }
        let faults = [
            worker.ignored_defect().map(|text| html! { (text) }),
            worker.disk_full.then(|| html! { "has a full disk and gets no tasks" }),
            worker.shim_hangs.then(|| html! { "cannot start or stop tasks: its shim does not answer" }),
            worker
                .breaker
                .as_ref()
                .map(|breaker| html! { "gets no tasks after failures: " (breaker.reason) }),
        ];
        self.faults.extend(faults.into_iter().flatten().map(named));
        for (number, gpu) in worker.gpus.iter().enumerate().filter(|(_, gpu)| gpu.health != "healthy") {
            let reason = gpu.reason.as_deref().unwrap_or("its driver does not answer");
            self.faults.push(html! {
                "GPU " (number) " of " (worker_link(&worker.name)) " is out of service: " (reason) "."
            });
        }
        let warnings = [
            worker.notice.as_ref().map(|notice| {
                html! {
                    "has a preemption notice" @if let Some(deadline) = &notice.deadline {
                        " for " (time(deadline))
                    }
                }
            }),
            worker.drain_reason.as_ref().filter(|_| worker.state == WorkerStateWord::Draining).map(
                |reason| {
                    html! {
                        "is draining: " (reason)
                    }
                },
            ),
            worker.certificate_ends_soon.then(|| html! { "has a certificate that ends soon" }),
        ];
        self.warnings.extend(warnings.into_iter().flatten().map(named));
        let hardware = worker.hardware_warnings.iter();
        self.warnings
            .extend(hardware.map(|text| html! { "Worker " (worker_link(&worker.name)) ": " (text) "." }));
    }

    pub fn of_approvals(&mut self, approvals: &[ApprovalDoc]) {
        self.warnings.extend(approvals.iter().map(|approval| html! {
            "Job " (job_link(approval.job, &approval.name)) " waits for the approval of " (approval.task) "."
        }));
    }

    pub fn of_objectives(&mut self, objectives: &[SloDoc]) {
        for slo in objectives.iter().filter(|slo| slo.state == "breached") {
            self.faults.push(html! {
                "The " (slo.scope) " " (slo.name) " misses its "
                a href="queues#service-levels" { "service level" }
                " (" (slo.goal) "): " (slo.detail) "."
            });
        }
    }

    pub fn of_pools(&mut self, pools: &[PoolDoc]) {
        for signal in pools.iter().filter_map(|pool| pool.signal.as_ref()) {
            let named =
                |text: &String| html! { "Pool " a href="queues#pools" { (signal.pool) } ": " (text) "." };
            self.faults.extend(signal.provider_error.as_ref().map(named));
            self.warnings.extend(signal.warnings.iter().map(named));
        }
    }

    pub fn of_budgets(&mut self, budgets: &[BudgetDoc]) {
        for budget in budgets.iter().filter(|budget| budget.spent_usd >= 0.8 * budget.usd) {
            let list = if budget.spent_usd >= budget.usd { &mut self.faults } else { &mut self.warnings };
            list.push(html! {
                a href="cost#budgets" { (budget.scope) } " has spent " (usd(budget.spent_usd))
                    " of its budget of " (usd(budget.usd)) "."
            });
        }
    }

    /// The first `max` findings, faults first.
    pub fn list(&self, max: usize) -> Markup {
        let faults = self.faults.iter().map(|text| ("bad", text));
        let all = faults.chain(self.warnings.iter().map(|text| ("warn", text)));
        let more = (self.faults.len() + self.warnings.len()).saturating_sub(max);
        html! {
            ul.findings {
                @for (class, text) in all.take(max) { li class=(class) { (text) } }
                @if more > 0 { li.calm { "And " (more) " more." } }
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.faults.is_empty() && self.warnings.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::{GpuDoc, GpuSampleDoc};

    #[test]
    fn idle_gpus_of_a_gang_are_counted_across_parts_of_the_workers() {
        let gpu = GpuDoc {
            health: "healthy".to_owned(),
            held_by: Some("1.a#1".to_owned()),
            sample: Some(Box::new(GpuSampleDoc { utilization_permille: Some(0), ..GpuSampleDoc::default() })),
            ..GpuDoc::default()
        };
        let part = [WorkerDoc { state: WorkerStateWord::Ready, gpus: vec![gpu], ..WorkerDoc::default() }];
        let mut of_workers = Findings::default();
        of_workers.of_some_workers(&part);
        of_workers.of_some_workers(&part);
        let mut all = Findings::default();

        all.append(of_workers);

        assert_eq!(all.warnings.len(), 1);
        assert!(all.list(1).into_string().contains("2 idle GPUs"));
    }
}
