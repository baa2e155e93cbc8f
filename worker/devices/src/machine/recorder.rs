//! Records NVML: runs the worker's own session with the driver, and notes each call on its way to the library.

use super::calls::{Arg, CALLS, Call, Responder};
use super::exchange::{Exchange, INSUFFICIENT_SIZE, SUCCESS, TIMEOUT, VERSION_MISMATCH};
use super::file::{Answer, MachineError, MachineFile};
use super::layout::Handles;
use super::stub;
use crate::nvml::{NvmlError, Opening, Options, Record, Source};
use nvml_wrapper_sys::bindings::NvmlLib;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::sync::Arc;
use std::thread::ThreadId;
use std::time::{Duration, Instant};

/// How long the driver may need to open, in deadlines of a reading. The session itself waits six of them for
/// a single GPU.
const OPENING: u32 = 8;
/// Rates need two readings with a period between them, and the first one belongs to the opening.
const READINGS: u32 = 3;
/// Each reading of a device has this call once.
const ONCE_PER_READING: &str = "nvmlDeviceGetUtilizationRates";
const PAUSE: Duration = Duration::from_millis(50);

/// The addresses of NVML's functions, by name.
type Functions = BTreeMap<&'static str, usize>;

struct Recorder {
    functions: Functions,
    notes: Mutex<Notes>,
}

#[derive(Default)]
struct Notes {
    handles: Handles,
    answers: BTreeMap<String, Answer>,
    /// How often each device was read.
    readings: BTreeMap<Vec<String>, u32>,
    /// The questions that are in the library now, and since when.
    pending: HashMap<ThreadId, (Instant, Vec<String>)>,
}

/// Adds the answers of NVML to `file`.
pub fn record(options: &Options, file: &mut MachineFile) -> Result<(), MachineError> {
    let (loaded, library) = std::sync::mpsc::channel();
    let path = options.library.path.clone();
    std::thread::Builder::new().spawn(move || loaded.send(load(&path))).map_err(MachineError::Stub)?;
    let functions = match library.recv_timeout(options.deadline * OPENING) {
        Ok(Ok(functions)) => functions,
        Ok(Err(why)) => {
            file.library_error = Some(why);
            return Ok(());
        }
        Err(_) => {
            file.nvml.insert("nvmlInit_v2()".to_owned(), Answer::Hangs {});
            return Ok(());
        }
    };
    let missing = CALLS.iter().filter(|call| !functions.contains_key(call.name));
    file.missing_functions = missing.map(|call| call.name.to_owned()).collect();
    let recorder = Arc::new(Recorder { functions, notes: Mutex::default() });
    let responder: Arc<dyn Responder> = recorder.clone();
    let path = stub::create(&responder, |call| recorder.functions.contains_key(call.name))?;
    observe(
        &recorder,
        &Options { library: Source { path: path.into(), ..options.library.clone() }, ..options.clone() },
    )?;
    let notes = recorder.notes.lock();
    file.nvml = notes.answers.clone();
    let hung = notes.pending.values().filter(|(since, _)| since.elapsed() > options.deadline / 2);
    file.nvml.extend(hung.flat_map(|(_, questions)| questions).map(|it| (it.clone(), Answer::Hangs {})));
    Ok(())
}

/// Loads the library for the rest of this process. The error is the loader's text without its paths.
fn load(path: &OsString) -> Result<Functions, String> {
    // SAFETY: the worker loads the same library.
    let library = unsafe { NvmlLib::new(path) }.map_err(|error| {
        let text = error.to_string();
        let reason = text.rsplit(": ").next().unwrap_or_default();
        reason.split(" (required by").next().unwrap_or_default().to_owned()
    })?;
    let found = CALLS.iter().filter_map(|call| Some((call.name, stub::address_of(&library, call.name)?)));
    let functions = found.collect();
    std::mem::forget(library);
    Ok(functions)
}

/// Runs one session. A driver that fails or hangs is no error here, because its answers say so.
fn observe(recorder: &Recorder, options: &Options) -> Result<(), MachineError> {
    let opened = match Opening::start(options, Record::default()) {
        Ok(mut opening) => opening.wait(options.deadline * OPENING),
        Err(error) => Some(Err(error)),
    };
    match opened {
        Some(Ok(session)) => {
            // Another thread takes over from one that hangs after a deadline.
            let end = Instant::now() + options.deadline * 2;
            let is_read = || recorder.notes.lock().readings.values().all(|count| *count >= READINGS);
            while !is_read() && Instant::now() < end {
                std::thread::sleep(PAUSE);
            }
            // A call that prevents this is still pending.
            let _ = session.shut_down(options.deadline);
            Ok(())
        }
        Some(Err(NvmlError::Thread(error))) => Err(MachineError::Stub(error)),
        Some(Err(_)) | None => Ok(()),
    }
}

impl Responder for Recorder {
    unsafe fn respond(&self, call: &Call, words: &[usize]) -> u32 {
        // SAFETY: the caller guarantees it.
        let exchange = unsafe { Exchange::new(call, words) };
        if !exchange.has_versions() {
            return VERSION_MISMATCH;
        }
        let thread = std::thread::current().id();
        let mut notes = self.notes.lock();
        let questions = exchange.questions(&mut notes.handles);
        notes.pending.insert(thread, (Instant::now(), questions.clone()));
        drop(notes);
        // SAFETY: the stub only has the functions that the library has.
        let status = unsafe { (call.forward)(self.functions[call.name], words) };
        let mut notes = self.notes.lock();
        notes.pending.remove(&thread);
        if call.name == ONCE_PER_READING {
            *notes.readings.entry(questions.clone()).or_default() += 1;
        }
        let is_length = matches!(status, SUCCESS | INSUFFICIENT_SIZE) && exchange.is_partial();
        // Neither the length of a list nor a wait without an event replaces what is known.
        let is_weak = is_length || status == TIMEOUT && call.args.contains(&Arg::Timeout);
        for (number, question) in questions.into_iter().enumerate() {
            let answer = if status == SUCCESS || is_length {
                Answer::Values(exchange.read(number, &mut notes.handles))
            } else {
                Answer::Error(status)
            };
            if !is_weak || !notes.answers.contains_key(&question) {
                notes.answers.insert(question, answer);
            }
        }
        status
    }
}
