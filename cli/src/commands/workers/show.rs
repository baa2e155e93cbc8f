//! `muster worker show ID`: one worker with its devices and leases.

use super::{list, unstored};
use crate::commands::cluster::status::heard;
use muster_client::Client;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::devices::{Devices, ranges};
use muster_client::output::screen::Screen;
use muster_client::output::table::Table;
use muster_client::output::{OutputArgs, time, zone};
use muster_documents::certificate;
use muster_documents::faults::end_pause;
use muster_documents::{GpuDoc, WorkerDoc};
use muster_proto::api::GetRequest;
use std::fmt::Write;

/// Shows one worker: its resources, its GPUs and its tasks.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster worker show w1")]
pub struct Args {
    /// Name or number of the worker.
    #[arg(value_name = "ID")]
    id: String,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The worker does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let mut client = Client::new(global)?;
        let (json, worker) = client
            .document::<WorkerDoc>(async |api| api.get_worker(GetRequest { id: self.id.clone() }).await)
            .await?;
        self.output.show(&json, || text(&worker))?;
        Ok(DONE)
    }
}

fn text(worker: &WorkerDoc) -> String {
    let screen = Screen::stdout();
    let mut out =
        format!("worker {} `{}` {}", worker.id, worker.name, screen.state(&list::shown_state(worker)));
    if let Some(reason) = &worker.drain_reason {
        let _ = write!(out, ": {reason}");
    }
    if let Some(deadline) = &worker.drain_deadline {
        let _ = write!(out, "\ndeadline of the drain {}", zone::stamp(deadline));
    }
    if let Some(since) = &worker.lost_since {
        let _ = write!(out, "\nlost since {}", zone::stamp(since));
    }
    if let Some(since) = worker.off_since.as_ref().filter(|_| worker.repair.is_none()) {
        let _ = write!(out, "\noff since {}; it returns when it is started again", zone::stamp(since));
    }
    if let Some(at) = &worker.last_heartbeat {
        let _ = write!(out, "\nlast heartbeat {}", heard(at, time::now_ms()));
    }
    if let Some(notice) = &worker.notice {
        let since = zone::stamp(&notice.since);
        let _ = write!(out, "\npreemption notice since {since}, {}", list::notice(notice, time::now_ms()));
        if !notice.detail.is_empty() {
            let _ = write!(out, ": {}", notice.detail);
        }
    }
    let _ = write!(
        out,
        "\npool {}{}, host {}, version {}\nCPUs {} used, memory {}/{}, disk {}/{}\nisolation {}; cgroups: {}\n",
        worker.pool,
        if worker.spot { " (spot)" } else { "" },
        worker.host,
        worker.shown_version(),
        list::cpus(worker),
        time::size(worker.used_memory),
        time::size(worker.memory),
        time::size(worker.used_disk),
        time::size(worker.disk),
        worker.shown_isolation(),
        worker.isolation,
    );
    if let Some(machine) = &worker.machine {
        let (free, total) = (time::size(machine.disk_free), time::size(machine.disk_total));
        let _ = writeln!(out, "free disk space {free} of {total}");
    }
    if let Some(suspect) = &worker.suspect {
        let _ = writeln!(out, "suspect with {} points: {}", suspect.points, suspect.evidence());
    }
    if worker.disk_full {
        let _ = writeln!(out, "its disk is full, so it gets no tasks\nhint: free disk space on the machine");
    }
    if worker.shim_hangs {
        let _ = writeln!(
            out,
            "its shim does not answer, so it can neither start nor stop tasks\nhint: look for a disk that hangs; \
             if the shim does not recover, kill it, and its tasks start again"
        );
    }
    let storing = unstored::count(worker);
    if storing > 0 {
        let _ = writeln!(out, "storing {}", unstored::results(storing));
    }
    if !worker.containers.is_empty() {
        let _ = writeln!(out, "runs containers with {}", worker.containers.join(", "));
    }
    if !worker.labels.is_empty() {
        let labels: Vec<String> = worker.labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
        let _ = writeln!(out, "labels {}", labels.join(" "));
    }
    if !worker.notice_sources.is_empty() {
        let sources = worker.notice_sources.join(", ");
        let _ = match worker.notice_seconds {
            Some(seconds) => {
                writeln!(out, "sources of preemption notices: {sources}, at least {seconds} s before a stop")
            }
            None => writeln!(out, "sources of preemption notices: {sources}"),
        };
    }
    if let Some(certificate) = certificate::text(worker, time::now_ms()) {
        let _ = writeln!(out, "{certificate}");
    }
    if let Some(drill) = &worker.drill {
        let _ = writeln!(out, "drill {drill}");
    }
    if let Some(breaker) = &worker.breaker {
        let since = zone::stamp(&breaker.since);
        let _ = writeln!(out, "circuit breaker open since {since}: {}", list::pause(breaker));
        let _ = writeln!(out, "hint: {}", end_pause(&worker.name));
    }
    out.push_str(&super::hardware::details(worker));
    if !worker.gpus.is_empty() {
        let mut table = Table::new(&[">GPU", "~MODEL", ">MEMORY", "*HEALTH", "HELD BY", "~LINKS", "UUID"]);
        for (number, gpu) in worker.gpus.iter().enumerate() {
            table.row([
                number.to_string(),
                list::model(gpu),
                if gpu.memory == 0 { "n/a".to_owned() } else { time::size_cell(gpu.memory) },
                gpu.health.clone(),
                gpu.held_by.clone().unwrap_or_default() + if gpu.spare { " (kept as a spare)" } else { "" },
                links(gpu),
                gpu.uuid.clone(),
            ]);
        }
        let _ = write!(out, "\n{}", table.render());
    }
    if !worker.leases.is_empty() {
        let devices = Devices::of_workers([worker]);
        let mut table = Table::new(&["ATTEMPT", "*STATE", ">TOKEN", "~DEVICES"]);
        for lease in &worker.leases {
            table.row([
                lease.attempt.clone(),
                lease.shown_state().to_owned(),
                lease.token.to_string(),
                devices.list(&worker.name, &lease.devices, screen),
            ]);
        }
        let _ = write!(out, "\n{}", table.render());
    }
    out
}

/// Numbers of the GPUs that this one is linked to, by type of link, as in `nvlink 1-3; node 4`.
fn links(gpu: &GpuDoc) -> String {
    let mut classes: Vec<(&str, Vec<u32>)> = Vec::new();
    for link in &gpu.links {
        match classes.iter_mut().find(|(class, _)| *class == link.class) {
            Some((_, peers)) => peers.push(link.peer),
            None => classes.push((&link.class, vec![link.peer])),
        }
    }
    let texts = classes.into_iter().map(|(class, peers)| format!("{class} {}", ranges(peers)));
    texts.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::{LeaseDoc, LinkDoc, MachineDoc};

    #[test]
    fn worker_text_lists_devices_by_number() {
        let link = |peer| LinkDoc { peer, class: "nvlink".into(), lanes: 18 };
        let gpu = |uuid: &str, links| GpuDoc {
            uuid: uuid.into(),
            model: "H100".into(),
            memory: 80 << 30,
            health: "healthy".into(),
            links,
            ..GpuDoc::default()
        };
        let lease = LeaseDoc {
            attempt: "7.train#1".into(),
            token: 9,
            state: "running".into(),
            devices: vec!["GPU-a".into(), "GPU-b".into()],
            ..LeaseDoc::default()
        };
        let worker = WorkerDoc {
            id: 1,
            name: "w1".into(),
            state: "ready".into(),
            gpus: vec![gpu("GPU-a", vec![link(1), link(2)]), gpu("GPU-b", vec![])],
            machine: Some(MachineDoc { disk_free: 12 << 30, disk_total: 100 << 30, ..MachineDoc::default() }),
            leases: vec![lease.clone(), LeaseDoc { state: "storing".into(), devices: vec![], ..lease }],
            ..WorkerDoc::default()
        };
        let expected = "
GPU  MODEL  MEMORY  HEALTH   HELD BY  LINKS       UUID
  0  H100    80GiB  healthy  -        nvlink 1-2  GPU-a
  1  H100    80GiB  healthy  -        -           GPU-b

ATTEMPT    STATE    TOKEN  DEVICES
7.train#1  running      9  w1: GPU 0-1
7.train#1  storing      9  -
";
        let text = text(&worker);
        assert!(text.starts_with("worker 1 `w1` ready\n") && text.ends_with(expected), "{text}");
        assert!(text.contains("\nfree disk space 12 GiB of 100 GiB\n"), "{text}");
        assert!(text.contains("\nstoring the results of 1 finished task\n"), "{text}");
    }
}
