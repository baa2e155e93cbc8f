//! Deserialises through trait objects. serde compiles a parser again for each type, and each type again for
//! each parser, which is megabytes for job files. With [`Erased`], each of them is compiled once. Values and
//! errors are the same, and each value costs a few indirect calls, so hot paths do not use it.

mod fault;
mod parsers;
mod readers;

use std::fmt;
use std::marker::PhantomData;

use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error, Visitor};

use fault::Fault;
use parsers::{AsParser, Entries, Items, Parser, Variants};
use readers::AsSeed;

/// Is deserialised exactly like `T`.
#[derive(Debug)]
pub struct Erased<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Erased<T> {
    fn deserialize<D: Deserializer<'de>>(parser: D) -> Result<Self, D::Error> {
        let mut once: Once<PhantomData<T>, T> = Once { reader: Some(PhantomData), value: None };
        AsSeed(&mut once).deserialize(parser)?;
        once.value.map(Self).ok_or_else(|| D::Error::custom(Fault::misused()))
    }
}

/// The result of a step. Its value stays with the caller, who knows the type.
type Done = Result<(), Fault>;

/// What a parser has found.
enum Input<'a, 'de> {
    Bool(bool),
    Signed(i64),
    Unsigned(u64),
    WideSigned(i128),
    WideUnsigned(u128),
    Float(f64),
    Str(&'a str),
    BorrowedStr(&'de str),
    String(String),
    Bytes(&'a [u8]),
    None,
    Unit,
    Some(&'a mut dyn Parser<'de>),
    Newtype(&'a mut dyn Parser<'de>),
    Seq(&'a mut dyn Items<'de>),
    Map(&'a mut dyn Entries<'de>),
    Enum(&'a mut dyn Variants<'de>),
}

/// A [`Visitor`] of any type.
trait Reader<'de> {
    fn read(&mut self, input: Input<'_, 'de>) -> Done;
    fn describe(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result;
}

/// A [`DeserializeSeed`] of any type.
trait Seed<'de> {
    fn read_from(&mut self, parser: &mut dyn Parser<'de>) -> Done;
}

/// A visitor or seed, and after its use its value.
struct Once<R, T> {
    reader: Option<R>,
    value: Option<T>,
}

impl<'de, S: DeserializeSeed<'de>> Seed<'de> for Once<S, S::Value> {
    fn read_from(&mut self, parser: &mut dyn Parser<'de>) -> Done {
        let seed = self.reader.take().ok_or_else(Fault::misused)?;
        self.value = Some(seed.deserialize(AsParser(parser))?);
        Ok(())
    }
}

impl<'de, V: Visitor<'de>> Reader<'de> for Once<V, V::Value> {
    fn read(&mut self, input: Input<'_, 'de>) -> Done {
        let visitor = self.reader.take().ok_or_else(Fault::misused)?;
        let value: Result<V::Value, Fault> = match input {
            Input::Bool(value) => visitor.visit_bool(value),
            Input::Signed(value) => visitor.visit_i64(value),
            Input::Unsigned(value) => visitor.visit_u64(value),
            Input::WideSigned(value) => visitor.visit_i128(value),
            Input::WideUnsigned(value) => visitor.visit_u128(value),
            Input::Float(value) => visitor.visit_f64(value),
            Input::Str(value) => visitor.visit_str(value),
            Input::BorrowedStr(value) => visitor.visit_borrowed_str(value),
            Input::String(value) => visitor.visit_string(value),
            Input::Bytes(value) => visitor.visit_bytes(value),
            Input::None => visitor.visit_none(),
            Input::Unit => visitor.visit_unit(),
            Input::Some(parser) => visitor.visit_some(AsParser(parser)),
            Input::Newtype(parser) => visitor.visit_newtype_struct(AsParser(parser)),
            Input::Seq(items) => visitor.visit_seq(parsers::AsSeq(items)),
            Input::Map(entries) => visitor.visit_map(parsers::AsMap(entries)),
            Input::Enum(variants) => visitor.visit_enum(parsers::AsEnum(variants)),
        };
        self.value = Some(value?);
        Ok(())
    }

    fn describe(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.reader {
            Some(visitor) => visitor.expecting(f),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Erased;
    use crate::job_file::JobFile;

    /// Compares the values, or the errors with their positions.
    fn assert_same<E: ToString>(plain: Result<JobFile, E>, erased: Result<Erased<JobFile>, E>) {
        let erased = erased.map(|job| job.0).map_err(|error| error.to_string());
        assert_eq!(erased, plain.map_err(|error| error.to_string()));
    }

    #[test]
    fn values_and_errors_are_those_of_the_parser() {
        for text in [
            r#"{"name": "a", "tasks": {"a": {"run": ["true"], "resources": {"gpus": {"count": 1}}}}}"#,
            r#"{"tasks": {"a": {"run": "true", "env": {"A": 1.50}}}}"#,
            r#"{"tasks": {"a": {"rum": "true"}}}"#,
            r#"{"tasks": {"a": {"run": "true", "resources": 1.0}}}"#,
            r#"{"tasks": {"a": {"run": "true", "timeout": "soon"}}}"#,
            r#"{"tasks": {"a": {"run": "true", "elastic": {}}}}"#,
            r#"{"name": "a", "name": "b"}"#,
            r#"{"tasks": null}"#,
            r#"{"tasks": {"a": "#,
        ] {
            assert_same(serde_json::from_str(text), serde_json::from_str(text));
            assert_same(serde_saphyr::from_str(text), serde_saphyr::from_str(text));
        }
        for text in ["[tasks.a]\nrun = \"true\"\n", "[tasks.a]\nrum = 1\n", "name = 1979-05-27\n"] {
            assert_same(toml::from_str(text), toml::from_str(text));
        }
    }

    #[test]
    fn untagged_enum_sees_yaml_tags() {
        #[derive(Debug, PartialEq, serde::Deserialize)]
        #[serde(untagged)]
        enum Rows {
            Exact(u64),
            Range { min: u64 },
        }
        for text in ["5", "!min 5", "!other 5"] {
            let erased = serde_saphyr::from_str::<Erased<Rows>>(text).ok().map(|rows| rows.0);
            assert_eq!(erased, serde_saphyr::from_str::<Rows>(text).ok(), "{text}");
        }
    }
}
