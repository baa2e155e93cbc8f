//! Writes the tagged format. A struct is a map from tags to values. A variant is its tag, or an array of
//! its tag and such a map.

use minicbor::{Encoder, encode::Write};
use std::convert::Infallible;

/// A value that can be written in the tagged format.
pub trait Encode {
    fn put(&self, to: &mut Writer);

    /// Whether a field with this value is left out.
    fn is_unset(&self) -> bool {
        false
    }

    /// Writes the value of a field that is set.
    fn put_field(&self, to: &mut Writer) {
        self.put(to);
    }

    /// Writes a list of such values.
    fn put_all(items: &[Self], to: &mut Writer)
    where
        Self: Sized,
    {
        to.array(items.len());
        items.iter().for_each(|item| item.put(to));
    }
}

/// The bytes so far. A vector accepts every write, so the results of the encoder are ignored.
pub struct Writer {
    pub(crate) cbor: Encoder<Buffer>,
    /// Whether something was written that the positional layout lacks.
    pub(crate) has_added: bool,
}

/// The encoder's own code for a vector is not inlined, so it would call `memcpy` for each single byte.
pub(crate) struct Buffer(Vec<u8>);

impl Write for Buffer {
    type Error = Infallible;

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// The fields of a value that is being written.
pub struct Fields<'a> {
    to: &'a mut Writer,
    variant: Option<u32>,
    /// The position of the head of the map.
    head: usize,
    count: u8,
}

/// The head of an empty map, to which a length below [`SHORT`] is added.
const MAP: u8 = 0xa0;
const SHORT: u8 = 24;

impl Writer {
    /// Appends a value to these bytes.
    #[must_use]
    pub fn append(bytes: Vec<u8>, value: &dyn Encode) -> Vec<u8> {
        Self::of(bytes, value).into_bytes()
    }

    pub(crate) fn of(bytes: Vec<u8>, value: &dyn Encode) -> Self {
        let mut to = Self { cbor: Encoder::new(Buffer(bytes)), has_added: false };
        value.put(&mut to);
        to
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.cbor.into_writer().0
    }

    /// Begins a list.
    pub fn array(&mut self, length: usize) {
        let _ = self.cbor.array(length as u64);
    }

    pub(crate) fn map(&mut self, length: usize) {
        let _ = self.cbor.map(length as u64);
    }

    /// Begins a struct.
    pub fn fields(&mut self) -> Fields<'_> {
        Fields { to: self, variant: None, head: 0, count: 0 }
    }

    /// Begins a variant.
    pub fn variant(&mut self, tag: u32, is_added: bool) -> Fields<'_> {
        self.has_added |= is_added;
        Fields { variant: Some(tag), ..self.fields() }
    }
}

impl Fields<'_> {
    /// Writes a field, unless it is unset.
    pub fn field<T: Encode>(&mut self, tag: u32, value: &T, is_added: bool) -> &mut Self {
        if !value.is_unset() {
            self.tag(tag, is_added);
            value.put_field(self.to);
        }
        self
    }

    fn tag(&mut self, tag: u32, is_added: bool) {
        if self.count == 0 {
            if let Some(variant) = self.variant {
                self.to.array(2);
                variant.put(self.to);
            }
            self.head = self.to.cbor.writer().0.len();
            self.to.map(0);
        }
        self.count += 1;
        self.to.has_added |= is_added;
        tag.put(self.to);
    }

    /// Writes the number of fields, which is only known now.
    pub fn end(&mut self) {
        let bytes = &mut self.to.cbor.writer_mut().0;
        match (self.count, self.variant) {
            (0, Some(variant)) => variant.put(self.to),
            (0, None) => self.to.map(0),
            (count @ ..SHORT, _) => bytes[self.head] = MAP + count,
            (count, _) => drop(bytes.splice(self.head..=self.head, [MAP + SHORT, count])),
        }
    }
}
