//! Reads `/sys/class/infiniband`. A file without a usable value is unknown, and neither 0 nor a fault.

use super::PortChoice;
use super::bridges::Bridges;
use muster_model::workers::network::PortSample;
use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Counters that grow if the port or its cable is bad.
pub const LINK_ERRORS: [&str; 6] = [
    "excessive_buffer_overrun_errors",
    "link_downed",
    "link_error_recovery",
    "local_link_integrity_errors",
    "port_rcv_errors",
    "symbol_error",
];
/// Counters that also grow with congestion, or when a peer ends. Not all cards have them.
const LOSSES: [(&str, &str); 3] = [
    ("counters", "port_xmit_discards"),
    ("hw_counters", "local_ack_timeout_err"),
    ("hw_counters", "packet_seq_err"),
];
const PORTS_MAX: usize = 256;
const TEXT_MAX: u64 = 64;

/// A port, and the model of its card.
pub type Reading = (PortSample, Option<String>);

/// The names and directories of the ports. This does not ask the cards.
pub fn list(cards: &Path) -> impl Iterator<Item = (String, PathBuf)> {
    let entries = |dir: &Path| -> BTreeSet<(String, PathBuf)> {
        let all = std::fs::read_dir(dir).into_iter().flatten().flatten();
        all.map(|entry| (plain(entry.file_name().as_encoded_bytes()), entry.path())).collect()
    };
    let ports = entries(cards).into_iter().filter(|(_, dir)| !dir.is_file()).flat_map(move |(card, dir)| {
        let mut ports = entries(&dir.join("ports"));
        // Each card has a port, so this one is reported as unreadable.
        if ports.is_empty() {
            ports.insert(("1".to_owned(), dir.join("ports/1")));
        }
        ports.into_iter().map(move |(number, dir)| (format!("{card}:{number}"), dir))
    });
    ports.take(PORTS_MAX)
}

/// The directory of the card that has this port.
pub fn card_of(port: &Path) -> &Path {
    port.ancestors().nth(2).unwrap_or(port)
}

/// Reads the ports that can serve gangs.
#[derive(Debug)]
pub struct PortReader {
    cards: PathBuf,
    pub choice: PortChoice,
    bridges: Bridges,
    /// The names of the bridges' ports at the last reading.
    pub of_bridges: Vec<String>,
}

impl PortReader {
    pub fn new(cards: &Path, choice: PortChoice) -> Self {
        Self { cards: cards.to_owned(), choice, bridges: Bridges::default(), of_bridges: Vec::new() }
    }

    pub fn read(&mut self) -> Vec<Reading> {
        let all: Vec<(String, PathBuf)> = list(&self.cards).collect();
        self.bridges.update(all.iter().map(|(_, dir)| card_of(dir).to_owned()).collect());
        let (bridges, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|(_, dir)| self.bridges.has(card_of(dir)));
        self.of_bridges = bridges.into_iter().map(|(name, _)| name).collect();
        let chosen = others.into_iter().filter(|(name, _)| self.choice.allows(name));
        chosen.map(|(name, dir)| (port(name, &dir), text(&card_of(&dir).join("board_id")))).collect()
    }
}

fn port(name: String, dir: &Path) -> PortSample {
    let mut port = PortSample { name, link_layer: text(&dir.join("link_layer")), ..PortSample::default() };
    // `4: ACTIVE`
    port.state = text(&dir.join("state")).and_then(|text| Some(text.split_once(": ")?.1.to_lowercase()));
    // `2.5 Gb/sec (1X SDR)`
    let rate = text(&dir.join("rate")).and_then(|text| text.split_once(" Gb")?.0.parse::<f64>().ok());
    let rate = rate.filter(|rate| (1.0..1e5).contains(rate));
    port.rate_mbps = rate.filter(|_| port.is_active()).map(|rate| (rate * 1_000.0) as u64);
    for (folder, name) in LINK_ERRORS.map(|name| ("counters", name)).into_iter().chain(LOSSES) {
        let count = text(&dir.join(folder).join(name)).and_then(|text| text.parse::<u64>().ok());
        port.errors.extend(count.map(|count| (name.to_owned(), count)));
    }
    let basics = [
        ("state", port.state.is_some()),
        ("rate", rate.is_some()),
        ("link_layer", port.link_layer.is_some()),
    ];
    let all = basics.into_iter().chain(LINK_ERRORS.map(|name| (name, port.errors.contains_key(name))));
    port.unread = all.filter(|(_, is_read)| !is_read).map(|(name, _)| name.to_owned()).collect();
    port
}

pub fn text(file: &Path) -> Option<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(file).ok()?.take(TEXT_MAX).read_to_end(&mut bytes).ok()?;
    Some(plain(bytes.trim_ascii())).filter(|text| !text.is_empty())
}

fn plain(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}
