//! Summarises one dump of the flight recorder of `PyTorch`. A task has written it, so nothing in it is trusted.

use super::pickle::{Pickle, PickleError, Value};
use super::plain;
use muster_model::training::collectives::{Group, Trace};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use thiserror::Error;

const BYTES_MAX: u64 = 32 << 20;
const ENTRIES_MAX: usize = 50_000;
const GROUPS_MAX: usize = 128;
const NAME_MAX: usize = 80;
/// Maximum size of the lists of members of all groups, bytes.
const MEMBERS_MAX: usize = 4 << 20;
/// All ranks are below this.
pub const PROCESSES_MAX: u32 = 1 << 17;

/// Why a file is not read.
#[derive(Debug, Error)]
pub enum DumpError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("it is not a regular file")]
    Irregular,
    #[error("it has {0} bytes, and the limit is 32 MiB")]
    TooLarge(u64),
    #[error("{0}")]
    Pickle(#[from] PickleError),
    #[error("it is not a dump of the flight recorder")]
    Other,
}

#[derive(Debug)]
pub struct Dump {
    pub trace: Trace,
    /// Number of processes of the training, as far as the dump shows it.
    pub world: u32,
}

/// A file that is held but not opened: opening a device or a pipe has effects.
pub(super) struct Held {
    handle: File,
    pub about: Metadata,
}

impl Held {
    pub fn new(path: &Path, flags: i32) -> io::Result<Self> {
        let handle = File::options().read(true).custom_flags(libc::O_PATH | flags).open(path)?;
        Ok(Self { about: handle.metadata()?, handle })
    }

    /// A path that leads to this file, even if the task replaces it.
    pub fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.handle.as_raw_fd()).into()
    }

    pub fn dump(&self, process: u32) -> Result<Dump, DumpError> {
        if !self.about.is_file() {
            return Err(DumpError::Irregular);
        }
        if self.about.len() > BYTES_MAX {
            return Err(DumpError::TooLarge(self.about.len()));
        }
        let mut bytes = Vec::new();
        File::open(self.path())?.take(self.about.len()).read_to_end(&mut bytes)?;
        parse(&bytes, process)
    }
}

/// Reads the dump of the process with this rank.
///
/// # Errors
/// The file is a link, too large, or no dump.
pub fn read(path: &Path, process: u32) -> Result<Dump, DumpError> {
    Held::new(path, libc::O_NOFOLLOW)?.dump(process)
}

/// One recorded operation.
struct Entry {
    group: String,
    /// The number of the group within this process.
    id: Option<u64>,
    operation: String,
    collective: u64,
    transfer: u64,
    is_transfer: bool,
    is_completed: bool,
}

impl Entry {
    fn of(pickle: &Pickle<'_>, value: Value) -> Option<Self> {
        let number = |key: &str| pickle.number(pickle.get(value, key));
        let text = |key: &str| pickle.text(pickle.get(value, key));
        let operation = plain(text("profiling_name"), NAME_MAX);
        // Gloo has no events that would complete an entry.
        let is_retired = operation.starts_with("gloo") && number("retired") == Some(1);
        Some(Self {
            group: plain(pickle.text(*pickle.items(pickle.get(value, "process_group")).first()?), NAME_MAX),
            id: number("pg_id"),
            collective: number("collective_seq_id").or_else(|| number("seq_id"))?,
            transfer: number("p2p_seq_id").unwrap_or(0),
            is_transfer: number("is_p2p") == Some(1),
            is_completed: is_retired || text("state") == b"completed",
            operation,
        })
    }
}

/// A group while its dump is read.
#[derive(Default)]
struct Known {
    group: Group,
    members: Vec<u32>,
    id: Option<u64>,
    /// Whether a later batch has completed. The entries of its parts never do.
    has_batch: bool,
}

fn parse(bytes: &[u8], process: u32) -> Result<Dump, DumpError> {
    let (pickle, top) = Pickle::read(bytes)?;
    let entries = pickle.get(top, "entries");
    if !matches!(entries, Value::Container(_)) {
        return Err(DumpError::Other);
    }
    let mut groups = configured(&pickle, top)?;
    let (mut trace, mut peers) = (Trace { process, ..Trace::default() }, BTreeSet::<u32>::new());
    for (count, value) in pickle.items(entries).iter().rev().enumerate() {
        if count >= ENTRIES_MAX || groups.len() > GROUPS_MAX {
            return Err(PickleError::TooMany.into());
        }
        let entry = Entry::of(&pickle, *value).ok_or(DumpError::Other)?;
        let Known { group, members, id, has_batch } = groups.entry(entry.group).or_default();
        *id = entry.id;
        *has_batch |= entry.is_completed && entry.operation.ends_with("coalesced");
        group.has_transfers |= entry.is_transfer || entry.transfer > 0;
        group.entered = group.entered.max(entry.collective);
        let is_passed = group.open.is_none() && entry.collective <= group.completed;
        if entry.is_transfer {
            if !entry.is_completed && !*has_batch {
                trace.open += 1;
                trace.first_transfer = Some(entry.transfer);
                // As in `nccl:send 0->3` and `nccl:recv 0<-3`, with ranks within the group.
                let peer =
                    entry.operation.rsplit(['>', '-']).next().and_then(|peer| peer.parse::<usize>().ok());
                peers.extend(peer.and_then(|peer| members.get(peer).copied()));
            }
        } else if entry.is_completed || is_passed || *has_batch {
            group.completed = group.completed.max(entry.collective);
        } else if group.open.is_none() || entry.collective >= group.completed {
            trace.open += 1;
            trace.first_transfer = None;
            group.completed = entry.collective.saturating_sub(1);
            group.open = Some(entry.operation);
        }
    }
    add_counters(&pickle, top, &mut groups);
    let last = groups.values().flat_map(|known| &known.members).copied().fold(process, u32::max);
    trace.peers = peers.into_iter().take(GROUPS_MAX).collect();
    for (name, Known { group, members, .. }) in groups {
        // Groups that were split from the same one can share a name.
        let name =
            members.first().map_or_else(|| name.clone(), |first| format!("{name} (from rank {first})"));
        if members.is_empty() || members.contains(&process) {
            trace.groups.push(Group { name, size: u32::try_from(members.len()).unwrap_or(0), ..group });
        }
    }
    Ok(Dump { trace, world: last.saturating_add(1) })
}

/// The groups of the process with their members, by name.
fn configured(pickle: &Pickle<'_>, top: Value) -> Result<BTreeMap<String, Known>, PickleError> {
    let (mut groups, mut size) = (BTreeMap::new(), 0);
    for (count, pair) in pickle.items(pickle.get(top, "pg_config")).as_chunks::<2>().0.iter().enumerate() {
        let ranks = pickle.text(pickle.get(pair[1], "ranks"));
        size += ranks.len();
        let members: Vec<u32> =
            if size <= MEMBERS_MAX { serde_json::from_slice(ranks).unwrap_or_default() } else { Vec::new() };
        if count >= GROUPS_MAX || size > MEMBERS_MAX || members.iter().any(|rank| *rank >= PROCESSES_MAX) {
            return Err(PickleError::TooMany);
        }
        groups.insert(plain(pickle.text(pair[0]), NAME_MAX), Known { members, ..Known::default() });
    }
    Ok(groups)
}

/// Fills in the groups without entries: a dump may have only the open operations. The counters are listed
/// by the number of the group within the process, which rises with its name.
fn add_counters(pickle: &Pickle<'_>, top: Value, groups: &mut BTreeMap<String, Known>) {
    let pairs = pickle.items(pickle.get(top, "pg_status")).as_chunks::<2>().0.iter().take(GROUPS_MAX);
    let counters: BTreeMap<u64, Value> =
        pairs.filter_map(|pair| Some((pickle.number(pair[0])?, pair[1]))).collect();
    let count = groups.len();
    let named: BTreeMap<u64, &mut Known> =
        groups.iter_mut().filter_map(|(name, known)| Some((name.parse().ok()?, known))).collect();
    let agrees = named.values().zip(counters.keys()).all(|(known, id)| known.id.is_none_or(|own| own == *id));
    if !agrees || named.len() != count || counters.len() != count {
        return;
    }
    for (known, counter) in named.into_values().zip(counters.into_values()) {
        if known.group.entered == 0 && !known.group.has_transfers {
            let last = pickle.number(pickle.get(counter, "last_enqueued_collective")).unwrap_or(0);
            (known.group.entered, known.group.completed) = (last, last);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DUMP: &[u8] =
        b"\x80\x04}(\x8c\x09pg_config}\x8c\x010}\x8c\x05ranks\x8c\x06[0, 1]ss\x8c\x07entries]}(\
        \x8c\x0dprocess_group\x8c\x010\x85\x8c\x11collective_seq_idK\x07\
        \x8c\x0eprofiling_name\x8c\x04all\x1buau.";

    #[test]
    fn dump_has_the_open_collective_and_no_part_of_it_is_one() {
        let Dump { trace, world } = parse(DUMP, 1).unwrap();
        let (name, open) = ("0 (from rank 0)".to_owned(), Some("all?".to_owned()));
        assert_eq!(
            trace.groups,
            [Group { name, size: 2, entered: 7, completed: 6, open, has_transfers: false }]
        );
        assert_eq!((trace.open, world), (1, 2));
        assert!((0..DUMP.len()).all(|end| parse(&DUMP[..end], 1).is_err()));
    }

    #[test]
    fn dump_that_is_a_pipe_a_link_or_huge_is_not_opened() {
        let dir = tempfile::tempdir().unwrap();
        let [pipe, link, huge] = ["pipe", "link", "huge"].map(|name| dir.path().join(name));
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        File::create(&huge).unwrap().set_len(BYTES_MAX + 1).unwrap();
        std::os::unix::fs::symlink(&huge, &link).unwrap();
        assert!(matches!(read(&pipe, 0), Err(DumpError::Irregular)));
        assert!(matches!(read(&link, 0), Err(DumpError::Irregular)));
        assert!(matches!(read(&huge, 0), Err(DumpError::TooLarge(_))));
    }
}
