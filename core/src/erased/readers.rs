//! The only visitors and the only seed that a parser sees.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, Visitor};

use super::fault::Lent;
use super::{Input, Reader, Seed};

pub(super) struct AsSeed<'a, 'de>(pub(super) &'a mut dyn Seed<'de>);

pub(super) struct AsVisitor<'a, 'de>(pub(super) &'a mut dyn Reader<'de>);

/// The YAML parser recognises the buffer of untagged enums by the name and path of its visitor, and then keeps
/// the tags of values. This visitor stands for that one.
mod private {
    pub(in crate::erased) mod de {
        use crate::erased::Reader;

        pub(in crate::erased) struct ContentVisitor<'a, 'de>(pub(in crate::erased) &'a mut dyn Reader<'de>);
    }
}

pub(super) use private::de::ContentVisitor;

impl<'de> DeserializeSeed<'de> for AsSeed<'_, 'de> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        let mut lent = Lent::<Option<D>, D::Error>::new(Some(parser));
        let result = self.0.read_from(&mut lent);
        lent.finish(result)
    }
}

/// Methods for values without parts. serde passes narrower numbers, characters and other bytes to them.
macro_rules! visit {
    ($($method:ident($($name:ident: $type:ty)?) => $input:expr;)*) => {$(
        fn $method<E: Error>(self, $($name: $type)?) -> Result<(), E> {
            let result = self.0.read($input);
            Lent::<(), E>::new(()).finish(result)
        }
    )*};
}

macro_rules! visitor {
    ($visitor:ident) => {
        impl<'de> Visitor<'de> for $visitor<'_, 'de> {
            type Value = ();

            visit! {
                visit_bool(value: bool) => Input::Bool(value);
                visit_i64(value: i64) => Input::Signed(value);
                visit_u64(value: u64) => Input::Unsigned(value);
                visit_i128(value: i128) => Input::WideSigned(value);
                visit_u128(value: u128) => Input::WideUnsigned(value);
                visit_f64(value: f64) => Input::Float(value);
                visit_str(value: &str) => Input::Str(value);
                visit_borrowed_str(value: &'de str) => Input::BorrowedStr(value);
                visit_string(value: String) => Input::String(value);
                visit_bytes(value: &[u8]) => Input::Bytes(value);
                visit_none() => Input::None;
                visit_unit() => Input::Unit;
            }

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.describe(f)
            }

            fn visit_some<D: Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
                let mut lent = Lent::<Option<D>, D::Error>::new(Some(parser));
                let result = self.0.read(Input::Some(&mut lent));
                lent.finish(result)
            }

            fn visit_newtype_struct<D: Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
                let mut lent = Lent::<Option<D>, D::Error>::new(Some(parser));
                let result = self.0.read(Input::Newtype(&mut lent));
                lent.finish(result)
            }

            fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<(), A::Error> {
                let mut lent = Lent::<A, A::Error>::new(items);
                let result = self.0.read(Input::Seq(&mut lent));
                lent.finish(result)
            }

            fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<(), A::Error> {
                let mut lent = Lent::<A, A::Error>::new(entries);
                let result = self.0.read(Input::Map(&mut lent));
                lent.finish(result)
            }

            fn visit_enum<A: EnumAccess<'de>>(self, variants: A) -> Result<(), A::Error> {
                let part = (Some(variants), None::<A::Variant>);
                let mut lent = Lent::<_, A::Error>::new(part);
                let result = self.0.read(Input::Enum(&mut lent));
                lent.finish(result)
            }
        }
    };
}

visitor!(AsVisitor);
visitor!(ContentVisitor);
