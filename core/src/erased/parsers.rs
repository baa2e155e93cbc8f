//! The parts of a parser as trait objects, and the only parser that a type sees.

use serde::de::{DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor};

use super::fault::{Fault, Lent};
use super::readers::{AsSeed, AsVisitor, ContentVisitor};
use super::{Done, Once, Reader, Seed};

type Names = &'static [&'static str];

/// The value that `visitor` produces during `step`.
fn visited<'de, V: Visitor<'de>>(
    visitor: V,
    step: impl FnOnce(&mut dyn Reader<'de>) -> Done,
) -> Result<V::Value, Fault> {
    let mut once: Once<V, V::Value> = Once { reader: Some(visitor), value: None };
    step(&mut once)?;
    once.value.ok_or_else(Fault::misused)
}

/// The value that `seed` produces during `step`. `None` at the end of a list or table.
fn seeded<'de, S: DeserializeSeed<'de>>(
    seed: S,
    step: impl FnOnce(&mut dyn Seed<'de>) -> Done,
) -> Result<Option<S::Value>, Fault> {
    let mut once: Once<S, S::Value> = Once { reader: Some(seed), value: None };
    step(&mut once)?;
    Ok(once.value)
}

pub(super) struct AsParser<'a, 'de>(pub(super) &'a mut dyn Parser<'de>);

macro_rules! parser {
    ($($method:ident($($name:ident: $type:ty),*);)*) => {
        /// A [`Deserializer`] of any type.
        pub(super) trait Parser<'de> {
            $(fn $method(&mut self, $($name: $type,)* reader: &mut dyn Reader<'de>) -> Done;)*
            fn any(&mut self, visitor_name: &str, reader: &mut dyn Reader<'de>) -> Done;
            fn is_text(&self) -> bool;
        }

        impl<'de, D: Deserializer<'de>> Parser<'de> for Lent<Option<D>, D::Error> {
            $(fn $method(&mut self, $($name: $type,)* reader: &mut dyn Reader<'de>) -> Done {
                let parser = self.part.take().ok_or_else(Fault::misused)?;
                self.keep(parser.$method($($name,)* AsVisitor(reader)))
            })*

            fn any(&mut self, visitor_name: &str, reader: &mut dyn Reader<'de>) -> Done {
                let parser = self.part.take().ok_or_else(Fault::misused)?;
                if visitor_name.starts_with("serde::") && visitor_name.contains("::ContentVisitor") {
                    return self.keep(parser.deserialize_any(ContentVisitor(reader)));
                }
                self.keep(parser.deserialize_any(AsVisitor(reader)))
            }

            fn is_text(&self) -> bool {
                self.part.as_ref().is_none_or(D::is_human_readable)
            }
        }

        impl<'de> Deserializer<'de> for AsParser<'_, 'de> {
            type Error = Fault;

            $(fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, Fault> {
                visited(visitor, |reader| self.0.$method($($name,)* reader))
            })*

            fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
                visited(visitor, |reader| self.0.any(std::any::type_name::<V>(), reader))
            }

            fn is_human_readable(&self) -> bool {
                self.0.is_text()
            }
        }
    };
}

parser! {
    deserialize_bool();
    deserialize_i8();
    deserialize_i16();
    deserialize_i32();
    deserialize_i64();
    deserialize_i128();
    deserialize_u8();
    deserialize_u16();
    deserialize_u32();
    deserialize_u64();
    deserialize_u128();
    deserialize_f32();
    deserialize_f64();
    deserialize_char();
    deserialize_str();
    deserialize_string();
    deserialize_bytes();
    deserialize_byte_buf();
    deserialize_option();
    deserialize_unit();
    deserialize_unit_struct(name: &'static str);
    deserialize_newtype_struct(name: &'static str);
    deserialize_seq();
    deserialize_tuple(len: usize);
    deserialize_tuple_struct(name: &'static str, len: usize);
    deserialize_map();
    deserialize_struct(name: &'static str, fields: Names);
    deserialize_enum(name: &'static str, variants: Names);
    deserialize_identifier();
    deserialize_ignored_any();
}

/// A [`SeqAccess`] of any type.
pub(super) trait Items<'de> {
    fn item(&mut self, seed: &mut dyn Seed<'de>) -> Done;
    fn items_left(&self) -> Option<usize>;
}

impl<'de, A: SeqAccess<'de>> Items<'de> for Lent<A, A::Error> {
    fn item(&mut self, seed: &mut dyn Seed<'de>) -> Done {
        let result = self.part.next_element_seed(AsSeed(seed));
        self.keep(result).map(|_| ())
    }

    fn items_left(&self) -> Option<usize> {
        self.part.size_hint()
    }
}

pub(super) struct AsSeq<'a, 'de>(pub(super) &'a mut dyn Items<'de>);

impl<'de> SeqAccess<'de> for AsSeq<'_, 'de> {
    type Error = Fault;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Fault> {
        seeded(seed, |seed| self.0.item(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.items_left()
    }
}

/// A [`MapAccess`] of any type.
pub(super) trait Entries<'de> {
    fn key(&mut self, seed: &mut dyn Seed<'de>) -> Done;
    fn value(&mut self, seed: &mut dyn Seed<'de>) -> Done;
    fn entries_left(&self) -> Option<usize>;
}

impl<'de, A: MapAccess<'de>> Entries<'de> for Lent<A, A::Error> {
    fn key(&mut self, seed: &mut dyn Seed<'de>) -> Done {
        let result = self.part.next_key_seed(AsSeed(seed));
        self.keep(result).map(|_| ())
    }

    fn value(&mut self, seed: &mut dyn Seed<'de>) -> Done {
        let result = self.part.next_value_seed(AsSeed(seed));
        self.keep(result)
    }

    fn entries_left(&self) -> Option<usize> {
        self.part.size_hint()
    }
}

pub(super) struct AsMap<'a, 'de>(pub(super) &'a mut dyn Entries<'de>);

impl<'de> MapAccess<'de> for AsMap<'_, 'de> {
    type Error = Fault;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Fault> {
        seeded(seed, |seed| self.0.key(seed))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Fault> {
        seeded(seed, |seed| self.0.value(seed))?.ok_or_else(Fault::misused)
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.entries_left()
    }
}

/// An [`EnumAccess`] of any type, and after `name` its [`VariantAccess`].
pub(super) trait Variants<'de> {
    fn name(&mut self, seed: &mut dyn Seed<'de>) -> Done;
    fn unit(&mut self) -> Done;
    fn newtype(&mut self, seed: &mut dyn Seed<'de>) -> Done;
    fn tuple(&mut self, len: usize, reader: &mut dyn Reader<'de>) -> Done;
    fn fields(&mut self, fields: Names, reader: &mut dyn Reader<'de>) -> Done;
}

impl<'de, A: EnumAccess<'de>> Variants<'de> for Lent<(Option<A>, Option<A::Variant>), A::Error> {
    fn name(&mut self, seed: &mut dyn Seed<'de>) -> Done {
        let variants = self.part.0.take().ok_or_else(Fault::misused)?;
        let ((), variant) = self.keep(variants.variant_seed(AsSeed(seed)))?;
        self.part.1 = Some(variant);
        Ok(())
    }

    fn unit(&mut self) -> Done {
        let variant = self.part.1.take().ok_or_else(Fault::misused)?;
        self.keep(variant.unit_variant())
    }

    fn newtype(&mut self, seed: &mut dyn Seed<'de>) -> Done {
        let variant = self.part.1.take().ok_or_else(Fault::misused)?;
        self.keep(variant.newtype_variant_seed(AsSeed(seed)))
    }

    fn tuple(&mut self, len: usize, reader: &mut dyn Reader<'de>) -> Done {
        let variant = self.part.1.take().ok_or_else(Fault::misused)?;
        self.keep(variant.tuple_variant(len, AsVisitor(reader)))
    }

    fn fields(&mut self, fields: Names, reader: &mut dyn Reader<'de>) -> Done {
        let variant = self.part.1.take().ok_or_else(Fault::misused)?;
        self.keep(variant.struct_variant(fields, AsVisitor(reader)))
    }
}

pub(super) struct AsEnum<'a, 'de>(pub(super) &'a mut dyn Variants<'de>);

impl<'de> EnumAccess<'de> for AsEnum<'_, 'de> {
    type Error = Fault;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Fault> {
        let name = seeded(seed, |seed| self.0.name(seed))?.ok_or_else(Fault::misused)?;
        Ok((name, self))
    }
}

impl<'de> VariantAccess<'de> for AsEnum<'_, 'de> {
    type Error = Fault;

    fn unit_variant(self) -> Done {
        self.0.unit()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Fault> {
        seeded(seed, |seed| self.0.newtype(seed))?.ok_or_else(Fault::misused)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Fault> {
        visited(visitor, |reader| self.0.tuple(len, reader))
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, Fault> {
        visited(visitor, |reader| self.0.fields(fields, reader))
    }
}
