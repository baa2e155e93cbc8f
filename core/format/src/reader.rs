//! Reads the tagged format. No length in the bytes is trusted.

use minicbor::{Decoder, data::Type};
use std::fmt::Display;

/// Maximum memory that is reserved for a list before its items are read.
const RESERVED_BYTES: usize = 1 << 20;

/// Why bytes are no value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unreadable(Box<str>);

pub type Read<T> = Result<T, Unreadable>;

impl Unreadable {
    #[cold]
    pub fn new(reason: impl Display) -> Self {
        Self(reason.to_string().into())
    }

    /// The version byte is unknown.
    #[must_use]
    pub fn format(found: u8) -> Self {
        let (program, newest) = (env!("CARGO_PKG_VERSION"), crate::TAGGED);
        Self::new(format_args!(
            "the data has format {found}, but Muster {program} reads formats up to {newest}; use the version \
             that wrote it"
        ))
    }

    #[must_use]
    pub fn variant(of: &str, tag: u32) -> Self {
        Self::new(format_args!("Muster {} does not know variant {tag} of {of}", env!("CARGO_PKG_VERSION")))
    }

    #[cold]
    fn at(self, field: &str) -> Self {
        Self::new(format_args!("{field}: {self}"))
    }
}

/// A value that can be read from the tagged format.
pub trait Decode: Sized {
    fn take(from: &mut Reader<'_>) -> Read<Self>;

    /// The value of a field that was left out. `None` if such a field is always written.
    #[must_use]
    fn unset() -> Option<Self> {
        None
    }

    /// Reads the value of a field that is set.
    fn take_field(from: &mut Reader<'_>) -> Read<Self> {
        Self::take(from)
    }

    /// Reads a list of such values.
    fn take_all(from: &mut Reader<'_>) -> Read<Vec<Self>> {
        let length = from.array()?;
        let mut items = Vec::with_capacity(length.min(RESERVED_BYTES / size_of::<Self>().max(1)));
        for _ in 0..length {
            items.push(Self::take(from)?);
        }
        Ok(items)
    }
}

/// The bytes that are left.
pub struct Reader<'b>(pub(crate) Decoder<'b>);

/// The fields of a value that is being read, in the order of their tags.
pub struct Fields<'a, 'b> {
    from: &'a mut Reader<'b>,
    /// Number of tags that were not read yet.
    left: usize,
    /// A tag whose value is next.
    ahead: Option<u32>,
    last: Option<u32>,
}

impl<'b> Reader<'b> {
    /// The one value in these bytes.
    pub fn whole<T: Decode>(bytes: &'b [u8]) -> Read<T> {
        let mut from = Self(Decoder::new(bytes));
        let value = from.value()?;
        if from.left() == 0 { Ok(value) } else { Err(Unreadable::new("bytes follow the value")) }
    }

    pub fn value<T: Decode>(&mut self) -> Read<T> {
        T::take(self)
    }

    pub fn text(&mut self) -> Read<&'b str> {
        self.0.str().map_err(Unreadable::new)
    }

    /// Begins a list, and returns its length.
    pub fn array(&mut self) -> Read<usize> {
        let length = self.0.array().map_err(Unreadable::new)?;
        self.possible(length)
    }

    pub(crate) fn array_of(&mut self, length: usize) -> Read<()> {
        if self.array()? == length { Ok(()) } else { Err(Unreadable::new("a tuple has another length")) }
    }

    pub(crate) fn map(&mut self) -> Read<usize> {
        let length = self.0.map().map_err(Unreadable::new)?;
        self.possible(length)
    }

    fn left(&self) -> usize {
        self.0.input().len() - self.0.position()
    }

    fn possible(&self, length: Option<u64>) -> Read<usize> {
        let length = length.and_then(|length| usize::try_from(length).ok());
        length.filter(|length| *length <= self.left()).ok_or_else(|| Unreadable::new("a list is cut off"))
    }

    /// Begins a struct.
    pub fn fields(&mut self) -> Read<Fields<'_, 'b>> {
        Ok(Fields { left: self.map()?, from: self, ahead: None, last: None })
    }

    /// Begins a variant, and returns its tag.
    pub fn variant(&mut self) -> Read<(u32, Fields<'_, 'b>)> {
        if matches!(self.0.datatype(), Ok(Type::Array)) {
            self.array_of(2)?;
            return Ok((self.value()?, self.fields()?));
        }
        Ok((self.value()?, Fields { left: 0, from: self, ahead: None, last: None }))
    }
}

impl Fields<'_, '_> {
    pub fn get<T: Decode>(&mut self, tag: u32, name: &str) -> Read<T> {
        let value = match self.seek(tag.into())? {
            true => T::take_field(self.from),
            false => T::unset().ok_or_else(|| Unreadable::new("the field is missing")),
        };
        value.map_err(|error| error.at(name))
    }

    /// Skips the fields that a later version has added.
    pub fn end(&mut self) -> Read<()> {
        self.seek(u64::MAX).map(drop)
    }

    /// Skips the fields before this tag. Returns whether its value is next.
    fn seek(&mut self, wanted: u64) -> Read<bool> {
        loop {
            if self.ahead.is_none() && self.left > 0 {
                self.ahead = Some(self.from.value()?);
                if self.ahead <= self.last {
                    return Err(Unreadable::new("the fields are out of order"));
                }
                (self.last, self.left) = (self.ahead, self.left - 1);
            }
            match self.ahead.take_if(|tag| u64::from(*tag) <= wanted) {
                Some(tag) if u64::from(tag) < wanted => self.from.0.skip().map_err(Unreadable::new)?,
                found => return Ok(found.is_some()),
            }
        }
    }
}
