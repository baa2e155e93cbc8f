//! The C structures of NVML as lists of fields, and their conversion from and to the values of a file.

use serde_json::Value;
use std::collections::BTreeMap;

/// A member of a structure. Each has its natural alignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    U8,
    U32,
    U64,
    /// A text that ends with a zero, in this many bytes.
    Chars(usize),
    /// 16 bytes, as hexadecimal digits.
    Uuid,
    /// The handle of a device, as its name.
    Handle,
    /// The version of the structure, which the caller sets. It has no value in the file.
    Version(u32),
}

pub type Layout = &'static [Field];

/// The names of handles, such as `gpu0` and `gpu0.mig1`. Addresses differ between processes.
#[derive(Debug, Default)]
pub struct Handles {
    pub names: BTreeMap<usize, String>,
    last: usize,
}

impl Handles {
    pub fn name(&self, handle: usize) -> String {
        self.names.get(&handle).cloned().unwrap_or_else(|| "unknown".to_owned())
    }

    /// A new handle for an event set or a sample in a replay. It is above those of all devices.
    pub fn fresh(&mut self) -> usize {
        self.last += 1;
        self.last + (1 << 32)
    }

    /// The handle of a device in a replay. Samples have the name of their device, but higher handles.
    pub fn of_device(&mut self, name: &str) -> usize {
        let known = self.names.iter().find(|(_, known)| *known == name).map(|(handle, _)| *handle);
        known.unwrap_or_else(|| {
            self.last += 1;
            self.names.insert(self.last, name.to_owned());
            self.last
        })
    }
}

impl Field {
    fn size(self) -> usize {
        match self {
            Self::U8 => 1,
            Self::U32 | Self::Version(_) => 4,
            Self::U64 | Self::Handle => 8,
            Self::Uuid => 16,
            Self::Chars(size) => size,
        }
    }

    fn alignment(self) -> usize {
        if matches!(self, Self::Chars(_) | Self::Uuid) { 1 } else { self.size() }
    }

    pub fn has_value(self) -> bool {
        !matches!(self, Self::Version(_))
    }

    /// Whether the field can have this value.
    pub fn fits(self, value: &Value) -> bool {
        match self {
            Self::U8 => value.as_u64().is_some_and(|number| u8::try_from(number).is_ok()),
            Self::U32 | Self::Version(_) => {
                value.as_u64().is_some_and(|number| u32::try_from(number).is_ok())
            }
            Self::U64 => value.is_u64(),
            Self::Chars(size) => value.as_str().is_some_and(|text| text.len() < size),
            Self::Uuid => uuid(value).is_some(),
            Self::Handle => value.is_string(),
        }
    }
}

fn uuid(value: &Value) -> Option<u128> {
    u128::from_str_radix(value.as_str()?, 16).ok()
}

/// Each field with its offset.
fn placed(layout: &[Field]) -> impl Iterator<Item = (usize, Field)> {
    layout.iter().scan(0_usize, |end, field| {
        let start = end.next_multiple_of(field.alignment());
        *end = start + field.size();
        Some((start, *field))
    })
}

/// The size of the structure, with the padding at its end.
pub fn size(layout: &[Field]) -> usize {
    let end = placed(layout).last().map_or(0, |(start, field)| start + field.size());
    end.next_multiple_of(layout.iter().map(|field| field.alignment()).max().unwrap_or(1))
}

/// The values of the structure at `address`.
///
/// # Safety
/// The address is that of an initialized structure with this layout.
pub unsafe fn read(layout: &[Field], address: usize, handles: &Handles) -> Vec<Value> {
    let value = |(offset, field): (usize, Field)| {
        let at = address + offset;
        // SAFETY: the field is inside of the structure, and aligned.
        unsafe {
            match field {
                Field::U8 => Value::from(*(at as *const u8)),
                Field::U32 | Field::Version(_) => Value::from(*(at as *const u32)),
                Field::U64 => Value::from(*(at as *const u64)),
                Field::Chars(size) => {
                    let bytes = (0..size.saturating_sub(1)).map(|n| *((at + n) as *const u8));
                    let ascii = |byte: u8| if byte.is_ascii() { char::from(byte) } else { '?' };
                    Value::from(bytes.take_while(|byte| *byte != 0).map(ascii).collect::<String>())
                }
                Field::Uuid => Value::from(format!("{:032x}", u128::from_be_bytes(*(at as *const [u8; 16])))),
                Field::Handle => Value::from(handles.name(*(at as *const usize))),
            }
        }
    };
    placed(layout).filter(|(_, field)| field.has_value()).map(value).collect()
}

/// Writes the next values into the structure at `address`. No value leads to a write outside of it.
///
/// # Safety
/// The address is that of a writable structure with this layout.
pub unsafe fn write(
    layout: &[Field],
    address: usize,
    values: &mut std::slice::Iter<'_, Value>,
    handles: &mut Handles,
) {
    for ((offset, field), value) in placed(layout).filter(|(_, field)| field.has_value()).zip(values) {
        let at = address + offset;
        let number = value.as_u64().unwrap_or(0);
        let text = value.as_str().unwrap_or_default();
        // SAFETY: the field is inside of the structure, and aligned.
        unsafe {
            match field {
                Field::U8 => *(at as *mut u8) = number as u8,
                Field::U32 | Field::Version(_) => *(at as *mut u32) = number as u32,
                Field::U64 => *(at as *mut u64) = number,
                Field::Chars(size) => {
                    std::ptr::write_bytes(at as *mut u8, 0, size);
                    let length = text.len().min(size.saturating_sub(1));
                    std::ptr::copy_nonoverlapping(text.as_ptr(), at as *mut u8, length);
                }
                Field::Uuid => *(at as *mut [u8; 16]) = uuid(value).unwrap_or(0).to_be_bytes(),
                Field::Handle => *(at as *mut usize) = handles.of_device(text),
            }
        }
    }
}

/// Whether the caller has set the version that the layout describes. Another one has another size.
///
/// # Safety
/// If the layout begins with a version, the address is that of a structure that does so too.
pub unsafe fn has_version(layout: &[Field], address: usize) -> bool {
    let Some(Field::Version(version)) = layout.first() else { return true };
    // SAFETY: the caller guarantees it.
    let word = unsafe { *(address as *const u32) };
    // `NVML_STRUCT_VERSION` has the version in its highest byte. GPM uses plain numbers.
    word == *version || word >> 24 == *version
}
