//! Reads a pickle of plain data. It knows no instruction that imports or calls anything.
//!
//! Containers are numbers in one table, so a shared or nested one is never copied, and nothing recurses.

use thiserror::Error;

/// An entry of a dump has about 70 instructions and 10 containers, and some more for its stack. These
/// limits admit 20,000 entries, ten times the usual number.
const INSTRUCTIONS_MAX: usize = 3_000_000;
const ITEMS_MAX: usize = 400_000;
/// Number of keys that a lookup compares.
const KEYS_MAX: usize = 32;

/// Why a pickle is refused.
#[derive(Debug, PartialEq, Eq, Error)]
pub enum PickleError {
    #[error("it is damaged or no pickle")]
    Damaged,
    #[error("it has the instruction {0:#04x}, which is not plain data")]
    Instruction(u8),
    #[error("it has too many values")]
    TooMany,
}
use PickleError::{Damaged, TooMany};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Value {
    /// `None`, or a value that no analysis needs, such as a negative number.
    Other,
    /// Also a boolean.
    Number(u64),
    /// Its start and end in the bytes.
    Text(u32, u32),
    /// A list, a tuple, or the alternating keys and values of a dictionary.
    Container(usize),
}

#[derive(Debug, Default)]
pub struct Pickle<'a> {
    bytes: &'a [u8],
    at: usize,
    containers: Vec<Vec<Value>>,
    stack: Vec<Value>,
    marks: Vec<usize>,
    memo: Vec<Value>,
}

impl<'a> Pickle<'a> {
    /// Returns the pickle and its outermost value.
    pub fn read(bytes: &'a [u8]) -> Result<(Self, Value), PickleError> {
        if bytes.first() != Some(&0x80) {
            return Err(Damaged);
        }
        let mut pickle = Self { bytes, ..Self::default() };
        for _ in 0..INSTRUCTIONS_MAX {
            let code = pickle.take(1)?[0];
            if code == b'.' {
                let top = pickle.stack.pop().ok_or(Damaged)?;
                return Ok((pickle, top));
            }
            pickle.execute(code)?;
            if pickle.containers.len() + pickle.stack.len() + pickle.marks.len() > ITEMS_MAX {
                break;
            }
        }
        Err(TooMany)
    }

    /// Empty if the value is no container.
    pub fn items(&self, value: Value) -> &[Value] {
        match value {
            Value::Container(number) => &self.containers[number],
            _ => &[],
        }
    }

    /// Empty if the value is no text.
    pub fn text(&self, value: Value) -> &'a [u8] {
        match value {
            Value::Text(start, end) => &self.bytes[start as usize..end as usize],
            _ => &[],
        }
    }

    pub fn get(&self, dictionary: Value, key: &str) -> Value {
        let mut pairs = self.items(dictionary).as_chunks::<2>().0.iter().take(KEYS_MAX);
        pairs.find(|pair| self.text(pair[0]) == key.as_bytes()).map_or(Value::Other, |pair| pair[1])
    }

    /// A number, or a text with one.
    pub fn number(&self, value: Value) -> Option<u64> {
        match (value, self.text(value)) {
            (Value::Number(number), _) => Some(number),
            (_, text) if text.len() <= 20 => std::str::from_utf8(text).ok()?.parse().ok(),
            _ => None,
        }
    }

    /// The comments have the names of Python's `pickletools`.
    fn execute(&mut self, code: u8) -> Result<(), PickleError> {
        let value = match code {
            // PROTO, FRAME
            0x80 => return self.take(1).map(|_| ()),
            0x95 => return self.take(8).map(|_| ()),
            b'(' => {
                self.marks.push(self.stack.len());
                return Ok(());
            }
            // BINPUT, LONG_BINPUT, MEMOIZE
            b'q' => return self.size(1).and_then(|slot| self.remember(slot)),
            b'r' => return self.size(4).and_then(|slot| self.remember(slot)),
            0x94 => return self.remember(self.memo.len()),
            // APPEND, SETITEM, APPENDS, SETITEMS
            b'a' => return self.extend(Some(1)),
            b's' => return self.extend(Some(2)),
            b'e' | b'u' => return self.extend(None),
            // BINGET, LONG_BINGET
            b'h' | b'j' => {
                let slot = self.size(if code == b'h' { 1 } else { 4 })?;
                *self.memo.get(slot).ok_or(Damaged)?
            }
            // NONE, BINFLOAT, NEWTRUE, NEWFALSE
            b'N' => Value::Other,
            b'G' => self.take(8).map(|_| Value::Other)?,
            0x88 | 0x89 => Value::Number(u64::from(code == 0x88)),
            // BININT1, BININT2, BININT, LONG1
            b'K' => Value::Number(unsigned(self.take(1)?)),
            b'M' => Value::Number(unsigned(self.take(2)?)),
            b'J' => signed(self.take(4)?),
            0x8a => signed(self.size(1).and_then(|size| self.take(size))?),
            // SHORT_BINUNICODE, SHORT_BINBYTES, BINUNICODE, BINBYTES
            0x8c | b'C' => self.read_text(1)?,
            b'X' | b'B' => self.read_text(4)?,
            // The empty containers, TUPLE1 to TUPLE3, TUPLE
            b']' | b'}' | b')' => self.container(Some(0))?,
            0x85..=0x87 => self.container(Some(usize::from(code - 0x84)))?,
            b't' => self.container(None)?,
            _ => return Err(PickleError::Instruction(code)),
        };
        self.stack.push(value);
        Ok(())
    }

    fn take(&mut self, count: usize) -> Result<&'a [u8], PickleError> {
        let taken = self.bytes.get(self.at..self.at.saturating_add(count)).ok_or(Damaged)?;
        self.at += count;
        Ok(taken)
    }

    fn size(&mut self, width: usize) -> Result<usize, PickleError> {
        usize::try_from(unsigned(self.take(width)?)).map_err(|_| Damaged)
    }

    fn read_text(&mut self, width: usize) -> Result<Value, PickleError> {
        let size = self.size(width)?;
        self.take(size)?;
        let offset = |at: usize| u32::try_from(at).map_err(|_| TooMany);
        Ok(Value::Text(offset(self.at - size)?, offset(self.at)?))
    }

    fn remember(&mut self, slot: usize) -> Result<(), PickleError> {
        if slot > ITEMS_MAX {
            return Err(TooMany);
        }
        self.memo.resize(self.memo.len().max(slot + 1), Value::Other);
        self.memo[slot] = *self.stack.last().ok_or(Damaged)?;
        Ok(())
    }

    /// Removes `count` values from the stack, or those above the last mark.
    fn pop(&mut self, count: Option<usize>) -> Result<Vec<Value>, PickleError> {
        let from = match count {
            Some(count) => self.stack.len().checked_sub(count),
            None => self.marks.pop(),
        };
        let from = from.filter(|from| *from <= self.stack.len()).ok_or(Damaged)?;
        Ok(self.stack.drain(from..).collect())
    }

    fn container(&mut self, count: Option<usize>) -> Result<Value, PickleError> {
        let items = self.pop(count)?;
        self.containers.push(items);
        Ok(Value::Container(self.containers.len() - 1))
    }

    fn extend(&mut self, count: Option<usize>) -> Result<(), PickleError> {
        let items = self.pop(count)?;
        let Some(&Value::Container(number)) = self.stack.last() else { return Err(Damaged) };
        self.containers[number].extend(items);
        Ok(())
    }
}

fn unsigned(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

fn signed(bytes: &[u8]) -> Value {
    let fits = bytes.len() <= 8 && bytes.last().is_none_or(|last| *last < 0x80);
    if fits { Value::Number(unsigned(bytes)) } else { Value::Other }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pickle_with_code_or_without_bounds_is_refused() {
        let error = |body: &[u8]| Pickle::read(&[&[0x80, 2][..], body].concat()).err();
        assert_eq!(error(b"cbuiltins\nprint\n)R."), Some(PickleError::Instruction(b'c')));
        assert_eq!(error(b"X\xff\xff\xff\xff."), Some(Damaged));
        assert_eq!(error(b"]r\xff\xff\xff\x7f."), Some(TooMany));
        assert_eq!(error(b"NNN(\x87t."), Some(Damaged));
        assert_eq!(error(&b"]".repeat(ITEMS_MAX + 1)), Some(TooMany));
    }

    #[test]
    fn pickle_that_doubles_at_each_level_stays_small() {
        let bytes = [b"\x80\x02]".to_vec(), b"q\x00h\x00\x86".repeat(50_000), b".".to_vec()].concat();
        let (pickle, top) = Pickle::read(&bytes).unwrap();
        assert_eq!((pickle.items(top).len(), pickle.containers.len()), (2, 50_001));
    }
}
