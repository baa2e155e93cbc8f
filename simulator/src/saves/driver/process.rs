//! The program of one rank, as its worker sees it.

use crate::saves::timeline::{Folder, Playback};
use muster_grading::pairing::{SaveId, WrittenFile};
use muster_grading::{Form, SaveFacts};

pub trait Process: Clone {
    /// Lets it run until this time.
    fn advance(&mut self, now_ms: i64);

    /// `checkpoint.dir`, or else the checkpoint directory.
    fn folder(&self) -> &Folder;

    /// Its results outside of that folder.
    fn outputs(&self) -> &Folder {
        static NONE: Folder = Folder::new();
        &NONE
    }

    fn form(&self, _path: &str) -> Form {
        Form::Unknown
    }

    /// What identifies a save for the other ranks.
    fn identify(&mut self, save: &SaveFacts) -> SaveId {
        SaveId::of(save, None)
    }

    /// Rank 0 opens these files of a shared folder, so that it sees their present versions.
    fn refresh(&mut self, _files: &[WrittenFile]) {}

    /// `muster checkpoint commit` returns, with or without an error.
    fn on_reply(&mut self, _now_ms: i64) {}
}

impl Process for Playback<'_> {
    fn advance(&mut self, now_ms: i64) {
        Playback::advance(self, now_ms);
    }

    fn folder(&self) -> &Folder {
        &self.folder
    }
}
