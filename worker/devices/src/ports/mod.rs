//! The ports of network cards for RDMA: InfiniBand and RoCE. A thread reads them, because each
//! value is a question to the card's firmware, which may not answer.
//!
//! Out of scope: the comparison with other machines, which the members make.

mod bridges;
mod choice;
mod judge;
#[cfg(test)]
mod ports_test;
mod sysfs;

pub(crate) use bridges::Bridges;
pub use choice::{ChoiceError, PortChoice};

use judge::Judge;
use muster_model::workers::network::PortSample;
use muster_proto::supervise;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use sysfs::PortReader;

/// The file in the data directory with the ports that the machine had.
pub const KNOWN: &str = "ports.json";
const CARDS: &str = "/sys/class/infiniband";
const EVERY: Duration = Duration::from_secs(2);
/// How long the first reading is awaited. The leases of running tasks do not allow more.
const PATIENCE: Duration = Duration::from_millis(500);
/// After this time without a reading, no port counts as good.
const SILENCE: Duration = Duration::from_secs(30);

/// The last reading with its time.
type Last = Arc<Mutex<(Instant, Vec<PortSample>)>>;

/// The ports of this machine. Without any, there is no thread.
#[derive(Debug)]
pub struct Ports {
    cards: PathBuf,
    choice: PortChoice,
    known: Option<PathBuf>,
    last: Option<Last>,
}

impl Ports {
    /// `cards`: another directory than the kernel's.
    #[must_use]
    pub fn new(cards: Option<&Path>, data_dir: Option<&Path>) -> Self {
        let cards = cards.unwrap_or(Path::new(CARDS)).to_owned();
        Self { cards, choice: PortChoice::default(), known: data_dir.map(|dir| dir.join(KNOWN)), last: None }
    }

    /// Leaves out the ports that the operator has not chosen for gangs.
    #[must_use]
    pub fn only(self, choice: PortChoice) -> Self {
        Self { choice, ..self }
    }

    /// Reads the ports once, and writes nothing. `None` if the cards do not answer.
    #[must_use]
    pub fn once(self) -> Option<Vec<PortSample>> {
        let (done, read) = std::sync::mpsc::channel();
        std::thread::spawn(move || done.send(look(&mut self.reader(), &mut self.judge(), Instant::now())));
        read.recv_timeout(SILENCE / 3).ok()
    }

    /// The last reading.
    pub fn sample(&mut self) -> Vec<PortSample> {
        let had_ports = || !self.choice.text().is_empty() || self.known.as_deref().is_some_and(Path::exists);
        if self.last.is_none() && (self.cards.exists() || had_ports()) {
            self.last =
                self.start().inspect_err(|error| tracing::warn!(%error, "cannot read the ports")).ok();
        }
        let Some(last) = &self.last else { return Vec::new() };
        let (at, mut ports) = last.lock().clone();
        for port in ports.iter_mut().filter(|_| at.elapsed() > SILENCE) {
            (port.is_good, port.state) = (false, None);
            port.warning = Some("cannot be read, because a card does not answer".to_owned());
        }
        ports
    }

    fn reader(&self) -> PortReader {
        PortReader::new(&self.cards, self.choice.clone())
    }

    fn judge(&self) -> Judge {
        let bytes = self.known.as_ref().and_then(|file| std::fs::read(file).ok());
        Judge::new(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default())
    }

    /// Starts the thread, which ends with this value.
    fn start(&self) -> std::io::Result<Last> {
        let named = sysfs::list(&self.cards)
            .filter(|(name, dir)| self.choice.allows(name) && !bridges::has_board(sysfs::card_of(dir)))
            .map(|(name, _)| PortSample { name, ..PortSample::default() });
        let last: Last = Arc::new(Mutex::new((Instant::now(), named.collect())));
        let mut judge = self.judge();
        let mut reader = self.reader();
        let known = self.known.clone();
        let (weak, (done, first)) = (Arc::downgrade(&last), std::sync::mpsc::sync_channel(1));
        std::thread::Builder::new().name("ports".into()).spawn(supervise::restarting_thread(
            "network_ports",
            move || {
                let mut saved = judge.best.clone();
                while let Some(last) = weak.upgrade() {
                    let ports = look(&mut reader, &mut judge, Instant::now());
                    if let Some(file) = known.as_ref().filter(|_| saved != judge.best)
                        && muster_host::replace::replace(file, serde_json::json!(judge.best).to_string())
                            .is_ok()
                    {
                        saved.clone_from(&judge.best);
                    }
                    let (_, before) = std::mem::replace(&mut *last.lock(), (Instant::now(), ports.clone()));
                    ports.iter().for_each(|port| log(port, &before));
                    let _ = done.try_send(());
                    std::thread::sleep(EVERY);
                }
            },
        ))?;
        let _ = first.recv_timeout(PATIENCE);
        Ok(last)
    }
}

/// The ports with their verdicts, and those that the operator has named in vain.
fn look(reader: &mut PortReader, judge: &mut Judge, now: Instant) -> Vec<PortSample> {
    let read = reader.read();
    let PortReader { choice, of_bridges, .. } = &*reader;
    // A port that was watched under another setting or release is not missing.
    judge.best.retain(|name, _| choice.allows(name) && !of_bridges.contains(name));
    let mut ports = judge.look(read, now);
    let names: Vec<&str> = ports.iter().map(|it| &it.name).chain(of_bridges).map(String::as_str).collect();
    let absent = choice.absent(&names);
    let missing = |name| PortSample { name, state: Some("missing".to_owned()), ..PortSample::default() };
    ports.extend(absent.into_iter().map(missing));
    for port in &mut ports {
        choice.text().clone_into(&mut port.named_by);
        if let (Some(state), None) = (&port.state, &port.warning)
            && !port.is_active()
            && choice.expects(&port.name)
        {
            port.warning = Some(format!("is {state}, but `devices.gang_ports` names it"));
        }
    }
    ports
}

/// Logs a change. A port that flaps keeps its warning, and so does not fill the log.
fn log(port: &PortSample, before: &[PortSample]) {
    let PortSample { name, state, rate_mbps, unread, warning, .. } = port;
    match (before.iter().find(|old| old.name == *name && old.warning == *warning), warning) {
        (None, Some(warning)) => tracing::warn!("port {name} {warning}"),
        (Some(old), _) if warning.is_some() || (old.state == *state && old.unread == *unread) => {}
        _ => tracing::info!(rate_mbps, ?unread, "port {name} is {}", state.as_deref().unwrap_or("unknown")),
    }
}
