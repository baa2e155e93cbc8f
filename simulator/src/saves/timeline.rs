//! What a rank does to its folder, and the truth about its saves. The product sees only names, sizes and times.

use std::collections::BTreeMap;

/// What a file is for its program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A file of the save with this number. 0 is the state before the first step.
    Part(u64),
    /// A new file that must be whole or absent.
    Result,
    /// The work up to this step, which a copy at any time has.
    Progress(u64),
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct File {
    pub purpose: Purpose,
    pub size: u64,
    pub is_whole: bool,
    pub is_open: bool,
    /// Changes when another file takes its name.
    pub inode: u64,
    /// Changes when the program overwrites bytes, and not when it only adds some.
    pub content: u64,
    pub born_ms: i64,
    pub changed_ms: i64,
    pub written_ms: i64,
}

pub type Folder = BTreeMap<String, File>;

/// A file gets a new state, or is removed.
#[derive(Debug, Clone)]
pub struct FileEvent {
    pub at_ms: i64,
    pub path: String,
    pub file: Option<File>,
}

/// A save as the program means it.
#[derive(Debug, Clone, Default)]
pub struct TrueSave {
    pub number: u64,
    pub began_ms: i64,
    /// `None` if the program hangs in it.
    pub ended_ms: Option<i64>,
    /// Its files, each with the index of its part.
    pub files: BTreeMap<String, usize>,
    /// It has a pause above `settle`.
    pub is_slow: bool,
}

/// A write of one part between two saves, or before the first.
#[derive(Debug, Clone, Copy)]
pub struct LoneWrite {
    pub began_ms: i64,
    pub part: usize,
}

/// The run of one rank.
#[derive(Debug, Clone, Default)]
pub struct Timeline {
    /// In the order of their times.
    pub events: Vec<FileEvent>,
    pub saves: Vec<TrueSave>,
    pub lone_writes: Vec<LoneWrite>,
    pub end_ms: i64,
}

/// A folder that follows a timeline.
#[derive(Debug, Clone)]
pub struct Playback<'a> {
    pub folder: Folder,
    events: &'a [FileEvent],
}

impl<'a> Playback<'a> {
    pub fn new(timeline: &'a Timeline) -> Self {
        Self { folder: Folder::new(), events: &timeline.events }
    }

    /// Applies all events up to this time.
    pub fn advance(&mut self, now_ms: i64) {
        let due = self.events.iter().take_while(|event| event.at_ms <= now_ms).count();
        for event in &self.events[..due] {
            match event.file {
                Some(file) => self.folder.insert(event.path.clone(), file),
                None => self.folder.remove(&event.path),
            };
        }
        self.events = &self.events[due..];
    }
}
