use super::*;
use crate::test_dir::{directory, write};
use crate::{BlobError, Packed, Source, Workdir, times};
use muster_model::artifacts::tree::CHUNK_BYTES;
use std::time::Instant;

const CHANGED: i64 = 1_800_000_000;

fn stamp(nanoseconds: u32) -> Stamp {
    Stamp { device: 1, inode: 2, size: 3, modified: (5, 0), changed: (CHANGED, nanoseconds) }
}

/// This many milliseconds after the change.
fn after(ms: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis((CHANGED * 1_000 + ms) as u64)
}

#[test]
fn stamp_is_trusted_only_after_a_tick_of_its_file_system() {
    use FileSystem::{Local, Unreliable};
    for (file_system, nanoseconds, writers, ms, is_trusted) in [
        (Local, 1, Writers::Absent, 11, false),
        (Local, 1, Writers::Absent, 51, true),
        (Local, 1, Writers::Absent, -5_000, false),
        (Local, 0, Writers::Absent, 2_011, false),
        (Local, 0, Writers::Absent, 3_000, true),
        (Local, 1, Writers::Unknown, 35_000, false),
        (Local, 1, Writers::Unknown, 61_000, true),
        (Local, 1, Writers::Present, 9_000_000, false),
        (Unreliable, 1, Writers::Absent, 9_000_000, false),
    ] {
        let settled = HashMemory::default().settled_on(file_system, stamp(nanoseconds), writers, after(ms));
        assert_eq!(settled.is_some(), is_trusted, "{file_system:?} {nanoseconds} {writers:?} {ms}");
    }
}

#[test]
fn stamp_of_a_server_is_trusted_by_its_first_sighting_whatever_its_clock_says() {
    for offset_ms in [-86_400_000, 0, 86_400_000] {
        let memory = HashMemory::default();
        let settled = |ms: i64| {
            memory.settled_on(FileSystem::Network, stamp(1), Writers::Unknown, after(offset_ms + ms))
        };
        assert!(settled(0).is_none() && settled(59_000).is_none());
        let settled = settled(60_000).unwrap();
        let hashed = Hashed { chunks: vec![BlobId::of(b"abc")], is_lfs_pointer: false };
        memory.remember(&settled, stamp(2), hashed.clone());
        assert_eq!(
            [1, 2].map(|it| memory.recall(stamp(it), true)),
            [None, None],
            "changed while it was read"
        );
        memory.remember(&settled, stamp(1), hashed.clone());
        assert_eq!([false, true].map(|is_open| memory.recall(stamp(1), is_open)), [None, Some(hashed)]);
    }
}

/// The folder `project`, with a memory beside it.
struct Project(tempfile::TempDir);

impl Project {
    /// `None` if the temporary folder is on a file system whose files are always read.
    fn new(files: &[&str]) -> Option<Self> {
        let project = Self(directory(files));
        let file = File::open(project.0.path().join(files[0])).unwrap();
        if FileSystem::of(&file) != FileSystem::Local || Writers::of(&file) == Writers::Unknown {
            muster_skip::skip("the temporary folder is not on a local disk with leases");
            return None;
        }
        Some(project)
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.0.path().join("project").join(name)
    }

    fn memory(&self) -> HashMemory {
        HashMemory::in_file(CacheFile::within(self.0.path().join("cache"), &self.path(""), TOPIC))
    }

    /// Packs as a new command does, and compares the result with one from reading everything.
    fn pack(&self) -> Packed {
        let (dir, memory) = (self.path(""), self.memory());
        let workdir = Workdir { dir: &dir, ignore: &[], gitignore: false, times: true };
        let packed = workdir.pack_selected(&workdir.select().unwrap(), &memory, None).unwrap();
        memory.save();
        let read = workdir.pack(None).unwrap();
        assert_eq!((packed.manifest, &packed.warnings), (read.manifest, &read.warnings));
        packed
    }

    fn knows(&self, name: &str) -> bool {
        self.memory().recall(Stamp::of(&self.path(name).metadata().unwrap()), false).is_some()
    }

    fn learn(&self, names: &[&str]) {
        let begun = Instant::now();
        while !names.iter().all(|name| self.knows(name)) {
            assert!(begun.elapsed() < Duration::from_secs(20), "{names:?} are not remembered");
            self.pack();
        }
    }
}

#[test]
fn remembered_file_is_not_read_and_keeps_its_warning() {
    let Some(project) = Project::new(&["project/a"]) else { return };
    write(&project.path(""), &[("model", "version https://git-lfs.github.com/spec/v1\n"), ("empty", "")]);
    let large: Vec<u8> = (0..CHUNK_BYTES + 9).map(|n| (n % 251) as u8).collect();
    std::fs::write(project.path("large"), &large).unwrap();
    project.learn(&["a", "model", "empty", "large"]);
    let packed = project.pack();
    let id = BlobId::of(b"project/a");
    assert!(matches!(packed.blobs[&id], Source::File { .. }), "a small file that was read is in memory");
    assert_eq!(packed.warnings.len(), 1);
    assert_eq!(packed.read(BlobId::of(&large[CHUNK_BYTES..])).unwrap(), large[CHUNK_BYTES..]);
    std::fs::write(project.path("a"), "project/b").unwrap();
    assert!(matches!(packed.read(id), Err(BlobError::Changed { .. })));
}

#[test]
fn remembered_file_is_read_again_after_an_edit_with_equal_size_and_time_and_after_a_swap() {
    let Some(project) = Project::new(&["project/a", "project/b"]) else { return };
    let restore = || {
        times::set(&project.path("a"), (1_700_000_000, 0));
        times::set(&project.path("b"), (1_700_000_000, 0));
    };
    restore();
    project.learn(&["a", "b"]);
    for (from, to) in [("a", "c"), ("b", "a"), ("c", "b")] {
        std::fs::rename(project.path(from), project.path(to)).unwrap();
    }
    assert_eq!(project.pack().tree.entries[0].chunks(), [BlobId::of(b"project/b")]);
    project.learn(&["a", "b"]);
    for round in 0..50 {
        std::fs::write(project.path("a"), format!("{round:9}")).unwrap();
        restore();
        project.pack();
    }
}

#[test]
fn file_with_a_writer_is_not_remembered() {
    let Some(project) = Project::new(&["project/mapped"]) else { return };
    let writer = File::options().write(true).open(project.path("mapped")).unwrap();
    write(&project.path(""), &[("younger", "x")]);
    project.learn(&["younger"]);
    assert!(!project.knows("mapped"));
    drop(writer);
    project.learn(&["mapped"]);
    let memory = project.memory();
    memory.forget(&project.path("mapped"));
    memory.save();
    assert!(!project.knows("mapped"));
}

#[test]
fn memory_of_many_files_is_not_written_for_one_small_edit() {
    let Some(project) = Project::new(&["project/a"]) else { return };
    let saved_after = |inodes: std::ops::Range<u64>| {
        let memory = project.memory();
        inodes.for_each(|inode| memory.insert(Stamp { inode, ..stamp(1) }, Knowledge::Seen(after(0))));
        memory.save();
        project.memory().records.into_inner().by_stamp.len()
    };
    assert_eq!([0..1_000, 1_000..1_001, 1_000..1_010].map(saved_after), [1_000, 1_000, 1_010]);
}
