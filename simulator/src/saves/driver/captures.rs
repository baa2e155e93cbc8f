//! Captures the results outside of the folder, as the real [`select`] wants them. Each capture finds a moment.

use super::Process;
use super::debts::{Debts, Proof};
use crate::saves::timeline::{File, Folder, Purpose};
use muster_saving::results::{CaptureOrder, Captured, Debt, History, ResultFile, Treatment, Writer, select};
use std::collections::BTreeMap;
use std::rc::Rc;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Capture {
    pub files: Folder,
    pub debts: Debts,
}

#[derive(Debug, Clone)]
pub struct Capturer {
    /// The captures that have found a change, by their serials.
    pub changed: BTreeMap<u64, Rc<Capture>>,
    /// The debts of earlier attempts that no capture has paid.
    pub inherited: Debts,
    /// The last capture, or else what was restored.
    last: Rc<Capture>,
    has_returned_last: bool,
}

impl Capturer {
    pub fn new(restored: Capture) -> Self {
        let inherited = restored.debts.clone();
        Self { changed: BTreeMap::new(), inherited, last: Rc::new(restored), has_returned_last: false }
    }

    pub fn capture(&mut self, order: &CaptureOrder, process: &impl Process) -> Captured {
        let outputs = process.outputs();
        let files: Vec<ResultFile> =
            outputs.iter().map(|(path, file)| self.describe(path, file, order)).collect();
        let Some(treatments) = select(&files, order, &|path| process.form(path)) else {
            return Captured::Unsettled;
        };
        let mut held = Folder::new();
        let mut owed = Vec::new();
        for ((path, file), treatment) in outputs.iter().zip(treatments) {
            let (is_held, proof) = match treatment {
                Treatment::Store | Treatment::StoreBeginning(None) => (true, None),
                Treatment::StoreBeginning(Some(Debt::Continue)) => {
                    (true, Some(Proof::Differs(file.written_ms)))
                }
                Treatment::StoreBeginning(Some(Debt::WriteAgain)) => (false, Some(Proof::Exists)),
                Treatment::LeaveOut(debt) => (false, debt.map(|_| Proof::Exists)),
            };
            if is_held {
                held.insert(path.clone(), *file);
            }
            owed.extend(proof.map(|proof| (path, proof)));
        }
        self.inherited.drop_paid(&held);
        let mut capture = Capture { files: held, debts: self.inherited.clone() };
        for (path, proof) in owed {
            capture.debts.add(path, proof);
        }
        if self.has_returned_last && *self.last == capture {
            return Captured::Same;
        }
        self.has_returned_last = capture != Capture::default();
        self.last = Rc::new(capture);
        if !self.has_returned_last {
            return Captured::Empty;
        }
        self.changed.insert(order.serial, self.last.clone());
        Captured::Changed
    }

    fn describe(&self, path: &str, file: &File, order: &CaptureOrder) -> ResultFile {
        ResultFile {
            path: path.to_owned(),
            size: file.size,
            // A restored file was written before it was born.
            born_ms: Some(file.born_ms).filter(|born_ms| *born_ms <= file.written_ms),
            written_ms: file.written_ms,
            is_renamed: file.changed_ms > file.written_ms,
            writer: match file.purpose {
                _ if order.end.is_some() => Writer::Unknown,
                _ if !file.is_open => Writer::Gone,
                Purpose::Progress(_) => Writer::Appending,
                _ => Writer::Open,
            },
            history: match self.last.files.get(path) {
                None => History::New,
                Some(old) if old.content != file.content => History::Rewritten,
                Some(old) if old.size < file.size || old.is_open => History::Grown,
                Some(_) => History::Same,
            },
        }
    }
}
