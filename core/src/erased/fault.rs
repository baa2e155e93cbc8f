//! Errors on their way to the parser, which builds its own error from them and adds the position.

use std::fmt;

use serde::de::{Error, Expected, Unexpected};

/// A recorded call of a constructor of [`Error`].
#[derive(Debug)]
pub(super) struct Fault(Box<Kind>);

#[derive(Debug)]
enum Kind {
    /// The text of an error that [`Lent`] keeps.
    OfParser(String),
    Custom(String),
    Type(Found, String),
    Value(Found, String),
    Length(usize, String),
    Variant(String, &'static [&'static str]),
    Field(String, &'static [&'static str]),
    Missing(&'static str),
    Duplicate(&'static str),
}

/// An owned [`Unexpected`]. The JSON parser has its own words for the first two.
#[derive(Debug)]
enum Found {
    Unit,
    Float(f64),
    Other(String),
}

impl Found {
    fn of(found: Unexpected<'_>) -> Self {
        match found {
            Unexpected::Unit => Self::Unit,
            Unexpected::Float(value) => Self::Float(value),
            other => Self::Other(other.to_string()),
        }
    }

    fn unexpected(&self) -> Unexpected<'_> {
        match self {
            Self::Unit => Unexpected::Unit,
            Self::Float(value) => Unexpected::Float(*value),
            Self::Other(text) => Unexpected::Other(text),
        }
    }
}

impl Fault {
    /// Something was used twice or not at all, which the signatures of serde rule out.
    #[cold]
    pub(super) fn misused() -> Self {
        Self::custom("the parser was used out of order")
    }

    fn replay<E: Error>(&self) -> E {
        match &*self.0 {
            Kind::OfParser(text) | Kind::Custom(text) => E::custom(text),
            Kind::Type(found, wanted) => E::invalid_type(found.unexpected(), &wanted.as_str()),
            Kind::Value(found, wanted) => E::invalid_value(found.unexpected(), &wanted.as_str()),
            Kind::Length(len, wanted) => E::invalid_length(*len, &wanted.as_str()),
            Kind::Variant(name, known) => E::unknown_variant(name, known),
            Kind::Field(name, known) => E::unknown_field(name, known),
            Kind::Missing(name) => E::missing_field(name),
            Kind::Duplicate(name) => E::duplicate_field(name),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.replay::<serde::de::value::Error>(), f)
    }
}

impl std::error::Error for Fault {}

impl Error for Fault {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self(Box::new(Kind::Custom(message.to_string())))
    }

    #[inline(never)]
    fn invalid_type(found: Unexpected<'_>, wanted: &dyn Expected) -> Self {
        Self(Box::new(Kind::Type(Found::of(found), wanted.to_string())))
    }

    #[inline(never)]
    fn invalid_value(found: Unexpected<'_>, wanted: &dyn Expected) -> Self {
        Self(Box::new(Kind::Value(Found::of(found), wanted.to_string())))
    }

    fn invalid_length(len: usize, wanted: &dyn Expected) -> Self {
        Self(Box::new(Kind::Length(len, wanted.to_string())))
    }

    fn unknown_variant(name: &str, known: &'static [&'static str]) -> Self {
        Self(Box::new(Kind::Variant(name.to_owned(), known)))
    }

    fn unknown_field(name: &str, known: &'static [&'static str]) -> Self {
        Self(Box::new(Kind::Field(name.to_owned(), known)))
    }

    #[inline(never)]
    fn missing_field(name: &'static str) -> Self {
        Self(Box::new(Kind::Missing(name)))
    }

    #[inline(never)]
    fn duplicate_field(name: &'static str) -> Self {
        Self(Box::new(Kind::Duplicate(name)))
    }
}

/// A part of a parser while a reader uses it, and its last error.
pub(super) struct Lent<P, E> {
    pub(super) part: P,
    error: Option<E>,
}

impl<P, E: Error> Lent<P, E> {
    pub(super) const fn new(part: P) -> Self {
        Self { part, error: None }
    }

    /// Keeps an error of the parser, so that it gets the same one back.
    pub(super) fn keep<T>(&mut self, result: Result<T, E>) -> Result<T, Fault> {
        result.map_err(|error| {
            let fault = Fault(Box::new(Kind::OfParser(error.to_string())));
            self.error = Some(error);
            fault
        })
    }

    /// The result of the reader, for the parser.
    pub(super) fn finish(&mut self, result: Result<(), Fault>) -> Result<(), E> {
        result.map_err(|fault| match self.error.take() {
            Some(error) if matches!(*fault.0, Kind::OfParser(_)) => error,
            _ => fault.replay(),
        })
    }
}
