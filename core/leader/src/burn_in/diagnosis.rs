//! Reads the table of `dcgmi diag`, as DCGM 3 and 4 print it. Out of scope: its exit code (`runs`).

/// DCGM continues a message in the next row after this many characters, also within a word.
const MESSAGE_WIDTH: usize = 45;
/// Tests of DCGM 3 that look at the installation, and at no GPU. DCGM 4 has them all in `software`.
const OF_INSTALLATION: [&str; 9] = [
    "Blacklist",
    "Denylist",
    "NVML Library",
    "CUDA Main Library",
    "CUDA Toolkit Library",
    "Permissions and OS Blocks",
    "Persistence Mode",
    "Environment Variables",
    "Graphics Processes",
];
/// Tests that only read what the driver knows, and put no load on a GPU.
const WITHOUT_LOAD: [&str; 4] = ["software", "Page Retirement/Row Remap", "Inforom", "Fabric Manager"];
/// Parts of the messages about settings, rights and other programs, in lower case and without spaces.
const SETTINGS: [&str; 18] = [
    "persistencemode",
    "denylist",
    "cannotopenlibrary",
    "cannotgetpointerto",
    "couldnotbeaccesseddirectly",
    "doesnothavepermissions",
    "thanthenumberofdevicesin/dev",
    "performance-limitingenvironment",
    "graphicscontexts",
    "couldnotconnecttothehostengine",
    "couldnotqueryfield",
    "unabletoaddfieldwatches",
    "couldn'tallocateatleast",
    "outofmemory",
    "driverversionisinsufficient",
    "nokernelimage",
    "busyorunavailable",
    // The width or generation of PCIe. Some cloud machines have fewer lanes by design than DCGM expects.
    "minimumallowedlink",
];

/// The result of a test. A later one weighs more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mark {
    Pass,
    Skip,
    Warn,
    Fail,
}

impl Mark {
    /// Reads `Pass`, `Fail - GPU: 0` and `GPU0: Skip`.
    fn of(cell: &str) -> Option<Self> {
        let before_gpus = cell.split_once(" - ").map(|(word, _)| word);
        let after_gpu = cell.split_once(": ").filter(|(gpu, _)| !gpu.contains(' ')).map(|(_, word)| word);
        match before_gpus.or(after_gpu).unwrap_or(cell) {
            "Pass" => Some(Self::Pass),
            "Skip" | "Not Run" => Some(Self::Skip),
            "Warn" => Some(Self::Warn),
            "Fail" => Some(Self::Fail),
            _ => None,
        }
    }
}

/// One test with all of its rows.
#[derive(Debug)]
pub(super) struct DcgmTest<'a> {
    pub name: &'a str,
    /// The worst result of a GPU.
    pub mark: Mark,
    /// The last cell with that result.
    cell: &'a str,
    /// Its errors and warnings.
    messages: Vec<String>,
}

impl DcgmTest<'_> {
    /// Whether it runs something on the GPUs.
    pub fn has_load(&self) -> bool {
        !OF_INSTALLATION.contains(&self.name) && !WITHOUT_LOAD.contains(&self.name)
    }

    /// Whether it has failed for another reason than the setup of the machine.
    pub fn shows_defect(&self) -> bool {
        let is_setup = OF_INSTALLATION.contains(&self.name)
            || (!self.messages.is_empty() && self.messages.iter().all(|it| is_setting(it)));
        self.mark == Mark::Fail && !is_setup
    }

    /// Its result with the most serious message, which also names the remedy.
    pub fn text(&self) -> String {
        let message = self.messages.iter().find(|it| !is_setting(it)).or(self.messages.first());
        let message = message.map_or_else(String::new, |it| format!(": {}", it.trim()));
        format!("{}: {}{message}", self.name, self.cell)
    }
}

fn is_setting(message: &str) -> bool {
    let letters = message.to_lowercase().replace(' ', "");
    SETTINGS.iter().any(|part| letters.contains(part))
}

/// The tests in the output. A row without a name continues the test or the message above it.
pub(super) fn tests(output: &str) -> Vec<DcgmTest<'_>> {
    let mut all: Vec<DcgmTest<'_>> = Vec::new();
    let mut is_in_message = false;
    for line in output.lines() {
        let ["", name, cell, ""] = line.trim().split('|').collect::<Vec<_>>()[..] else { continue };
        let name = name.trim();
        let starts_message = name.starts_with("Warning") || name.starts_with("Error");
        let mark = Mark::of(cell.trim()).filter(|_| !starts_message && !name.starts_with("Info:"));
        is_in_message = starts_message || (is_in_message && name.is_empty() && mark.is_none());
        if let Some(mark) = mark.filter(|_| !name.is_empty()) {
            all.push(DcgmTest { name, mark, cell: cell.trim(), messages: Vec::new() });
            continue;
        }
        match (mark, all.last_mut()) {
            (Some(mark), Some(test)) if mark >= test.mark => {
                test.mark = mark;
                test.cell = cell.trim();
            }
            (None, Some(test)) if is_in_message => {
                test.messages.extend(starts_message.then(String::new));
                let part = cell.strip_prefix(' ').unwrap_or(cell).trim_end();
                if let Some(message) = test.messages.last_mut() {
                    message.push_str(part);
                    message.extend((part.len() != MESSAGE_WIDTH).then_some(' '));
                }
            }
            _ => {}
        }
    }
    all
}
