//! The ports of workers, and the warnings about their hardware, as text.

use muster_client::output::table::Table;
use muster_documents::WorkerDoc;

/// Maximum number of workers that a summary names.
const NAMED: usize = 5;

/// The repair or else the first warning of each worker.
pub fn summary(workers: &[WorkerDoc]) -> Vec<String> {
    let first = |it: &WorkerDoc| {
        if let Some(repair) = &it.repair {
            return Some(format!("warning: worker {} {}", it.name, plain(&repair.text())));
        }
        let (first, rest) = it.hardware_warnings.split_first()?;
        let more = if rest.is_empty() { String::new() } else { format!(" (and {} more)", rest.len()) };
        Some(format!("warning: worker {}: {}{more}", it.name, plain(first)))
    };
    let mut lines: Vec<String> = workers.iter().filter_map(first).collect();
    let count = lines.len();
    lines.truncate(NAMED);
    lines.extend((count > NAMED).then(|| format!("warning: {count} workers have such warnings")));
    lines
        .extend((count > 0).then(|| "hint: `muster worker show NAME` has all warnings and ports".to_owned()));
    lines
}

/// All warnings and ports of a worker.
pub fn details(worker: &WorkerDoc) -> String {
    let mut parts: Vec<String> =
        worker.hardware_warnings.iter().map(|text| format!("warning: {}\n", plain(text))).collect();
    if let Some(repair) = &worker.repair {
        parts.push(format!("it {}\nfault of {}\n", plain(&repair.text()), plain(&repair.fault)));
    }
    parts.extend(worker.repair_hint().map(|hint| format!("hint: {hint}\n")));
    let mut table = Table::new(&["PORT", "LINK", "STATE", ">RATE", "!ERRORS"]);
    for port in &worker.ports {
        table.row(port.cells().map(|cell| plain(&cell)));
    }
    parts.extend((!worker.ports.is_empty()).then(|| format!("\n{}", table.render())));
    parts.concat()
}

fn plain(text: &str) -> String {
    text.replace(char::is_control, " ")
}
