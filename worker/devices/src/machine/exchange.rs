//! One call of NVML in progress: its questions as text, and its outputs as the values of a file.

use super::calls::{Arg, Call};
use super::layout::{self, Field, Handles};
use nvml_wrapper_sys::bindings::{nvmlFieldValue_t, nvmlGpmMetric_t, nvmlGpmMetricsGet_t};
use serde_json::{Value, json};
use std::ffi::CStr;

pub const SUCCESS: u32 = 0;
pub const NOT_SUPPORTED: u32 = 3;
pub const NOT_FOUND: u32 = 6;
pub const INSUFFICIENT_SIZE: u32 = 7;
pub const TIMEOUT: u32 = 10;
pub const VERSION_MISMATCH: u32 = 25;
/// Longer lists are cut.
const ROWS_MAX: usize = 4096;
/// The status, the type and the bits of a field's value.
const FIELD: [Field; 3] = [Field::U32, Field::U32, Field::U64];

/// Whether a call can return these values.
pub fn fits(call: &Call, values: &[Value]) -> bool {
    let all_fit = |fields: &[Field], values: &[Value]| {
        fields.len() == values.len() && fields.iter().zip(values).all(|(field, value)| field.fits(value))
    };
    let mut fields = Vec::new();
    for arg in call.args {
        match arg {
            Arg::Bits => return values.iter().all(Value::is_u64),
            Arg::Fields => return all_fit(&FIELD, values),
            Arg::Metrics => {
                return matches!(values, [status, value] if Field::U32.fits(status) && value.is_number());
            }
            Arg::Text => fields.push(Field::Chars(usize::MAX)),
            Arg::NewDevice => fields.push(Field::Handle),
            Arg::Out(layout) | Arg::List(layout) => fields.extend(layout.iter().filter(|it| it.has_value())),
            _ => {}
        }
    }
    if call.args.contains(&Arg::Count) {
        values.iter().all(|row| row.as_array().is_some_and(|row| all_fit(&fields, row)))
    } else {
        all_fit(&fields, values)
    }
}

/// A call with its arguments.
pub struct Exchange<'a> {
    call: &'a Call,
    words: &'a [usize],
    /// The number of rows for which the caller's lists have room.
    room: usize,
}

impl<'a> Exchange<'a> {
    /// # Safety
    /// `words` are valid arguments of the call for as long as the value exists. All methods rely on it.
    pub unsafe fn new(call: &'a Call, words: &'a [usize]) -> Self {
        let mut exchange = Self { call, words, room: 0 };
        exchange.room = exchange.count();
        exchange
    }

    fn args(&self) -> impl Iterator<Item = (Arg, usize)> {
        self.call.args.iter().copied().zip(self.words.iter().copied())
    }

    /// The argument of this kind.
    pub fn word(&self, kind: Arg) -> Option<usize> {
        self.args().find(|(arg, _)| *arg == kind).map(|(_, word)| word)
    }

    fn size(&self) -> usize {
        self.word(Arg::Size).unwrap_or(0)
    }

    fn count(&self) -> usize {
        // SAFETY: see `new`.
        self.word(Arg::Count).map_or(0, |at| unsafe { *(at as *const u32) } as usize)
    }

    /// Whether the lists have no room for all rows that the library has reported.
    pub fn is_partial(&self) -> bool {
        self.count() > self.room
    }

    /// The PCI address that the call asks for.
    pub fn address(&self) -> Option<String> {
        // SAFETY: see `new`.
        self.word(Arg::Address)
            .map(|at| unsafe { CStr::from_ptr(at as *const _) }.to_string_lossy().into_owned())
    }

    /// Whether each structure has the version that is described.
    pub fn has_versions(&self) -> bool {
        self.args().all(|(arg, at)| match arg {
            // SAFETY: see `new`.
            Arg::Out(layout) => unsafe { layout::has_version(layout, at) },
            _ => true,
        })
    }

    fn field(&self, number: usize) -> Option<*mut nvmlFieldValue_t> {
        let first = self.word(Arg::Fields)? as *mut nvmlFieldValue_t;
        (number < self.size()).then(|| first.wrapping_add(number))
    }

    fn metric(&self, number: usize) -> Option<*mut nvmlGpmMetric_t> {
        let all = self.word(Arg::Metrics)? as *mut nvmlGpmMetricsGet_t;
        // SAFETY: see `new`.
        unsafe {
            let first = (&raw mut (*all).metrics).cast::<nvmlGpmMetric_t>();
            (number < (*all).numMetrics as usize).then(|| first.add(number))
        }
    }

    /// The inputs that select the answer. Notes to which device a sample belongs.
    fn inputs(&self, handles: &mut Handles) -> Vec<String> {
        let mut inputs = Vec::new();
        for (arg, word) in self.args() {
            match arg {
                Arg::Device => inputs.push(handles.name(word)),
                Arg::Number => inputs.push(word.to_string()),
                Arg::Address => inputs.extend(self.address()),
                Arg::Sample => drop(handles.names.insert(word, inputs.join(", "))),
                Arg::OldSample => drop(handles.names.remove(&word)),
                Arg::Metrics => {
                    // SAFETY: see `new`.
                    let sample = unsafe { (*(word as *const nvmlGpmMetricsGet_t)).sample2 };
                    inputs.push(handles.name(sample as usize));
                }
                _ => {}
            }
        }
        inputs
    }

    /// The questions of the call: one for each field or metric, and else a single one.
    pub fn questions(&self, handles: &mut Handles) -> Vec<String> {
        let name = self.call.name;
        let inputs = self.inputs(handles).join(", ");
        if !self.has_items() {
            return vec![format!("{name}({inputs})")];
        }
        // SAFETY: see `new`.
        let item = |number| unsafe {
            let field = self.field(number).map(|it| format!("{}, {}", (*it).fieldId, (*it).scopeId));
            field.or_else(|| self.metric(number).map(|it| (*it).metricId.to_string()))
        };
        (0..).map_while(item).map(|item| format!("{name}({inputs}, {item})")).collect()
    }

    /// Whether each question has a status of its own, besides that of the call.
    pub fn has_items(&self) -> bool {
        self.call.args.iter().any(|arg| matches!(arg, Arg::Fields | Arg::Metrics))
    }

    /// What the library has answered to the question with this number. Names the handle that it has returned.
    pub fn read(&self, number: usize, handles: &mut Handles) -> Vec<Value> {
        // SAFETY: see `new`. The library has written the outputs.
        unsafe {
            if let Some(field) = self.field(number).map(|field| &*field) {
                return vec![json!(field.nvmlReturn), json!(field.valueType), json!(field.value.ullVal)];
            }
            if let Some(metric) = self.metric(number).map(|metric| &*metric) {
                // JSON has no NaN.
                let value = if metric.value.is_finite() { metric.value } else { -1.0 };
                return vec![json!(metric.nvmlReturn), json!(value)];
            }
            if self.word(Arg::Count).is_some() {
                return (0..self.count().min(ROWS_MAX)).map(|row| self.read_row(row, handles)).collect();
            }
            let mut values = Vec::new();
            for (arg, at) in self.args() {
                match arg {
                    Arg::Out(layout) => values.extend(layout::read(layout, at, handles)),
                    Arg::Text => values.extend(layout::read(&[Field::Chars(self.size())], at, handles)),
                    Arg::Bits => {
                        let words = std::slice::from_raw_parts(at as *const u64, self.size());
                        let used = words.iter().rposition(|word| *word != 0).map_or(0, |last| last + 1);
                        values.extend(words[..used].iter().map(|word| json!(word)));
                    }
                    Arg::NewDevice => values.push(json!(self.name_device(*(at as *const usize), handles))),
                    _ => {}
                }
            }
            values
        }
    }

    /// A row of the lists. It has zeros if the caller only asked for their length.
    fn read_row(&self, row: usize, handles: &Handles) -> Value {
        let mut values = Vec::new();
        for (arg, at) in self.args() {
            match arg {
                Arg::List(layout) if self.is_partial() => values.extend(layout.iter().map(|_| json!(0))),
                Arg::List(layout) => {
                    // SAFETY: see `new`. The library has written this row.
                    values.extend(unsafe { layout::read(layout, at + row * layout::size(layout), handles) });
                }
                _ => {}
            }
        }
        Value::Array(values)
    }

    fn name_device(&self, handle: usize, handles: &mut Handles) -> String {
        let name = match (self.word(Arg::Device), self.word(Arg::Number)) {
            (Some(gpu), Some(slot)) => format!("{}.mig{slot}", handles.name(gpu)),
            (None, Some(index)) => format!("gpu{index}"),
            // A GPU is opened by its address only after it was opened by its number.
            _ => handles.name(handle),
        };
        handles.names.insert(handle, name.clone());
        name
    }

    /// Gives the caller the values for the question with this number. Returns the status of the call.
    pub fn write(&self, number: usize, values: &[Value], handles: &mut Handles) -> u32 {
        let integer = |at: usize| values.get(at).and_then(Value::as_u64).unwrap_or(0);
        // SAFETY: see `new`. No write depends on the length of a value.
        unsafe {
            if let Some(field) = self.field(number) {
                (*field).nvmlReturn = integer(0) as u32;
                (*field).valueType = integer(1) as u32;
                (*field).value.ullVal = integer(2);
            }
            if let Some(metric) = self.metric(number) {
                (*metric).nvmlReturn = integer(0) as u32;
                (*metric).value = values.get(1).and_then(Value::as_f64).unwrap_or(0.0);
            }
            if let Some(count) = self.word(Arg::Count) {
                *(count as *mut u32) = values.len() as u32;
                return self.write_rows(values, handles);
            }
            let mut rest = values.iter();
            for (arg, at) in self.args() {
                match arg {
                    Arg::Out(layout) => layout::write(layout, at, &mut rest, handles),
                    Arg::Text => layout::write(&[Field::Chars(self.size())], at, &mut rest, handles),
                    Arg::Bits => (0..self.size()).for_each(|n| *(at as *mut u64).add(n) = integer(n)),
                    Arg::NewDevice => layout::write(&[Field::Handle], at, &mut rest, handles),
                    Arg::NewObject => *(at as *mut usize) = handles.fresh(),
                    _ => {}
                }
            }
        }
        SUCCESS
    }

    fn write_rows(&self, rows: &[Value], handles: &mut Handles) -> u32 {
        if rows.len() > self.room {
            return INSUFFICIENT_SIZE;
        }
        for (number, row) in rows.iter().filter_map(Value::as_array).enumerate() {
            let mut rest = row.iter();
            for (arg, at) in self.args() {
                if let Arg::List(layout) = arg {
                    // SAFETY: see `new`. The list has room for this row.
                    unsafe { layout::write(layout, at + number * layout::size(layout), &mut rest, handles) };
                }
            }
        }
        SUCCESS
    }
}
