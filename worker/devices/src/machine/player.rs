//! Answers the calls of NVML from a machine file.

use super::calls::{Arg, Call, Responder};
use super::exchange::{Exchange, NOT_FOUND, NOT_SUPPORTED, SUCCESS, TIMEOUT, VERSION_MISMATCH};
use super::file::{Answer, MachineError, MachineFile};
use super::layout::Handles;
use super::stub;
use crate::nvml::short_pci;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

struct Player {
    answers: BTreeMap<String, Answer>,
    handles: Mutex<Handles>,
    /// The event sets that have got the recorded event.
    notified: Mutex<BTreeSet<usize>>,
}

/// Creates the library of a machine.
pub fn install(file: MachineFile) -> Result<PathBuf, MachineError> {
    let player: Arc<dyn Responder> =
        Arc::new(Player { answers: file.nvml, handles: Mutex::default(), notified: Mutex::default() });
    stub::create(&player, |call| !file.missing_functions.contains(call.name))
}

impl Player {
    /// The answer to a search by PCI address. A recording lacks it, because the worker only asks so while it
    /// keeps other GPUs closed.
    fn gpu_at(&self, address: &str) -> Answer {
        let gpu = self.answers.iter().find_map(|(question, answer)| {
            let gpu = question.strip_prefix("nvmlDeviceGetPciInfo_v3(")?.strip_suffix(')')?;
            let Answer::Values(values) = answer else { return None };
            (short_pci(values.last()?.as_str()?) == short_pci(address)).then_some(gpu)
        });
        gpu.map_or(Answer::Error(NOT_FOUND), |gpu| Answer::Values(vec![json!(gpu)]))
    }

    fn give(&self, exchange: &Exchange<'_>, number: usize, answer: Option<&Answer>) -> u32 {
        match answer {
            Some(Answer::Values(values)) => exchange.write(number, values, &mut self.handles.lock()),
            Some(Answer::Error(code)) => *code,
            Some(Answer::Hangs {}) => loop {
                std::thread::park();
            },
            None if exchange.has_items() => {
                exchange.write(number, &[json!(NOT_SUPPORTED)], &mut self.handles.lock())
            }
            None => NOT_SUPPORTED,
        }
    }
}

impl Responder for Player {
    unsafe fn respond(&self, call: &Call, words: &[usize]) -> u32 {
        // SAFETY: the caller guarantees it.
        let exchange = unsafe { Exchange::new(call, words) };
        if !exchange.has_versions() {
            return VERSION_MISMATCH;
        }
        if let Some(address) = exchange.address() {
            return self.give(&exchange, 0, Some(&self.gpu_at(&address)));
        }
        let questions = exchange.questions(&mut self.handles.lock());
        for (number, question) in questions.iter().enumerate() {
            let answer = self.answers.get(question);
            if let Some(timeout) = exchange.word(Arg::Timeout) {
                std::thread::sleep(Duration::from_millis(timeout as u64));
                let is_event = matches!(answer, Some(Answer::Values(_)));
                if answer.is_none() || is_event && !self.notified.lock().insert(words[0]) {
                    return TIMEOUT;
                }
            }
            let status = self.give(&exchange, number, answer);
            if status != SUCCESS {
                return status;
            }
        }
        SUCCESS
    }
}
